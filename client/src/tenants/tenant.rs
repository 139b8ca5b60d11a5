//! One account in one process, and its requests.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use platform::clock::{Clock, Instant};
use platform::fair_budget::Holder;
use platform::shared::Shared;
use proto::ledger::{Amounts, ResourceKind};
use proto::tenant::{Allowance, Rates};
use tokio::sync::Notify;

use super::fair_share::REQUEST_COST;
use super::gate::{Charge, Gate, PendingAdmission, WAIT_MAX};

/// The longest wait for an account's limits, if the client can be told to slow down.
const SLOW_DOWN_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotAdmitted {
    #[error("the account is suspended; ask the operator")]
    Suspended,
    #[error("the account is over its rate limit")]
    TooFast,
    #[error("no leader of the metadata has said what the account may use")]
    Unavailable,
}

/// What a line of the ledger is about, within its account.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Resource {
    pub kind: ResourceKind,
    pub name: Arc<str>,
}

/// Shared by all reactors. The process follows the account's limits for as long as it has a reference.
pub struct Tenant {
    pub(crate) name: String,
    pub holder: Holder,
    /// Otherwise it is a group of requests that has only a share: no limits, and no lines in the ledger.
    pub is_account: bool,
    pub(super) gate: Shared<Gate>,
    traffic: Shared<BTreeMap<Resource, Amounts>>,
    allowance_changed: Notify,
    wake_pacer: Arc<Notify>,
}

/// A request. When it is dropped it is counted, if it was admitted.
pub struct MeteredRequest {
    tenant: Arc<Tenant>,
    clock: Clock,
    began: Instant,
    pub resource: Resource,
    amounts: Amounts,
    /// What has passed without waiting, and is charged together with what follows.
    unpaid: Charge,
    load: u64,
    turn: Option<PendingAdmission>,
}

impl Tenant {
    pub(super) fn new(name: &str, is_account: bool, wake_pacer: Arc<Notify>) -> Tenant {
        let holder = Holder::of_account(name);
        Tenant {
            name: name.to_owned(),
            holder,
            is_account,
            gate: Shared::default(),
            traffic: Shared::default(),
            allowance_changed: Notify::new(),
            wake_pacer,
        }
    }

    /// Fails if the account is suspended. At the account's first use in this process, that takes a query.
    pub async fn require_active(&self, clock: &Clock) -> Result<(), NotAdmitted> {
        match clock.timeout(WAIT_MAX, self.allowance_with(|_| true)).await {
            Ok(allowance) if allowance.is_suspended => Err(NotAdmitted::Suspended),
            Ok(_) => Ok(()),
            Err(_) => Err(NotAdmitted::Unavailable),
        }
    }

    /// Returns when the account is suspended.
    pub async fn suspended(&self) {
        self.allowance_with(|allowance| allowance.is_suspended).await;
    }

    pub fn begin(self: &Arc<Tenant>, clock: &Clock, resource: Resource) -> MeteredRequest {
        MeteredRequest {
            tenant: Arc::clone(self),
            clock: clock.clone(),
            began: clock.now(),
            resource,
            amounts: Amounts::default(),
            unpaid: Charge::default(),
            load: 0,
            turn: None,
        }
    }

    pub(crate) fn allow(&self, allowance: Allowance, now: Instant) {
        let mut gate = self.gate.lock();
        let was_suspended = gate.allowance().map(|before| before.is_suspended);
        gate.allow(allowance, now);
        if was_suspended != Some(allowance.is_suspended) {
            self.allowance_changed.notify_waiters();
        }
    }

    pub(crate) fn take_demand(&self, period: Duration) -> Rates {
        self.gate.lock().take_demand(period)
    }

    pub(crate) fn has_stopped(&self, now: Instant) -> bool {
        self.gate.lock().has_stopped(now)
    }

    pub(crate) fn is_new(&self) -> bool {
        self.gate.lock().allowance().is_none()
    }

    pub(super) fn take_traffic(&self) -> BTreeMap<Resource, Amounts> {
        std::mem::take(&mut self.traffic.lock())
    }

    async fn allowance_with(&self, is_wanted: impl Fn(&Allowance) -> bool) -> Allowance {
        loop {
            let changed = self.allowance_changed.notified();
            if let Some(allowance) = self.gate.lock().allowance().filter(&is_wanted) {
                return allowance;
            }
            changed.await;
        }
    }
}

impl MeteredRequest {
    pub fn holder(&self) -> Holder {
        self.tenant.holder
    }

    /// Admits a request whose client repeats it after a refusal.
    pub async fn admit_or_refuse(&mut self) -> Result<(), NotAdmitted> {
        self.enter(Charge { requests: 1, ..Charge::default() });
        if self.turn.is_some() {
            Box::pin(self.wait_or_refuse()).await?;
        }
        self.amounts.requests = 1;
        Ok(())
    }

