//! The latest heartbeat of each disk and session, as received by this leader.
//!
//! A missing heartbeat proves nothing until this leader has listened for it. [`Liveness::presence`] holds that rule, and
//! whatever calls a disk silent, or a chunk degraded or lost, goes by it.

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
/// A longer gap than this is a pause for disks, whose silence is judged sooner. Only `PAUSE_COUNTED` of it counts as silence,
/// so that a leader that stalls all the time still notices a dead disk.
const STALLED_AFTER: Duration = Duration::from_millis(1500);
const PAUSE_COUNTED: Duration = Duration::from_millis(250);

/// What this leader knows about a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// It has a recent report.
    Heard,
    /// It has had no time to report, because it or the leader is new, or the leader was paused.
    Awaited,
    /// Its node is opening its store.
    Starting,
    /// It has just begun to hang. It gives no redundancy, but a read may still get its answer.
    Stalled,
    /// It has had its time to report, and has not.
    Silent,
}

/// In memory; begins empty with each leader.
#[derive(Default)]
pub(crate) struct Liveness {
    disks: BTreeMap<u64, (Instant, DiskReport)>,
    /// When each disk's silence began, by [`Liveness::awake`]: at its last report, when its store was last said to be starting,
    /// or when this leader first saw its row. A new disk sends its first heartbeat a moment later.
    silent_since: BTreeMap<u64, Instant>,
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
    /// The sum of this replica's pauses, and the end of the last one.
    paused: Duration,
    woke: Instant,
    /// The start of `leading`, by [`Liveness::awake`].
    began: Option<Instant>,
}

impl Liveness {
    /// Restarts all timers if the term is new or the leader was suspended.
    pub fn begin(&mut self, term: u64, now: Instant) {
        let gap = self.looked.replace(now).map_or(Duration::ZERO, |last| now.saturating_since(last));
        if gap > PAUSED_AFTER {
            self.sessions.values_mut().for_each(|heard| *heard = now.min(*heard + (gap - LOOK_PERIOD)));
        }
        if gap > STALLED_AFTER {
            self.paused += gap - PAUSE_COUNTED;
            self.woke = now;
        }
        if gap > SUSPENDED_AFTER || self.leading.is_none_or(|(known, _)| known != term) {
            *self = Liveness {
                leading: Some((term, now)),
                looked: Some(now),
                paused: self.paused,
                woke: now,
                began: Some(self.awake(now)),
                ..Liveness::default()
            };
        }
    }

    /// The reading at `now` of a clock that stands still while this replica is paused.
    pub fn awake(&self, now: Instant) -> Instant {
        now - self.paused
    }

    /// How long this leader has listened without a break: since its election or its last pause.
    pub fn listening_for(&self, now: Instant) -> Duration {
        now.saturating_since(self.woke)
    }

    /// What is known about a disk. A new leader waits `first_report` for its first report, and `silent` for each later one.
    pub fn presence(&self, disk: u64, now: Instant, silent: Duration, first_report: Duration) -> Presence {
        let is_overdue = self.disk_silence(disk, now).is_some_and(|silence| silence > silent);
        let is_new_leader = self.began.is_some_and(|began| self.awake(now) < began + first_report);
        if self.is_hanging(disk) {
            if is_overdue { Presence::Silent } else { Presence::Stalled }
        } else if self.disk(disk, now, silent).is_some() {
            Presence::Heard
        } else if self.starting.get(&disk).is_some_and(|at| now.saturating_since(*at) <= silent) {
            Presence::Starting
        } else if !is_overdue || is_new_leader && !self.has_heard_of(disk) {
            Presence::Awaited
        } else {
            Presence::Silent
        }
    }

    /// Whether any heartbeat to this leader has named the disk.
    pub fn has_heard_of(&self, disk: u64) -> bool {
        self.disks.contains_key(&disk) || self.starting.contains_key(&disk) || self.is_hanging(disk)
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

    /// How long a disk has been silent while this leader was listening.
    pub fn disk_silence(&self, disk: u64, now: Instant) -> Option<Duration> {
        let since = self.silent_since.get(&disk).copied().or(self.began)?;
        Some(self.awake(now).saturating_since(since))
    }

    /// Starts the timer of a disk that is seen for the first time.
    pub fn see_disk(&mut self, disk: u64, now: Instant) {
        let awake = self.awake(now);
        self.silent_since.entry(disk).or_insert(awake);
    }

    /// Restarts the timer of a disk whose store is being opened. It does not count as alive, but is not declared lost.
    pub fn record_starting(&mut self, disk: u64, now: Instant) {
        self.silent_since.insert(disk, self.awake(now));
        self.starting.insert(disk, now);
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
            self.silent_since.insert(report.disk, self.awake(now));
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
    use super::Presence::{Awaited, Heard, Silent, Stalled, Starting};
    use super::*;

    /// A leader at a moment. Disks are silent after 3 s, or 5 s after an election.
    #[derive(Default)]
    struct Leader(Liveness, Instant);

    impl Leader {
        fn run(&mut self, term: u64, seconds: u64) {
            self.0.begin(term, self.1);
            (0..seconds).for_each(|_| self.pause(term, 1000));
        }

        fn pause(&mut self, term: u64, ms: u64) {
            self.1 = self.1 + Duration::from_millis(ms);
            self.0.begin(term, self.1);
        }

        fn hear(&mut self, disk: u64) {
            self.0.record_disks(vec![DiskReport { disk, ..DiskReport::default() }], &BTreeMap::new(), self.1);
        }

        fn presence(&self, disk: u64) -> Presence {
            self.0.presence(disk, self.1, Duration::from_secs(3), Duration::from_secs(5))
        }
    }

    #[test]
    fn new_leader_awaits_each_disk_before_it_calls_it_silent() {
        let mut leader = Leader::default();
        leader.run(1, 0);
        leader.hear(1);
        leader.run(2, 4);
        leader.hear(2);
        leader.0.record_starting(3, leader.1);
        assert_eq!([1, 2, 3].map(|disk| leader.presence(disk)), [Awaited, Heard, Starting]);
        leader.run(2, 1);
        assert_eq!(leader.presence(1), Silent);
    }

    #[test]
    fn pause_of_the_leader_is_no_silence_of_a_disk() {
        for pause_ms in [2500, 4000, 9000] {
            let mut leader = Leader::default();
            leader.run(1, 10);
            leader.hear(1);
            leader.run(1, 1);
            leader.pause(1, pause_ms);
            assert_eq!([1, 2].map(|disk| leader.presence(disk)), [Awaited, Silent], "{pause_ms} ms");
            leader.run(1, 2);
            assert_eq!(leader.presence(1), Silent);
        }
    }

    #[test]
    fn leader_that_stalls_all_the_time_still_notices_a_dead_disk() {
        let mut leader = Leader::default();
        leader.run(1, 0);
        leader.hear(1);
        (0..13).for_each(|_| leader.pause(1, 2000));
        assert_eq!(leader.presence(1), Silent);
    }

    #[test]
    fn hanging_disk_is_stalled_until_its_last_report_is_old() {
        let mut leader = Leader::default();
        leader.run(1, 0);
        leader.hear(1);
        leader.0.record_measures(&[DiskMeasure { disk: 1, is_hanging: true, ..DiskMeasure::default() }], leader.1);
        assert_eq!(leader.presence(1), Stalled);
        leader.run(1, 4);
        assert_eq!(leader.presence(1), Silent);
    }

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
