//! Chooses the jobs for one request of an executor. Each source offers its chunks, the most urgent source first.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::clock::Instant;
use proto::background::{Rank, job_memory};
use proto::members::why;
use proto::rows::{ChunkRow, ShardRow};
use types::redundancy::Redundancy;

use super::leases::{ADMITTED_JOBS_PER_DISK, JOBS_PER_DISK, Lease, LeaseKey, Leases};
use super::plan::MaintenancePlan;
use super::volume_promises::Demand;
use crate::server::placement::planner::space::FULL_FILL;
use crate::server::placement::planner::{ChunkJob, Pool};
use crate::server::placement::repair_queue::RepairQueue;
use crate::server::scan::work::is_urgent;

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
    /// Its slots and its memory shrink with each job that is taken.
    executor: Executor<'a>,
    pool: Rc<Pool>,
    plan: &'a MaintenancePlan,
    leases: &'a RefCell<Leases>,
    jobs: Vec<ChosenJob<'a>>,
    /// Disks that jobs of the current source wait for, and those of more urgent sources. Without this reservation, jobs
    /// that need few disks would take each one that becomes free.
    awaited: BTreeSet<u64>,
    reserved: BTreeSet<u64>,
    /// The disks that are slow, or on a slow machine.
    slow_disks: BTreeSet<u64>,
}

/// A job that counts against its disks until it is dropped. Its move, once it has an id, gets a lease of its own.
pub(super) struct ChosenJob<'a> {
    pub job: ChunkJob,
    pub rank: Rank,
    pub lease: Lease,
    leases: &'a RefCell<Leases>,
}

impl Drop for ChosenJob<'_> {
    fn drop(&mut self) {
        self.leases.borrow_mut().remove(LeaseKey::Starting { chunk: self.job.chunk });
    }
}

/// The node that asks.
#[derive(Clone, Copy)]
pub(super) struct Executor<'a> {
    pub name: &'a str,
    pub disks: &'a [u64],
    /// How many more jobs it can run.
    pub slots: usize,
    /// It runs no job, and so takes one of any size.
    pub is_idle: bool,
    /// `None` for an older executor, which asks no store for admission.
    pub free_memory_bytes: Option<u64>,
}

