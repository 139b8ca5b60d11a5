//! Compares this replica's state hash (`consensus::state_hash`) with those of the others. A replica that a majority
//! contradicts drops its state and receives a snapshot.

use std::time::Duration;

use platform::clock::Instant;
use proto::plans::{MetaState, StateHash};

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::periodic_checks::Check;

/// A replica keeps so many hashes for others, which may finish theirs many rounds later.
const HASHES_MAX: usize = 64;
/// The others are asked again after as long as the newest hash is old, but at least this often.
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct StateHashCheck {
    /// The log index of the last hash that a majority has confirmed.
    confirmed_index: u64,
    /// The log index of the last hash that was compared with all voters.
    checked_index: u64,
    /// The log index of the last hash about which a difference was logged.
    reported_index: u64,
    hashed: Instant,
    next_question: Instant,
}

impl Periodic for StateHashCheck {
    const NAME: &str = Check::StateHash.name();
    const RUNS_ON: RunsOn = RunsOn::EveryReplica;

    fn state(&self) -> String {
        format!("compared at log index {}", self.confirmed_index)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        if remember_newest_hash(context) {
            self.hashed = now;
            self.next_question = now;
        }
        let mut open = context.checks.recent_hashes.borrow().clone();
        open.retain(|own| own.index > self.checked_index && own.index >= self.confirmed_index);
        if open.is_empty() || now < self.next_question {
            return Ok(());
        }
        self.next_question = now + now.saturating_since(self.hashed).min(PAUSE_MAX);
        let replica = &context.replica;
        let said = context.ask_replicas().await;
        // Learners are checked, but have no vote: one that the leader has filled repeats the leader's damage.
        let voters = replica.voters();
        let own_id = replica.raft_id();
        let others = Vec::from_iter(said.into_values().flatten().filter(|state| state.raft_id != own_id));
        for own in open.into_iter().rev() {
            let mut votes = votes_on(own.index, &others, &voters);
            votes.extend(voters.contains(&own_id).then(|| Vote { name: context.name.clone(), hash: own.hash }));
            if self.follow(context, own, &votes, voters.len()) {
                break;
            }
        }
        Ok(())
    }
}

impl StateHashCheck {
    /// Acts on the votes on one hash. Returns whether they decide anything.
    fn follow(&mut self, context: &Context, own: StateHash, votes: &[Vote], voter_count: usize) -> bool {
        let StateHash { index, hash } = own;
        let verdict = judge(hash, votes, voter_count);
        if verdict == Verdict::Outvoted {
            context.platform.cover("diverged replica drops its state");
            let why = match context.replica.hashed() {
                Some((_, Err(why))) => format!("cannot be read: {why}"),
                _ => "differs from the others'".to_owned(),
            };
            context.replica.drop_state(&format!("its state at entry {index} {why}"));
            return true;
        }
        let names = Vec::from_iter(votes.iter().filter(|vote| vote.hash != hash).map(|vote| &vote.name));
        if (!names.is_empty() || hash == 0) && index > self.reported_index {
            self.reported_index = index;
            tracing::error!(
                index,
                ?names,
                is_own_readable = hash != 0,
                "these metaservers have a different state; they are rebuilt if they are a minority"
            );
        }
        if verdict == Verdict::Confirmed && index > self.confirmed_index {
            self.confirmed_index = index;
            context.platform.cover("states of replicas are compared");
            context.checks.note_end(Check::StateHash, context.platform.clock().now());
        }
        if votes.len() == voter_count {
            self.checked_index = index;
        }
        verdict == Verdict::Confirmed || votes.len() == voter_count
    }
}

/// Returns whether the replica has finished a hash since the last call.
fn remember_newest_hash(context: &Context) -> bool {
    let mut recent = context.checks.recent_hashes.borrow_mut();
    let newest = context.replica.hashed().filter(|(index, _)| recent.last().is_none_or(|last| last.index < *index));
    let Some((index, hash)) = newest else { return false };
    if recent.len() == HASHES_MAX {
        recent.remove(0);
    }
    recent.push(StateHash { index, hash: hash.unwrap_or(0) });
    true
}

/// The hash of one voter. Several replicas of one process have the same name.
struct Vote {
    name: String,
    hash: u64,
}

fn votes_on(index: u64, states: &[MetaState], voters: &[u64]) -> Vec<Vote> {
    let vote = |state: &MetaState| {
        let newest = StateHash { index: state.hashed_at, hash: state.state_hash };
        let found = state.recent_hashes.iter().chain([&newest]).find(|one| one.index == index)?;
        Some(Vote { name: state.name.clone(), hash: found.hash })
    };
    states.iter().filter(|state| voters.contains(&state.raft_id)).filter_map(vote).collect()
}

/// What the voters say of this replica's hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    /// No hash has more than half of them.
    Open,
    Confirmed,
    /// More than half of them agree on a different hash.
    Outvoted,
}

/// A hash of 0 says that the state is unreadable, and wins no vote.
fn judge(own: u64, votes: &[Vote], voter_count: usize) -> Verdict {
    let wins = |hash: &u64| *hash != 0 && votes.iter().filter(|vote| vote.hash == *hash).count() * 2 > voter_count;
    match votes.iter().map(|vote| vote.hash).find(wins) {
        None => Verdict::Open,
        Some(hash) if hash == own => Verdict::Confirmed,
        Some(_) => Verdict::Outvoted,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Confirmed, Open, Outvoted};
    use super::{MetaState, StateHash, judge, votes_on};

    /// Replicas of one name with these hashes of entry 5, numbered from 1.
    fn states(hashes: &[u64]) -> Vec<MetaState> {
        let state = |(raft_id, hash): (u64, &u64)| MetaState {
            raft_id,
            hashed_at: 5,
            state_hash: *hash,
            ..MetaState::default()
        };
        (1..).zip(hashes).map(state).collect()
    }

    #[test]
    fn minority_is_outvoted() {
        // This replica's hash, those of all members, and how many of the first members are voters.
        let cases: [(&str, u64, &[u64], u64, _); 11] = [
            ("all agree", 7, &[7, 7, 7], 3, Confirmed),
            ("alone", 7, &[7], 1, Confirmed),
            ("alone and unreadable", 0, &[0], 1, Open),
            ("a follower is down", 7, &[7, 7], 3, Confirmed),
            ("one differs", 7, &[7, 8, 8], 3, Outvoted),
            ("one cannot be read", 0, &[0, 8, 8], 3, Outvoted),
            ("one against one", 7, &[7, 8], 3, Open),
            ("unreadable states win no vote", 7, &[7, 0, 0], 3, Open),
            ("three against two", 7, &[7, 8, 8, 7, 7], 5, Confirmed),
            ("learners have no vote", 7, &[7, 7, 8, 8, 8], 3, Confirmed),
            ("a learner differs", 8, &[7, 8], 1, Outvoted),
        ];
        for (case, own, hashes, voter_count, verdict) in cases {
            let voters = Vec::from_iter(1..=voter_count);
            assert_eq!(judge(own, &votes_on(5, &states(hashes), &voters), voters.len()), verdict, "{case}");
        }
    }

    #[test]
    fn slow_replica_is_compared_with_the_earlier_hashes_of_quick_ones() {
        let mut quick = states(&[9, 9]);
        quick.iter_mut().for_each(|state| state.recent_hashes = vec![StateHash { index: 2, hash: 8 }]);
        assert_eq!(judge(7, &votes_on(2, &quick, &[1, 2, 3]), 3), Outvoted);
    }
}
