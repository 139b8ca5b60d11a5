//! The chunk scan: one walk over all chunks after the other. It counts them, and refills the backlog as it goes.
//!
//! A pass can take minutes, so it counts every disk in use as working. `damage` says what follows from those that are not.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use proto::members::why;
use proto::rows::{ChunkRow, DiskState};

use super::backlog::{Backlog, Queued};
use super::refresh::{Refreshed, Refresher};
use super::summary::{ChunkSummary, ReadableDisks};
use super::walk::{ChunkSet, Priority, Visitor, Walk, Walked};
use super::work::{WorkSummary, is_urgent};
use crate::server::allocator::Allocator;
use crate::server::context::{Context, DiskStates};
use crate::server::error::MetaServerError;
use crate::server::placement::planner::Pool;
use crate::server::space::freeing::FreeingWork;

/// The shortest time between two passes.
const PASS_PAUSE: Duration = Duration::from_secs(1);
/// Each answer to a heartbeat lists the chunks that its session should release. Further ones wait for the next pass.
const RELEASES_MAX: usize = 1024;

/// The result of a pass. It outlives the term.
pub(super) struct Pass {
    pub walked: Walked,
    pub chunks: ChunkSummary,
    pub work: WorkSummary,
    pub freeing: FreeingWork,
}

pub(super) struct FullScan {
    context: Rc<Context>,
    allocator: Rc<Allocator>,
    backlog: Rc<Backlog>,
    refresher: Refresher,
    last: RefCell<Option<Rc<Pass>>>,
}

impl FullScan {
    pub(super) fn new(context: &Rc<Context>, allocator: &Rc<Allocator>, backlog: &Rc<Backlog>) -> FullScan {
        let context = Rc::clone(context);
        let allocator = Rc::clone(allocator);
        let backlog = Rc::clone(backlog);
        FullScan { context, allocator, backlog, refresher: Refresher::default(), last: RefCell::default() }
    }

    pub(super) fn last(&self) -> Option<Rc<Pass>> {
        self.last.borrow().clone()
    }

    /// Whether the cluster has more chunks than fit into one page of the scan.
    pub(super) fn is_large(&self) -> bool {
        self.refresher.is_walking() || self.last().is_some_and(|pass| pass.walked.is_long)
    }

    /// Starts a pass if it is time for one.
    pub(super) async fn keep_going(self: &Rc<Self>) -> Result<(), MetaServerError> {
        self.start_if(|last| self.context.platform.clock().now() >= last.ended + PASS_PAUSE).await
    }

    /// Like `keep_going`, but a pass of one page is repeated at once.
    pub(super) async fn refresh(self: &Rc<Self>) -> Result<(), MetaServerError> {
        self.start_if(|last| !last.is_long || self.context.platform.clock().now() >= last.ended + PASS_PAUSE).await
    }

    async fn start_if(self: &Rc<Self>, is_due: impl FnOnce(Walked) -> bool) -> Result<(), MetaServerError> {
        let begin = || {
            if !self.last().is_none_or(|last| is_due(last.walked)) {
                return Ok(None);
            }
            let chunks = ChunkSummary::default();
            let work = WorkSummary::default();
            let disks = self.disks()?;
            self.context.space.is_short.set(self.allocator.is_short_of_room()?);
            let scanner = Scanner {
                disks,
                chunks,
                work,
                freeing: FreeingWork::default(),
                found: Vec::new(),
                to_release: BTreeMap::new(),
            };
            Ok(Some(Walk::new(&self.context, ChunkSet::all(), scanner)))
        };
        self.refresher.refresh(&self.context, self, begin).await
    }

    fn disks(&self) -> Result<ScannedDisks, MetaServerError> {
        let in_use = self.context.disk_entries()?.into_iter().filter(|entry| entry.row.state() == DiskState::In);
        let states = self.context.disk_states()?;
        let pool = self.allocator.pool_now()?;
        Ok(ScannedDisks { states, readable: ReadableDisks::new(in_use), pool })
    }

    fn refill_backlog(&self, scanner: &mut Scanner) {
        scanner.found.drain(..).for_each(|(reason, queued)| self.backlog.push(reason, queued));
    }
}

impl Refreshed for FullScan {
    type Visitor = Scanner;

    /// The first pass is urgent, because until it ends the leader has no totals to report.
    fn priority(&self) -> Priority {
        if self.last().is_some() { Priority::Background } else { Priority::Urgent }
    }

    fn between_pages(&self, scanner: &mut Scanner) -> Result<ControlFlow<()>, MetaServerError> {
        self.refill_backlog(scanner);
        if scanner.disks.states != self.context.disk_states()? {
            scanner.disks = self.disks()?;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn end(&self, mut scanner: Scanner, walked: Walked) {
        self.refill_backlog(&mut scanner);
        let Scanner { chunks, work, freeing, to_release, .. } = scanner;
        self.context.space.to_release.replace(to_release);
        self.last.replace(Some(Rc::new(Pass { walked, chunks, work, freeing })));
    }
}

struct ScannedDisks {
    states: DiskStates,
    readable: ReadableDisks,
    /// The disks as they would be if the jobs found so far were done, so that a pass plans only as many moves as are
    /// needed to balance them.
    pool: Pool,
}

pub(super) struct Scanner {
    disks: ScannedDisks,
    chunks: ChunkSummary,
    work: WorkSummary,
    freeing: FreeingWork,
    /// Jobs of the current page for the backlog, with their reasons.
    found: Vec<(u32, Queued)>,
    /// Open chunks that their writers should release, by session.
    to_release: BTreeMap<u64, Vec<u64>>,
}

impl Visitor for Scanner {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        let pool = &mut self.disks.pool;
        self.chunks.add(row, &self.disks.readable);
        let mut job = self.work.plan(chunk, row, pool);
        if job.as_ref().is_some_and(|job| job.why != why::COMPACT && (job.is_blocked() || row.loss.is_some())) {
            // A compaction makes room, and replaces the other job as well.
            job = pool.compaction_for(chunk, row).or(job);
        }
        self.freeing.add(chunk, row, job.as_ref(), pool);
        // An idle writer does not notice that its chunk was sealed, and only released chunks are rewritten.
        let is_sealed_and_held = row.sealed_len > 0 && !row.released && !row.of_volume;
        if is_sealed_and_held || pool.wants_release(chunk, row) {
            let asked = self.to_release.entry(row.session).or_default();
            asked.extend((asked.len() < RELEASES_MAX).then_some(chunk));
        }
        if let Some(job) = job {
            pool.note(&job);
            self.found.extend((!is_urgent(job.why)).then(|| (job.why, Queued::new(job.why, chunk, row))));
        }
    }
}
