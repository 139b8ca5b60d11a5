//! The queue in which one account's requests wait for its limits and for its share of a busy process. No IO, no clock.

use std::collections::VecDeque;
use std::time::Duration;

use platform::clock::Instant;
use proto::tenant::{Allowance, RATE_SCALE, Rates};
use tokio::sync::oneshot;

use super::fair_share::{Activity, REQUEST_COST, Share};
use crate::rate::RateLimit;

/// How far an account may run ahead of its limits, and of its share.
const LIMIT_BURST: Duration = Duration::from_millis(100);
const SHARE_BURST: Duration = Duration::from_millis(3);
/// Requests that were running when the account was suspended are waited for this long. A client may stall one for ever.
const LAST_REQUESTS: Duration = Duration::from_secs(2);
/// The longest wait of a request. Hosts reset their connections after 30 s.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(20);
/// The cost a second of the requests that may pass because they have waited that long. Without this bound, deep queues would lift any limit.
const OVERDUE_COST_PER_S: u64 = 8 << 20;
/// An account that waits all the time asks for this many times what it gets.
const DEMAND_FACTOR_MAX: f64 = 20.0;
/// One that never waits asks for a little more than it uses.
const HEADROOM: f64 = 1.1;

/// A request, or a piece of its body.
#[derive(Clone, Copy, Default)]
pub(super) struct Charge {
    pub requests: u64,
    pub bytes: u64,
    /// Work that the bytes do not show. It counts for the share, and for no limit.
    pub extra_cost: u64,
}

/// Yields a value when the waiter may go on, and fails if the account is suspended.
pub(super) type PendingAdmission = oneshot::Receiver<()>;

#[derive(Default)]
pub(super) struct Gate {
    /// Nothing passes until the leader has answered for the first time.
    allowance: Option<Allowance>,
    suspended_since: Option<Instant>,
    requests: RateLimit,
    bytes: RateLimit,
    share: RateLimit,
    share_saved_max: Duration,
    overdue: RateLimit,
    waiters: VecDeque<(Charge, oneshot::Sender<()>)>,
    /// The cost so far of the requests that have not ended.
    pub load: u64,
    round: Activity,
    /// What has passed since the last report, and for how long the limits have held a request back.
    used: Charge,
    limited_for: Duration,
}

impl Charge {
    pub(super) fn cost(self) -> u64 {
        self.requests * REQUEST_COST + self.bytes + self.extra_cost
    }

    fn plus(self, other: Charge) -> Charge {
        Charge { requests: self.requests + other.requests, bytes: self.bytes + other.bytes, extra_cost: 0 }
    }
}

impl Gate {
    pub(super) fn allowance(&self) -> Option<Allowance> {
        self.allowance
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.suspended_since.is_some()
    }

    pub(super) fn has_stopped(&self, now: Instant) -> bool {
        self.suspended_since.is_some_and(|since| self.load == 0 || now >= since + LAST_REQUESTS)
    }

    pub(super) fn allow(&mut self, allowance: Allowance, now: Instant) {
        self.allowance = Some(allowance);
        self.suspended_since = allowance.is_suspended.then(|| self.suspended_since.unwrap_or(now));
        self.requests.set_scaled(allowance.rates.requests, now);
        self.bytes.set_scaled(allowance.rates.bytes, now);
        self.waiters.retain(|(_, waiter)| !allowance.is_suspended && !waiter.is_closed());
        self.release(now, Duration::ZERO);
    }

    pub(super) fn set_share(&mut self, share: Share, now: Instant) {
        self.share_saved_max = share.saved_max;
        self.share.set_scaled(share.cost_per_s.unwrap_or(0).saturating_mul(RATE_SCALE), now);
    }

    /// `None` if it has passed at once. The caller takes its cost off the load when the request ends.
    pub(super) fn enter(&mut self, charge: Charge, now: Instant) -> Option<PendingAdmission> {
        self.load += charge.cost();
        self.round.peak_load = self.round.peak_load.max(self.load);
        if self.waiters.is_empty() && self.is_within_limits(charge, now) && self.has_share(now) {
            self.charge(charge, now);
            return None;
        }
        let (waiter, turn) = oneshot::channel();
        if !self.is_suspended() {
            self.waiters.push_back((charge, waiter));
            self.round.queued += charge.cost();
        }
        Some(turn)
    }

    pub(super) fn charge(&mut self, charge: Charge, now: Instant) {
        self.requests.charge(charge.requests, now);
        self.bytes.charge(charge.bytes, now);
        self.share.charge_saving(charge.cost(), self.share_saved_max, now);
        self.used = self.used.plus(charge);
        self.round.cost += charge.cost();
        self.round.bytes += charge.bytes;
    }

