//! The jobs that executors are running, and how many of them each disk takes part in. In memory only.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use platform::clock::Instant;
use proto::background::Wait;
use proto::members::why;
use proto::plans::RunningJob;

use super::volume_promises::VolumePromises;

/// How many jobs may use one disk as source or target at the same time.
pub(super) const JOBS_PER_DISK: usize = 2;
/// The limit for repairs and drains that stores admit. A job has a piece waiting at each of its disks for only a part of
/// its time, so it takes this many to keep two waiting.
pub(super) const ADMITTED_JOBS_PER_DISK: usize = 8;
/// The limit while an executor pauses for a disk's clients.
const JOBS_PER_BUSY_DISK: usize = 1;
/// Executors report their jobs every second. A former leader's move that none reports for this long has no executor.
const UNCLAIMED_LIFE: Duration = Duration::from_secs(5);
/// How long a disk counts as serving clients after an executor has said so.
const BUSY_FOR: Duration = Duration::from_secs(3);
/// A job without progress for this long keeps its lease, but no longer keeps other jobs from its disks.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// How long it takes until heartbeats show how full a disk has become.
const FILL_DELAY: Duration = Duration::from_secs(1);
/// The room of a job stays promised for this long after its end, until the disks that have little room have reported what
/// it has written. They do so between their heartbeats.
const PROMISE_LINGERS: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LeaseKey {
    /// The chunk's move is being proposed, and has no id yet.
    Starting {
        chunk: u64,
    },
    Move {
        chunk: u64,
        id: u64,
    },
    Compaction {
        chunk: u64,
    },
}

impl From<&RunningJob> for LeaseKey {
    fn from(job: &RunningJob) -> LeaseKey {
        let chunk = job.chunk;
        job.move_id.map_or(LeaseKey::Compaction { chunk }, |id| LeaseKey::Move { chunk, id })
    }
}

#[derive(Clone)]
pub(super) struct Lease {
    pub why: u32,
    pub began: Instant,
    /// The raw bytes that the job may write from the stores' reserve.
    pub promised_bytes: u64,
    /// None if an earlier leader gave it, and its executor has not reported yet.
    executor: Option<String>,
    disks: BTreeSet<u64>,
    /// The progress that was last reported, and when it last grew.
    steps: u64,
    renewed: Instant,
    yields_to_clients: bool,
}

impl Lease {
    pub(super) fn new(why: u32, executor: Option<&str>, disks: BTreeSet<u64>, now: Instant) -> Lease {
        Lease {
            why,
            began: now,
            promised_bytes: 0,
            executor: executor.map(str::to_owned),
            disks,
            steps: 0,
            renewed: now,
            yields_to_clients: false,
        }
    }
}

#[derive(Default)]
pub(super) struct Leases {
    all: BTreeMap<LeaseKey, Lease>,
    disks: BTreeMap<u64, DiskWork>,
    /// The sum of the promises to running jobs, and to those that have just ended.
    promised_bytes: u64,
    /// The promises to jobs that have ended: the latest ones, and the others with the time at which they lapse.
    ended_bytes: u64,
    lingering: VecDeque<(Instant, u64)>,
    pub volumes: VolumePromises,
}

#[derive(Default)]
struct DiskWork {
    jobs: BTreeSet<LeaseKey>,
    busy_until: Option<Instant>,
    fill_known_at: Option<Instant>,
}

impl Leases {
    pub(super) fn insert(&mut self, key: LeaseKey, lease: Lease) {
        self.remove(key);
        for disk in &lease.disks {
            self.disks.entry(*disk).or_default().jobs.insert(key);
        }
        self.promised_bytes += lease.promised_bytes;
        self.all.insert(key, lease);
    }

    pub(super) fn remove(&mut self, key: LeaseKey) -> Option<Lease> {
        let lease = self.all.remove(&key)?;
        for disk in &lease.disks {
            self.disks.entry(*disk).or_default().jobs.remove(&key);
        }
        match key {
            LeaseKey::Starting { .. } => self.promised_bytes -= lease.promised_bytes,
            _ => self.ended_bytes += lease.promised_bytes,
        }
        Some(lease)
    }

    /// The bytes that jobs may write, or have written, and that the disks' heartbeats may not show yet.
    pub(super) fn promised_bytes(&mut self, now: Instant) -> u64 {
        if self.ended_bytes > 0 {
            self.lingering.push_back((now + PROMISE_LINGERS, std::mem::take(&mut self.ended_bytes)));
        }
        while let Some((_, bytes)) = self.lingering.pop_front_if(|(until, _)| now >= *until) {
            self.promised_bytes -= bytes;
        }
        self.promised_bytes + self.volumes.bytes(now)
    }

