//! What a call counts for the limits and the ledger of its account.

use client::tenants::registry::HostMeter;
use client::tenants::tenant::MeteredRequest;
use platform::clock::Clock;
use platform::fair_budget::Holder;

pub(super) struct MeteredCall {
    clock: Clock,
    meter: HostMeter,
    request: MeteredRequest,
    /// The bytes that the call wants to write and to read, and those that it has.
    wanted: (u64, u64),
    done: (u64, u64),
    is_refused: bool,
}

impl MeteredCall {
    pub fn begin(clock: &Clock, meter: HostMeter, wanted: (u64, u64)) -> MeteredCall {
        MeteredCall {
            clock: clock.clone(),
            request: meter.begin(clock),
            meter,
            wanted,
            done: (0, 0),
            is_refused: false,
        }
    }

    pub async fn wait_for_turn(&mut self) {
        self.is_refused = self.request.admit_transfer(self.wanted.0, self.wanted.1).await.is_err();
        self.count(0, 0);
    }

    /// A COMPOUND that goes on in another tree is a request to that tree too.
    pub async fn move_to(&mut self, meter: HostMeter) {
        if !self.meter.is_same(&meter) {
            *self = MeteredCall::begin(&self.clock, meter, self.wanted);
            self.wait_for_turn().await;
        }
    }

    /// Keeps a client from passing its limit by packing many operations into one call.
    pub async fn wait_for_further_turn(&mut self) {
        self.is_refused |= self.request.pace(1, 0).await.is_err();
    }

    pub fn count(&mut self, bytes_in: u64, bytes_out: u64) {
        self.done = (self.done.0 + bytes_in, self.done.1 + bytes_out);
        self.request.set_transferred(self.done.0, self.done.1);
    }

    /// Whether the client has to send the call again later, for example because its account is suspended.
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub fn holder(&self) -> Holder {
        self.request.holder()
    }
}
