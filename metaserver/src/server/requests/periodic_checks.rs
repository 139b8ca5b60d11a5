//! The periodic checks in the answer to a health query: the metaserver's own, the scrub, and those of remotes.

use std::time::Duration;

use proto::chunk::ScrubState;
use proto::keys::{self, table};
use proto::level;
use proto::query::DiskEntry;
use proto::query::health::PeriodicCheck;
use proto::remote::rows::{REHEARSAL_PERIOD_MS, RemoteRow};
use proto::remote::tiering::TierRow;
use proto::rows::ClusterRow;

use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::periodic_checks::{CLASS_COUNT_PERIOD, Check, WALK_PAUSE, judge};

/// The bytes of state that a slow machine hashes in a second, with its pauses.
const HASHED_BYTES_PER_S: u64 = 512 << 10;
/// In a large cluster, a disk's turn for the next page of its inventory can take this long.
const PAGE_TURN_MAX: Duration = Duration::from_secs(200);
const TURN_PER_DISK: Duration = Duration::from_millis(400);
/// A round of the checks that run every second can take this long in a large cluster.
const ROUND_MAX: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 86_400_000;

pub(super) fn all(
    context: &Context,
    cluster: &ClusterRow,
    disks: &[DiskEntry],
) -> Result<Vec<PeriodicCheck>, MetaServerError> {
    let (records, clock_ms) = context.check_records()?;
    let has_classes = !cluster.classes.is_empty() || !cluster.remote_classes.is_empty();
    let mut checks = Vec::new();
    for (check, record) in Check::ALL.into_iter().zip(records) {
        checks.push(match check {
            Check::StateHash => {
                let hashing = Duration::from_secs(context.replica.store().size_bytes() / HASHED_BYTES_PER_S);
                let period = context.replica.hash_period().max(hashing);
                judge(record, period, period, clock_ms)
            }
            Check::Inventory => {
                let turn = PAGE_TURN_MAX.min(TURN_PER_DISK * disks.len() as u32);
                let disk = context.checks.slowest_disk.get();
                PeriodicCheck { disk, ..judge(record, WALK_PAUSE, WALK_PAUSE + turn, clock_ms) }
            }
            Check::OrphanedChunks | Check::UsageCount => judge(record, Duration::from_secs(1), ROUND_MAX, clock_ms),
            Check::ClassCount if !has_classes || cluster.feature_level < level::LEDGER => continue,
            Check::ClassCount => judge(record, CLASS_COUNT_PERIOD, ROUND_MAX, clock_ms),
        });
    }
    let working = disks.iter().filter(|entry| entry.is_working());
    checks.extend(most_behind(working.filter_map(|entry| scrub(entry.disk, entry.scrub))));
    let remotes: Vec<RemoteRow> = Txn::new(context.replica.store()).table(table::REMOTE)?;
    if cluster.feature_level >= level::PROVEN_BACKUPS {
        checks.extend(most_behind(remotes.iter().filter_map(|remote| rehearsal(remote, clock_ms))));
    }
    let mut inventories = Vec::new();
    for remote in remotes.iter().filter(|remote| remote.has_tier) {
        let tier = context.row::<TierRow>(&keys::remotes::of_remote(table::TIER, remote.id()))?;
        inventories.extend(tier.map(|tier| cold_inventory(&tier, clock_ms)));
    }
    checks.extend(most_behind(inventories.into_iter()));
    Ok(checks)
}

fn most_behind(checks: impl Iterator<Item = PeriodicCheck>) -> Option<PeriodicCheck> {
    checks.max_by_key(|check| (check.is_overdue, check.ended_ago_ms.unwrap_or(u64::MAX)))
}

/// A store judges its scrub itself. `None` if that is switched off, or the node is too old to say.
fn scrub(disk: u64, state: ScrubState) -> Option<PeriodicCheck> {
    let ScrubState { period_ms, ended_ago_ms, is_overdue, .. } = state;
    (period_ms > 0).then(|| PeriodicCheck {
        name: "scrub".into(),
        disk: Some(disk),
        period_ms,
        ended_ago_ms,
        is_overdue,
    })
}

/// The first rehearsal follows the first backup, so none is expected before that.
fn rehearsal(remote: &RemoteRow, clock_ms: u64) -> Option<PeriodicCheck> {
    let record = remote.plan.as_ref().map(|_| &remote.record)?;
    let ended_ms = record.rehearsal.as_ref().and_then(|last| last.succeeded).map(|at| at.clock_ms);
    let expected_since_ms = ended_ms.or(record.rehearsal.as_ref().map(|_| record.planned_clock_ms));
    Some(PeriodicCheck {
        name: "backup-rehearsal".into(),
        disk: None,
        period_ms: REHEARSAL_PERIOD_MS,
        ended_ago_ms: ended_ms.map(|ended_ms| clock_ms.saturating_sub(ended_ms)),
        is_overdue: expected_since_ms.is_some_and(|since_ms| clock_ms > since_ms + 3 * REHEARSAL_PERIOD_MS),
    })
}

fn cold_inventory(tier: &TierRow, clock_ms: u64) -> PeriodicCheck {
    let ended_ago_ms = (tier.inventory_clock_ms != 0).then(|| clock_ms.saturating_sub(tier.inventory_clock_ms));
    let is_overdue = ended_ago_ms.is_some_and(|ago_ms| ago_ms > 3 * DAY_MS);
    PeriodicCheck { name: "cold-inventory".into(), disk: None, period_ms: DAY_MS, ended_ago_ms, is_overdue }
}

#[cfg(test)]
mod tests {
    use proto::remote::rows::{BackupPlan, Rehearsal};
    use proto::site::rows::Moment;

    use super::*;

    #[test]
    fn scrub_of_the_disk_that_is_most_behind_is_shown_unless_it_is_switched_off() {
        let on = |ago_ms, is_overdue| ScrubState {
            period_ms: 9,
            ended_ago_ms: Some(ago_ms),
            is_overdue,
            ..Default::default()
        };
        let shown = |states: &[ScrubState]| {
            most_behind((1..).zip(states).filter_map(|(disk, state)| scrub(disk, *state))).and_then(|check| check.disk)
        };
        assert_eq!(shown(&[ScrubState::default()]), None);
        assert_eq!(shown(&[on(1, false), on(5, false), ScrubState::default()]), Some(2));
        assert_eq!(shown(&[on(1, true), on(5, false)]), Some(1));
    }

    #[test]
    fn rehearsal_is_overdue_when_none_has_succeeded_for_three_periods() {
        let mut remote = RemoteRow { plan: Some(BackupPlan::default()), ..RemoteRow::default() };
        let is_overdue =
            |remote: &RemoteRow, days| rehearsal(remote, days * DAY_MS).is_some_and(|check| check.is_overdue);
        assert!(!is_overdue(&remote, 9), "there is no backup yet");
        remote.record.rehearsal = Some(Rehearsal::default());
        assert_eq!([3, 4].map(|days| is_overdue(&remote, days)), [false, true]);
        let succeeded = Some(Moment { unix_ms: 0, clock_ms: 5 * DAY_MS });
        remote.record.rehearsal = Some(Rehearsal { succeeded, ..Rehearsal::default() });
        assert_eq!([8, 9].map(|days| is_overdue(&remote, days)), [false, true]);
    }
}
