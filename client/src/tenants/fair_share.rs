//! Decides how much each account may use of a busy process. No IO, no clock.
//!
//! All accounts get the same quantum in each round, as in deficit round robin. But a round has a fixed length, so an account with
//! few connections keeps its turn while its clients read their answers. The quantum falls while the process is busy and such an
//! account lags behind, and rises otherwise, until it holds no account back.
//! Where the bottleneck lies elsewhere, a [`Trial`] sets a ceiling for it.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::fair_budget::Holder;

use super::trial::{Sample, Trial};

pub(super) const ROUND: Duration = Duration::from_millis(20);
/// Costs are in bytes, and a request counts as this many.
pub(super) const REQUEST_COST: u64 = 64 << 10;
/// The process is busy if one of its reactors has worked for this part of a round.
const BUSY: f64 = 0.75;
/// A reactor that takes turns with a disk is saturated long before it is busy. From this part of a round on, the shares rise
/// only slowly while a shallow account lags and waits for an answer.
const HALF_BUSY: f64 = 0.5;
/// An account lags behind if it gets less than this part of what the leading one gets.
const LAGGING: f64 = 0.9;
const DECREASE: f64 = 0.85;
const INCREASE: f64 = 1.04;
/// Slow enough for a trial to begin first. Without any increase, work that no account has caused could keep a share low for ever.
const SLOW_INCREASE: f64 = 1.005;
/// The weight of the last round in an account's mean rate.
const SMOOTHING: f64 = 0.3;
/// The smallest share, in requests a second for each reactor. The process may be busy with work that no account has caused.
const SHARE_MIN: f64 = 100.0;
/// For the same reason, the shares of all accounts together are at least this part of what the fastest one had without any.
const PART_MIN: f64 = 0.1;
/// An account that has used nothing for so many rounds does not count, even if it has a stalled request.
const IDLE_ROUNDS: u32 = 100;
/// An account is shallow if another one has at least this many times its load.
const DEEPER: f64 = 2.0;
/// For so long, a shallow account can save up the share that it does not use. It cannot make up for a pause in another way.
const SAVED_MAX: Duration = Duration::from_millis(100);
/// Bytes take up to this many times as much of the processor as their cost says, depending on machine and protocol.
const BYTE_PRICE_MAX: f64 = 3.0;

/// What an account may use in the next round.
#[derive(Clone, Copy, Default)]
pub(super) struct Share {
    /// `None` if nothing holds it back.
    pub cost_per_s: Option<u64>,
    pub saved_max: Duration,
}

/// What an account has done in one round.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub cost: u64,
    /// The part of that cost which is for bytes.
    pub bytes: u64,
    /// The part of that cost which has waited at the gate.
    pub released: u64,
    /// The cost that has begun to wait there.
    pub queued: u64,
    /// The cost so far of its requests that have not ended.
    pub load: u64,
    /// The highest load during the round.
    pub peak_load: u64,
    /// Its share has held a request back.
    pub is_held: bool,
    /// Its own limits have.
    pub is_limited: bool,
}

#[derive(Default)]
pub(super) struct FairShare {
    accounts: BTreeMap<Holder, ActiveAccount>,
    cost_per_s: Option<f64>,
    /// The rate of the fastest account when none was last held back.
    unheld_cost_per_s: f64,
    trial: Trial,
}

#[derive(Default)]
struct ActiveAccount {
    last: Activity,
    mean_cost_per_s: f64,
    mean_bytes_per_s: f64,
    mean_load: f64,
    idle_rounds: u32,
    /// For a shallow account: how many times the cost of the deepest one it needs, to get as much time at any price of bytes.
    advantage: Option<f64>,
}

impl ActiveAccount {
    fn wants_more(&self) -> bool {
        !self.last.is_limited && !self.last.is_held && (self.last.load > 0 || self.last.cost >= 2 * REQUEST_COST)
    }

    /// Its mean rate, in a measure that is equal for all accounts when they are treated fairly.
    fn progress(&self) -> f64 {
        self.mean_cost_per_s / self.advantage.unwrap_or(1.0)
    }

