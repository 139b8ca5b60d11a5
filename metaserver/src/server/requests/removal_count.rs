//! Counts what the chunks of leaving disks would lose. With full disks that takes longer than a caller waits for one answer, so
//! the count goes on, and the caller gets its result when it asks again. Chunks whose shards were marked bad meanwhile are read
//! again for each answer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use proto::members::STILL_COUNTING;
use proto::rows::ChunkRow;
use proto::service::{class, code};

use super::removal_impact::{DiskStanding, RemovalImpact};
use crate::apply::txn::Row;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scan::refresh::{Refreshed, Refresher};
use crate::server::scan::walk::{ChunkSet, Visitor, Walk, Walked, read_chunks};
use crate::store::FrozenState;

/// A count's result is kept for this long, plus twice the time that the count took, because one request can need two
/// counts.
const RESULT_LIFE: Duration = Duration::from_secs(5);
const RESULTS_MAX: usize = 8;
/// If one disk in so many leaves, most chunks are affected, and reading all is quicker than merging the disks' indexes.
const ALL_CHUNKS_SHARE: usize = 8;

/// All that a count depends on, besides the chunks.
#[derive(Clone, PartialEq, Eq)]
struct Question {
    leaving: BTreeSet<u64>,
    in_use: BTreeSet<u64>,
    /// The disks that respond and are not being removed.
    good: BTreeSet<u64>,
}

impl Question {
    fn standings(&self) -> BTreeMap<u64, DiskStanding> {
        let standing = |disk| DiskStanding {
            good: self.good.contains(disk),
            leaves: self.leaving.contains(disk),
            in_use: self.in_use.contains(disk),
        };
        self.in_use.union(&self.leaving).map(|disk| (*disk, standing(disk))).collect()
    }

    fn chunks(&self) -> ChunkSet {
        if self.leaving.len() > 1 && self.leaving.len() * ALL_CHUNKS_SHARE >= self.in_use.len() {
            return ChunkSet::all();
        }
        ChunkSet::on_disks(self.leaving.iter().copied())
    }
}

#[derive(Clone)]
pub(crate) struct Assessment {
    question: Question,
    /// How each disk counts in this assessment, indexed so that each shard needs only one lookup.
    standings: BTreeMap<u64, DiskStanding>,
    /// The disks that were left out of `good` although they may send heartbeats.
    silent: BTreeSet<u64>,
    /// How many shards had been marked bad when the count began.
    bad_marks: u64,
    impact: RemovalImpact,
}

impl Assessment {
    /// Whether what has been counted so far also holds for `question`. Which of the silent disks may still return matters only
    /// to chunks that would be unreadable. So a count without any outlasts the removal of a dead disk.
    fn holds_for(&self, question: &Question) -> bool {
        self.question.leaving == question.leaving
            && self.question.good == question.good
            && (self.question.in_use == question.in_use || !self.impact.has_unreadable_chunks())
    }

    fn go_on_with(&mut self, question: Question) {
        if self.question != question {
            self.standings = question.standings();
            self.question = question;
        }
    }
}

impl Visitor for Assessment {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        self.impact.add(chunk, row, |disk| self.standings.get(&disk).copied().unwrap_or_default());
    }
}

pub(crate) struct RemovalCount {
    context: Rc<Context>,
    refresher: Refresher,
    results: RefCell<Vec<(Assessment, Walked)>>,
}

impl RemovalCount {
    pub(crate) fn new(context: &Rc<Context>) -> RemovalCount {
        RemovalCount { context: Rc::clone(context), refresher: Refresher::default(), results: RefCell::default() }
    }

    /// The impact if these disks left now. `silent` disks count as unavailable, whatever their heartbeats say. While
    /// the count is still running, it fails with an error that tells the caller to retry.
    pub(super) async fn impact_of(
        self: &Rc<Self>,
        leaving: &BTreeSet<u64>,
        silent: &BTreeSet<u64>,
    ) -> Result<RemovalImpact, MetaServerError> {
        let question = self.question(leaving, silent)?;
        let begin = || {
            let now = self.context.platform.clock().now();
            // A count of one page is cheap enough to be repeated.
            let is_kept = |walked: &Walked| walked.is_long && now < walked.ended + RESULT_LIFE + walked.took() * 2;
            self.results.borrow_mut().retain(|(_, walked)| is_kept(walked));
            let bad_marks = self.context.replica.bad_marks().count();
            let assessment = Assessment {
                question: question.clone(),
                standings: question.standings(),
                silent: silent.clone(),
                bad_marks,
                impact: RemovalImpact::default(),
            };
            let walk = Walk::new(&self.context, question.chunks(), assessment);
            Ok(self.result(&question).is_none().then_some(walk))
        };
        self.refresher.refresh(&self.context, self, begin).await?;
        let (counted, marked) =
            self.result(&question).ok_or_else(|| MetaServerError::new(class::RETRY, code::OTHER, STILL_COUNTING))?;
        if marked.is_empty() {
            return Ok(counted.impact);
        }
        let mut again = Assessment { impact: RemovalImpact::default(), ..counted.clone() };
        again.go_on_with(question);
        let read = move |state: &dyn FrozenState| {
            let mut visit = |chunk, value: &[u8]| ChunkRow::from_bytes(value).map(|row| again.visit(chunk, &row));
            read_chunks(state, &Vec::from_iter(marked), &mut visit)?;
            Ok(again.impact)
        };
        Ok(counted.impact.with_recount(self.context.replica.store().read_page(&self.context.platform, read).await?))
    }

    fn question(&self, leaving: &BTreeSet<u64>, silent: &BTreeSet<u64>) -> Result<Question, MetaServerError> {
        let in_use =
            self.context.disks()?.iter().filter(|(_, row)| row.holds_shards()).map(|(disk, _)| *disk).collect();
        let good = &(&self.context.disk_states()?.working - leaving) - silent;
        Ok(Question { leaving: leaving.clone(), in_use, good })
    }

    /// The count for a question, and the chunks that were marked since it began.
    fn result(&self, question: &Question) -> Option<(Assessment, BTreeSet<u64>)> {
        let results = self.results.borrow();
        let (counted, _) = results.iter().find(|(result, _)| result.holds_for(question))?;
        Some((counted.clone(), self.context.replica.bad_marks().since(counted.bad_marks)?))
    }
}

impl Refreshed for RemovalCount {
    type Visitor = Assessment;

    const GOES_FIRST: bool = true;

    /// Stops a count whose result no request can use any more, since it would only delay the next count.
    fn between_pages(&self, assessment: &mut Assessment) -> Result<ControlFlow<()>, MetaServerError> {
        let question = self.question(&assessment.question.leaving, &assessment.silent)?;
        if !assessment.holds_for(&question) || !self.context.replica.bad_marks().remembers(assessment.bad_marks) {
            return Ok(ControlFlow::Break(()));
        }
        assessment.go_on_with(question);
        Ok(ControlFlow::Continue(()))
    }

    fn end(&self, assessment: Assessment, walked: Walked) {
        let mut results = self.results.borrow_mut();
        results.insert(0, (assessment, walked));
        results.truncate(RESULTS_MAX);
    }
}
