//! Compares each disk with the others of its device class.

use std::collections::BTreeMap;

use platform::clock::Instant;
use proto::rows::{DeviceClass, DiskRow, DiskState};
use proto::verdict::{DiskMeasure, Sickness, Verdict};

use super::track::{BRIEF_MIN_US, ClassMeasures, Comparison, Grade, MEASURE_LIFE, SLOW_FACTOR, Track, is_minority};

/// A verdict on a class names this many of its disks.
const NAMED_MAX: usize = 12;

#[derive(Default)]
pub(super) struct DiskJudge(BTreeMap<u64, JudgedDisk>);

#[derive(Default)]
struct JudgedDisk {
    /// The last known time of each kind.
    measure: DiskMeasure,
    heard: Instant,
    /// A time has come since the last round.
    is_fresh: bool,
    filesystem: u64,
    track: Track,
}

impl DiskJudge {
    pub(super) fn record(&mut self, new: DiskMeasure, filesystem: Option<u64>, now: Instant) {
        let disk = self.0.entry(new.disk).or_default();
        let reads = if new.read_us.is_some() { new } else { disk.measure };
        let flushes = if new.flush_us.is_some() { new } else { disk.measure };
        disk.measure = DiskMeasure {
            read_us: reads.read_us,
            quickest_read_us: reads.quickest_read_us,
            read_lag_us: reads.read_lag_us,
            flush_us: flushes.flush_us,
            quickest_flush_us: flushes.quickest_flush_us,
            flush_lag_us: flushes.flush_lag_us,
            ..new
        };
        disk.heard = now;
        disk.is_fresh |= new.read_us.or(new.flush_us).is_some();
        disk.filesystem = filesystem.unwrap_or(disk.filesystem);
    }

    pub(super) fn adopt(&mut self, number: u64, verdict: &Verdict, now: Instant) {
        if let Some(disk) = self.0.get_mut(&number).filter(|disk| !disk.track.is_sick()) {
            disk.track = Track::adopted(verdict, now);
        }
    }

    pub(super) fn is_measured(&self, disk: u64, now: Instant) -> bool {
        self.0.get(&disk).is_some_and(|disk| now <= disk.heard + MEASURE_LIFE)
    }

    pub(super) fn is_suspect(&self, disk: u64) -> bool {
        self.0.get(&disk).is_some_and(|disk| disk.track.is_suspect())
    }

    /// Judges the measures that have come since the last round. Returns the verdicts on whole classes.
    pub(super) fn round(&mut self, rows: &BTreeMap<u64, DiskRow>, now: Instant) -> Vec<Verdict> {
        self.0.retain(|disk, _| rows.get(disk).is_some_and(DiskRow::holds_shards));
        // As in placement, a disk of an unknown class counts as a hard disk where there are any.
        let has_hard_disks = rows.values().any(|row| row.state() == DiskState::In && row.device() == DeviceClass::Hdd);
        let mut classes: BTreeMap<bool, Vec<&mut JudgedDisk>> = BTreeMap::new();
        for (number, disk) in &mut self.0 {
            let row = &rows[number];
            if row.is_slow_by_design {
                disk.track = Track::default();
            } else if now <= disk.heard + MEASURE_LIFE {
                classes.entry(has_hard_disks && row.device() != DeviceClass::Ssd).or_default().push(disk);
            }
        }
        classes.into_values().filter_map(|mut class| judge_class(&mut class, now)).collect()
    }

    /// The verdicts on single disks whose nodes are heard.
    pub(super) fn verdicts(&self, rows: &BTreeMap<u64, DiskRow>, now: Instant) -> impl Iterator<Item = Verdict> {
        self.0.iter().filter(move |(_, disk)| now <= disk.heard + MEASURE_LIFE).filter_map(move |(number, disk)| {
            let row = rows.get(number).filter(|row| row.state() == DiskState::In)?;
            let verdict = match disk.measure.is_hanging {
                true => Verdict { sickness: Sickness::HangingDisk.into(), ..Verdict::default() },
                // A node may repeat to a new leader a verdict from before the disk was accepted.
                false if disk.track.is_sick() && !row.is_slow_by_design => {
                    Verdict { sickness: Sickness::SlowDisk.into(), ..disk.track.figures(now) }
                }
                false => return None,
            };
            Some(Verdict { nodes: vec![row.node.clone()], disks: vec![*number], ..verdict })
        })
    }
}

