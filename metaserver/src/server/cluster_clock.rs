//! The cluster clock: the time by which locks, lifecycle rules and the trash end. It never runs faster than real time.
//!
//! A leader begins its term at the stored value, adds what its steady clock measures, and stamps each command with the
//! sum. The stored value is an earlier reading, so the clock's lag behind real time only grows along the log, and two
//! stamps never differ by more than the real time between them. Time without a leader is lost.
//!
//! Some work follows the calendar, such as the schedules of snapshots. It waits while a jump of the wall clock is in doubt.

use std::time::Duration;

use platform::clock::Instant;
use proto::periodic_check::WallClockRecord;

/// The clock is read every second. A longer gap is not trusted: steady clocks jump too when a virtual machine resumes.
const GAP_MAX: Duration = Duration::from_secs(10);
/// A larger jump of the wall clock is believed only when it has lasted for `DOUBT_MS`. A long stop of the cluster looks the same.
const JUMP_MS: u64 = 2 * 3_600_000;
const DOUBT_MS: u64 = 30_000;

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

/// What is believed of the wall clock after this reading of both clocks.
pub(crate) fn follow_wall_clock(believed: Option<WallClockRecord>, unix_ms: u64, clock_ms: u64) -> WallClockRecord {
    let ahead_ms = unix_ms.wrapping_sub(clock_ms) as i64;
    let contradicted = believed.filter(|believed| believed.ahead_ms.abs_diff(ahead_ms) > JUMP_MS);
    let doubted = contradicted.and_then(|believed| {
        let since_ms = believed.doubted_clock_ms.unwrap_or(clock_ms);
        (clock_ms < since_ms + DOUBT_MS).then_some(WallClockRecord { doubted_clock_ms: Some(since_ms), ..believed })
    });
    doubted.unwrap_or(WallClockRecord { ahead_ms, doubted_clock_ms: None })
}

#[cfg(test)]
mod tests {
    use super::{ClusterClock, Duration, Instant, follow_wall_clock};

    #[test]
    fn small_steps_add_up_and_a_jump_counts_ten_seconds() {
        let mut clock = ClusterClock::start(1, 500, Instant(0));
        let readings = (1..=1000).map(|step| clock.read_ms(Instant(0) + Duration::from_micros(100 * step)));
        assert_eq!(readings.max(), Some(600));
        assert_eq!(clock.read_ms(Instant(0) + Duration::from_secs(1 << 25)), 10_600);
    }

    #[test]
    fn jump_of_the_wall_clock_is_believed_when_it_has_lasted_for_thirty_seconds() {
        const DAY_MS: i64 = 86_400_000;
        // The size of a jump, for how many seconds it lasts, and for how many it is doubted.
        for (jump_ms, lasts_s, doubted_s) in
            [(60 * DAY_MS, 12, 12), (-60 * DAY_MS, 12, 12), (DAY_MS, 100, 30), (DAY_MS / 24, 12, 0)]
        {
            let mut believed = None;
            let is_doubted = |second: &u64| {
                let clock_ms = (1 << 40) + second * 1000;
                let off_ms = if (10..10 + lasts_s).contains(second) { jump_ms } else { 0 };
                believed = Some(follow_wall_clock(believed, clock_ms.saturating_add_signed(off_ms), clock_ms));
                believed.is_some_and(|believed| believed.doubted_clock_ms.is_some())
            };
            assert_eq!((0..100).filter(is_doubted).count(), doubted_s, "{jump_ms} ms for {lasts_s} s");
        }
    }
}
