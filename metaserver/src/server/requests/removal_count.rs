//! Counts what the chunks of leaving disks would lose. With full disks that takes longer than a caller waits for one answer, so
//! the count goes on, and the caller gets its result when it asks again.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use proto::rows::{ChunkRow, DiskState};
use proto::service::{class, code};

use super::removal_impact::{DiskStanding, RemovalImpact};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scan::refresh::{Refreshed, Refresher};
use crate::server::scan::walk::{ChunkSet, Visitor, Walk, Walked};

/// A result is kept for this long, plus twice the time that it took: one question can need two counts.
const RESULT_LIFE: Duration = Duration::from_secs(5);
const RESULTS_MAX: usize = 8;

/// All that a count depends on, besides the chunks.
#[derive(Clone, PartialEq, Eq)]
struct Question {
    leaving: BTreeSet<u64>,
    in_use: BTreeSet<u64>,
    /// They answer, and stay.
    good: BTreeSet<u64>,
    /// See `Replica::bad_marks`.
    bad_marks: u64,
}

#[derive(Clone)]
pub(crate) struct Assessment {
    question: Question,
    impact: RemovalImpact,
}

impl Visitor for Assessment {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        let Question { leaving, in_use, good, .. } = &self.question;
        let standing = |disk| DiskStanding {
            good: good.contains(&disk),
            leaves: leaving.contains(&disk),
            in_use: in_use.contains(&disk),
        };
        self.impact.add(chunk, row, standing);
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

    /// The impact if these disks left now. `silent` disks count as unavailable, whatever their heartbeats say.
    ///
    /// # Errors
    /// One that asks for a retry, while the count is under way.
    pub(super) async fn impact_of(
        self: &Rc<Self>,
        leaving: &BTreeSet<u64>,
        silent: &BTreeSet<u64>,
    ) -> Result<RemovalImpact, MetaServerError> {
        let disks = self.context.disks()?;
        let in_use = disks.iter().filter(|(_, row)| row.state() == DiskState::In).map(|(disk, _)| *disk).collect();
        let good = &(&self.context.disk_states()?.working - leaving) - silent;
        let question = Question { leaving: leaving.clone(), in_use, good, bad_marks: self.context.replica.bad_marks() };
        let begin = || {
            let now = self.context.platform.clock().now();
            // A count of one page is cheap enough to be repeated.
            let is_kept = |walked: &Walked| walked.is_long && now < walked.ended + RESULT_LIFE + walked.took() * 2;
            self.results.borrow_mut().retain(|(_, walked)| is_kept(walked));
            let assessment = Assessment { question: question.clone(), impact: RemovalImpact::default() };
            let walk = Walk::new(&self.context, ChunkSet::on_disks(leaving.iter().copied()), assessment);
            Ok(self.result(&question).is_none().then_some(walk))
        };
        self.refresher.refresh(&self.context, self, begin).await?;
        let text = "the chunks of these disks are still being counted; ask again in a moment";
        self.result(&question).ok_or_else(|| MetaServerError::new(class::RETRY, code::OTHER, text))
    }

    fn result(&self, question: &Question) -> Option<RemovalImpact> {
        let results = self.results.borrow();
        results.iter().find(|(result, _)| result.question == *question).map(|(result, _)| result.impact.clone())
    }
}

impl Refreshed for RemovalCount {
    type Visitor = Assessment;

    fn end(&self, assessment: Assessment, walked: Walked) {
        let mut results = self.results.borrow_mut();
        results.insert(0, (assessment, walked));
        results.truncate(RESULTS_MAX);
    }
}