    /// The time that its requests take for each unit of their cost, at the highest price of bytes.
    fn time_per_cost(&self) -> f64 {
        let part_of_bytes = self.mean_bytes_per_s / self.mean_cost_per_s.max(1.0);
        1.0 + (BYTE_PRICE_MAX - 1.0) * part_of_bytes
    }
}

impl FairShare {
    pub(super) fn note(&mut self, account: Holder, activity: Activity, round: Duration) {
        let is_active = activity.cost > 0 || activity.is_held;
        if is_active || self.accounts.contains_key(&account) {
            let known = self.accounts.entry(account).or_default();
            known.last = activity;
            known.mean_cost_per_s += SMOOTHING * (activity.cost as f64 / round.as_secs_f64() - known.mean_cost_per_s);
            known.mean_bytes_per_s +=
                SMOOTHING * (activity.bytes as f64 / round.as_secs_f64() - known.mean_bytes_per_s);
            known.mean_load += SMOOTHING * (activity.peak_load as f64 - known.mean_load);
            if is_active {
                known.idle_rounds = 0;
            }
        }
    }

    pub(super) fn has_rivals(&self) -> bool {
        self.accounts.len() > 1
    }

    pub(super) fn share_of(&self, account: Holder) -> Share {
        let advantage = self.accounts.get(&account).and_then(|account| account.advantage);
        let is_exempt = self.trial.protects(account) && self.cost_per_s == self.trial.ceiling();
        Share {
            cost_per_s: self.cost_per_s.filter(|_| !is_exempt).map(|share| (share * advantage.unwrap_or(1.0)) as u64),
            saved_max: advantage.map_or(Duration::ZERO, |_| SAVED_MAX),
        }
    }

    /// Decides the next shares. `utilizations` has a number from 0 to 1 for each reactor.
    pub(super) fn end_round(&mut self, utilizations: &[f64], round: Duration) {
        self.accounts.values_mut().for_each(|account| account.idle_rounds += 1);
        self.accounts.retain(|_, account| account.idle_rounds < IDLE_ROUNDS);
        self.favour_shallow_accounts();
        let all = || self.accounts.values();
        let held_load = all().filter(|account| account.last.is_held).map(|account| account.last.load).max();
        let fastest = all().map(ActiveAccount::progress).fold(0.0, f64::max);
        let leading =
            self.cost_per_s.map_or(fastest, |share| if held_load.is_some() { share } else { share.min(fastest) });
        // An account that lags although it has the most under way sends dear requests, and must not slow the others further.
        let lags = |account: &ActiveAccount| {
            account.wants_more()
                && account.progress() < LAGGING * leading
                && held_load.is_none_or(|load| account.last.load < load)
        };
        let utilization = utilizations.iter().copied().fold(0.0, f64::max);
        let is_any_lagging = all().any(lags);
        let is_any_delayed = all().any(|account| lags(account) && account.advantage.is_some() && account.last.load > 0);
        if held_load.is_none() {
            self.unheld_cost_per_s = fastest;
        }
        let share_min = (SHARE_MIN * REQUEST_COST as f64 * utilizations.len() as f64)
            .max(PART_MIN * self.unheld_cost_per_s / self.accounts.len() as f64);
        self.cost_per_s = if !self.has_rivals() {
            None
        } else if utilization >= BUSY && is_any_lagging {
            Some((leading * DECREASE).max(share_min))
        } else {
            let increase = if utilization >= HALF_BUSY && is_any_delayed { SLOW_INCREASE } else { INCREASE };
            self.cost_per_s.map(|share| share * increase).filter(|share| held_load.is_some() || *share < 2.0 * fastest)
        };
        self.follow_trial(round);
    }

    fn follow_trial(&mut self, round: Duration) {
        let was_at_ceiling = self.cost_per_s.zip(self.trial.ceiling()).is_some_and(|(share, ceiling)| share >= ceiling);
        let samples = self.accounts.iter().map(|(holder, account)| Sample {
            account: *holder,
            cost: account.last.cost,
            arrived: account.last.cost - account.last.released + account.last.queued,
            load: account.last.load,
            claim: account.advantage.filter(|_| account.wants_more()),
        });
        self.trial.end_round(samples, round, SHARE_MIN * REQUEST_COST as f64);
        // The pacer may sleep while an account is alone, so nothing would end a ceiling then.
        if !self.has_rivals() {
            self.trial = Trial::default();
        }
        self.cost_per_s =
            self.cost_per_s.filter(|_| !was_at_ceiling).into_iter().chain(self.trial.ceiling()).reduce(f64::min);
    }

