//! Background jobs (moves, transcodes, compactions): chosen here, leased to executors, and committed when they report.
//!
//! Jobs come from three sources, in order of priority: `repairs`, `drains`, and a slow `scan` of all chunks.
//! `placement::planner` picks their target disks, unless `plan` has already published others.

mod drains;
mod plan;
pub(crate) mod repairs;
mod scan;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use platform::clock::Instant;
use proto::members::{PlanView, why};
use proto::meta::{FinishMove, StartMove};
use proto::operations::Body;
use proto::outcome::MoveStarted;
use proto::plans::{Job, LeaseJobRequest};

use self::drains::Drains;
use self::plan::MaintenancePlan;
use self::repairs::Repairs;
use self::scan::{ChunkScan, ScanResult};
use super::allocator::Allocator;
use super::context::Context;
use super::error::MetaServerError;
use super::placement::repair_queue::Progress;

/// A pending move and its executor.
struct Lease {
    chunk: u64,
    since: Instant,
    why: u32,
    /// Empty: another leader leased it.
    executor: String,
}

pub(crate) struct Scheduler {
    context: Rc<Context>,
    allocator: Rc<Allocator>,
    repairs: Rc<Repairs>,
    drains: Drains,
    scan: ChunkScan,
    plan: MaintenancePlan,
    /// Pending moves, by move id.
    leased: RefCell<BTreeMap<u64, Lease>>,
}

impl Scheduler {
    pub(crate) fn new(context: &Rc<Context>, allocator: &Rc<Allocator>, repairs: &Rc<Repairs>) -> Scheduler {
        Scheduler {
            context: Rc::clone(context),
            allocator: Rc::clone(allocator),
            repairs: Rc::clone(repairs),
            drains: Drains::new(context, repairs),
            scan: ChunkScan::new(context),
            plan: MaintenancePlan::default(),
            leased: RefCell::default(),
        }
    }

    /// Commits the executor's finished job, then leases it the most urgent one. A mere poll needs no read barrier and
    /// so costs the other replicas nothing: a deposed leader either has no job or fails to start it.
    pub(crate) async fn lease_job(&self, ask: LeaseJobRequest) -> Result<Job, MetaServerError> {
        // An executor that asks for work is running no job: if it has a lease, it restarted or never got the reply.
        let is_over = |lease: &Lease| !ask.executor.is_empty() && lease.executor == ask.executor;
        let has_news = ask.done.is_some() || ask.compacted != 0 || self.leased.borrow().values().any(is_over);
        if has_news || !self.context.replica.has_read() {
            self.context.replica.read_barrier().await?;
        }
        if let Some(done) = ask.done {
            self.finish(done).await?;
        }
        self.scan.compaction_ended(ask.compacted);
        self.give_up_leases(is_over).await?;
        // A node that was removed and started again would only fail, and hold up what others can do.
        if !self.context.disk_table()?.nodes.contains(&ask.executor) {
            return Ok(Job::default());
        }
        let pool = self.allocator.pool()?;
        let beside: Vec<u64> = match &pool.by_copyset {
            // In a large cluster, each poll would scan thousands of disks.
            Some(_) => Vec::new(),
            None => {
                let rows = self.context.disk_table()?.rows;
                rows.iter().filter(|(_, row)| row.node == ask.executor).map(|(disk, _)| *disk).collect()
            }
        };
        let near = pool.near(&beside);
        let planned = match self.repairs.next(&self.plan, &near, &beside)? {
            Some(planned) => Some(planned),
            None => self.drains.next(&self.plan, &near)?,
        };
        let planned = match planned {
            Some(planned) => planned,
            None => match self.scan.next(&self.plan, &pool)? {
                Some(ScanResult::Move(planned)) => planned,
                Some(ScanResult::Compact(job)) => {
                    tracing::info!(extents = job.live.len(), executor = %ask.executor, "compaction leased");
                    return Ok(job);
                }
                None => return Ok(Job::default()),
            },
        };
        drop((pool, near));
        self.allocator.note_chosen(planned.targets.iter().map(|shard| shard.disk));
        let start = StartMove {
            chunk: planned.chunk,
            shards: planned.targets.clone(),
            target_redundancy: planned.target_redundancy,
        };
        let pinned = self.plan.pin(planned.clone());
        let outcome = self.context.propose_own(Body::StartMove(start)).await?;
        drop(pinned);
        if outcome.refusal().is_some() {
            // The state has changed since the job was planned.
            self.repairs.requeue(planned.chunk)?;
            return Ok(Job::default());
        }
        let since = self.context.platform.clock().now();
        tracing::info!(chunk = planned.chunk, why = planned.why, executor = %ask.executor, "move leased");
        let lease = Lease { chunk: planned.chunk, since, why: planned.why, executor: ask.executor };
        let MoveStarted { id, chunks } = outcome.read();
        self.leased.borrow_mut().insert(id, lease);
        Ok(Job { chunk: chunks.into_iter().next(), live: Vec::new() })
    }

