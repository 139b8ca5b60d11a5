//! One rate limit, by the generic cell rate algorithm (ITU-T I.371). No IO, no clock.

use std::time::Duration;

use platform::clock::Instant;
use proto::tenant::RATE_SCALE;

#[derive(Default)]
pub(crate) struct RateLimit {
    /// Units a second, times [`RATE_SCALE`]; 0 = no limit.
    rate: u64,
    /// The theoretical arrival time: when all admitted work is paid for.
    paid: Instant,
}

impl RateLimit {
    pub(crate) fn per_second(units: u64) -> RateLimit {
        RateLimit { rate: units.saturating_mul(RATE_SCALE), ..RateLimit::default() }
    }

    /// What is not paid for yet is paid at the new rate.
    pub(crate) fn set_scaled(&mut self, rate: u64, now: Instant) {
        let owed = self.debt(now).as_nanos() * u128::from(self.rate);
        self.paid = after(self.paid.min(now), owed.checked_div(rate.into()).unwrap_or(0));
        self.rate = rate;
    }

    /// How long it takes until all admitted work is paid for.
    pub(crate) fn debt(&self, now: Instant) -> Duration {
        self.paid.saturating_since(now)
    }

    pub(crate) fn charge(&mut self, units: u64, now: Instant) {
        self.charge_saving(units, Duration::ZERO, now);
    }

    /// Like [`RateLimit::charge`], but what was left unused in the last `saved_max` pays first.
    pub(crate) fn charge_saving(&mut self, units: u64, saved_max: Duration, now: Instant) {
        if self.rate > 0 {
            let cost_ns = u128::from(units) * 1_000_000_000 * u128::from(RATE_SCALE) / u128::from(self.rate);
            let earliest = Instant(now.0.saturating_sub(saved_max.as_nanos() as u64));
            self.paid = after(self.paid.max(earliest), cost_ns);
        }
    }
}

fn after(start: Instant, nanoseconds: u128) -> Instant {
    Instant(start.0.saturating_add(u64::try_from(nanoseconds).unwrap_or(u64::MAX / 4)))
}
