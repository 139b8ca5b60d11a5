//! When the periodic checks have last ended, and whether they are overdue. Pure.
//!
//! Workers note their progress here. From feature level 38 on the leader stores it, so that a check which restarts and new
//! leaders keep from ending is noticed too.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::periodic_check::CheckRecord;
use proto::plans::StateHash;
use proto::query::health::PeriodicCheck;

/// A check is overdue when it has not got further for this many periods, and for `GRACE` beyond.
const PERIODS_MAX: u32 = 3;
/// Covers what a leader has not stored before it stopped, and the start of the next one.
const GRACE: Duration = Duration::from_secs(90);
pub(crate) const CLASS_COUNT_PERIOD: Duration = Duration::from_secs(20);
/// The inventory's pause between two walks over the same disk.
pub(crate) const WALK_PAUSE: Duration = Duration::from_secs(30);

/// The checks that the metaserver runs itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Check {
    StateHash,
    Inventory,
    OrphanedChunks,
    UsageCount,
    ClassCount,
}

impl Check {
    pub(crate) const ALL: [Check; 5] =
        [Check::StateHash, Check::Inventory, Check::OrphanedChunks, Check::UsageCount, Check::ClassCount];

    /// The name of its worker, which is also stored.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Check::StateHash => "state-hash-check",
            Check::Inventory => "inventory-check",
            Check::OrphanedChunks => "orphaned-chunks",
            Check::UsageCount => "usage-count",
            Check::ClassCount => "class-count",
        }
    }
}

/// What this replica has seen of the checks since its start.
#[derive(Default)]
pub(crate) struct PeriodicChecks {
    progress: RefCell<BTreeMap<Check, Progress>>,
    /// The disk for which the inventory's round waits.
    pub slowest_disk: Cell<Option<u64>>,
    /// This replica's last hashes of its state, the oldest first.
    pub recent_hashes: RefCell<Vec<StateHash>>,
}

#[derive(Clone, Copy)]
struct Progress {
    advanced: Instant,
    ended: Option<Instant>,
    position: u64,
}

/// One moment of a leader, by its own clock and by the cluster's.
#[derive(Clone, Copy)]
pub(crate) struct LeaderMoment {
    pub now: Instant,
    pub clock_ms: u64,
    pub leading_since: Instant,
}

impl PeriodicChecks {
    /// A long round has got further.
    pub(crate) fn note_advance(&self, check: Check, position: u64, now: Instant) {
        let mut all = self.progress.borrow_mut();
        let ended = all.get(&check).and_then(|progress| progress.ended);
        all.insert(check, Progress { advanced: now, ended, position });
    }

    pub(crate) fn note_end(&self, check: Check, now: Instant) {
        self.progress.borrow_mut().insert(check, Progress { advanced: now, ended: Some(now), position: 0 });
    }

    /// The later of what is `stored` and what this replica has seen.
    pub(crate) fn record(&self, check: Check, stored: &[CheckRecord], at: LeaderMoment) -> CheckRecord {
        let clock_at = |then: Instant| at.clock_ms.saturating_sub(at.now.saturating_since(then).as_millis() as u64);
        let mut record = stored.iter().find(|record| record.name == check.name()).cloned().unwrap_or(CheckRecord {
            name: check.name().to_owned(),
            advanced_clock_ms: clock_at(at.leading_since),
            ..CheckRecord::default()
        });
        if let Some(own) = self.progress.borrow().get(&check) {
            record.ended_clock_ms = record.ended_clock_ms.max(own.ended.map(clock_at));
            if clock_at(own.advanced) >= record.advanced_clock_ms {
                record.advanced_clock_ms = clock_at(own.advanced);
                record.position = own.position;
            }
        }
        record
    }
}

/// `step` is the longest time that the check may need to get further.
pub(crate) fn judge(record: CheckRecord, period: Duration, step: Duration, clock_ms: u64) -> PeriodicCheck {
    let idle = Duration::from_millis(clock_ms.saturating_sub(record.advanced_clock_ms));
    PeriodicCheck {
        name: record.name,
        disk: None,
        period_ms: period.as_millis() as u64,
        ended_ago_ms: record.ended_clock_ms.map(|ended_ms| clock_ms.saturating_sub(ended_ms)),
        is_overdue: idle > step.saturating_mul(PERIODS_MAX).saturating_add(GRACE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const START_MS: u64 = 1 << 40;

    /// Lets leaders of ten minutes each follow each other, and returns the first that calls the check overdue.
    fn first_alarm(ends_under: impl Fn(u64) -> bool) -> Option<u64> {
        let mut stored = Vec::new();
        (1..100).find(|leader| {
            let checks = PeriodicChecks::default();
            let now = Instant(0) + Duration::from_secs(600);
            if ends_under(*leader) {
                checks.note_end(Check::StateHash, now);
            }
            let at = LeaderMoment { now, clock_ms: START_MS + leader * 600_000, leading_since: Instant(0) };
            stored = vec![checks.record(Check::StateHash, &stored, at)];
            judge(stored[0].clone(), HOUR, HOUR, at.clock_ms).is_overdue
        })
    }

    #[test]
    fn check_is_overdue_after_three_periods_however_often_the_leader_changes() {
        assert_eq!(first_alarm(|leader| leader % 6 == 0), None);
        assert_eq!(first_alarm(|_| false), Some(19));
        assert_eq!(first_alarm(|leader| leader == 6), Some(25));
    }

    #[test]
    fn what_a_former_leader_remembers_neither_alarms_nor_sets_a_round_back() {
        let checks = PeriodicChecks::default();
        checks.note_advance(Check::Inventory, 5, Instant(0));
        let now = Instant(0) + 24 * HOUR;
        let at = LeaderMoment { now, clock_ms: START_MS, leading_since: now };
        let unstored = checks.record(Check::Inventory, &[], at);
        assert!(!judge(unstored.clone(), HOUR, HOUR, START_MS).is_overdue);
        assert_eq!(checks.record(Check::Inventory, &[CheckRecord { position: 9, ..unstored }], at).position, 9);
    }
}
