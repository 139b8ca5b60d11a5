//! Repair jobs: fills the repair queue from the state and takes the next job from it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::clock::Instant;
use proto::members::why;
use proto::rows::ChunkRow;

use super::batch::{Batch, Offered};
use crate::apply::chunks::awaits_shortening;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::moves;
use crate::server::placement::planner::{ChunkJob, Pool};
use crate::server::placement::repair_queue::{Progress, QueueKey, Refill, RepairQueue};
use crate::server::scan::refresh::{Refreshed, Refresher};
use crate::server::scan::walk::{ChunkSet, PAUSE_FACTOR, Visitor, Walk, Walked};

/// How many equally urgent repairs are searched for one whose target is on the executor's node. The next constant
/// limits the search for any repair whose disks have room.
const NEAR_MAX: usize = 16;
const EXAMINED_MAX: usize = 64;
/// How often one request examines further repairs, after all were found needless or impossible. With fewer
/// rounds, the back-off of the first would end before the last are reached, and less urgent repairs would never begin.
const ROUNDS_MAX: usize = 128;
const TOO_SHORT_MAX: usize = 64;

pub(crate) struct Repairs {
    context: Rc<Context>,
    queue: RefCell<RepairQueue>,
    refresher: Refresher,
    last_refill: Cell<Option<Walked>>,
    /// Chunks whose repair has just failed, perhaps because their shards are too short.
    too_short: RefCell<BTreeSet<u64>>,
}

impl Repairs {
    pub(crate) fn new(context: &Rc<Context>) -> Repairs {
        let context = Rc::clone(context);
        let refresher = Refresher::default();
        Repairs {
            context,
            queue: RefCell::default(),
            refresher,
            last_refill: Cell::default(),
            too_short: RefCell::default(),
        }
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

    /// Starts a refill of the queue if one is due.
    pub(super) async fn refresh(self: &Rc<Self>, pool: &Pool) -> Result<(), MetaServerError> {
        let begin = || {
            let now = self.context.platform.clock().now();
            let mut queue = self.queue.borrow_mut();
            let pause = if queue.is_invalid() { 1 } else { PAUSE_FACTOR };
            if !queue.is_old(now) || self.last_refill.get().is_some_and(|last| !last.has_paused(pause, now)) {
                return Ok(None);
            }
            let refiller = Refiller {
                pool: pool.clone(),
                working: self.context.disk_states()?.working,
                refill: queue.begin_refill(now),
            };
            Ok(Some(Walk::new(&self.context, ChunkSet::missing(), refiller)))
        };
        self.refresher.refresh(&self.context, self, begin).await
    }

    /// Offers the most urgent repairs, first those with a target on the executor's node.
    pub(super) async fn offer(&self, batch: &mut Batch<'_>) -> Result<(), MetaServerError> {
        let beside = batch.beside;
        let is_near = |job: &ChunkJob| job.targets.iter().any(|shard| beside.contains(&shard.disk));
        for _ in 0..ROUNDS_MAX {
            let near = self.queue.borrow().next(if beside.is_empty() { 0 } else { NEAR_MAX }, batch.now);
            self.offer_each(batch, near, is_near)?;
            let next = self.queue.borrow().next(EXAMINED_MAX, batch.now);
            if next.is_empty() || self.offer_each(batch, next, |_| true)? {
                break;
            }
            platform::tasks::yield_now().await;
        }
        Ok(())
    }

    /// Offers each of these repairs to the batch. Returns whether any of them has to wait.
    fn offer_each(
        &self,
        batch: &mut Batch<'_>,
        keys: Vec<QueueKey>,
        preferred: impl Fn(&ChunkJob) -> bool,
    ) -> Result<bool, MetaServerError> {
        let mut one_waits = false;
        for key @ (_, chunk) in keys {
            if batch.is_full() {
                return Ok(true);
            }
            let row = self.context.chunk(chunk)?;
            let offered = row.map_or(Offered::Needless, |row| batch.offer_if(chunk, &row, why::REPAIR, &preferred));
            if offered == Offered::Blocked {
                // Writers may depend on this repair, because a whole chunk is compacted in less room than a degraded one.
                let space = &self.context.space;
                let is_room_coming = space.is_short.get() && space.has_deleted_lately(batch.now);
                if is_room_coming && self.queue.borrow_mut().await_room(chunk, batch.now) {
                    continue;
                }
                self.failed(chunk, batch.now);
            }
            match offered {
                Offered::Waits => one_waits = true,
                _ => self.queue.borrow_mut().remove(key),
            }
        }
        Ok(one_waits)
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

    /// Remembers a chunk whose move has been aborted, if shortening it might help. One that is left out fails again later.
    pub(super) fn note_aborted(&self, chunk: u64) -> Result<(), MetaServerError> {
        let mut too_short = self.too_short.borrow_mut();
        if too_short.len() < TOO_SHORT_MAX && self.context.chunk(chunk)?.is_some_and(|row| awaits_shortening(&row)) {
            too_short.insert(chunk);
        }
        Ok(())
    }

    pub(crate) fn take_too_short(&self) -> BTreeSet<u64> {
        self.too_short.take()
    }

    pub(super) fn progress(&self, under_way: u64) -> Progress {
        self.queue.borrow().progress(under_way, self.context.platform.clock().now())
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

    pub(crate) fn clear_backoff(&self, chunk: u64) {
        self.queue.borrow_mut().clear_backoff(chunk);
    }

    pub(crate) fn retry_all(&self) {
        self.queue.borrow_mut().retry_all();
    }
}

impl Refreshed for Repairs {
    type Visitor = Refiller;

    fn end(&self, refiller: Refiller, walked: Walked) {
        self.queue.borrow_mut().end_refill(refiller.refill);
        self.last_refill.set(Some(walked));
    }
}

pub(crate) struct Refiller {
    pool: Pool,
    working: BTreeSet<u64>,
    refill: Refill,
}

impl Visitor for Refiller {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        if !self.pool.keeps_damaged_shards(row) {
            self.refill.add(chunk, row, |disk| self.working.contains(&disk));
        }
    }
}