impl Executor<'_> {
    fn jobs_per_disk(&self, rank: Rank) -> usize {
        if self.free_memory_bytes.is_some() && rank > Rank::Routine { ADMITTED_JOBS_PER_DISK } else { JOBS_PER_DISK }
    }

    /// Takes a slot and memory for a job. If the memory is too little, no smaller job may overtake this one.
    fn take(&mut self, memory_bytes: u64) -> bool {
        let fits = std::mem::take(&mut self.is_idle) || self.free_memory_bytes.is_none_or(|free| free >= memory_bytes);
        self.slots = if fits { self.slots - 1 } else { 0 };
        self.free_memory_bytes = self.free_memory_bytes.map(|free| free.saturating_sub(memory_bytes));
        fits
    }
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        executor: &Executor<'a>,
        pool: &Rc<Pool>,
        plan: &'a MaintenancePlan,
        leases: &'a RefCell<Leases>,
        slow_disks: BTreeSet<u64>,
        now: Instant,
    ) -> Batch<'a> {
        // The preference for the executor's own disks is skipped in a large cluster, where it would copy the list of
        // thousands of disks for each request.
        let beside = if pool.by_copyset.is_some() { &[] } else { executor.disks };
        let mut batch = Batch {
            now,
            beside,
            executor: *executor,
            pool: pool.near(beside),
            plan,
            leases,
            slow_disks,
            jobs: Vec::new(),
            awaited: BTreeSet::new(),
            reserved: BTreeSet::new(),
        };
        batch.prefer_idle_disks(&[], Rank::Repair);
        batch
    }

    pub(super) fn pool(&self) -> &Pool {
        &self.pool
    }

    pub(super) fn is_full(&self) -> bool {
        self.executor.slots == 0
    }

    /// Switches to the next, less urgent source of jobs.
    pub(super) fn next_source(&mut self) {
        self.reserved.append(&mut self.awaited);
    }

    /// Switches to the sources of routine jobs, for which fewer disks have room.
    pub(super) fn begin_routine(&mut self) {
        self.prefer_idle_disks(&[], Rank::Routine);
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
        if is_leased(LeaseKey::Starting { chunk }) || !is_urgent(reason) && is_leased(LeaseKey::Compaction { chunk }) {
            return Offered::Needless;
        }
        if self.is_full() {
            return Offered::Waits;
        }
        let planned = match reason {
            why::COMPACT => self.pool.compaction_for(chunk, row),
            _ => self.plan.peek_job(&self.pool, chunk, row),
        };
        let Some(job) = planned.filter(|job| job.why == reason) else {
            return Offered::Needless;
        };
        if job.is_blocked() {
            return Offered::Blocked;
        }
        let promised = self.leases.borrow_mut().promised_bytes(self.now);
        let demand = Demand::new(job.bytes, row, self.now);
        let promised = promised + self.leases.borrow().volumes.bytes_before_job(demand);
        if !self.pool.has_room_for(&job, promised, |disk| self.leases.borrow().promised_on(disk)) {
            self.leases.borrow_mut().volumes.note_waiting_job(demand);
            return Offered::Waits;
        }
        let disks = disks_of(row, &job.targets, job.target_redundancy.is_some());
        let rank = rank_of(&job, row, &self.pool);
        if !disks.iter().all(|disk| self.has_room(*disk, rank)) {
            self.awaited.extend(disks);
            return Offered::Waits;
        }
        if job.targets.iter().any(|shard| self.is_slow_and_taken(shard.disk)) || self.would_overfill(&job) {
            return Offered::Waits;
        }
        if !preferred(&job) || reason == why::BALANCE && !self.note_fill_change(&job) {
            return Offered::Waits;
        }
        if !self.executor.take(job_memory(row, job.targets.len(), job.target_redundancy)) {
            return Offered::Waits;
        }
        let mut lease = Lease::new(reason, Some(self.executor.name), disks, self.now);
        lease.promised_bytes = if job.reserved_as.is_some() { job.bytes } else { 0 };
        self.leases.borrow_mut().insert(LeaseKey::Starting { chunk }, lease.clone());
        self.prefer_idle_disks(&job.targets, rank);
        self.jobs.push(ChosenJob { job, rank, lease, leases: self.leases });
        Offered::Taken
    }

    fn has_room(&self, disk: u64, rank: Rank) -> bool {
        !self.reserved.contains(&disk)
            && self.leases.borrow().has_room(disk, self.executor.jobs_per_disk(rank), self.now)
    }

    /// A slow disk is filled by one job at a time. The appends of several would share its rate, and all of them would time out.
    fn is_slow_and_taken(&self, disk: u64) -> bool {
        self.slow_disks.contains(&disk) && !self.leases.borrow().has_room(disk, 1, self.now)
    }

    /// Moves that fill a disk together would all fail, so it takes part in only as many as it has room for.
    fn would_overfill(&self, job: &ChunkJob) -> bool {
        let is_taken = |shard: &ShardRow| {
            let fitting = self.pool.shards_fitting(shard.disk, job.bytes / job.targets.len() as u64);
            !self.leases.borrow().has_room(shard.disk, fitting.max(1), self.now)
        };
        job.reserved_as.is_none() && job.targets.iter().any(is_taken)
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
    fn prefer_idle_disks(&mut self, chosen: &[ShardRow], rank: Rank) {
        if self.pool.by_copyset.is_some() {
            return;
        }
        let pool = Rc::make_mut(&mut self.pool);
        let leases = self.leases.borrow();
        chosen.iter().for_each(|shard| pool.note_chosen(shard.disk));
        pool.avoid(|disk| !leases.has_room(disk, self.executor.jobs_per_disk(rank), self.now));
    }
}

fn rank_of(job: &ChunkJob, row: &ChunkRow, pool: &Pool) -> Rank {
    match job.why {
        why::REPAIR if RepairQueue::urgency(row, |disk| pool.space.contains_key(&disk)) <= 0 => Rank::Urgent,
        why::REPAIR | why::DRAIN => Rank::Repair,
        _ if job.reserved_as.is_some() && (pool.candidates.is_empty() || pool.fullest(row) >= FULL_FILL) => {
            Rank::Repair
        }
        // A chunk may leave a draining disk by a transcode.
        _ if job.sources.iter().any(|disk| pool.draining.contains(disk)) => Rank::Repair,
        _ => Rank::Routine,
    }
}

/// The disks that a job writes, and as many of its sources as it reads at a time.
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
