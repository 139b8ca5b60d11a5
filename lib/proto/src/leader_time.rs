//! Tells the leader how old a report is when it arrives. The sender takes the time from an earlier answer and adds what has passed
//! since, so the age can come out too high but not too low.

use std::time::Duration;

use prost::Message;

/// A reading of the cluster clock by the leader of a term.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaderTime {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub clock_ms: u64,
}

impl LeaderTime {
    pub fn after(self, time: Duration) -> LeaderTime {
        LeaderTime { clock_ms: self.clock_ms.saturating_add(time.as_millis() as u64), ..self }
    }

    /// Milliseconds since `earlier`. `None` if the leader has changed in between, because the cluster clock stands
    /// still during the change.
    pub fn ms_since(self, earlier: LeaderTime) -> Option<u64> {
        (self.term == earlier.term).then(|| self.clock_ms.saturating_sub(earlier.clock_ms))
    }
}