    /// The real price of bytes is unknown. Any error in it goes against the account with the deepest queues.
    fn favour_shallow_accounts(&mut self) {
        let deepest = self.accounts.values().max_by(|one, other| one.mean_load.total_cmp(&other.mean_load));
        let Some((depth, time)) = deepest.map(|account| (account.mean_load, account.time_per_cost())) else { return };
        for account in self.accounts.values_mut() {
            let ratio = time / account.time_per_cost();
            account.advantage =
                (DEEPER * account.mean_load.max(REQUEST_COST as f64) <= depth).then_some(ratio.max(1.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: f64 = 10_000.0;

    /// The mean rates of two accounts with these numbers of connections, whose clients want at most these rates.
    fn rates(connections: [u64; 2], wanted: [f64; 2]) -> [f64; 2] {
        let mut fair = FairShare::default();
        let mut share = f64::MAX;
        let mut means = [0.0; 2];
        for _ in 0..500 {
            let asked = wanted.map(|rate| rate.min(share));
            let by_connections =
                |own: usize| CAPACITY * connections[own] as f64 / connections.iter().sum::<u64>() as f64;
            let got = [0, 1].map(|own| asked[own].min(by_connections(own).max(CAPACITY - asked[1 - own])));
            for own in 0..2 {
                let cost = (got[own] * ROUND.as_secs_f64()) as u64 * REQUEST_COST;
                let load = connections[own] * REQUEST_COST;
                fair.note(
                    Holder::Tenant(own as u64),
                    Activity { cost, load, is_held: got[own] >= share, ..Activity::default() },
                    ROUND,
                );
                means[own] += got[own] / 500.0;
            }
            fair.end_round(&[(got[0] + got[1]) / CAPACITY], ROUND);
            share = fair.share_of(Holder::Tenant(0)).cost_per_s.map_or(f64::MAX, |cost| (cost / REQUEST_COST) as f64);
        }
        means
    }

    #[test]
    fn few_connections_get_their_half_of_a_busy_process() {
        let [few, many] = rates([4, 256], [CAPACITY; 2]);
        assert!(few > 0.42 * CAPACITY && many > 0.42 * CAPACITY, "{few} and {many}");
    }

    #[test]
    fn share_rises_slowly_while_a_shallow_account_waits_for_a_reactor_that_is_half_busy() {
        for (utilization, own_load, is_quick) in
            [(0.65, REQUEST_COST, false), (0.65, 0, true), (0.3, REQUEST_COST, true)]
        {
            let mut fair = FairShare::default();
            let shares = [1.0, utilization].map(|utilization| {
                let load = 256 * REQUEST_COST;
                let is_held = fair.cost_per_s.is_some();
                let deep = Activity { cost: 100 * REQUEST_COST, load, peak_load: load, is_held, ..Activity::default() };
                let shallow = Activity { cost: 5 * REQUEST_COST, load: own_load, ..Activity::default() };
                fair.note(Holder::Tenant(0), deep, ROUND);
                fair.note(Holder::Tenant(1), shallow, ROUND);
                fair.end_round(&[utilization], ROUND);
                fair.cost_per_s.expect("the deep account is held back")
            });
            let gain_per_s = (shares[1] / shares[0]).powf(1.0 / ROUND.as_secs_f64());
            let expected = if is_quick { 5.0..10.0 } else { 1.2..1.4 };
            assert!(expected.contains(&gain_per_s), "{gain_per_s} at {utilization} with a load of {own_load}");
        }
    }

    #[test]
    fn modest_account_leaves_the_rest_to_others() {
        assert!(rates([1, 256], [100.0, CAPACITY])[1] > 0.65 * CAPACITY);
        assert!(rates([1, 256], [0.0, CAPACITY])[1] > 0.99 * CAPACITY);
        assert!(rates([1, 256], [100.0, 5000.0])[1] > 4999.0, "the process is not busy");
    }
}
