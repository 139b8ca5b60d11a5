//! A tenant beside the checked datasets. It overwrites its bucket as fast as its quota permits, and some of its objects rot.
//!
//! None of this may hold the other datasets up. A lifecycle rule expires the objects that rot, which must end all trouble.

use std::time::Duration;

use client::object::Objects;
use mirror::context::SiteContext;
use mirror::operator::diverged;
use mirror::operator::status::{self, SiteState};
use proto::bucket::{Quota, SetQuota};
use proto::lifecycle::{LifecycleAction, LifecycleRule};
use proto::operations::Body;
use proto::site::change::Named;
use proto::site::query::DatasetView;
use proto::site::questions;
use types::ids::Partition;
use types::names::BucketName;

use crate::membership::site::Site;
use crate::slots::{self, Fallible, SLOTS, SlotState};

pub const BUCKET: &str = "tenant";
const ACCOUNT: &str = "guest";
pub const WRITE_MEAN: Duration = Duration::from_millis(200);
const QUOTA_BYTES: u64 = 120_000;
pub const HISTORY_FACTOR: u32 = 2;
/// The rule expires the keys with this prefix, which are those of the first slots.
const EXPIRING_PREFIX: &str = "dir/";
const EXPIRING_SLOTS: usize = 2;
/// The tenant's writes have numbers from here on, so that no other object has the same bytes.
const FIRST_WRITE: u64 = 1 << 32;

pub async fn set_up(site: &SiteContext) -> Fallible<()> {
    let bucket = site.objects.create_bucket(&BucketName::new(BUCKET)?, ACCOUNT).await?;
    let quota =
        SetQuota { bucket: 0, account: ACCOUNT.into(), quota: Quota { bytes: QUOTA_BYTES, ..Default::default() } };
    site.volumes.meta.command(Partition(0), Body::SetQuota(quota)).await?;
    let current = vec![LifecycleAction { days: 8, ..LifecycleAction::default() }];
    let rule = LifecycleRule { prefix: EXPIRING_PREFIX.into(), current, ..LifecycleRule::default() };
    slots::set_lifecycle(&site.objects, &bucket, rule).await
}

/// Writes one object, and sometimes damages it on the disk. It fails unless this site is the primary.
pub async fn write(run: &Site, side: usize, objects: &Objects) -> Fallible<()> {
    let write = (FIRST_WRITE + run.draw.below(FIRST_WRITE)) | 1;
    let rots = run.draw.chance(0.02);
    // Rotten objects are seldom overwritten, so that they stay for longer than the mirror waits for them.
    let slot = if rots {
        run.draw.below(EXPIRING_SLOTS as u64)
    } else {
        run.draw.between(EXPIRING_SLOTS as u64, SLOTS as u64 - 1)
    };
    slots::write_bucket(objects, BUCKET, slot as usize, Some(write)).await?;
    if rots {
        run.rot(&run.machines[side], &slots::middle_of(write));
    }
    Ok(())
}

pub fn view_of(site: &SiteState) -> Option<&DatasetView> {
    site.datasets.iter().find(|view| view.name == BUCKET)
}

pub fn has_expired(state: &SlotState) -> bool {
    state.iter().take(EXPIRING_SLOTS).all(Option::is_none)
}

/// Does what the standby's status tells an operator, if it names diverged writes as a reason why the tenant is stopped.
pub async fn discard_diverged_if_told(context: &SiteContext) -> Fallible<()> {
    let site = status::state(context).await?;
    let Some(view) = view_of(&site).filter(|view| view.row.is_receiving()) else { return Ok(()) };
    let is_told = site.progress_of(view.row.id).is_some_and(|progress| progress.problem.contains("bixi site diverged"));
    if let Some(oldest) = view.row.diverged.first().filter(|_| is_told) {
        diverged::discard(context, view, *oldest, false).await?;
    }
    Ok(())
}

/// Checks that a standby holds no more for the tenant than its limit and the transfers that had begun below it. Returns what
/// is wrong.
pub async fn check_copy(context: &SiteContext, site: &SiteState) -> Fallible<Option<String>> {
    let Some(view) = view_of(site).filter(|view| view.row.is_receiving()) else { return Ok(None) };
    let used = context.meta.ask(questions::History(Named { dataset: view.row.id })).await?.history_use;
    let beyond = used.filter(|used| used.held_bytes > used.limit_bytes + 2 * QUOTA_BYTES);
    Ok(beyond.map(|used| format!("the standby holds too much for the tenant: {used:?}")))
}
