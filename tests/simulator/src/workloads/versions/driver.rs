//! The driver's part: it makes the bucket before the faults, and checks and empties it after them.

use client::error::ObjectError;
use client::object::api::BucketInfo;
use client::object::versions::{Deletion, VersionSummary};
use client::object::{Objects, version_id};
use proto::ask;
use proto::bucket::{SettingEntry, SettingKind, Usage};
use proto::class::SetClass;
use proto::lifecycle::{Lifecycle, LifecycleAction, LifecycleRule};
use proto::lock::DefaultRetention;
use proto::operations::Body;
use proto::rows::Versioning;
use proto::version::ObjectUpdate;
use types::ids::{BucketId, Partition};
use types::redundancy::Redundancy;

use super::actor::{Result, VersionActor, bucket_name, object_key};
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::history::versions::{DAY, EXPIRING, NONCURRENT_DAYS};
use crate::inspect;
use crate::workloads::layers::Layers;

const COLD_CLASS: u32 = 2;
/// Without faults, all retentions have ended and all rules have acted within this many lifecycle days.
const EMPTY_WITHIN_DAYS: u32 = 20;

/// Makes the bucket. Its rules expire one prefix and move larger versions to another class, which has four copies if there are
/// enough disks.
pub async fn create(cluster: &Cluster, layers: &Layers) -> Result<()> {
    let copies = Redundancy::Copies(cluster.shape.layout.chunkservers().min(4) as u8);
    let class = SetClass { class: COLD_CLASS, redundancy: Some(copies.into()), ..SetClass::default() };
    layers.meta.command(Partition(0), Body::SetClass(class)).await?;
    let after = |days, class| vec![LifecycleAction { days, class, ..LifecycleAction::default() }];
    let expiry = LifecycleRule {
        prefix: EXPIRING.into(),
        current: after(1, None),
        noncurrent: after(NONCURRENT_DAYS, None),
        removes_markers: true,
        ..LifecycleRule::default()
    };
    let transition =
        LifecycleRule { larger_than: Some(1000), noncurrent: after(1, Some(COLD_CLASS)), ..LifecycleRule::default() };
    let lifecycle = Lifecycle { rules: vec![expiry, transition], ..Lifecycle::default() };
    let settings = vec![
        SettingEntry::new(SettingKind::ObjectLock, proto::encode(&DefaultRetention::default())),
        SettingEntry::new(SettingKind::Lifecycle, proto::encode(&lifecycle)),
    ];
    let bucket = layers.objects.create_bucket(&bucket_name(), "owner").await?;
    layers.objects.set_versioning(&bucket, Versioning::Enabled).await?;
    layers.objects.configure(&bucket, settings).await
}

/// Reads every version, then lets locks end and rules act. No version, usage or reference may be left.
pub async fn finish(cluster: &Cluster, layers: &Layers) -> Result<()> {
    let actor = VersionActor::open(cluster, layers).await?;
    let count = cluster.versions.borrow().all.len();
    for index in 0..count {
        // A transition and an expiry can each interrupt one read.
        if actor.read(index).await.is_err() && actor.read(index).await.is_err() {
            actor.read(index).await?;
        }
    }
    let mut left = actor.list().await?;
    for version in &mut cluster.versions.borrow_mut().all {
        (version.is_held, version.delete_was_sent) = (false, true);
    }
    for _ in 0..EMPTY_WITHIN_DAYS {
        for row in &left {
            match give_up(&layers.objects, &actor.bucket, row).await {
                Err(ObjectError::Locked | ObjectError::Replaced | ObjectError::NoSuchVersion) => {}
                outcome => outcome?,
            }
        }
        left = actor.list().await?;
        if left.is_empty() {
            return check_empty(cluster, layers, actor.bucket.id).await;
        }
        layers.meta.platform().clock().sleep(DAY).await;
    }
    cluster.violated(Checker::Versions, format!("{} versions never go, such as {:?}", left.len(), left[0]));
    Ok(())
}

/// Releases a version's legal hold, and deletes it unless a rule will.
async fn give_up(objects: &Objects, bucket: &BucketInfo, row: &VersionSummary) -> Result<()> {
    let key = object_key(&row.object.key);
    let version = version_id::parse(bucket, &row.version);
    if !row.delete_marker {
        let object = objects.head_version(bucket, &key, version).await?;
        if object.meta.lock.is_some_and(|lock| lock.is_held()) {
            objects
                .update(bucket, &object, ObjectUpdate { legal_hold: Some(false), ..ObjectUpdate::default() })
                .await?;
        }
    }
    if !row.object.key.starts_with(EXPIRING) {
        objects.delete(bucket, &key, &Deletion { version, ..Deletion::default() }).await?;
    }
    Ok(())
}

async fn check_empty(cluster: &Cluster, layers: &Layers, bucket: BucketId) -> Result<()> {
    let all = layers.meta.query(ask::Usage).await?.usage;
    let counted = all.iter().find(|entry| entry.bucket.id() == bucket).map(|entry| (entry.row.usage, entry.row.holds));
    if counted != Some((Usage::default(), 0)) {
        cluster.violated(Checker::Versions, format!("an empty bucket counts {counted:?}"));
    }
    if let Some(what) = cluster.leader().and_then(|leader| inspect::references(&leader).pop()) {
        cluster.violated(Checker::References, what);
    }
    layers.objects.delete_bucket(&bucket_name()).await
}
