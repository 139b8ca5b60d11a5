//! State hashes. All replicas hash their state at the same log entries, and `server::maintenance::state_hash_check`
//! compares the results. This finds corruption that no checksum sees, and bugs that make replicas diverge. An outvoted
//! replica drops its state and is rebuilt from its peers.
//!
//! A hash is due whenever the cluster clock in the commands passes a multiple of `ReplicaConfig::hash_every`: a new *round*.
//! Below feature level 38 it is their wall clock, as in older programs. The hash of a large state takes many rounds, and only one runs at a time. If each replica merely skipped
//! the rounds in which it is busy, a slow and a fast one might never hash the same entry. So a round whose number is
//! divisible by a higher power of two displaces the running hash, and all replicas finish the roundest ones.

use std::pin::pin;

use futures_util::future::{Either, select};
use proto::operations::Command;
use proto::rows::{ClockRow, ClusterRow};
use proto::{keys, level};
use tokio::sync::oneshot;

use super::replica::{Core, Hashed, Hashing, Replica};
use crate::apply::txn::Txn;
use crate::store::StoreFault;
use crate::store::paced_hash::paced_hash;
use crate::store::view::FrozenView;

/// Set in the rounds of the cluster clock, to tell them from those of the wall clock.
const OF_CLUSTER_CLOCK: u64 = 1 << 63;

impl Replica {
    /// Hashes the whole state except the replica's local rows. Replicas at the same applied index get the same hash.
    /// Fails if the state is damaged.
    pub fn state_hash(&self) -> Result<(u64, u64), StoreFault> {
        Ok((self.applied(), self.0.store.hash()?))
    }

    /// The latest of the hashes that all replicas take at the same entries.
    pub fn hashed(&self) -> Option<Hashed> {
        self.0.hashed.borrow().clone()
    }

    /// How often the replicas hash their states.
    pub fn hash_period(&self) -> std::time::Duration {
        self.0.config.hash_every
    }

    /// Whether the state is hashed after this command, which is not applied yet.
    pub(super) fn is_hash_due(&self, core: &mut Core, txn: &Txn<'_>, command: &Command) -> Result<bool, StoreFault> {
        let period_ms = (self.0.config.hash_every.as_millis() as u64).max(1);
        let round_at = |clock_ms: u64| (clock_ms / period_ms) | OF_CLUSTER_CLOCK;
        let mut round = command.now_ms / period_ms;
        if core.hash_round == round_at(command.clock_ms) || core.hash_round == round {
            return Ok(false);
        }
        let mut last = core.hash_round;
        if txn.get::<ClusterRow>(&keys::cluster())?.is_some_and(|row| row.feature_level >= level::BOUNDED_DAMAGE) {
            if command.clock_ms == 0 {
                return Ok(false);
            }
            round = round_at(command.clock_ms);
            if last & OF_CLUSTER_CLOCK == 0 {
                // The state knows the round in which this replica has stopped, so restarts skip none.
                last = txn.get::<ClockRow>(&keys::clock())?.map_or(round, |row| round_at(row.clock_ms));
            }
        }
        let is_due = last > 0 && begins_round(last, round);
        core.hash_round = if is_due || last == 0 { round } else { last };
        Ok(is_due)
    }

    /// Hashes the current state in the background, unless the running hash has precedence.
    pub(super) fn hash_state(&self, core: &mut Core) {
        let index = core.applied;
        let round = core.hash_round;
        if core.hashing.as_ref().is_some_and(|last| !last.running.is_closed() && !displaces(round, last.round)) {
            return;
        }
        let view = match FrozenView::of(&self.0.store, &self.0.platform) {
            Ok(view) => view,
            // A failure to start a thread says nothing about the state. It is not recorded as a failed hash, which
            // would make the replica drop its state.
            Err(fault) => {
                tracing::warn!(%fault, "the state is not hashed in this round");
                return;
            }
        };
        let this = self.clone();
        let (running, dropped) = oneshot::channel();
        self.0.platform.tasks().spawn(async move {
            let hashing = pin!(paced_hash(view, this.0.platform.clock()));
            if let Either::Right((hashed, _)) = select(dropped, hashing).await {
                *this.0.hashed.borrow_mut() = Some((index, hashed.map_err(|fault| fault.to_string())));
            }
        });
        core.hashing = Some(Hashing { round, running });
    }

    /// Discards a state that differs from the majority's, and stops. The next start rebuilds it from the peers.
    pub fn drop_state(&self, why: &str) {
        self.stop(why.to_owned());
        if let Err(fault) = self.0.store.clear(&self.0.platform) {
            tracing::error!(%fault, "the state of a replica that differs from the others stays");
        }
    }

    /// Closes the files of a stopped replica, so that it can be started again. Returns `false` while IO is still in
    /// flight; call it again later.
    pub fn let_go(&self) -> bool {
        if self.stopped().is_none() || self.0.writing.get().is_some() || self.0.segments.is_trimming() {
            return false;
        }
        drop(self.0.writer.borrow_mut().take());
        let is_closed = self.0.store.close(&self.0.platform);
        // The segment prewriter ends once the writer is dropped.
        is_closed && self.0.ahead.strong_count() == 0
    }
}

/// A clock that was set back begins a round too. A step into the round before is only the disorder of concurrent commands.
fn begins_round(last: u64, round: u64) -> bool {
    round > last || round + 1 < last
}

fn displaces(round: u64, running: u64) -> bool {
    round.trailing_zeros() > running.trailing_zeros()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::displaces;

    /// The rounds whose hashes a replica finishes that starts in round `first` and needs `rounds` for each.
    fn finished(first: u64, rounds: u64) -> BTreeSet<u64> {
        let mut finished = BTreeSet::new();
        let mut running = first;
        for round in first + 1..200 {
            if round >= running + rounds {
                finished.insert(running);
                running = round;
            } else if displaces(round, running) {
                running = round;
            }
        }
        finished
    }

    #[test]
    fn replicas_of_different_speeds_finish_hashes_of_the_same_rounds() {
        assert_eq!(finished(1, 1).len(), 198, "a quick one skips none");
        for (first, rounds) in [(1, 5), (2, 7), (3, 13), (9, 16)] {
            assert!((1..11).all(|nth| finished(first, rounds).contains(&(16 * nth))), "{rounds} rounds");
        }
    }
}
