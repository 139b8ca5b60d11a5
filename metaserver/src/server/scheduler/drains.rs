//! Drain jobs: finds the next chunk that can move off a draining disk.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::keys;
use proto::members::why;
use types::ids::{ChunkId, DiskId};

use super::plan::MaintenancePlan;
use super::repairs::Repairs;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::planner::{ChunkJob, Pool};
use crate::server::placement::repair_queue::Speed;

/// Chunks of a draining disk read per scan.
const PAGE: usize = 256;
/// Pause after no chunk of the drained disks could be moved.
const BLOCKED_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Drains {
    context: Rc<Context>,
    /// Holds the back-off of every chunk whose last move failed.
    repairs: Rc<Repairs>,
    /// No chunk could be moved at the last search; the next one waits until then.
    blocked_until: Cell<Option<Instant>>,
    speed: RefCell<Speed>,
}

impl Drains {
    pub(super) fn new(context: &Rc<Context>, repairs: &Rc<Repairs>) -> Drains {
        let (context, repairs) = (Rc::clone(context), Rc::clone(repairs));
        Drains { context, repairs, blocked_until: Cell::default(), speed: RefCell::default() }
    }

    pub(super) fn unblock(&self) {
        self.blocked_until.set(None);
    }

    pub(super) fn finished(&self, bytes: u64, began: Instant, now: Instant) {
        self.speed.borrow_mut().note(bytes, began, now);
    }

    pub(super) fn bytes_per_s(&self, now: Instant) -> u64 {
        self.speed.borrow().bytes_per_s(now)
    }

    /// The next chunk that leaves a drained disk.
    pub(super) fn next(&self, plan: &MaintenancePlan, pool: &Pool) -> Result<Option<ChunkJob>, MetaServerError> {
        let now = self.context.platform.clock().now();
        let is_blocked = self.blocked_until.get().is_some_and(|until| until > now);
        if pool.draining.is_empty() || pool.candidates.is_empty() || is_blocked {
            return Ok(None);
        }
        for disk in &pool.draining {
            let mut after = None;
            loop {
                let page = self.chunks_of(*disk, after)?;
                after = page.last().copied();
                if let Some(job) = self.first_drain(plan, pool, &page, now)? {
                    return Ok(Some(job));
                }
                if page.len() < PAGE {
                    break;
                }
            }
        }
        self.blocked_until.set(Some(now + BLOCKED_PAUSE));
        Ok(None)
    }

    /// The first of these chunks that can leave.
    fn first_drain(
        &self,
        plan: &MaintenancePlan,
        pool: &Pool,
        chunks: &[u64],
        now: Instant,
    ) -> Result<Option<ChunkJob>, MetaServerError> {
        for chunk in chunks {
            if self.repairs.is_backing_off(*chunk, now) {
                continue;
            }
            let Some(row) = self.context.chunk(*chunk)? else { continue };
            let job = plan.take_job(pool, *chunk, &row);
            if let Some(job) = job.filter(|job| job.why == why::DRAIN && !job.targets.is_empty()) {
                return Ok(Some(job));
            }
        }
        Ok(None)
    }

    /// A page of the chunks of a disk, above `after`.
    fn chunks_of(&self, disk: u64, after: Option<u64>) -> Result<Vec<u64>, MetaServerError> {
        let prefix = keys::disk_chunks(DiskId(disk));
        let start = match after {
            Some(after) => keys::disk_chunk(DiskId(disk), ChunkId(after.saturating_add(1))),
            None => prefix.clone(),
        };
        let mut chunks = Vec::new();
        self.context.replica.store().scan(&start, keys::after_prefix(&prefix).as_deref(), &mut |key, _| {
            chunks.extend(keys::last_u64(key));
            chunks.len() < PAGE
        })?;
        Ok(chunks)
    }
}
