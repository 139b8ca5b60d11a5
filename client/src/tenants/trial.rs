//! Finds out whether accounts compete for something that the process cannot measure, such as a disk of another node. No IO, no clock.
//!
//! When a shallow account lags far behind, the others are slowed for a moment. If it then gets clearly more, they stay slowed for a
//! while. If not, something else holds it back, and they are left alone for a while.
//!
//! ```text
//! Watching -> Trying -> Holding or Resting -> Watching
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::fair_budget::Holder;

/// Rates are measured over windows of this length.
const WINDOW: Duration = Duration::from_millis(400);
/// The part of its rate that the fastest account keeps under a ceiling. It is fixed, because another tenant can fake the
/// result of a trial by sending more requests while the trial runs.
const KEPT: f64 = 0.45;
/// An account lags far behind if it gets less than this part of what the fastest one gets.
const FAR_BEHIND: f64 = 0.67;
/// It must have wanted more for this part of the window. The rate of an occasional client proves nothing.
const STEADY: f64 = 0.75;
/// A rate has clearly changed if it has changed by this factor.
const CLEAR_CHANGE: f64 = 1.4;
/// The longest wait for queues to drain before a trial is measured.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// For so many windows the result of a trial is trusted.
const TRUSTED_WINDOWS: u32 = 40;

/// What one account has done in a round.
pub(super) struct Sample {
    pub account: Holder,
    /// The cost that has passed its gate.
    pub cost: u64,
    /// The cost that its clients have sent, whether it has passed or not.
    pub arrived: u64,
    /// The cost of its requests that have not ended.
    pub load: u64,
    /// If it is shallow and wants more: how many times the fastest account's cost would be its fair part.
    pub claim: Option<f64>,
}

#[derive(Default)]
pub(super) struct Trial {
    phase: Phase,
    /// The accounts that lagged in the last window of watching, and their rate together.
    lagging: BTreeSet<Holder>,
    lagging_cost_per_s: f64,
    /// The time that is left before the next window begins.
    drain_left: Duration,
    window: Window,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    Watching,
    Trying {
        ceiling: f64,
        is_extended: bool,
    },
    Holding {
        ceiling: f64,
        windows_left: u32,
    },
    Resting {
        windows_left: u32,
    },
}

#[derive(Default)]
struct Window {
    elapsed: Duration,
    accounts: BTreeMap<Holder, Totals>,
    /// The load of all accounts in the last round.
    load: u64,
}

#[derive(Default)]
struct Totals {
    cost: u64,
    arrived: u64,
    claim: f64,
    wanted_for: Duration,
}

impl Trial {
    /// The cost a second to which all accounts are held that are not [protected](Trial::protects).
    pub(super) fn ceiling(&self) -> Option<f64> {
        match self.phase {
            Phase::Trying { ceiling, .. } | Phase::Holding { ceiling, .. } => Some(ceiling),
            Phase::Watching | Phase::Resting { .. } => None,
        }
    }

    pub(super) fn protects(&self, account: Holder) -> bool {
        self.ceiling().is_some() && self.lagging.contains(&account)
    }

    /// No trial begins whose ceiling would be below `ceiling_min`.
    pub(super) fn end_round(&mut self, samples: impl Iterator<Item = Sample>, round: Duration, ceiling_min: f64) {
        if !self.drain_left.is_zero() {
            self.drain_left = self.drain_left.saturating_sub(round);
            return;
        }
        self.window.add(samples, round);
        if self.window.elapsed >= WINDOW {
            let window = std::mem::take(&mut self.window);
            self.phase = self.phase_after(&window, ceiling_min);
        }
    }

