//! Repair jobs: fills the repair queue from the state and takes the next job from it.

use std::cell::RefCell;
use std::rc::Rc;

use platform::clock::Instant;
use proto::keys;
use proto::rows::ChunkRow;

use super::plan::MaintenancePlan;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::moves;
use crate::server::placement::planner::{ChunkJob, Pool};
use crate::server::placement::repair_queue::{Progress, QueueKey, RepairQueue};

/// How many equally urgent repairs are searched for one that is local to the executor.
const NEAR_MAX: usize = 16;

pub(crate) struct Repairs {
    context: Rc<Context>,
    queue: RefCell<RepairQueue>,
}

impl Repairs {
    pub(crate) fn new(context: &Rc<Context>) -> Repairs {
        Repairs { context: Rc::clone(context), queue: RefCell::default() }
    }

    /// Shards were lost or marked bad: the queue is rebuilt before its next use.
    pub(crate) fn invalidate(&self) {
        self.queue.borrow_mut().invalidate();
    }

    /// Queues a chunk that has just lost a shard.
    pub(crate) fn add(&self, chunk: u64, row: &ChunkRow) {
        let now = self.context.platform.clock().now();
        self.queue.borrow_mut().add(chunk, row, |disk| self.context.is_healthy(disk, now));
    }

    /// The most urgent repair. Among equally urgent ones, prefers one with a target on the executor's node (`beside`);
    /// see [`Pool::near`].
    pub(super) fn next(
        &self,
        plan: &MaintenancePlan,
        pool: &Pool,
        beside: &[u64],
    ) -> Result<Option<ChunkJob>, MetaServerError> {
        let now = self.context.platform.clock().now();
        let is_near = |job: &ChunkJob| job.targets.iter().any(|shard| beside.contains(&shard.disk));
        let most = if beside.is_empty() { 1 } else { NEAR_MAX };
        if self.queue.borrow().is_old(now) {
            self.rebuild_queue()?;
        }
        loop {
            let next = self.queue.borrow().next(most, now);
            if next.is_empty() {
                return Ok(None);
            }
            let mut found: Option<(QueueKey, ChunkJob)> = None;
            for key in next {
                let chunk = key.1;
                let row = self.context.chunk(chunk)?.filter(|row| row.pending_move.is_none());
                let Some(row) = row.filter(|row| !moves::missing_indexes(row).is_empty()) else {
                    self.queue.borrow_mut().remove(key);
                    continue;
                };
                match plan.peek_job(pool, chunk, &row).filter(|job| !job.targets.is_empty()) {
                    Some(job) if is_near(&job) => {
                        found = Some((key, job));
                        break;
                    }
                    Some(job) => found = found.or(Some((key, job))),
                    None => {
                        let mut repairs = self.queue.borrow_mut();
                        repairs.remove(key);
                        repairs.failed(chunk, now);
                    }
                }
            }
            if let Some((key, job)) = found {
                self.queue.borrow_mut().remove(key);
                return Ok(Some(job));
            }
        }
    }

    fn rebuild_queue(&self) -> Result<(), MetaServerError> {
        let now = self.context.platform.clock().now();
        let txn = Txn::new(self.context.replica.store());
        let mut lacking: Vec<(u64, ChunkRow)> = Vec::new();
        for (key, _) in txn.scan_prefix(&[keys::table::MISSING], usize::MAX)? {
            let Some(chunk) = keys::last_u64(&key) else { continue };
            if let Some(row) = self.context.chunk(chunk)? {
                lacking.push((chunk, row));
            }
        }
        let rows = lacking.iter().map(|(chunk, row)| (*chunk, row));
        self.queue.borrow_mut().set_order(rows, |disk| self.context.is_healthy(disk, now), now);
        Ok(())
    }

    /// Puts back a chunk whose move was refused or aborted, if it has missing shards.
    pub(super) fn requeue(&self, chunk: u64) -> Result<(), MetaServerError> {
        let now = self.context.platform.clock().now();
        if let Some(row) = self.context.chunk(chunk)?.filter(|row| !moves::missing_indexes(row).is_empty()) {
            let live = |disk| self.context.is_healthy(disk, now);
            self.queue.borrow_mut().requeue(chunk, &row, live);
        }
        Ok(())
    }

    /// How far the repairs are.
    pub(super) fn progress(&self, under_way: u64) -> Result<Progress, MetaServerError> {
        let now = self.context.platform.clock().now();
        if self.queue.borrow().is_old(now) {
            self.rebuild_queue()?;
        }
        Ok(self.queue.borrow().progress(under_way, now))
    }

    pub(super) fn is_backing_off(&self, chunk: u64, now: Instant) -> bool {
        self.queue.borrow().is_backing_off(chunk, now)
    }

    pub(super) fn failed(&self, chunk: u64, now: Instant) {
        self.queue.borrow_mut().failed(chunk, now);
    }

    pub(super) fn finished(&self, chunk: u64, bytes: u64, began: Instant, now: Instant) {
        self.queue.borrow_mut().finished(chunk, bytes, began, now);
    }

    pub(super) fn clear_backoff(&self, chunk: u64) {
        self.queue.borrow_mut().clear_backoff(chunk);
    }

    pub(super) fn retry_all(&self) {
        self.queue.borrow_mut().retry_all();
    }
}
