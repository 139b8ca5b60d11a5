//! The maintenance plan: all pending background work, in the order in which it will be done (`bixi plan`).
//!
//! Published moves are remembered, so that a chunk really goes to the disks that the operator saw, as long as the
//! reason for the move holds and those disks can take it. The plan is kept in memory only.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use platform::clock::Instant;
use proto::members::{PlanTotal, PlanView, PlannedMove, why};
use proto::rows::{ChunkRow, DiskState};

use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::planner::{ChunkJob, Pool, why_pending};
use crate::server::placement::repair_queue::RepairQueue;

/// The most moves that are listed individually and remembered.
const MOVES_MAX: usize = 1000;
/// Assumed bytes of new shards per second for one executor under client load, including reading them back
/// (`client/src/background`).
const EXECUTOR_BYTES_PER_S: u64 = 64 << 20;

#[derive(Default)]
pub(super) struct MaintenancePlan {
    /// The published job of each chunk.
    published: RefCell<BTreeMap<u64, ChunkJob>>,
}

/// See [`MaintenancePlan::pin`].
pub(super) struct PinnedJob<'a> {
    plan: &'a MaintenancePlan,
    chunk: u64,
}

impl Drop for PinnedJob<'_> {
    /// By now the chunk's row records the move, or it was refused and will be planned again.
    fn drop(&mut self) {
        self.plan.published.borrow_mut().remove(&self.chunk);
    }
}

impl MaintenancePlan {
    /// Removes and returns a chunk's published job if it is still valid; otherwise returns a newly planned one.
    pub(super) fn take_job(&self, pool: &Pool, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        let job = self.peek_job(pool, chunk, row)?;
        self.published.borrow_mut().remove(&chunk);
        Some(job)
    }

    /// Like `take_job`, but leaves the published job in place.
    pub(super) fn peek_job(&self, pool: &Pool, chunk: u64, row: &ChunkRow) -> Option<ChunkJob> {
        let now = pool.job_for(chunk, row)?;
        let published = self.published.borrow();
        let earlier = published.get(&chunk).filter(|earlier| pool.still_fits(earlier, &now));
        Some(earlier.cloned().unwrap_or(now))
    }

    /// Keeps a job in the plan until the guard is dropped, while its move is proposed but not yet in the chunk's row.
    pub(super) fn pin(&self, job: ChunkJob) -> PinnedJob<'_> {
        let pinned = PinnedJob { plan: self, chunk: job.chunk };
        self.published.borrow_mut().insert(job.chunk, job);
        pinned
    }

    /// Plans every chunk and publishes the result. `upto` is the position of the scan for jobs that are not urgent.
    pub(super) fn rebuild(&self, context: &Context, mut pool: Pool, upto: u64) -> Result<PlanView, MetaServerError> {
        let now = context.platform.clock().now();
        let live: BTreeSet<u64> = pool.space.keys().copied().collect();
        // Sorted in the order in which executors will get them.
        let mut wanted: BTreeMap<(u32, i64, u64), ChunkRow> = BTreeMap::new();
        let mut moves = Vec::new();
        context.for_each_chunk(|chunk, row| {
            if row.pending_move.is_some() {
                moves.push(under_way(chunk, &row, &pool));
            } else if let Some(job) = pool.job_for(chunk, &row) {
                let order = match job.why {
                    why::REPAIR => (0, RepairQueue::urgency(&row, |disk| live.contains(&disk))),
                    why::DRAIN => (1, job.sources.iter().min().map_or(0, |disk| *disk as i64)),
                    _ => (2, i64::from(chunk <= upto)),
                };
                wanted.insert((order.0, order.1, chunk), row);
            }
        })?;
        let mut totals = Totals::default();
        for one in &moves {
            totals.add(one);
        }
        let mut published = BTreeMap::new();
        for ((_, _, chunk), row) in wanted {
            // Earlier jobs may have changed the best targets, or made this job unnecessary.
            let Some(job) = self.take_job(&pool, chunk, &row) else { continue };
            pool.note(&job);
            let one = planned(&job);
            totals.add(&one);
            if moves.len() < MOVES_MAX {
                moves.push(one);
                published.insert(chunk, job);
            }
        }
        *self.published.borrow_mut() = published;
        let executors = executors(context, now)?;
        let bytes_per_s = executors * EXECUTOR_BYTES_PER_S;
        let bytes: u64 = totals.0.values().map(|total| total.bytes).sum();
        let slow = [why::SPREAD, why::BALANCE, why::COMPACT, why::TRANSCODE];
        // Jobs that are not urgent start at one per second.
        let slow: u64 = slow.iter().filter_map(|why| totals.0.get(why)).map(|total| total.moves).sum();
        let eta_s = if moves.is_empty() { 0 } else { bytes.checked_div(bytes_per_s).unwrap_or(0).max(slow).max(1) };
        Ok(PlanView { moves, totals: totals.0.into_values().collect(), eta_s, bytes_per_s })
    }
}

/// Counts the nodes with a live disk; each runs one executor.
fn executors(context: &Context, now: Instant) -> Result<u64, MetaServerError> {
    let liveness = context.liveness.borrow();
    let disks = context.disks()?;
    let live = disks.iter().filter(|(disk, row)| {
        row.state() == DiskState::In && liveness.disk(**disk, now, context.times.disk_silent).is_some()
    });
    Ok(live.map(|(_, row)| row.node.as_str()).collect::<BTreeSet<&str>>().len() as u64)
}

#[derive(Default)]
struct Totals(BTreeMap<u32, PlanTotal>);

impl Totals {
    fn add(&mut self, one: &PlannedMove) {
        let total = self.0.entry(one.why).or_insert_with(|| PlanTotal { why: one.why, ..PlanTotal::default() });
        total.moves += 1;
        total.bytes += one.bytes;
        total.blocked += u64::from(one.targets.is_empty() && one.why != why::COMPACT);
    }
}

fn planned(job: &ChunkJob) -> PlannedMove {
    PlannedMove {
        why: job.why,
        chunk: job.chunk,
        bytes: job.bytes,
        sources: job.sources.clone(),
        targets: job.targets.iter().map(|shard| shard.disk).collect(),
        under_way: false,
    }
}

fn under_way(chunk: u64, row: &ChunkRow, pool: &Pool) -> PlannedMove {
    let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
    let transcode = row.pending_move.as_ref().filter(|pending| pending.target_redundancy.is_some());
    let moved = |index: u32| transcode.is_some() || pending.clone().any(|shard| shard.index == index);
    let shard_len = transcode.map_or(row.sealed_len, |pending| pending.sealed_len);
    PlannedMove {
        why: why_pending(row, &pool.draining),
        chunk,
        bytes: shard_len * pending.clone().count() as u64,
        sources: row.shards.iter().filter(|shard| moved(shard.index)).map(|shard| shard.disk).collect(),
        targets: pending.clone().map(|shard| shard.disk).collect(),
        under_way: true,
    }
}