    fn phase_after(&mut self, window: &Window, ceiling_min: f64) -> Phase {
        let change = window.cost_per_s(&self.lagging) / self.lagging_cost_per_s.max(1.0);
        // After a loss, either the lagging accounts have ended their work, or something new hurts them.
        let has_lost = change < 1.0 / (CLEAR_CHANGE * CLEAR_CHANGE);
        match self.phase {
            Phase::Watching => self.watch(window, ceiling_min),
            Phase::Trying { ceiling, .. } if change >= CLEAR_CHANGE => {
                Phase::Holding { ceiling, windows_left: TRUSTED_WINDOWS }
            }
            // One window can mislead, so the first failure only makes the trial longer.
            Phase::Trying { ceiling, is_extended: false } => Phase::Trying { ceiling, is_extended: true },
            Phase::Trying { .. } => Phase::Resting { windows_left: TRUSTED_WINDOWS },
            Phase::Holding { ceiling, windows_left: left @ 1.. } if !has_lost => {
                Phase::Holding { ceiling, windows_left: left - 1 }
            }
            Phase::Resting { windows_left: left @ 1.. } if !has_lost => Phase::Resting { windows_left: left - 1 },
            Phase::Holding { .. } | Phase::Resting { .. } => {
                self.lagging.clear();
                Phase::Watching
            }
        }
    }

    /// A trial begins with the second window of lagging, because in the first one the queues were still filling.
    fn watch(&mut self, window: &Window, ceiling_min: f64) -> Phase {
        let before = std::mem::replace(&mut self.lagging, window.lagging());
        self.lagging_cost_per_s = window.cost_per_s(&self.lagging);
        let fastest = window.cost_max() / window.elapsed.as_secs_f64();
        let ceiling = KEPT * fastest;
        if before.is_disjoint(&self.lagging) || ceiling <= ceiling_min {
            return Phase::Watching;
        }
        self.drain_left =
            Duration::from_secs_f64((window.load as f64 / (fastest - ceiling)).min(DRAIN_MAX.as_secs_f64()));
        Phase::Trying { ceiling, is_extended: false }
    }
}

impl Window {
    fn add(&mut self, samples: impl Iterator<Item = Sample>, round: Duration) {
        self.elapsed += round;
        self.load = 0;
        for sample in samples {
            let totals = self.accounts.entry(sample.account).or_default();
            totals.cost += sample.cost;
            totals.arrived += sample.arrived;
            self.load += sample.load;
            if let Some(claim) = sample.claim {
                totals.claim = claim;
                totals.wanted_for += round;
            }
        }
    }

    /// The cost of the fastest account among those that have no steady claim.
    ///
    /// When a gate lets its backlog go, more passes than the bottleneck serves. Clients send new requests only as fast as that.
    fn cost_max(&self) -> f64 {
        let others = self.accounts.values().filter(|totals| !self.is_steady(totals));
        others.map(|totals| totals.cost.min(totals.arrived)).max().unwrap_or(0) as f64
    }

    fn cost_per_s(&self, accounts: &BTreeSet<Holder>) -> f64 {
        let costs = accounts.iter().filter_map(|account| self.accounts.get(account)).map(|totals| totals.cost);
        costs.sum::<u64>() as f64 / self.elapsed.as_secs_f64()
    }

    fn is_steady(&self, totals: &Totals) -> bool {
        totals.wanted_for >= self.elapsed.mul_f64(STEADY)
    }

    fn lagging(&self) -> BTreeSet<Holder> {
        let cost_max = self.cost_max();
        let lags =
            |totals: &Totals| self.is_steady(totals) && (totals.cost as f64) < FAR_BEHIND * totals.claim * cost_max;
        self.accounts.iter().filter(|(_, totals)| lags(totals)).map(|(account, _)| *account).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_that_leaves_a_gate_does_not_raise_the_ceiling() {
        const SERVED: u64 = 1000;
        for backlog in [0, SERVED / 2] {
            let mut trial = Trial::default();
            for cost in [SERVED, SERVED + backlog] {
                let shallow = Sample { account: Holder::Tenant(0), cost: 10, arrived: 10, load: 1, claim: Some(1.0) };
                let deep = Sample { account: Holder::Tenant(1), cost, arrived: SERVED, load: 500, claim: None };
                trial.end_round([shallow, deep].into_iter(), WINDOW, 0.0);
            }
            assert_eq!(trial.ceiling(), Some(KEPT * (SERVED as f64 / WINDOW.as_secs_f64())), "{backlog}");
        }
    }
}
