//! Chooses the jobs for one request of an executor. Each source offers its chunks, the most urgent source first.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::clock::Instant;
use proto::members::why;
use proto::rows::{ChunkRow, ShardRow};
use types::redundancy::Redundancy;

use super::leases::{Lease, LeaseKey, Leases};
use super::plan::MaintenancePlan;
use crate::server::placement::planner::{ChunkJob, Pool};

/// A move that is larger than 1/n of a disk changes that disk's fill noticeably.
const NOTICEABLE_SHARE: u64 = 1000;

/// What became of a chunk that was offered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Offered {
    Taken,
    /// It can be done later: its disks have enough to do, or it was passed over.
    Waits,
    /// No disk can take its new shards.
    Blocked,
    /// It needs no job of the kind that the source is for.
    Needless,
}

pub(super) struct Batch<'a> {
    pub now: Instant,
    /// The disks of the executor's node.
    pub beside: &'a [u64],
    executor: &'a str,
    pool: Rc<Pool>,
    plan: &'a MaintenancePlan,
    leases: &'a RefCell<Leases>,
    slots: usize,
    jobs: Vec<ChosenJob<'a>>,
    /// Disks that jobs of the current source wait for, and those of more urgent sources. Without this reservation, jobs
    /// that need few disks would take each one that becomes free.
    awaited: BTreeSet<u64>,
    reserved: BTreeSet<u64>,
}

/// A job that counts against its disks until it is dropped. Its move, once it has an id, gets a lease of its own.
pub(super) struct ChosenJob<'a> {
    pub job: ChunkJob,
    pub lease: Lease,
    leases: &'a RefCell<Leases>,
}

impl Drop for ChosenJob<'_> {
    fn drop(&mut self) {
        self.leases.borrow_mut().remove(LeaseKey::Starting { chunk: self.job.chunk });
    }
}

/// The node that asks.
pub(super) struct Executor<'a> {
    pub name: &'a str,
    pub disks: &'a [u64],
    /// How many more jobs it can run.
    pub slots: usize,
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        executor: &Executor<'a>,
        pool: &Rc<Pool>,
        plan: &'a MaintenancePlan,
        leases: &'a RefCell<Leases>,
        now: Instant,
    ) -> Batch<'a> {
        // The preference for the executor's own disks is skipped in a large cluster, where it would copy the list of
        // thousands of disks for each request.
        let beside = if pool.by_copyset.is_some() { &[] } else { executor.disks };
        let mut batch = Batch {
            now,
            beside,
            executor: executor.name,
            pool: pool.near(beside),
            plan,
            leases,
            slots: executor.slots,
            jobs: Vec::new(),
            awaited: BTreeSet::new(),
            reserved: BTreeSet::new(),
        };
        batch.prefer_idle_disks(&[]);
        batch
    }

    pub(super) fn pool(&self) -> &Pool {
        &self.pool
    }

    pub(super) fn is_full(&self) -> bool {
        self.jobs.len() >= self.slots
    }

    /// Switches to the next, less urgent source of jobs.
    pub(super) fn next_source(&mut self) {
        self.reserved.append(&mut self.awaited);
    }

    pub(super) fn into_jobs(self) -> Vec<ChosenJob<'a>> {
        self.jobs
    }

    /// Takes the chunk's job if it is for this `reason` and its disks have room.
    pub(super) fn offer(&mut self, chunk: u64, row: &ChunkRow, reason: u32) -> Offered {
        self.offer_if(chunk, row, reason, |_| true)
    }

    /// Like `offer`; a job that is not `preferred` waits.
    pub(super) fn offer_if(
        &mut self,
        chunk: u64,
        row: &ChunkRow,
        reason: u32,
        preferred: impl Fn(&ChunkJob) -> bool,
    ) -> Offered {
        let is_leased = |key| self.leases.borrow().contains(key);
        if is_leased(LeaseKey::Starting { chunk })
            || reason == why::COMPACT && is_leased(LeaseKey::Compaction { chunk })
        {
            return Offered::Needless;
        }
        if self.is_full() {
            return Offered::Waits;
        }
        let Some(job) = self.plan.peek_job(&self.pool, chunk, row).filter(|job| job.why == reason) else {
            return Offered::Needless;
        };
        if job.is_blocked() {
            return Offered::Blocked;
        }
        let disks = disks_of(row, &job.targets, job.target_redundancy.is_some());
        if !disks.iter().all(|disk| self.has_room(*disk)) {
            self.awaited.extend(disks);
            return Offered::Waits;
        }
        if !preferred(&job) || reason == why::BALANCE && !self.note_fill_change(&job) {
            return Offered::Waits;
        }
        let lease = Lease::new(reason, Some(self.executor), disks, self.now);
        self.leases.borrow_mut().insert(LeaseKey::Starting { chunk }, lease.clone());
        self.prefer_idle_disks(&job.targets);
        self.jobs.push(ChosenJob { job, lease, leases: self.leases });
        Offered::Taken
    }

    fn has_room(&self, disk: u64) -> bool {
        !self.reserved.contains(&disk) && self.leases.borrow().has_room(disk, self.now)
    }

    /// Returns whether the fill of the job's disks is known. If moves were chosen faster than heartbeats show their effect,
    /// small disks would pass their shards back and forth.
    fn note_fill_change(&self, job: &ChunkJob) -> bool {
        let mut leases = self.leases.borrow_mut();
        let disks = || job.sources.iter().copied().chain(job.targets.iter().map(|shard| shard.disk));
        if !disks().all(|disk| leases.is_fill_known(disk, self.now)) {
            return false;
        }
        let is_small =
            |disk: &u64| self.pool.space.get(disk).is_none_or(|(_, total)| job.bytes > total / NOTICEABLE_SHARE);
        disks().filter(is_small).for_each(|disk| leases.note_fill_change(disk, self.now));
        true
    }

    /// Among targets that are equally safe, those with room for a job come first.
    fn prefer_idle_disks(&mut self, chosen: &[ShardRow]) {
        if self.pool.by_copyset.is_some() {
            return;
        }
        let pool = Rc::make_mut(&mut self.pool);
        let leases = self.leases.borrow();
        chosen.iter().for_each(|shard| pool.note_chosen(shard.disk));
        pool.avoid(|disk| !leases.has_room(disk, self.now));
    }
}

/// The disks that a job writes, and those that its executor is expected to read.
pub(super) fn disks_of(row: &ChunkRow, targets: &[ShardRow], is_transcode: bool) -> BTreeSet<u64> {
    let sound = || row.shards.iter().filter(|shard| !shard.bad);
    let policy = row.redundancy.policy();
    let replaced: Vec<u64> = sound()
        .filter(|shard| targets.iter().any(|target| target.index == shard.index))
        .map(|shard| shard.disk)
        .collect();
    let copies_columns = matches!(policy, Some(Redundancy::Erasure { .. })) && !is_transcode && !targets.is_empty();
    let read = if copies_columns && replaced.len() == targets.len() {
        replaced
    } else {
        sound().take(policy.map_or(1, Redundancy::needed)).map(|shard| shard.disk).collect()
    };
    read.into_iter().chain(targets.iter().map(|shard| shard.disk)).collect()
}