    /// Returns whether a request that has waited for the longest time may pass above the limits.
    pub(super) fn pass_overdue(&mut self, charge: Charge, now: Instant) -> bool {
        self.overdue.set_scaled(OVERDUE_COST_PER_S * RATE_SCALE, now);
        let may_pass = self.overdue.debt(now) < WAIT_MAX;
        if may_pass {
            self.overdue.charge(charge.cost(), now);
            self.used = self.used.plus(charge);
        }
        may_pass
    }

    /// Lets the waiters pass whose turn it is, `elapsed` after the last call. Returns whether any are left.
    pub(super) fn release(&mut self, now: Instant, elapsed: Duration) -> bool {
        let mut is_limited = false;
        while let Some((charge, waiter)) = self.waiters.pop_front() {
            is_limited = !self.is_within_limits(charge, now);
            if !waiter.is_closed() && (is_limited || !self.has_share(now)) {
                self.round.is_held |= !is_limited;
                self.waiters.push_front((charge, waiter));
                break;
            }
            if waiter.send(()).is_ok() {
                self.charge(charge, now);
                self.round.released += charge.cost();
            }
        }
        self.round.is_limited |= is_limited;
        // A single client has left the queue empty by now, but it has waited all the same.
        if self.requests.debt(now).max(self.bytes.debt(now)) > LIMIT_BURST / 2 {
            self.limited_for += elapsed;
        }
        !self.waiters.is_empty()
    }

    pub(super) fn take_activity(&mut self) -> Activity {
        let next = Activity { peak_load: self.load, ..Activity::default() };
        Activity { load: self.load, ..std::mem::replace(&mut self.round, next) }
    }

    /// Estimates the rates that the account would have reached in the last `period` without its limits.
    pub(super) fn take_demand(&mut self, period: Duration) -> Rates {
        let asked = self.waiters.iter().fold(std::mem::take(&mut self.used), |sum, (charge, _)| sum.plus(*charge));
        let free = period.saturating_sub(std::mem::take(&mut self.limited_for));
        let free_s = free.as_secs_f64().max(period.as_secs_f64() / DEMAND_FACTOR_MAX);
        let scaled = |amount: u64| (amount as f64 * RATE_SCALE as f64 * HEADROOM / free_s) as u64;
        // A waiting request may have no bytes yet, and the bytes before it must be paid for.
        let bytes_min = if self.waiters.is_empty() { 0 } else { REQUEST_COST };
        Rates { requests: scaled(asked.requests), bytes: scaled(asked.bytes.max(bytes_min)) }
    }

    fn is_within_limits(&self, charge: Charge, now: Instant) -> bool {
        self.allowance.is_some_and(|allowance| !allowance.is_suspended)
            && (charge.requests == 0 || self.requests.debt(now) <= LIMIT_BURST)
            && self.bytes.debt(now) <= LIMIT_BURST
    }

    fn has_share(&self, now: Instant) -> bool {
        self.share.debt(now) <= SHARE_BURST
    }
}

#[cfg(test)]
mod tests {
    use oneshot::error::TryRecvError;

    use super::*;

    const REQUEST: Charge = Charge { requests: 1, bytes: 0, extra_cost: 0 };
    const TICK: Duration = Duration::from_millis(1);

    fn of_requests(per_s: u64) -> Allowance {
        Allowance { rates: Rates { requests: per_s * RATE_SCALE, bytes: 0 }, is_suspended: false }
    }

    #[test]
    fn waiting_requests_follow_a_changed_limit() {
        let mut gate = Gate::default();
        let turns = Vec::from_iter((0..1000).map(|_| gate.enter(REQUEST, Instant(0)).expect("the limits are unknown")));
        let mut now = Instant(0);
        for (per_s, passed) in [(100, 111), (500, 651)] {
            gate.allow(of_requests(per_s), now);
            for _ in 0..1000 {
                now = now + TICK;
                gate.release(now, TICK);
            }
            assert_eq!(turns.len() - gate.waiters.len(), passed);
        }
        assert!(gate.take_demand(2000 * TICK).requests > 5000 * RATE_SCALE);
    }

    #[test]
    fn suspension_refuses_waiting_and_new_requests_until_it_ends() {
        let mut gate = Gate { load: 1, ..Gate::default() };
        let waiting = gate.enter(REQUEST, Instant(0));
        gate.allow(Allowance { is_suspended: true, ..of_requests(0) }, Instant(0));
        for turn in [waiting, gate.enter(REQUEST, Instant(0))] {
            assert_eq!(turn.unwrap().try_recv(), Err(TryRecvError::Closed));
        }
        assert!(!gate.has_stopped(Instant(0)) && gate.has_stopped(Instant(0) + LAST_REQUESTS));
        gate.allow(of_requests(0), Instant(0));
        assert!(gate.enter(REQUEST, Instant(0)).is_none());
    }
}
