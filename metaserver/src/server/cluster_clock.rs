//! The cluster clock: the time by which locks, lifecycle rules and the trash end. It never runs faster than real time.
//!
//! A leader begins its term at the stored value, adds what its steady clock measures, and stamps each command with the
//! sum. The stored value is an earlier reading, so the clock's lag behind real time only grows along the log, and two
//! stamps never differ by more than the real time between them. Time without a leader is lost.

use std::time::Duration;

use platform::clock::Instant;

/// The clock is read every second. A longer gap is not trusted: steady clocks jump too when a virtual machine resumes.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The clock of one leader in one term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterClock {
    pub term: u64,
    reading: Duration,
    read_at: Instant,
}

impl ClusterClock {
    /// `stored_ms` must come from a state that holds all commands of earlier terms.
    pub fn start(term: u64, stored_ms: u64, now: Instant) -> ClusterClock {
        ClusterClock { term, reading: Duration::from_millis(stored_ms), read_at: now }
    }

    pub fn read_ms(&mut self, now: Instant) -> u64 {
        self.reading += now.saturating_since(self.read_at).min(GAP_MAX);
        self.read_at = self.read_at.max(now);
        self.reading.as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterClock, Duration, Instant};

    #[test]
    fn small_steps_add_up_and_a_jump_counts_ten_seconds() {
        let mut clock = ClusterClock::start(1, 500, Instant(0));
        let readings = (1..=1000).map(|step| clock.read_ms(Instant(0) + Duration::from_micros(100 * step)));
        assert_eq!(readings.max(), Some(600));
        assert_eq!(clock.read_ms(Instant(0) + Duration::from_secs(1 << 25)), 10_600);
    }
}
