//! What a replica tells the other reactors of its process about itself, so that they can serve reads without its thread.
//!
//! Invariants: a commit index is published before any of its entries is applied, and before a message names it. A role and a term are
//! replaced before any message of a later term leaves the replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use platform::shared::Shared;
use proto::query::FollowerTerm;
use raft::StateRole;
use raft::eraftpb::ConfState;

use crate::store::StateStore;
use crate::store::shared::SharedState;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Role {
    /// It has committed an entry of its own term, so its commit index covers those of all earlier leaders.
    Leader,
    /// It follows the replica with this Raft id.
    Follower(u64),
    /// It knows no leader, has only just been elected, is recovering, or has stopped.
    #[default]
    Undecided,
}

impl Role {
    pub(super) fn of<T: raft::Storage>(raft: &raft::Raft<T>) -> Role {
        match raft.state {
            StateRole::Leader if raft.commit_to_current_term() => Role::Leader,
            StateRole::Follower if raft.leader_id != raft::INVALID_ID => Role::Follower(raft.leader_id),
            _ => Role::Undecided,
        }
    }
}

/// A replica's place in the log.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    pub role: Role,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
}

#[derive(Default)]
pub(super) struct Members {
    conf: ConfState,
    pub addresses: BTreeMap<u64, String>,
}

impl Members {
    /// While the voters are being changed, these are the old ones and the new ones. Some may come twice.
    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.conf.voters.iter().chain(&self.conf.voters_outgoing).copied()
    }

    fn has_quorum(&self, agrees: impl Fn(u64) -> bool) -> bool {
        let has_majority = |voters: &[u64]| 2 * voters.iter().filter(|id| agrees(**id)).count() > voters.len();
        has_majority(&self.conf.voters)
            && (self.conf.voters_outgoing.is_empty() || has_majority(&self.conf.voters_outgoing))
    }
}

#[derive(Clone, Default)]
pub(super) struct Status {
    pub raft_id: u64,
    pub progress: Progress,
    pub members: Arc<Members>,
    /// It has applied `progress.applied` at least.
    pub state: Option<SharedState>,
}

impl Status {
    /// Whether the replica leads, and is a majority together with those of `followers` that are in its term. No later leader had
    /// been elected when the first of these terms was read.
    pub(super) fn is_confirmed_by(&self, followers: &[FollowerTerm]) -> bool {
        let agrees = |raft_id| {
            raft_id == self.raft_id || followers.contains(&FollowerTerm { raft_id, term: self.progress.term })
        };
        self.progress.role == Role::Leader && self.members.has_quorum(agrees)
    }
}

/// Clones are shared by the reactors of the process. Only the replica writes.
#[derive(Clone)]
pub(super) struct Published(Shared<Status>);

impl Published {
    pub(super) fn new(raft_id: u64) -> Published {
        Published(Shared::new(Status { raft_id, ..Status::default() }))
    }

    pub(super) fn get(&self) -> Status {
        self.0.get()
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Status) -> T) -> T {
        look(&self.0.lock())
    }

    pub(super) fn set(
        &self,
        progress: Progress,
        conf: &ConfState,
        addresses: &BTreeMap<u64, String>,
        store: &StateStore,
    ) {
        let mut status = self.0.lock();
        status.progress = progress;
        if status.members.conf != *conf || status.members.addresses != *addresses {
            status.members = Arc::new(Members { conf: conf.clone(), addresses: addresses.clone() });
        }
        if !status.state.as_ref().is_some_and(|state| store.has_in_use(state)) {
            status.state = store.share();
        }
    }

    pub(super) fn withdraw(&self) {
        let mut status = self.0.lock();
        status.progress.role = Role::Undecided;
        status.state = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_confirmed(voters: &[u64], outgoing: &[u64], followers: &[(u64, u64)]) -> bool {
        let conf = ConfState { voters: voters.to_vec(), voters_outgoing: outgoing.to_vec(), ..ConfState::default() };
        let progress = Progress { role: Role::Leader, term: 5, ..Progress::default() };
        let members = Arc::new(Members { conf, addresses: BTreeMap::new() });
        let followers = Vec::from_iter(followers.iter().map(|&(raft_id, term)| FollowerTerm { raft_id, term }));
        Status { raft_id: 1, progress, members, state: None }.is_confirmed_by(&followers)
    }

    #[test]
    fn only_a_majority_of_voters_in_the_leaders_term_confirms_it() {
        assert!(is_confirmed(&[1], &[], &[]));
        assert!(is_confirmed(&[1, 2, 3], &[], &[(3, 5)]));
        assert!(!is_confirmed(&[1, 2, 3], &[], &[(2, 4), (3, 6), (9, 5), (1, 5)]));
        assert!(!is_confirmed(&[1, 2, 3, 4, 5], &[], &[(2, 5), (2, 5)]));
        assert!(!is_confirmed(&[1, 2, 4], &[1, 2, 3], &[(4, 5)]), "the old voters must agree too");
        assert!(is_confirmed(&[1, 2, 4], &[1, 2, 3], &[(2, 5)]));
        assert!(!is_confirmed(&[2, 3, 4], &[], &[(2, 5)]), "a leader that leaves does not count");
    }
}
