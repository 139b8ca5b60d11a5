//! What a replica that may have forgotten entries or votes has learnt from the others. `recovery` drives it.

use std::time::Duration;

use platform::clock::Instant;
use proto::disk::vote_state::Recovery;

pub(super) const LEADER_SILENCE: Duration = Duration::from_secs(1);

/// The state of a recovery in progress.
pub(super) struct Recovering {
    /// There is evidence that it has lost a vote or acknowledged entries.
    pub(super) has_forgotten: bool,
    /// Time without progress. It is counted in ticks, so a stalled process does not use it up. `None` until another
    /// replica is heard: before that, waiting delays nothing.
    pub(super) waited: Option<Duration>,
    /// The newest known set of voters, and the applied index at which it held.
    pub(super) voters: (u64, Vec<u64>),
    /// Term and index that the log must reach; known once all voters have answered.
    pub(super) floor: Option<(u64, u64)>,
    /// The highest index that another replica has applied. No rightful leader's log is shorter, so this bound holds
    /// even after the replica has stopped waiting.
    pub(super) committed: u64,
    /// Since when a leader's messages have come without a break, and when the last one came.
    pub(super) led: Option<(Instant, Instant)>,
}

impl Recovering {
    pub(super) fn new(level: Recovery, voters: (u64, Vec<u64>)) -> Recovering {
        if level != Recovery::None {
            tracing::warn!(?level, "this replica may have forgotten something and asks the others");
        }
        Recovering {
            has_forgotten: level == Recovery::Forgot,
            waited: None,
            voters,
            floor: None,
            committed: 0,
            led: None,
        }
    }

    /// Whether a log that ends at this term and index holds all that this replica may have acknowledged.
    pub(super) fn is_covered_by(&self, end: (u64, u64)) -> bool {
        self.floor.is_some_and(|floor| end >= floor) && end.1 >= self.committed
    }

    pub(super) fn note_leader(&mut self, now: Instant) {
        let since = self.led.filter(|(_, last)| now < *last + LEADER_SILENCE).map_or(now, |(since, _)| since);
        self.led = Some((since, now));
    }

    /// Whether the replica should rejoin under a new Raft id: a voter still has not answered, while the group keeps a
    /// leader without this replica.
    pub(super) fn must_rejoin(&self) -> bool {
        self.has_forgotten && self.floor.is_none() && self.led.is_some_and(|(since, last)| last >= since + LEADER_PROOF)
    }

    pub(super) fn begin_waiting(&mut self) {
        self.waited.get_or_insert_default();
    }
}

/// A leader that is heard for this long has a majority without this replica, since it checks that every election timeout.
pub(super) const LEADER_PROOF: Duration = Duration::from_secs(15);
