//! Hands the queued events of each target to one gateway at a time, so that they arrive in order and mostly once.
//! The leases are soft state: after a change of leader some events may be delivered twice.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::ask::EventPage;
use proto::bucket::SettingKind;
use proto::event::{AskEvents, EventQueueRow, EventRow, NotificationRule, Notifications};
use proto::keys;
use proto::operator_setting::OperatorSettingKind;
use proto::rows::BucketRow;

use crate::apply::standings::{self, FoundIn};
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::store::StoreFault;

/// A gateway that has not asked for this long gives way to another. It outlasts one delivery that times out.
const LEASE: Duration = Duration::from_secs(15);
const PAGE_MAX: usize = 256;

/// A new leader gives the nodes this long to ask for the events of their targets.
const DELIVERY_SILENCE_MAX: Duration = Duration::from_secs(25);
/// It is above the longest pause of a worker whose target is down.
const LEASE_KEPT: Duration = Duration::from_secs(45);
const LOOK_PERIOD: Duration = Duration::from_secs(5);
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub(super) struct EventLeases {
    /// By target: its consumer, and when that last asked.
    leases: RefCell<BTreeMap<String, (u64, Instant)>>,
    watch: RefCell<Option<TargetWatch>>,
}

/// What a leader has last found out about targets that are lacking.
struct TargetWatch {
    term: u64,
    next_look: Instant,
    named: BTreeSet<String>,
}

impl EventLeases {
    pub(super) async fn answer(&self, context: &Context, ask: AskEvents) -> Result<EventPage, StoreFault> {
        let gets_events = !ask.only_counts && self.take(&ask, context.platform.clock().now());
        let count_max = if gets_events { PAGE_MAX } else { 0 };
        context.read_tables(move |txn| page(txn, &ask.target, count_max)).await
    }

    /// The targets for which events wait although no node delivers to them, and which a bucket's rules still name. With
    /// `includes_idle` no event need wait yet.
    pub(super) async fn lacking_targets(
        &self,
        context: &Context,
        includes_idle: bool,
    ) -> Result<Vec<String>, StoreFault> {
        let now = context.platform.clock().now();
        let term = context.replica.term();
        let mut watch = self.watch.take().filter(|watch| watch.term == term).unwrap_or(TargetWatch {
            term,
            next_look: now + DELIVERY_SILENCE_MAX,
            named: BTreeSet::new(),
        });
        let is_due = now >= watch.next_look;
        if is_due {
            watch.next_look = now + LOOK_PERIOD;
        }
        self.watch.replace(Some(watch));
        if is_due {
            let served = self.served(now);
            let named = context.read_tables(move |txn| named_by_rules(txn, &served, includes_idle)).await?;
            self.watch.borrow_mut().iter_mut().for_each(|watch| watch.named.clone_from(&named));
        }
        let served = self.served(now);
        Ok(self
            .watch
            .borrow()
            .iter()
            .flat_map(|watch| watch.named.difference(&served))
            .take(NAMED_MAX)
            .cloned()
            .collect())
    }

    fn served(&self, now: Instant) -> BTreeSet<String> {
        let mut leases = self.leases.borrow_mut();
        leases.retain(|_, (_, asked)| now.saturating_since(*asked) < LEASE_KEPT);
        leases.keys().cloned().collect()
    }

    /// Gives the target's lease to this consumer or renews it, unless another one has it.
    fn take(&self, ask: &AskEvents, now: Instant) -> bool {
        let mut leases = self.leases.borrow_mut();
        let lease = leases.entry(ask.target.clone()).or_insert((ask.consumer, now));
        let is_granted = lease.0 == ask.consumer || now.saturating_since(lease.1) > LEASE;
        if is_granted {
            *lease = (ask.consumer, now);
        }
        is_granted
    }
}

/// The targets in the rules of buckets, but for those that are `served` or stored.
fn named_by_rules(
    txn: &Txn<'_>,
    served: &BTreeSet<String>,
    includes_idle: bool,
) -> Result<BTreeSet<String>, StoreFault> {
    let is_lacking = |target: &String| {
        let stored = keys::operator_setting(OperatorSettingKind::EventTarget as u8, target);
        Ok::<_, StoreFault>(!served.contains(target) && txn.get_bytes(&stored)?.is_none())
    };
    let mut waiting = BTreeSet::new();
    for (key, value) in txn.scan_prefix(&[keys::table::EVENT_QUEUE], usize::MAX)? {
        let queue = EventQueueRow::from_bytes(&value)?;
        let target = String::from_utf8_lossy(&key[1..]).into_owned();
        if queue.first < queue.next && is_lacking(&target)? {
            waiting.insert(target);
        }
    }
    let mut named = BTreeSet::new();
    if waiting.is_empty() && !includes_idle {
        return Ok(named);
    }
    for bucket in txn.table::<BucketRow>(keys::table::BUCKET)? {
        let setting: Option<Notifications> = txn.get(&keys::setting(bucket.id(), SettingKind::Notification as u8))?;
        for NotificationRule { target, .. } in setting.into_iter().flat_map(|setting| setting.rules) {
            if (waiting.contains(&target) || includes_idle && is_lacking(&target)?)
                && standings::of_bucket(txn, &bucket, FoundIn::Named)?.causes_events()
            {
                named.insert(target);
            }
        }
    }
    Ok(named)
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