fn judge_class(class: &mut [&mut JudgedDisk], now: Instant) -> Option<Verdict> {
    let reads = compare(class, |measure| measure.read_us);
    let flushes = compare(class, |measure| measure.flush_us);
    let quickest_reads = compare(class, |measure| measure.quickest_read_us);
    let quickest = compare(class, |measure| measure.quickest_flush_us);
    for (at, disk) in class.iter_mut().enumerate() {
        // A device that serves many slow operations at once is busy for a short time with each. Its quickest flush shows how
        // slow it is, and its busy time shows that this is no queue.
        let of_busy_time = Grade::of(flushes[at].measure_us, flushes[at].peers_us.saturating_mul(SLOW_FACTOR));
        let in_parallel = Comparison { grade: quickest[at].grade.min(of_busy_time), ..quickest[at] };
        let DiskMeasure { read_lag_us, flush_lag_us, .. } = disk.measure;
        // Short times are judged only where the lag is known. An idle hard disk reads its probe from its own cache, and a busy one
        // cannot, so short reads are compared only among disks whose flushes show that they are no hard disks.
        let judges_short_reads = read_lag_us.is_some() && flushes[at].peers_us < BRIEF_MIN_US;
        let comparisons = [
            (reads[at], read_lag_us),
            (flushes[at], flush_lag_us),
            (in_parallel, flush_lag_us),
            (
                if judges_short_reads { briefly(reads[at], quickest_reads[at]) } else { Comparison::default() },
                read_lag_us,
            ),
            (flush_lag_us.map(|_| briefly(flushes[at], quickest[at])).unwrap_or_default(), flush_lag_us),
        ];
        let excused = |(comparison, lag_us): (Comparison, Option<u64>)| {
            comparison.excused_if(lag_us.is_some_and(|lag_us| lag_us >= comparison.measure_us / 2))
        };
        if std::mem::take(&mut disk.is_fresh) {
            disk.track.observe(comparisons.map(excused).into_iter().max().unwrap_or_default(), now);
        }
    }
    if is_minority(class.iter().filter(|disk| disk.track.is_suspect()).count(), class.len()) {
        class.iter_mut().for_each(|disk| disk.track.convict_if_due(now));
        return None;
    }
    let figures = class.iter().find(|disk| disk.track.qualifies())?.track.figures(now);
    let slow = class.iter().filter(|disk| disk.track.qualifies() || disk.track.is_sick());
    let disks = slow.clone().map(|disk| disk.measure.disk).take(NAMED_MAX).collect();
    (!is_minority(slow.count(), class.len())).then(|| Verdict {
        sickness: Sickness::ManySlowDisks.into(),
        disks,
        ..figures
    })
}

/// Judges one kind of operation by the limit for short times. A short busy time is soon raised by one stall, so the quickest
/// operation must be slow too. The busy time must still be well above the peers', or a queue could be the cause.
fn briefly(busy: Comparison, quickest: Comparison) -> Comparison {
    let by_busy_time = busy.brief_grade().min(Comparison { peers_us: 0, ..quickest }.brief_grade());
    let in_parallel = quickest.brief_grade().min(Grade::of(busy.measure_us, busy.peers_us.saturating_mul(SLOW_FACTOR)));
    let has_peers = busy != Comparison::default() && quickest != Comparison::default();
    let worst = Comparison { grade: by_busy_time, ..busy }.max(Comparison { grade: in_parallel, ..quickest });
    if has_peers { worst } else { Comparison::default() }
}

/// Compares each disk's time with the others'. Directories on one file system wait in one queue, of which each sees only its own
/// part, so the shortest time among them stands for all.
fn compare(class: &[&mut JudgedDisk], time_of: fn(&DiskMeasure) -> Option<u64>) -> Vec<Comparison> {
    let mut shortest: BTreeMap<u64, u64> = BTreeMap::new();
    for disk in class.iter().filter(|disk| disk.filesystem != 0) {
        if let Some(time) = time_of(&disk.measure) {
            shortest.entry(disk.filesystem).and_modify(|known| *known = time.min(*known)).or_insert(time);
        }
    }
    let times = class.iter().map(|disk| shortest.get(&disk.filesystem).copied().or(time_of(&disk.measure)));
    let all = ClassMeasures::new(times.clone().flatten());
    times.map(|time| time.map(|time| all.compare(time)).unwrap_or_default()).collect()
}
