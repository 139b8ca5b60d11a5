//! Drain jobs: finds the next chunk that can move off a draining disk.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::keys;
use proto::members::why;
use types::ids::{ChunkId, DiskId};

use super::batch::{Batch, Offered};
use super::repairs::Repairs;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::placement::repair_queue::Speed;

/// How many chunks of a draining disk one request reads. The next constant limits how many disks it looks at.
const PAGE: usize = 64;
const DISKS_MAX: usize = 4;
/// Pause after no chunk of the drained disks could be moved.
const BLOCKED_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Drains {
    context: Rc<Context>,
    /// Holds the back-off of every chunk whose last move failed.
    repairs: Rc<Repairs>,
    /// No chunk could be moved at the last search; the next one waits until then.
    blocked_until: Cell<Option<Instant>>,
    /// For each disk, the chunk up to which none could be moved. The search begins anew when it reaches the end.
    passed: RefCell<BTreeMap<u64, u64>>,
    /// The disk that was searched last.
    last_disk: Cell<u64>,
    speed: RefCell<Speed>,
}

impl Drains {
    pub(super) fn new(context: &Rc<Context>, repairs: &Rc<Repairs>) -> Drains {
        let context = Rc::clone(context);
        let repairs = Rc::clone(repairs);
        let (blocked_until, last_disk) = Default::default();
        Drains { context, repairs, blocked_until, passed: RefCell::default(), last_disk, speed: RefCell::default() }
    }

    pub(super) fn unblock(&self) {
        self.blocked_until.set(None);
        self.passed.borrow_mut().clear();
    }

    pub(super) fn finished(&self, bytes: u64, began: Instant, now: Instant) {
        self.speed.borrow_mut().note(bytes, began, now);
    }

    pub(super) fn bytes_per_s(&self, now: Instant) -> u64 {
        self.speed.borrow().bytes_per_s(now)
    }

    /// Offers the next chunks of the draining disks.
    pub(super) async fn offer(&self, batch: &mut Batch<'_>) -> Result<(), MetaServerError> {
        let pool = batch.pool();
        let is_blocked = self.blocked_until.get().is_some_and(|until| until > batch.now);
        if pool.draining.is_empty() || pool.candidates.is_empty() || is_blocked || batch.is_full() {
            return Ok(());
        }
        // If more disks are draining than one request looks at, they take turns.
        let mut has_more = pool.draining.len() > DISKS_MAX;
        let first = if has_more { self.last_disk.get() + 1 } else { 0 };
        let disks: Vec<u64> =
            pool.draining.range(first..).chain(pool.draining.range(..first)).copied().take(DISKS_MAX).collect();
        for disk in disks {
            self.last_disk.set(disk);
            has_more |= self.offer_page(batch, disk).await?;
        }
        if !has_more {
            self.blocked_until.set(Some(batch.now + BLOCKED_PAUSE));
        }
        Ok(())
    }

    /// Returns whether another search of this disk may find a job.
    async fn offer_page(&self, batch: &mut Batch<'_>, disk: u64) -> Result<bool, MetaServerError> {
        let after = self.passed.borrow().get(&disk).copied();
        let page = self.chunks_of(disk, after).await?;
        let mut can_move = false;
        let now = batch.now;
        for chunk in page.iter().copied().filter(|chunk| !self.repairs.is_backing_off(*chunk, now)) {
            if batch.is_full() {
                return Ok(true);
            }
            let offered = self.context.chunk(chunk)?.map(|row| batch.offer(chunk, &row, why::DRAIN));
            can_move |= matches!(offered, Some(Offered::Taken | Offered::Waits));
        }
        // The rows before the page are deleted ones, which the next scan need not step over again.
        let passed = if can_move { page.first().map(|first| first - 1) } else { page.get(PAGE - 1).copied() };
        match passed {
            Some(passed) => self.passed.borrow_mut().insert(disk, passed),
            None => self.passed.borrow_mut().remove(&disk),
        };
        Ok(can_move || page.len() == PAGE || after.is_some())
    }

    /// A page of the chunks of a disk, above `after`.
    async fn chunks_of(&self, disk: u64, after: Option<u64>) -> Result<Vec<u64>, MetaServerError> {
        let prefix = keys::disk_chunks(DiskId(disk));
        let start = match after {
            Some(after) => keys::disk_chunk(DiskId(disk), ChunkId(after.saturating_add(1))),
            None => prefix.clone(),
        };
        let rows = self.context.read_tables(move |txn| txn.scan_prefix_from(&prefix, &start, PAGE)).await?;
        Ok(rows.iter().filter_map(|(key, _)| keys::last_u64(key)).collect())
    }
}
