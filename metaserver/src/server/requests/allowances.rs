//! Divides the rate limits of accounts among the processes that serve them. Their reports are only in the leader's memory.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::bucket::Quota;
use proto::tenant::{Allowance, Demand, RATE_SCALE, Rates};

/// A process that has not reported an account for this long does not count. A new leader has heard all others by then.
pub(super) const REPORT_KEPT: Duration = Duration::from_secs(3);

/// A process without demand still gets an even part divided by this, since hosts may fail over to it while there is no leader.
const RESERVE_DIVISOR: u64 = 20;

#[derive(Default)]
pub(super) struct Demands {
    /// By account, and then by reporter.
    heard: BTreeMap<String, BTreeMap<u64, HeardDemand>>,
    next_sweep: Instant,
}

struct HeardDemand {
    wanted: Rates,
    has_stopped: bool,
    /// What the answer has said. The process follows that, and shows it only in its next report.
    is_told_to_stop: bool,
    expires: Instant,
}

impl Demands {
    pub(super) fn answer(&mut self, reporter: u64, demand: Demand, quota: Quota, now: Instant) -> Allowance {
        if now >= self.next_sweep {
            self.heard.retain(|_, reporters| reporters.values().any(|heard| heard.expires > now));
            self.next_sweep = now + REPORT_KEPT;
        }
        let Demand { account, wanted, has_stopped } = demand;
        let reporters = self.heard.entry(account).or_default();
        reporters.insert(
            reporter,
            HeardDemand { wanted, has_stopped, is_told_to_stop: quota.is_suspended, expires: now + REPORT_KEPT },
        );
        reporters.retain(|_, heard| heard.expires > now);
        let part = |limit: u64, of: fn(Rates) -> u64| match limit.saturating_mul(RATE_SCALE) {
            0 => 0,
            limit => part_of(limit, of(wanted), reporters.values().map(|heard| of(heard.wanted)).collect())
                .max(limit.div_ceil(RESERVE_DIVISOR * reporters.len() as u64)),
        };
        let requests = part(quota.requests_per_s, |rates| rates.requests);
        let bytes = part(quota.bytes_per_s, |rates| rates.bytes);
        Allowance { rates: Rates { requests, bytes }, is_suspended: quota.is_suspended }
    }

    pub(super) fn all_agree(&self, account: &str, has_stopped: bool, now: Instant) -> bool {
        self.heard.get(account).is_none_or(|all| {
            all.values().all(|heard| {
                heard.expires <= now || heard.has_stopped == has_stopped && heard.is_told_to_stop == has_stopped
            })
        })
    }
}

/// The max-min fair part of a limit for the demand `own`, which is among `all`. What none demands is spread evenly.
fn part_of(limit: u64, own: u64, mut all: Vec<u64>) -> u64 {
    let count = all.len() as u64;
    let mut left = limit;
    all.sort_unstable();
    for (satisfied, demand) in (0..).zip(all) {
        let level = left / (count - satisfied);
        if demand > level {
            return own.min(level);
        }
        left -= demand;
    }
    own + left / count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_add_up_to_the_limit_and_small_demands_are_met() {
        for (demands, parts) in [
            ([u64::MAX; 3], [300, 300, 300]),
            ([100, 5000, 401], [100, 400, 400]),
            ([0, 0, 5000], [0, 0, 900]),
            ([0, 100, 500], [100, 200, 600]),
        ] {
            assert_eq!(demands.map(|own| part_of(900, own, demands.to_vec())), parts);
        }
    }

    #[test]
    fn silent_process_loses_its_part_and_does_not_hold_up_a_suspension() {
        let mut demands = Demands::default();
        let quota = Quota { requests_per_s: 10, is_suspended: true, ..Quota::default() };
        let demand = |has_stopped| Demand { account: "anna".into(), wanted: Rates::default(), has_stopped };
        demands.answer(1, demand(false), quota, Instant(0));
        assert!(
            !demands.all_agree("anna", false, Instant(0)),
            "a resumption must wait for a process that is about to stop"
        );
        assert_eq!(demands.answer(2, demand(true), quota, Instant(1)).rates, Rates { requests: 5000, bytes: 0 });
        assert!(!demands.all_agree("anna", true, Instant(1)));
        let later = Instant(0) + REPORT_KEPT;
        assert_eq!(demands.answer(2, demand(true), quota, later).rates.requests, 10_000);
        assert!(demands.all_agree("anna", true, later));
    }
}
