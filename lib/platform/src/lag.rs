//! How late the reactors of a process get to their work, because they are busy or the system gives them no processor.
//!
//! A reactor that is late notices the end of an operation late, so the durations that it measures are too long. Nodes report their
//! lag to the leader, which then does not call a disk or a link slow for a duration that the lag can explain.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::{Clock, Instant};
use crate::shared::Shared;

/// A watched reactor sets a timer this often, and notes how late it wakes.
const PERIOD: Duration = Duration::from_millis(25);
/// The timers of an idle reactor are late by up to this much.
const GRANULARITY: Duration = Duration::from_millis(2);

/// How late the timers were in some period.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Lag {
    pub worst: Duration,
    mean: Duration,
    total: Duration,
}

impl Lag {
    /// The most that the lag can have added to the average of `count` operations. A few may all have met its worst moments.
    pub fn for_each_of(self, count: u64) -> Duration {
        let spread = self.total / u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        self.mean.max(self.worst.min(spread))
    }
}

/// The lag of all watched reactors of a process.
#[derive(Clone, Default)]
pub struct LagMeter(Shared<BTreeMap<u64, Timers>>);

/// The timers of one reactor since the period began.
#[derive(Default)]
struct Timers {
    due: Instant,
    count: u32,
    worst: Duration,
    total: Duration,
}

impl LagMeter {
    /// Ends the period, and returns each figure for the reactor on which it was highest. A process has one caller of this.
    pub fn take_period(&self, now: Instant) -> Lag {
        let mut lag = Lag::default();
        for timers in self.0.lock().values_mut() {
            // A reactor that has not woken yet is late too.
            timers.note_lateness(now);
            let Timers { count, worst, total, .. } =
                std::mem::replace(timers, Timers { due: timers.due, ..Timers::default() });
            lag = Lag { worst: lag.worst.max(worst), mean: lag.mean.max(total / count), total: lag.total.max(total) };
        }
        lag
    }

    /// Returns the task that measures the reactor on which it runs.
    pub(crate) fn watch(&self, clock: Clock) -> impl Future<Output = ()> + use<> {
        let watched = self.add_reactor(clock.now() + PERIOD);
        async move {
            loop {
                clock.sleep(PERIOD).await;
                watched.note_waking(clock.now());
            }
        }
    }

    fn add_reactor(&self, due: Instant) -> WatchedReactor {
        let mut reactors = self.0.lock();
        let key = reactors.last_key_value().map_or(0, |(last, _)| last + 1);
        reactors.insert(key, Timers { due, ..Timers::default() });
        WatchedReactor { meter: self.clone(), key }
    }
}

impl Timers {
    fn note_lateness(&mut self, now: Instant) {
        let lateness = now.saturating_since(self.due + GRANULARITY);
        self.count = self.count.saturating_add(1);
        self.worst = self.worst.max(lateness);
        self.total += lateness;
    }
}

/// Takes a reactor that has ended out of the meter.
struct WatchedReactor {
    meter: LagMeter,
    key: u64,
}

impl WatchedReactor {
    fn note_waking(&self, now: Instant) {
        if let Some(timers) = self.meter.0.lock().get_mut(&self.key) {
            timers.note_lateness(now);
            timers.due = now + PERIOD;
        }
    }
}

impl Drop for WatchedReactor {
    fn drop(&mut self) {
        self.meter.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn one_late_timer_explains_a_single_slow_operation_but_not_a_thousand() {
        let meter = LagMeter::default();
        let mut now = Instant(0);
        let reactor = meter.add_reactor(now + PERIOD);
        for late_ms in [1, 2, 82].into_iter().chain([0; 36]) {
            now = now + PERIOD + MS * late_ms;
            reactor.note_waking(now);
        }
        let lag = meter.take_period(now);
        assert_eq!([1, 4, 1000].map(|count| lag.for_each_of(count)), [80 * MS, 20 * MS, 2 * MS]);
        assert_eq!(meter.take_period(now), Lag::default());
    }

    #[test]
    fn reactor_that_does_not_wake_is_late_until_it_ends() {
        let meter = LagMeter::default();
        let _punctual = meter.add_reactor(Instant(0) + 2000 * MS);
        let stalled = meter.add_reactor(Instant(0));
        assert_eq!(meter.take_period(Instant(0) + 502 * MS).worst, 500 * MS);
        drop(stalled);
        assert_eq!(meter.take_period(Instant(0) + 1000 * MS), Lag::default());
    }
}
