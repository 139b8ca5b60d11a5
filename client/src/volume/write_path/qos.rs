//! Rate limits of a volume, for requests and for bytes. No IO, no clock.

use std::time::Duration;

use platform::clock::Instant;
use proto::volume::Qos;

use crate::rate::RateLimit;

/// Keeps a volume within its limits.
#[derive(Default)]
pub(crate) struct Limiter {
    qos: Qos,
    requests: RateLimit,
    bytes: RateLimit,
}

impl Limiter {
    pub(crate) fn of(qos: Qos) -> Limiter {
        Limiter { qos, requests: RateLimit::per_second(qos.iops), bytes: RateLimit::per_second(qos.bytes) }
    }

    /// Sets the limits. Returns whether they changed.
    pub(crate) fn set(&mut self, qos: Qos) -> bool {
        let are_others = qos != self.qos;
        if are_others {
            *self = Limiter::of(qos);
        }
        are_others
    }

    /// Admits a request of `bytes`; returns how long it must wait.
    pub(crate) fn admit(&mut self, now: Instant, bytes: u64) -> Duration {
        let debt = self.requests.debt(now).max(self.bytes.debt(now));
        self.requests.charge(1, now);
        self.bytes.charge(bytes, now);
        debt.saturating_sub(Duration::from_secs(self.qos.burst_s.max(1).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through(qos: Qos, bytes: u64, seconds: u64) -> u64 {
        let mut limiter = Limiter::default();
        limiter.set(qos);
        let mut now = Instant(5_000_000_000);
        let mut count = 0;
        let end = now + Duration::from_secs(seconds);
        loop {
            now = now + limiter.admit(now, bytes);
            if now >= end {
                return count;
            }
            count += 1;
        }
    }

    #[test]
    fn limits_hold_over_time_and_leave_room_for_a_burst() {
        let qos = Qos { iops: 100, bytes: 0, burst_s: 0, ceiling: None };
        assert!((1000..=1102).contains(&through(qos, 4096, 10)), "a second's worth at once, then the rate");
        let long = Qos { burst_s: 5, ..qos };
        assert!((1400..=1502).contains(&through(long, 4096, 10)));
        let bytes = Qos { iops: 0, bytes: 1 << 20, burst_s: 1, ceiling: None };
        assert!((2560..=2820).contains(&through(bytes, 4096, 10)));
        let both = Qos { iops: 100, bytes: 1 << 20, burst_s: 1, ceiling: None };
        assert!(through(both, 1 << 20, 10) <= 12, "the tighter one holds");
        assert_eq!(Limiter::default().admit(Instant(7), u64::MAX), Duration::ZERO);
        let mut limiter = Limiter::default();
        limiter.set(Qos { iops: 1, bytes: 1, burst_s: 1, ceiling: None });
        for _ in 0..4 {
            limiter.admit(Instant(1), u64::MAX);
        }
    }
}