    /// Admits a request that must not fail because of a limit. It passes at the latest when the longest wait since its beginning is
    /// over, unless far too many do so. After an error the caller makes its host send it again.
    pub async fn admit_transfer(&mut self, bytes_in: u64, bytes_out: u64) -> Result<(), NotAdmitted> {
        let charge = Charge { requests: 1, bytes: bytes_in + bytes_out, extra_cost: 0 };
        self.enter(charge);
        if self.turn.is_some() {
            Box::pin(self.wait_or_pass(charge)).await?;
        }
        self.amounts = Amounts { requests: 1, bytes_in, bytes_out, byte_minutes: 0 };
        Ok(())
    }

    /// Corrects the count of a request that has failed, or has read less than it asked for.
    pub fn set_transferred(&mut self, bytes_in: u64, bytes_out: u64) {
        self.amounts = Amounts { bytes_in, bytes_out, ..self.amounts };
    }

    /// Counts a piece of a body. The next piece must wait for [`MeteredRequest::poll_turn`].
    pub fn transfer(&mut self, bytes_in: u64, bytes_out: u64) {
        self.amounts = self.amounts.plus(Amounts { bytes_in, bytes_out, ..Amounts::default() });
        self.unpaid.bytes += bytes_in + bytes_out;
        if self.unpaid.bytes >= REQUEST_COST {
            let charge = std::mem::take(&mut self.unpaid);
            self.enter(charge);
        }
    }

    /// For its account's share, the request counts as this many requests more.
    pub fn add_work(&mut self, requests: u64) {
        self.unpaid.extra_cost += requests * REQUEST_COST;
    }

    /// Waits for the turn of work inside the server, such as a piece of a copy. It counts for the limits, but not in the ledger.
    pub fn pace(&mut self, requests: u64, bytes: u64) -> impl Future<Output = Result<(), NotAdmitted>> + use<> {
        self.enter(Charge { requests, bytes, extra_cost: 0 });
        let turn = self.turn.take();
        async move {
            match turn {
                Some(turn) => turn.await.map_err(|_| NotAdmitted::Suspended),
                None => Ok(()),
            }
        }
    }

    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<(), NotAdmitted>> {
        let is_refused = match &mut self.turn {
            Some(turn) => ready!(Pin::new(turn).poll(context)).is_err(),
            None => self.tenant.gate.lock().is_suspended(),
        };
        self.turn = None;
        Poll::Ready(if is_refused { Err(NotAdmitted::Suspended) } else { Ok(()) })
    }

    fn enter(&mut self, charge: Charge) {
        let mut gate = self.tenant.gate.lock();
        self.turn = gate.enter(charge, self.clock.now());
        self.load += charge.cost();
        if self.turn.is_some() {
            self.tenant.wake_pacer.notify_one();
        }
    }

    async fn wait_or_refuse(&mut self) -> Result<(), NotAdmitted> {
        self.tenant.require_active(&self.clock).await?;
        let has_limits = self.tenant.gate.lock().allowance() != Some(Allowance::default());
        let has_passed = self.wait_for(if has_limits { SLOW_DOWN_AFTER } else { WAIT_MAX }).await?;
        if has_passed { Ok(()) } else { Err(NotAdmitted::TooFast) }
    }

    async fn wait_or_pass(&mut self, charge: Charge) -> Result<(), NotAdmitted> {
        if self.wait_for((self.began + WAIT_MAX).saturating_since(self.clock.now())).await? {
            Ok(())
        } else if self.tenant.is_new() {
            Err(NotAdmitted::Unavailable)
        } else {
            self.tenant.gate.lock().pass_overdue(charge, self.clock.now()).then_some(()).ok_or(NotAdmitted::TooFast)
        }
    }

    /// Returns whether its turn has come in time.
    async fn wait_for(&mut self, patience: Duration) -> Result<bool, NotAdmitted> {
        let Some(turn) = self.turn.take() else { return Ok(true) };
        let passed = self.clock.timeout(patience, turn).await;
        passed.map_or(Ok(false), |turn| turn.map(|()| true).map_err(|_| NotAdmitted::Suspended))
    }
}

impl Drop for MeteredRequest {
    fn drop(&mut self) {
        let mut gate = self.tenant.gate.lock();
        gate.load -= self.load;
        if self.unpaid.cost() > 0 {
            gate.charge(self.unpaid, self.clock.now());
        }
        drop(gate);
        if self.amounts.requests > 0 {
            let mut traffic = self.tenant.traffic.lock();
            let sum = traffic.entry(std::mem::take(&mut self.resource)).or_default();
            *sum = sum.plus(self.amounts);
        }
    }
}
