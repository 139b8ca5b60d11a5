//! Hands the queued events of each target to one gateway at a time, so that they arrive in order and mostly once.
//! The leases are soft state: after a change of leader some events may be delivered twice.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::ask::EventPage;
use proto::event::{AskEvents, EventQueueRow, EventRow};
use proto::keys;

use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::store::StoreFault;

/// A gateway that has not asked for this long gives way to another. It outlasts one delivery that times out.
const LEASE: Duration = Duration::from_secs(15);
const PAGE_MAX: usize = 256;

/// By target: its consumer, and when that last asked.
#[derive(Default)]
pub(super) struct EventLeases(RefCell<BTreeMap<String, (u64, Instant)>>);

impl EventLeases {
    pub(super) async fn answer(&self, context: &Context, ask: AskEvents) -> Result<EventPage, StoreFault> {
        let gets_events = !ask.only_counts && self.take(&ask, context.platform.clock().now());
        let count_max = if gets_events { PAGE_MAX } else { 0 };
        context.read_tables(move |txn| page(txn, &ask.target, count_max)).await
    }

    /// Gives the target's lease to this consumer or renews it, unless another one has it.
    fn take(&self, ask: &AskEvents, now: Instant) -> bool {
        let mut leases = self.0.borrow_mut();
        let lease = leases.entry(ask.target.clone()).or_insert((ask.consumer, now));
        let is_granted = lease.0 == ask.consumer || now.saturating_since(lease.1) > LEASE;
        if is_granted {
            *lease = (ask.consumer, now);
        }
        is_granted
    }
}

/// The counts of a target's queue, and its oldest events.
fn page(txn: &Txn<'_>, target: &str, count_max: usize) -> Result<EventPage, StoreFault> {
    let queue: EventQueueRow = txn.get(&keys::event_queue(target))?.unwrap_or_default();
    let mut page = EventPage { event_queue: Some(queue), ..EventPage::default() };
    for sequence in (queue.first..queue.next).take(count_max) {
        page.events.extend(txn.get::<EventRow>(&keys::event(target, sequence))?);
    }
    Ok(page)
}
