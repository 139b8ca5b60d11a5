//! The maintenance plan: all pending background work, in the order in which it will be done (`bixi plan`).
//!
//! Published moves are remembered, so that a chunk really goes to the disks that the operator saw, as long as the
//! reason for the move holds and those disks can take it. The plan is kept in memory only.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use proto::background::{Wait, WaitTotal};
use proto::members::{PlanView, PlannedMove};
use proto::rows::ChunkRow;

use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::planner::{ChunkJob, Pool, why_pending};
use crate::server::scan::FoundWork;
use crate::server::scan::work::{add_to_totals, lacks_sources, pending_bytes};

/// Jobs that are planned before other tasks get their turn.
const PLANNED_AT_ONCE: usize = 32;
/// For the estimate while no speed has been measured: the bytes of new shards that one job writes a second, and the disks
/// that it keeps from other jobs.
const JOB_BYTES_PER_S: u64 = 64 << 20;
const DISKS_PER_JOB: usize = 5;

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
    /// Removes the pinned job from the plan. By now the chunk's row records the move, or the move was refused and will
    /// be planned again.
    fn drop(&mut self) {
        self.plan.published.borrow_mut().remove(&self.chunk);
    }
}

impl MaintenancePlan {
    /// A chunk's published job if it is still valid, or else a newly planned one.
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

    /// Plans the first jobs that the scan has found, as their chunks are now, and publishes them. `wait_of` says what holds up
    /// a job for which there are sources and targets.
    pub(super) async fn publish(
        &self,
        context: &Context,
        mut pool: Pool,
        work: &FoundWork,
        measured_bytes_per_s: Option<u64>,
        wait_of: impl Fn(u64, &ChunkRow) -> Option<Wait>,
    ) -> Result<PlanView, MetaServerError> {
        let mut moves = Vec::new();
        let mut totals = work.summary.rest();
        let mut waits = work.summary.unlisted_waits();
        let mut listed = BTreeSet::new();
        for (index, chunk) in work.summary.first_chunks().enumerate() {
            if (index + 1).is_multiple_of(PLANNED_AT_ONCE) {
                platform::tasks::yield_now().await;
            }
            let Some(row) = context.chunk(chunk)?.filter(|_| !listed.contains(&chunk)) else { continue };
            // Earlier jobs may have changed the best targets, or made this job unnecessary.
            let (one, is_blocked) = match self.peek_job(&pool, chunk, &row) {
                Some(job) => {
                    pool.note(&job);
                    self.published.borrow_mut().insert(chunk, job.clone());
                    (planned(&job), job.is_blocked())
                }
                None if row.pending_move.is_some() => (under_way(chunk, &row, &pool), false),
                None => continue,
            };
            add_to_totals(&mut totals, one.why, one.bytes, is_blocked);
            listed.insert(chunk);
            let wait = match wait_of(chunk, &row) {
                Some(Wait::Turn | Wait::Retry) if lacks_sources(&row, &pool) => Some(Wait::Shards),
                Some(Wait::Turn | Wait::Retry) if is_blocked => Some(Wait::Room),
                other => other,
            };
            wait.into_iter().for_each(|wait| *waits.entry(wait).or_default() += 1);
            moves.push(PlannedMove { wait: wait.map(i32::from), ..one });
        }
        self.published.borrow_mut().retain(|chunk, _| listed.contains(chunk));
        let has_pending_disks = context.disk_states()?.has_pending();
        if has_pending_disks {
            // These reasons blame disks that may turn out to work.
            let is_unproven = |wait: Wait| matches!(wait, Wait::Shards | Wait::RebuildDelay | Wait::Room);
            waits.retain(|wait, _| !is_unproven(*wait));
            for one in &mut moves {
                one.wait.take_if(|wait| Wait::try_from(*wait).is_ok_and(is_unproven));
            }
            totals.values_mut().for_each(|total| total.blocked = 0);
        }
        let bytes_per_s =
            measured_bytes_per_s.unwrap_or(pool.space.len().div_ceil(DISKS_PER_JOB) as u64 * JOB_BYTES_PER_S);
        let bytes: u64 = totals.values().map(|total| total.bytes).sum();
        let eta_s = if totals.is_empty() { 0 } else { bytes.checked_div(bytes_per_s).unwrap_or(0).max(1) };
        Ok(PlanView {
            moves,
            totals: totals.into_values().collect(),
            eta_s,
            bytes_per_s,
            is_counting: work.is_counting || has_pending_disks,
            waits: waits.into_iter().map(|(wait, chunks)| WaitTotal { wait: wait.into(), chunks }).collect(),
        })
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
        wait: None,
    }
}

fn under_way(chunk: u64, row: &ChunkRow, pool: &Pool) -> PlannedMove {
    let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
    let transcode = row.pending_move.as_ref().filter(|pending| pending.target_redundancy.is_some());
    let moved = |index: u32| transcode.is_some() || pending.clone().any(|shard| shard.index == index);
    PlannedMove {
        why: why_pending(row, &pool.draining),
        chunk,
        bytes: pending_bytes(row),
        sources: row.shards.iter().filter(|shard| moved(shard.index)).map(|shard| shard.disk).collect(),
        targets: pending.clone().map(|shard| shard.disk).collect(),
        under_way: true,
        wait: None,
    }
}