    async fn finish(&self, done: FinishMove) -> Result<(), MetaServerError> {
        let now = self.context.platform.clock().now();
        let before = self.context.chunk(done.chunk)?;
        let pending =
            before.as_ref().and_then(|row| row.pending_move.as_ref()).map_or(0, |pending| pending.shards.len());
        let bytes = before.as_ref().map_or(0, |row| row.sealed_len) * pending as u64;
        if !done.commit {
            self.repairs.failed(done.chunk, now);
        }
        let (why, began) = self.leased.borrow_mut().remove(&done.id).map_or((0, now), |lease| (lease.why, lease.since));
        let outcome = self.context.propose_own(Body::FinishMove(done)).await?;
        if outcome.refusal().is_none() && done.commit {
            match why {
                why::DRAIN => self.drains.finished(bytes, began, now),
                why::REPAIR => self.repairs.finished(done.chunk, bytes, began, now),
                _ => {}
            }
            self.repairs.clear_backoff(done.chunk);
        } else {
            self.repairs.requeue(done.chunk)?;
        }
        Ok(())
    }

    /// Answers `bixi plan`.
    pub(crate) fn plan(&self) -> Result<PlanView, MetaServerError> {
        self.plan.rebuild(&self.context, self.allocator.pool_now()?, self.scan.position())
    }

    pub(crate) fn repair_progress(&self) -> Result<Progress, MetaServerError> {
        let under_way = self.leased.borrow().values().filter(|lease| lease.why == why::REPAIR).count() as u64;
        self.repairs.progress(under_way)
    }

    pub(crate) fn drain_bytes_per_s(&self, now: Instant) -> u64 {
        self.drains.bytes_per_s(now)
    }

    /// The set of disks has changed: ends the back-off of repairs and drains.
    pub(crate) fn retry_all(&self) {
        self.repairs.retry_all();
        self.drains.unblock();
    }

    pub(crate) fn lease_count(&self) -> usize {
        self.leased.borrow().len()
    }

    /// Records a pending move that an earlier leader leased, so that it can expire. A known lease stays as it is.
    pub(crate) fn adopt_move(&self, id: u64, chunk: u64, why: u32, now: Instant) {
        self.leased.borrow_mut().entry(id).or_insert_with(|| Lease { chunk, since: now, why, executor: String::new() });
    }

    /// Aborts the moves whose lease has run out or whose executor is among the `dead` nodes.
    pub(crate) async fn expire_leases(&self, dead: &BTreeSet<String>, now: Instant) -> Result<(), MetaServerError> {
        let is_over = |lease: &Lease| {
            now.saturating_since(lease.since) > self.context.times.job_lease || dead.contains(&lease.executor)
        };
        self.give_up_leases(is_over).await
    }

    async fn give_up_leases(&self, is_over: impl Fn(&Lease) -> bool) -> Result<(), MetaServerError> {
        let over: Vec<FinishMove> = {
            let leased = self.leased.borrow();
            let over = leased.iter().filter(|(_, lease)| is_over(lease));
            over.map(|(id, lease)| FinishMove { chunk: lease.chunk, id: *id, commit: false }).collect()
        };
        for done in over {
            tracing::info!(chunk = done.chunk, id = done.id, "a move without an executor is aborted");
            self.finish(done).await?;
        }
        Ok(())
    }
}
