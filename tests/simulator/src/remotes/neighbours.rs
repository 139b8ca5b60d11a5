//! What happens beside the checked slots: a lifecycle rule on the replicated bucket, a tenant, and objects that rot.

use std::time::Duration;

use client::object::api::{BucketInfo, WriteConditions};
use proto::lifecycle::{LifecycleAction, LifecycleRule};
use types::names::BucketName;

use super::operator::Operator;
use super::world::{NAMES, ORIGINAL, REMOTE_CLASS, ROTTING};
use crate::slots::{self, Fallible, SLOTS};

/// The tenant's bucket, all of whose objects go cold.
const TENANT_BUCKET: &str = "tenant";
const TENANT: &str = "guest";
/// These objects have write numbers from here on, so that no other object has the same bytes.
const FIRST_WRITE: u64 = (1 << 32) + 1;

impl Operator<'_> {
    pub async fn set_up_neighbours(&self, replicated: &BucketInfo) -> Fallible<()> {
        // Old versions are due long before a store that is down has taken them.
        let noncurrent = vec![LifecycleAction { days: 1, ..LifecycleAction::default() }];
        let expiry = LifecycleRule { noncurrent, removes_markers: true, ..LifecycleRule::default() };
        if self.world.run.draw.chance(0.6) {
            slots::set_lifecycle(self.objects, replicated, expiry).await?;
        }
        slots::write_bucket(self.objects, NAMES[0], ORIGINAL, Some(FIRST_WRITE)).await?;
        let bucket = self.objects.create_bucket(&BucketName::new(TENANT_BUCKET)?, TENANT).await?;
        let class = proto::class::number(REMOTE_CLASS);
        let current = vec![LifecycleAction { days: 1, class, ..LifecycleAction::default() }];
        let transition = LifecycleRule { current, larger_than: Some(0), ..LifecycleRule::default() };
        slots::set_lifecycle(self.objects, &bucket, transition).await
    }

    /// The tenant makes a copy that shares the bytes of the root account's object, or deletes one.
    pub async fn copy_as_tenant(&self) -> Fallible<()> {
        let draw = &self.world.run.draw;
        let slot = draw.below(SLOTS as u64) as usize;
        if draw.chance(0.3) {
            return slots::write_bucket(self.objects, TENANT_BUCKET, slot, None).await;
        }
        let source = self.objects.head(&self.bucket(NAMES[0]).await?, &slots::key(ORIGINAL)?).await?;
        let bucket = self.bucket(TENANT_BUCKET).await?;
        let meta = source.meta.clone();
        self.objects.put_shared(&bucket, &slots::key(slot)?, &source, meta, &WriteConditions::default()).await?;
        Ok(())
    }

    /// Checks that the object which the tenant has copied is read without the remote.
    pub async fn check_original(&self) -> Fallible<()> {
        let bucket = self.bucket(NAMES[0]).await?;
        self.world.down_until.set(self.world.run.simulation.now() + Duration::from_secs(3600));
        let found = slots::read_slot(self.objects, &bucket, ORIGINAL).await;
        self.world.down_until.set(self.world.run.simulation.now());
        if !matches!(found, Ok(Some(FIRST_WRITE))) {
            self.violated(format!("while the remote is down, an object of the standard class reads as {found:?}"));
        }
        Ok(())
    }

    /// Damages a new object and makes a backup. If that is called complete, it must have the object.
    pub async fn back_up_beside_damage(&self) -> Fallible<()> {
        let run = &self.world.run;
        let write = FIRST_WRITE + 2 * run.draw.between(1, 1 << 30);
        slots::write_bucket(self.objects, NAMES[0], ROTTING, Some(write)).await?;
        run.rot(&run.machines[0], &slots::middle_of(write));
        let is_complete = self.back_up().await.is_ok();
        let restored = self.bucket(&Box::pin(self.restore(0, None)).await?.name).await?;
        let found = slots::read_slot(self.objects, &restored, ROTTING).await?;
        if is_complete && found != Some(write) {
            self.violated(format!("a complete backup has {found:?} in place of the damaged write {write}"));
        }
        if run.draw.chance(0.5) { self.remove_damage().await } else { Ok(()) }
    }

    pub async fn remove_damage(&self) -> Fallible<()> {
        slots::write_bucket(self.objects, NAMES[0], ROTTING, None).await
    }

    async fn bucket(&self, name: &str) -> Fallible<BucketInfo> {
        Ok(self.objects.bucket(&BucketName::new(name)?).await?)
    }
}
