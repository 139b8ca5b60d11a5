//! Notices that the leader's process has not run, so that this time is not held against mounts.

use std::time::Duration;

use platform::clock::Instant;

/// A leader that runs reads this clock at least once a second, when it maintains its trees.
const GAP_MAX: Duration = Duration::from_millis(1100);

#[derive(Clone, Copy, Default)]
pub(super) struct Pauses {
    last_reading: Option<Instant>,
    /// The readings before and after the last pause.
    pub began: Instant,
    pub ended: Instant,
    /// The time for which the leader has run, without its pauses.
    pub running: Duration,
}

impl Pauses {
    pub fn after_reading(mut self, now: Instant) -> Pauses {
        let last = self.last_reading.replace(now).unwrap_or(now);
        let gap = now.saturating_since(last);
        if gap > GAP_MAX {
            self.began = last;
            self.ended = now;
        }
        self.running += gap.min(GAP_MAX);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, GAP_MAX, Instant, Pauses};

    #[test]
    fn pause_adds_at_most_one_gap_to_the_running_time() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let pauses = [5, 6, 66, 67].map(at).into_iter().fold(Pauses::default(), Pauses::after_reading);
        assert_eq!((pauses.began, pauses.ended, pauses.running), (at(6), at(66), Duration::from_secs(2) + GAP_MAX));
    }
}
