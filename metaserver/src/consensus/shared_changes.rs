//! What a leader has applied lately, for the followers in its process. They take the changes instead of applying the same
//! entries again. No IO.
//!
//! A follower takes changes only if they begin at its applied index, and its own log has their last entry, committed and of the
//! same term. By Raft's log matching it would then have applied the same entries to the same state.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::store::changes::Changes;

/// A follower that is further behind applies by itself.
const KEPT_MAX: usize = 16;

/// The result of applying consecutive entries that change nothing but rows.
pub(super) struct AppliedRun {
    /// The applied index before the first of them.
    pub(super) after_index: u64,
    pub(super) last_index: u64,
    pub(super) last_term: u64,
    /// See `Core::hash_round`. None of the entries begins a later round.
    pub(super) hash_round: u64,
    pub(super) changes: Changes,
}

/// Clones are shared by the replicas of one group, which live on one reactor.
#[derive(Clone, Default)]
pub struct SharedChanges(Rc<RefCell<VecDeque<Rc<AppliedRun>>>>);

impl SharedChanges {
    pub(super) fn publish(&self, run: AppliedRun) {
        let mut runs = self.0.borrow_mut();
        if runs.len() == KEPT_MAX {
            runs.pop_front();
        }
        runs.push_back(Rc::new(run));
    }

    /// The first run that has none of the entries up to `index`.
    pub(super) fn next_after(&self, index: u64) -> Option<Rc<AppliedRun>> {
        self.0.borrow().iter().find(|run| run.after_index >= index).cloned()
    }

    /// Whether the replica that leads in `term` is in this process.
    pub(super) fn has_leader_of(&self, term: u64) -> bool {
        self.0.borrow().back().is_some_and(|run| run.last_term == term)
    }

    /// Called when a replica starts or stops, because its state may have been found wrong or may belong to another history.
    pub(super) fn clear(&self) {
        self.0.take();
    }
}
