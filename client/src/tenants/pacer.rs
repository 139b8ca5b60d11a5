//! The task that lets waiting requests pass, and sets the share of the accounts after each round.

use std::sync::Arc;
use std::time::Duration;

use platform::clock::{Clock, Instant};
use platform::reactor::Reactor;

use super::fair_share::{FairShare, ROUND};
use super::registry::Tenants;
use super::tenant::Tenant;

/// The pause while requests wait.
const TICK: Duration = Duration::from_millis(1);
/// The pause while at most one account is active.
const QUIET_ROUND: Duration = Duration::from_millis(200);

struct Pacer {
    share: FairShare,
    /// Each reactor, with its busy time at the beginning of the round.
    reactors: Vec<(Reactor, Duration)>,
    round_began: Instant,
}

pub(crate) async fn run(tenants: Arc<Tenants>, clock: Clock, reactors: Vec<Reactor>) {
    let reactors = reactors.into_iter().map(|reactor| (reactor, Duration::ZERO)).collect();
    let mut pacer = Pacer { share: FairShare::default(), reactors, round_began: clock.now() };
    let mut last_tick = clock.now();
    loop {
        let now = clock.now();
        let all = tenants.all();
        let elapsed = now.saturating_since(std::mem::replace(&mut last_tick, now));
        let waiting_count = all.iter().filter(|tenant| tenant.gate.lock().release(now, elapsed)).count();
        if now >= pacer.round_began + ROUND {
            pacer.end_round(&all, now);
        }
        let is_alone = all.len() < 2;
        drop(all);
        if waiting_count > 0 {
            clock.sleep(TICK).await;
        } else if is_alone {
            tenants.wake_pacer.notified().await;
        } else {
            _ = clock
                .timeout(if pacer.share.has_rivals() { ROUND } else { QUIET_ROUND }, tenants.wake_pacer.notified())
                .await;
        }
    }
}

impl Pacer {
    fn end_round(&mut self, all: &[Arc<Tenant>], now: Instant) {
        let round = now.saturating_since(std::mem::replace(&mut self.round_began, now));
        for tenant in all {
            let mut activity = tenant.gate.lock().take_activity();
            // Strangers and admin requests are held to a share too, but no account is slowed for their sake.
            activity.is_limited |= !tenant.is_account;
            self.share.note(tenant.holder, activity, round);
        }
        let utilizations = self.reactors.iter_mut().map(|(reactor, busy)| {
            let before = std::mem::replace(busy, reactor.busy_time());
            busy.saturating_sub(before).div_duration_f64(round)
        });
        self.share.end_round(&Vec::from_iter(utilizations), round);
        all.iter().for_each(|tenant| tenant.gate.lock().set_share(self.share.share_of(tenant.holder), now));
    }
}
