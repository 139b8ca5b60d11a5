//! The latest heartbeat of each disk and session, as received by this leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::plans::DiskReport;
use proto::rows::DiskRow;
use proto::verdict::DiskMeasure;

/// After a longer gap between calls of `begin`, the leader itself was suspended and cannot judge silence.
const SUSPENDED_AFTER: Duration = Duration::from_secs(10);
/// A leader that runs calls `begin` at least this often.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// A longer gap than this is a pause of the leader, which does not count as silence of a session.
const PAUSED_AFTER: Duration = Duration::from_secs(2);

/// In memory; begins empty with each leader.
#[derive(Default)]
pub(crate) struct Liveness {
    disks: BTreeMap<u64, (Instant, DiskReport)>,
    /// When this leader first saw each disk's row, or last heard that its store is starting. A new disk sends its first
    /// heartbeat a moment later.
    seen: BTreeMap<u64, Instant>,
    /// When a disk's store was last said to be starting.
    starting: BTreeMap<u64, Instant>,
    /// The disks whose last heartbeat has said that they hang.
    hanging: BTreeSet<u64>,
    /// The placement mark of each store that sends measures, and since when it is known. `u64::MAX` until the store has one.
    marks: BTreeMap<u64, (Instant, u64)>,
    sessions: BTreeMap<u64, Instant>,
    /// The term, and since when this replica has led in it.
    pub leading: Option<(u64, Instant)>,
    /// The last call of `begin`.
    looked: Option<Instant>,
}

impl Liveness {
    /// Restarts all timers if the term is new or the leader was suspended.
    pub fn begin(&mut self, term: u64, now: Instant) {
        let gap = self.looked.replace(now).map_or(Duration::ZERO, |last| now.saturating_since(last));
        if gap > PAUSED_AFTER {
            self.sessions.values_mut().for_each(|heard| *heard = now.min(*heard + (gap - LOOK_PERIOD)));
        }
        if gap > SUSPENDED_AFTER || self.leading.is_none_or(|(known, _)| known != term) {
            *self = Liveness { leading: Some((term, now)), looked: Some(now), ..Liveness::default() };
        }
    }

    /// The last report of a disk if it is not older than `silent`.
    pub fn disk(&self, disk: u64, now: Instant, silent: Duration) -> Option<&DiskReport> {
        let (at, report) = self.disks.get(&disk)?;
        (now.saturating_since(*at) <= silent && !self.hanging.contains(&disk)).then_some(report)
    }

    /// The last reports of all disks that reported within `silent`.
    pub fn live_disks(&self, now: Instant, silent: Duration) -> impl Iterator<Item = &DiskReport> {
        let recent = self.disks.values().filter(move |(at, _)| now.saturating_since(*at) <= silent);
        recent.map(|(_, report)| report).filter(|report| !self.hanging.contains(&report.disk))
    }

    /// Whether a disk hangs, or has had more than `silent` to report to this leader and has not.
    pub fn is_silent(&self, disk: u64, now: Instant, silent: Duration) -> bool {
        self.is_hanging(disk) || self.disk_silence(disk, now).is_some_and(|silence| silence > silent)
    }

    pub fn is_hanging(&self, disk: u64) -> bool {
        self.hanging.contains(&disk)
    }

    /// The last placement that may be older than the start of each store. Stores of older programs are left out.
    pub fn placement_marks(&self) -> BTreeMap<u64, u64> {
        self.marks.iter().map(|(disk, (_, mark))| (*disk, *mark)).collect()
    }

    /// When this leader last learnt of a store's start.
    pub fn last_start(&self) -> Option<Instant> {
        self.marks.values().map(|(since, _)| *since).max()
    }

    /// Records which disks hang, and their placement marks.
    pub fn record_measures(&mut self, measures: &[DiskMeasure], now: Instant) {
        for measure in measures {
            self.hanging.extend(measure.is_hanging.then_some(measure.disk));
            let mark = measure.placement_mark.unwrap_or(u64::MAX);
            if self.marks.get(&measure.disk).is_none_or(|(_, known)| *known != mark) {
                self.marks.insert(measure.disk, (now, mark));
            }
        }
    }

    /// How long a disk has been silent.
    pub fn disk_silence(&self, disk: u64, now: Instant) -> Option<Duration> {
        let heard = self.disks.get(&disk).map(|(at, _)| *at);
        let since = heard.max(self.seen.get(&disk).copied()).or(self.leading.map(|(_, at)| at))?;
        Some(now.saturating_since(since))
    }

    /// Starts the timer of a disk that is seen for the first time.
    pub fn see_disk(&mut self, disk: u64, now: Instant) {
        self.seen.entry(disk).or_insert(now);
    }

    /// Restarts the timer of a disk whose store is being opened. It does not count as alive, but is not declared lost.
    pub fn record_starting(&mut self, disk: u64, now: Instant) {
        self.seen.insert(disk, now);
        self.starting.insert(disk, now);
    }

    /// Whether a disk's store was said to be starting within `silent`.
    pub fn is_starting(&self, disk: u64, now: Instant, silent: Duration) -> bool {
        self.starting.get(&disk).is_some_and(|at| now.saturating_since(*at) <= silent)
    }

    /// When this replica began to lead.
    pub fn leading_since(&self) -> Option<Instant> {
        self.leading.map(|(_, at)| at)
    }

    /// How long a session has been silent.
    pub fn session_silence(&self, session: u64, now: Instant) -> Option<Duration> {
        let since = self.sessions.get(&session).copied().or(self.leading.map(|(_, at)| at))?;
        Some(now.saturating_since(since))
    }

    /// How long a holder of NFS locks has been silent. Without a report, that is counted from the first such question.
    pub fn holder_silence(&mut self, holder: u64, now: Instant) -> Duration {
        now.saturating_since(*self.sessions.entry(holder).or_insert(now))
    }

    /// Forgets the holders that have been silent for this long. Their clients have ended.
    pub fn forget_holders(&mut self, silence: Duration, now: Instant) {
        self.sessions.retain(|session, heard| *session < proto::nfs::FIRST_HOLDER || now < *heard + silence);
    }

    /// Records the reports of disks. Returns those of the disks that were removed.
    pub fn record_disks(&mut self, reports: Vec<DiskReport>, known: &BTreeMap<u64, DiskRow>, now: Instant) -> Vec<u64> {
        let mut removed = Vec::new();
        for report in reports {
            if known.get(&report.disk).is_some_and(|row| row.removed) {
                removed.push(report.disk);
            }
            self.hanging.remove(&report.disk);
            self.disks.insert(report.disk, (now, report));
        }
        removed
    }

    /// Records a session's registration or heartbeat.
    pub fn record_session(&mut self, session: u64, now: Instant) {
        self.sessions.insert(session, now);
    }

    /// Drops the timer of a session that has ended.
    pub fn forget_session(&mut self, session: u64) {
        self.sessions.remove(&session);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Liveness};

    #[test]
    fn starting_disk_is_neither_alive_nor_silent() {
        let mut liveness = Liveness::default();
        let second = Duration::from_secs(1);
        liveness.begin(1, Instant(0));
        let later = Instant(0) + 900 * second;
        liveness.record_starting(1, later);
        assert!(liveness.disk(1, later, second).is_none());
        assert_eq!(liveness.disk_silence(1, later + second), Some(second));
        assert_eq!(liveness.disk_silence(2, later), Some(900 * second));
    }
}
