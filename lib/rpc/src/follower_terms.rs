//! The Raft terms of the metadata's followers in one process. Queries carry them to the leader, which counts each as an
//! answer to its read barrier (docs/decisions/consensus.md).
//!
//! Invariant: a replica replaces or withdraws its term before any message of a later term leaves it.

use platform::shared::Shared;
use proto::query::FollowerTerm;

/// Clones are shared by the reactors of the process.
#[derive(Clone, Default)]
pub struct FollowerTerms(Shared<Vec<FollowerTerm>>);

impl FollowerTerms {
    pub fn get(&self) -> Vec<FollowerTerm> {
        self.0.get()
    }

    /// `None` withdraws the replica's term.
    pub fn set(&self, raft_id: u64, term: Option<u64>) {
        let mut terms = self.0.lock();
        terms.retain(|follower| follower.raft_id != raft_id);
        terms.extend(term.map(|term| FollowerTerm { raft_id, term }));
    }
}
