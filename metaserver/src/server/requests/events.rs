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
use crate::store::StoreFault;

/// A gateway that has not asked for this long gives way to another. It outlasts one delivery that times out.
const LEASE: Duration = Duration::from_secs(15);
const PAGE_MAX: usize = 256;

/// By target: its consumer, and when that last asked.
#[derive(Default)]
pub(super) struct EventLeases(RefCell<BTreeMap<String, (u64, Instant)>>);

impl EventLeases {
    pub(super) fn answer(&self, txn: &Txn<'_>, ask: &AskEvents, now: Instant) -> Result<EventPage, StoreFault> {
        let queue: EventQueueRow = txn.get(&keys::event_queue(&ask.target))?.unwrap_or_default();
        let mut page = EventPage { event_queue: Some(queue), ..EventPage::default() };
        if ask.only_counts {
            return Ok(page);
        }
        let mut leases = self.0.borrow_mut();
        let lease = leases.entry(ask.target.clone()).or_insert((ask.consumer, now));
        if lease.0 == ask.consumer || now.saturating_since(lease.1) > LEASE {
            *lease = (ask.consumer, now);
            for sequence in (queue.first..queue.next).take(PAGE_MAX) {
                page.events.extend(txn.get::<EventRow>(&keys::event(&ask.target, sequence))?);
            }
        }
        Ok(page)
    }
}
