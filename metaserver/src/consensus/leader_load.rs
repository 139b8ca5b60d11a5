//! Decides whether the leader's reactor is so busy that lookups should go to all replicas.
//!
//! The lookups that others answer count as if the leader had, or it would call them back as soon as it was rid of them.

use std::time::Duration;

use platform::clock::Instant;
use platform::reactor::Reactor;
use platform::shared::Shared;

/// The reactor is judged over periods of at least this length.
const PERIOD: Duration = Duration::from_millis(100);
/// It counts as busy for this long after such a period.
const HOLD: Duration = Duration::from_secs(10);
/// About what a lookup costs the leader's reactor.
const LOOKUP_COST: Duration = Duration::from_micros(20);

/// Clones are shared by the reactors of the process.
#[derive(Clone)]
pub(super) struct LeaderLoad {
    reactor: Reactor,
    period: Shared<Period>,
}

#[derive(Default)]
struct Period {
    busy_percent: u32,
    began: Instant,
    /// The reactor's busy time at that moment.
    busy_before: Duration,
    lookups_elsewhere: u32,
    busy_until: Instant,
}

impl LeaderLoad {
    /// `reactor` is busy when it works for `busy_percent` of the time.
    pub(super) fn new(reactor: Reactor, busy_percent: u32, now: Instant) -> LeaderLoad {
        let period = Period { busy_percent, began: now, busy_before: reactor.busy_time(), ..Period::default() };
        LeaderLoad { reactor, period: Shared::new(period) }
    }

    /// Counts lookups that were answered without the leader's reactor, and returns whether that is busy.
    pub(super) fn is_busy(&self, now: Instant, lookups_elsewhere: u64) -> bool {
        self.period.lock().is_busy(now, lookups_elsewhere, || self.reactor.busy_time())
    }
}

impl Period {
    fn is_busy(&mut self, now: Instant, lookups_elsewhere: u64, busy_time: impl FnOnce() -> Duration) -> bool {
        self.lookups_elsewhere =
            self.lookups_elsewhere.saturating_add(lookups_elsewhere.try_into().unwrap_or(u32::MAX));
        let elapsed = now.saturating_since(self.began);
        if elapsed >= PERIOD {
            let busy_time = busy_time();
            let work = busy_time.saturating_sub(self.busy_before) + LOOKUP_COST * self.lookups_elsewhere;
            let busy_until = if work * 100 >= elapsed * self.busy_percent { now + HOLD } else { self.busy_until };
            *self = Period { began: now, busy_before: busy_time, lookups_elsewhere: 0, busy_until, ..*self };
        }
        now < self.busy_until
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, HOLD, Instant, Period};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_reactor_is_busy_above_its_threshold_and_for_as_long_as_others_do_as_much_for_it() {
        let mut period = Period { busy_percent: 50, ..Period::default() };
        let mut now = Instant::default();
        let mut busy_time = Duration::ZERO;
        let mut after_a_second = |busy_ms: u64, lookups_elsewhere: u64| {
            now = now + SECOND;
            busy_time += Duration::from_millis(busy_ms);
            period.is_busy(now, lookups_elsewhere, || busy_time)
        };
        assert!(!after_a_second(490, 0));
        assert!(after_a_second(510, 0));
        assert!((0..100).all(|_| after_a_second(10, 30_000)));
        assert_eq!((0..100).filter(|_| after_a_second(10, 20_000)).count() as u64, HOLD.as_secs() - 1);
    }
}