    pub(super) fn end_volume_compaction(&mut self, chunk: u64, now: Instant) {
        let bytes = self.volumes.end(chunk);
        self.promised_bytes += bytes;
        self.lingering.push_back((now + PROMISE_LINGERS, bytes));
    }

    /// The part of the running jobs' promises that falls to one disk, if each job writes evenly to its disks.
    pub(super) fn promised_on(&self, disk: u64) -> u64 {
        let keys = self.disks.get(&disk).into_iter().flat_map(|work| &work.jobs);
        keys.filter_map(|key| self.all.get(key)).map(|lease| lease.promised_bytes / lease.disks.len() as u64).sum()
    }

    pub(super) fn contains(&self, key: LeaseKey) -> bool {
        self.all.contains_key(&key)
    }

    pub(super) fn has_executor(&self, key: LeaseKey) -> bool {
        self.all.get(&key).is_some_and(|lease| lease.executor.is_some())
    }

    pub(super) fn moves(&self) -> usize {
        self.all.keys().filter(|key| matches!(key, LeaseKey::Move { .. })).count()
    }

    pub(super) fn repairs(&self) -> usize {
        self.all.values().filter(|lease| lease.why == why::REPAIR).count()
    }

    /// Extends a lease if its job has made progress.
    pub(super) fn renew(&mut self, job: &RunningJob, now: Instant) {
        if let Some(lease) = self.all.get_mut(&job.into()).filter(|lease| job.steps > lease.steps) {
            (lease.steps, lease.renewed) = (job.steps, now);
            lease.yields_to_clients = job.yields_to_clients;
        }
    }

    /// What holds up a job that is under way.
    pub(super) fn wait_of(&self, key: LeaseKey, now: Instant) -> Option<Wait> {
        match self.all.get(&key).filter(|lease| lease.executor.is_some()) {
            None => Some(Wait::FormerLeader),
            Some(lease) if now >= lease.renewed + STALLED_AFTER => Some(Wait::Executor),
            Some(lease) => lease.yields_to_clients.then_some(Wait::Clients),
        }
    }

    /// The jobs that an executor was given.
    pub(super) fn of_executor(&self, executor: &str) -> Vec<LeaseKey> {
        self.started(|lease| lease.executor.as_deref() == Some(executor))
    }

    /// The jobs without progress for `life`, those of `dead` executors, and those that no executor has claimed.
    pub(super) fn expired(&self, dead: &BTreeSet<String>, life: Duration, now: Instant) -> Vec<LeaseKey> {
        let is_dead = |lease: &Lease| match &lease.executor {
            Some(executor) => dead.contains(executor),
            None => now > lease.began + UNCLAIMED_LIFE,
        };
        self.started(|lease| now.saturating_since(lease.renewed) > life || is_dead(lease))
    }

    fn started(&self, is_wanted: impl Fn(&Lease) -> bool) -> Vec<LeaseKey> {
        let wanted = self.all.iter().filter(|(_, lease)| is_wanted(lease)).map(|(key, _)| *key);
        wanted.filter(|key| !matches!(key, LeaseKey::Starting { .. })).collect()
    }

    /// The disks of this job serve clients too.
    pub(super) fn note_clients(&mut self, key: LeaseKey, now: Instant) {
        for disk in self.all.get(&key).iter().flat_map(|lease| &lease.disks) {
            self.disks.entry(*disk).or_default().busy_until = Some(now + BUSY_FOR);
        }
    }

    /// Whether a disk may take part in one more job.
    pub(super) fn has_room(&self, disk: u64, jobs_max: usize, now: Instant) -> bool {
        let Some(work) = self.disks.get(&disk) else { return true };
        let is_active = |key: &&LeaseKey| self.all.get(key).is_some_and(|lease| now < lease.renewed + STALLED_AFTER);
        let is_busy = work.busy_until.is_some_and(|until| now < until);
        work.jobs.iter().filter(is_active).count() < if is_busy { JOBS_PER_BUSY_DISK } else { jobs_max }
    }

    /// A move changes how full this disk is by a noticeable share.
    pub(super) fn note_fill_change(&mut self, disk: u64, now: Instant) {
        self.disks.entry(disk).or_default().fill_known_at = Some(now + FILL_DELAY);
    }

    pub(super) fn is_fill_known(&self, disk: u64, now: Instant) -> bool {
        self.disks.get(&disk).and_then(|work| work.fill_known_at).is_none_or(|known_at| now >= known_at)
    }
}
