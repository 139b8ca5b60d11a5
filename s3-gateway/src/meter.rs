//! Charges one request to an account: its turn, its connection, and the bytes of its bodies.
//!
//! A signed request is charged to its signer. An anonymous one is charged to a bucket's owner only once the bucket has allowed it,
//! so that strangers can neither use up a tenant's limits nor raise its bill.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use client::tenants::tenant::{MeteredRequest, Resource, Tenant};
use platform::clock::Clock;
use platform::connection_limiter::Permit;
use platform::fair_budget::{Holder, Portion};
use proto::ledger::ResourceKind;

use crate::errors::{Code, S3Result};

const CONNECTION_PATIENCE: Duration = Duration::from_secs(1);

/// Cheap to clone. The default is for the store's own calls, which are charged to no account.
#[derive(Clone, Default)]
pub struct RequestMeter(Option<Rc<MeterState>>);

struct MeterState {
    clock: Clock,
    permit: Rc<Permit>,
    admitted: RefCell<Option<AdmittedRequest>>,
    client_retries: Cell<bool>,
}

struct AdmittedRequest {
    request: MeteredRequest,
    _connection: Option<Portion>,
}

impl RequestMeter {
    pub fn new(clock: &Clock, permit: &Rc<Permit>) -> RequestMeter {
        RequestMeter(Some(Rc::new(MeterState {
            clock: clock.clone(),
            permit: Rc::clone(permit),
            admitted: RefCell::default(),
            client_retries: Cell::new(true),
        })))
    }

    /// For a client that takes `SlowDown` for a failure. Its request waits for the account's limits, as that of a mount does.
    pub fn expect_no_retry(&self) {
        self.0.iter().for_each(|state| state.client_retries.set(false));
    }

    /// Waits for the tenant's turn. It replaces an earlier admission.
    pub async fn admit(&self, tenant: Arc<Tenant>) -> S3Result<()> {
        let Some(state) = &self.0 else { return Ok(()) };
        state.admitted.take();
        state.permit.belongs_to(tenant.holder);
        let connection = if tenant.holder == Holder::Unknown {
            // Anyone can stall such a request, so it stays evictable until its sender is known.
            state.permit.pauses(state.clock.now());
            None
        } else if let Some(connection) = state.permit.busy_connections.try_take(tenant.holder, 1) {
            state.permit.works();
            Some(connection)
        } else {
            Some(Box::pin(state.wait_for_connection(tenant.holder)).await?)
        };
        let mut request = tenant.begin(&state.clock, Resource::default());
        match state.client_retries.get() {
            true => request.admit_or_refuse().await?,
            false => Box::pin(request.admit_transfer(0, 0)).await?,
        }
        state.admitted.replace(Some(AdmittedRequest { request, _connection: connection }));
        Ok(())
    }

    pub fn holder(&self) -> Holder {
        if self.0.is_none() { Holder::Operator } else { self.with(|request| request.holder()).unwrap_or_default() }
    }

    /// Names the request's line in the ledger. Only a bucket that the account owns or may use gets a line, or a client could make any number.
    pub fn name_bucket(&self, name: &str) {
        self.with(|request| request.resource = Resource { kind: ResourceKind::Bucket, name: name.into() });
    }

    /// Waits until the pieces that have passed are paid for.
    pub fn poll_turn(&self, context: &mut Context<'_>) -> Poll<S3Result<()>> {
        self.with(|request| request.poll_turn(context).map_err(Into::into)).unwrap_or(Poll::Ready(Ok(())))
    }

    /// See [`MeteredRequest::pace`].
    pub async fn pace(&self, requests: u64, bytes: u64) -> S3Result<()> {
        match self.with(|request| request.pace(requests, bytes)) {
            Some(turn) => Ok(turn.await?),
            None => Ok(()),
        }
    }

    /// `None` unless the request is admitted.
    pub fn with<T>(&self, change: impl FnOnce(&mut MeteredRequest) -> T) -> Option<T> {
        Some(change(&mut self.0.as_ref()?.admitted.borrow_mut().as_mut()?.request))
    }

    /// Counts the request now. What is sent afterwards is not charged.
    pub fn end(&self) {
        self.0.as_ref().map(|state| state.admitted.take());
    }
}

impl MeterState {
    /// The connection can be evicted meanwhile.
    async fn wait_for_connection(&self, holder: Holder) -> S3Result<Portion> {
        self.permit.waits(self.clock.now());
        let taken = self.clock.timeout(CONNECTION_PATIENCE, self.permit.busy_connections.take(holder, 1)).await;
        self.permit.works();
        taken.map_err(|_| Code::SlowDown.into())
    }
}
