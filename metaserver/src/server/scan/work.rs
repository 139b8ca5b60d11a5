//! The background work that a walk has found: the first jobs one by one, and the rest as totals. Pure.

use std::collections::{BTreeMap, BTreeSet};

use proto::background::Wait;
use proto::members::{PlanTotal, why};
use proto::rows::{ChunkRow, ChunkState};

use crate::apply::disks::is_needed;
use crate::server::placement::planner::{ChunkJob, Pool, why_pending};
use crate::server::placement::repair_queue::RepairQueue;

/// The most jobs that are known one by one.
pub(crate) const LISTED_MAX: usize = 1000;
/// The reasons for a job, the most urgent first.
pub(crate) const PRIORITY: [u32; 7] =
    [why::REPAIR, why::DRAIN, why::TRANSCODE, why::COMPRESS, why::SPREAD, why::COMPACT, why::BALANCE];

pub(crate) fn is_urgent(reason: u32) -> bool {
    matches!(reason, why::REPAIR | why::DRAIN)
}

/// A job. Jobs sort in the order in which executors get them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FoundJob {
    /// Its reason's place in [`PRIORITY`]; none if it is under way.
    rank: Option<usize>,
    /// The order among jobs of the same rank: the number of spare shards for a repair, and the disk's number for a
    /// drain.
    within_rank: i64,
    chunk: u64,
    why: u32,
    bytes: u64,
    is_blocked: bool,
}

#[derive(Clone, Default)]
pub(crate) struct WorkSummary {
    first: BTreeSet<FoundJob>,
    rest: BTreeMap<u32, PlanTotal>,
    /// The chunks whose repair or drain cannot be planned yet.
    unplanned: BTreeMap<Wait, u64>,
}

impl WorkSummary {
    /// The chunks of the first jobs, in their order. One may come twice.
    pub(crate) fn first_chunks(&self) -> impl Iterator<Item = u64> {
        self.first.iter().map(|job| job.chunk)
    }

    /// The totals of all other jobs, by reason.
    pub(crate) fn rest(&self) -> BTreeMap<u32, PlanTotal> {
        self.rest.clone()
    }

    /// How many chunks wait for what, apart from those of the first jobs.
    pub(crate) fn unlisted_waits(&self) -> BTreeMap<Wait, u64> {
        let mut waits = self.unplanned.clone();
        waits.insert(Wait::Room, self.rest.values().map(|total| total.blocked).sum());
        waits.insert(Wait::Turn, self.rest.values().map(|total| total.moves - total.blocked).sum());
        waits.retain(|_, chunks| *chunks > 0);
        waits
    }

    /// Adds a chunk's pending move, or plans its job and returns that.
    pub(super) fn plan(&mut self, chunk: u64, row: &ChunkRow, pool: &Pool) -> Option<ChunkJob> {
        self.add_pending(chunk, row, pool);
        let job = pool.job_for(chunk, row)?;
        self.insert(FoundJob { is_blocked: job.is_blocked(), ..FoundJob::new(chunk, row, pool, job.why, job.bytes) });
        Some(job)
    }

    /// Adds a chunk's pending move, repair or drain. To save time, it does not choose target disks.
    pub(super) fn add_urgent(&mut self, chunk: u64, row: &ChunkRow, pool: &Pool) {
        self.add_pending(chunk, row, pool);
        if let Some((reason, shards)) = pool.urgent_need(row) {
            self.insert(FoundJob::new(chunk, row, pool, reason, row.sealed_len * shards as u64));
        }
    }

    /// Adds the jobs of an older summary that are not urgent. That summary has also found out how many urgent ones have no room.
    pub(super) fn add_older(&mut self, older: &WorkSummary) {
        for (reason, total) in &older.rest {
            match self.rest.get_mut(reason) {
                Some(own) if is_urgent(*reason) => own.blocked = total.blocked.min(own.moves),
                None if is_urgent(*reason) => {}
                _ => drop(self.rest.insert(*reason, *total)),
            }
        }
        for job in older.first.iter().filter(|job| job.rank.is_some() && !is_urgent(job.why)) {
            self.insert(*job);
        }
    }

    /// Adds a chunk's pending move, or counts what keeps it from having one.
    fn add_pending(&mut self, chunk: u64, row: &ChunkRow, pool: &Pool) {
        if row.pending_move.is_some() {
            let why = why_pending(row, &pool.draining);
            let bytes = pending_bytes(row);
            self.insert(FoundJob { rank: None, within_rank: 0, chunk, why, bytes, is_blocked: false });
        } else if let Some(wait) = wait_before_planning(row, pool) {
            *self.unplanned.entry(wait).or_default() += 1;
        }
    }

    fn insert(&mut self, job: FoundJob) {
        self.first.insert(job);
        if self.first.len() > LISTED_MAX
            && let Some(last) = self.first.pop_last()
        {
            add_to_totals(&mut self.rest, last.why, last.bytes, last.is_blocked);
        }
    }
}

impl FoundJob {
    fn new(chunk: u64, row: &ChunkRow, pool: &Pool, reason: u32, bytes: u64) -> FoundJob {
        let draining = row.shards.iter().map(|shard| shard.disk).filter(|disk| pool.draining.contains(disk));
        let within_rank = match reason {
            why::REPAIR => RepairQueue::urgency(row, |disk| pool.space.contains_key(&disk)),
            why::DRAIN => draining.min().map_or(0, |disk| disk as i64),
            _ => 0,
        };
        let rank = PRIORITY.iter().position(|other| *other == reason);
        FoundJob { rank, within_rank, chunk, why: reason, bytes, is_blocked: false }
    }
}

/// Why a chunk that lacks a shard, or has to leave a disk, has no such job.
fn wait_before_planning(row: &ChunkRow, pool: &Pool) -> Option<Wait> {
    let is_open = row.state() == ChunkState::Open;
    let has_bytes = if is_open { row.committed_len > 0 } else { row.sealed_len > 0 };
    let leaves = row.shards.iter().any(|shard| pool.draining.contains(&shard.disk) && is_needed(row, shard.disk));
    let sound = row.shards.iter().filter(|shard| !shard.bad && pool.space.contains_key(&shard.disk)).count();
    let lacks = has_bytes && sound < row.redundancy.policy()?.shards();
    if !leaves && !lacks || pool.urgent_need(row).is_some() || pool.keeps_damaged_shards(row) {
        None
    } else if is_open {
        Some(Wait::Seal)
    } else {
        Some(if lacks_sources(row, pool) { Wait::Shards } else { Wait::RebuildDelay })
    }
}

/// Whether fewer of a chunk's shards are on live disks than a read needs.
pub(crate) fn lacks_sources(row: &ChunkRow, pool: &Pool) -> bool {
    let reachable = row.shards.iter().filter(|shard| pool.space.contains_key(&shard.disk)).count();
    row.redundancy.policy().is_some_and(|policy| reachable < policy.needed())
}

pub(crate) fn add_to_totals(totals: &mut BTreeMap<u32, PlanTotal>, why: u32, bytes: u64, is_blocked: bool) {
    let total = totals.entry(why).or_insert_with(|| PlanTotal { why, ..PlanTotal::default() });
    total.moves += 1;
    total.bytes += bytes;
    total.blocked += u64::from(is_blocked);
}

/// Bytes of the new shards of a chunk's pending move.
pub(crate) fn pending_bytes(row: &ChunkRow) -> u64 {
    let Some(pending) = &row.pending_move else { return 0 };
    let shard_len = if pending.target_redundancy.is_some() { pending.sealed_len } else { row.sealed_len };
    shard_len * pending.shards.len() as u64
}
