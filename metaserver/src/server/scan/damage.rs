//! Counts the chunks that lack a shard or have to leave their disk, sooner than a scan of all chunks could.
//!
//! It reads the open chunks, the table of missing shards, and the chunks of disks that are silent, failed, lost or draining. In a
//! healthy cluster those are few, so each request gets a new count.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use proto::query::DiskEntry;
use proto::rows::ChunkRow;

use super::refresh::{Refreshed, Refresher};
use super::summary::{ChunkSummary, ReadableDisks};
use super::walk::{ChunkSet, PAUSE_FACTOR, Visitor, Walk, Walked};
use super::work::WorkSummary;
use crate::server::allocator::Allocator;
use crate::server::context::{Context, DiskStates};
use crate::server::error::MetaServerError;
use crate::server::placement::planner::Pool;

/// Which chunks a count covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// For a cluster whose chunks fit into a page.
    AllChunks,
    AtRisk,
}

/// What a count is worth after the disks or the leader may have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Validity {
    Current,
    /// There may be more damage.
    Incomplete,
    /// There may also be less: a disk has come or returned, or the count is of another term.
    Void,
}

/// A count, and what it was based on.
pub(super) struct Count {
    pub extent: Extent,
    pub disks: DiskStates,
    /// The disks that do not work or are draining. All their chunks are counted.
    pub covered: Vec<u64>,
    pub chunks: ChunkSummary,
    pub work: WorkSummary,
    applied: u64,
    term: u64,
    damage_marks: u64,
}

pub(super) struct DamageCount {
    context: Rc<Context>,
    allocator: Rc<Allocator>,
    refresher: Refresher,
    last: RefCell<Option<(Rc<Count>, Walked)>>,
}

impl DamageCount {
    pub(super) fn new(context: &Rc<Context>, allocator: &Rc<Allocator>) -> DamageCount {
        let context = Rc::clone(context);
        let allocator = Rc::clone(allocator);
        DamageCount { context, allocator, refresher: Refresher::default(), last: RefCell::default() }
    }

    /// The newest count, after a new one was started if that is due. One without damage is reused for `quiet_life`.
    pub(super) async fn get(
        self: &Rc<Self>,
        extent: Extent,
        quiet_life: Duration,
    ) -> Result<Option<(Rc<Count>, Walked)>, MetaServerError> {
        let applied = self.context.replica.applied();
        let begin = || {
            let disks = self.context.disk_states()?;
            let term = self.context.replica.term();
            let now = self.context.platform.clock().now();
            let is_good = |(count, walked): &(Rc<Count>, Walked)| {
                let is_sound = !count.chunks.has_damage() && count.damage_marks == self.context.damage_marks.get();
                let is_quiet = is_sound && now < walked.ended + quiet_life;
                let is_recent = count.applied >= applied || is_quiet || !walked.has_paused(PAUSE_FACTOR, now);
                count.disks == disks && count.term == term && count.extent == extent && is_recent
            };
            if self.last.borrow().as_ref().is_some_and(is_good) { Ok(None) } else { self.walk(extent, disks).map(Some) }
        };
        self.refresher.refresh(&self.context, self, begin).await?;
        // The disks may have changed while a count of one page was read.
        if !self.refresher.is_walking() && self.validity()? != Validity::Current {
            self.refresher.refresh(&self.context, self, begin).await?;
        }
        Ok(self.last.borrow().clone())
    }

    /// What the newest finished count is worth now.
    pub(super) fn validity(&self) -> Result<Validity, MetaServerError> {
        let disks = self.context.disk_states()?;
        let last = self.last.borrow();
        let Some((count, walked)) = last.as_ref() else { return Ok(Validity::Void) };
        // A long count that follows a short one is of far more chunks.
        let has_grown = self.refresher.is_walking() && !walked.is_long;
        Ok(if count.term != self.context.replica.term() || disks.has_gained_on(&count.disks) {
            Validity::Void
        } else if count.disks != disks || has_grown {
            Validity::Incomplete
        } else {
            Validity::Current
        })
    }

    fn walk(&self, extent: Extent, disks: DiskStates) -> Result<Walk<Counter>, MetaServerError> {
        let entries = self.context.disk_entries()?;
        let is_covered = |entry: &&DiskEntry| !entry.is_working() || entry.row.gives_up_shards();
        let covered: Vec<u64> = entries.iter().filter(is_covered).map(|entry| entry.disk).collect();
        let set = match extent {
            Extent::AllChunks => ChunkSet::all(),
            Extent::AtRisk => ChunkSet::at_risk(covered.iter().copied()),
        };
        let chunks = ChunkSummary::default();
        let work = WorkSummary::default();
        let applied = self.context.replica.applied();
        let working = entries.into_iter().filter(DiskEntry::is_working);
        let readable = ReadableDisks::new(working).with_undecided(disks.undecided.clone());
        let counter = Counter {
            count: Count {
                extent,
                disks,
                covered,
                chunks,
                work,
                applied,
                term: self.context.replica.term(),
                damage_marks: self.context.damage_marks.get(),
            },
            readable,
            pool: Rc::unwrap_or_clone(self.allocator.pool()?),
        };
        Ok(Walk::new(&self.context, set, counter))
    }
}

impl Refreshed for DamageCount {
    type Visitor = Counter;

    /// Stops the count if a disk has come back, or an undecided one has been decided. That is common under a new leader, which
    /// awaits all disks at first.
    fn between_pages(&self, counter: &mut Counter) -> Result<ControlFlow<()>, MetaServerError> {
        let disks = self.context.disk_states()?;
        let counted = &counter.count.disks;
        let is_decided = counted.undecided.keys().any(|disk| !disks.undecided.contains_key(disk));
        Ok(if is_decided || disks.has_gained_on(counted) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn end(&self, counter: Counter, walked: Walked) {
        self.last.replace(Some((Rc::new(counter.count), walked)));
    }
}

pub(super) struct Counter {
    count: Count,
    readable: ReadableDisks,
    pool: Pool,
}

impl Visitor for Counter {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        self.count.chunks.add(row, &self.readable);
        self.count.work.add_urgent(chunk, row, &self.pool);
    }
}
