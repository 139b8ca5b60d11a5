//! Adds to the ledger what each bucket and volume holds. The bytes are those that a tenant's quota counts, at the site that
//! is their primary.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use proto::keys;
use proto::ledger::{AddStorage, Amounts, HOUR_MINUTES, LedgerHead, LedgerLine, MINUTE_MS, PAGE, ResourceKind};
use proto::operations::{Body, Command};
use proto::rows::BucketKind;
use types::ids::BucketId;
use types::volume::{account_of, split_account};

use super::class_count::{ClassBytes, CountedBuckets};
use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::Txn;
use crate::apply::{account_storage, trees};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;
use crate::store::StoreFault;

/// With many resources, samples are so rare that about this many lines change in a minute.
const LINES_EACH_MINUTE: usize = 2000;
const SAMPLE_MINUTES_MAX: u64 = 10;
/// A longer time without a sample is not charged: the cluster was down, or its clock has jumped.
const GAP_MINUTES_MAX: u64 = HOUR_MINUTES;

pub(super) struct StorageMeter {
    classes: CountedBuckets,
    is_full: Rc<Cell<bool>>,
    line_count: usize,
}

impl StorageMeter {
    pub(super) fn new(classes: CountedBuckets, is_full: &Rc<Cell<bool>>) -> StorageMeter {
        StorageMeter { classes, is_full: Rc::clone(is_full), line_count: 0 }
    }
}

impl Periodic for StorageMeter {
    const NAME: &str = "storage-meter";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;
    const FOLLOWS_CALENDAR: bool = true;

    fn period(_: &ServerTimes) -> Duration {
        Duration::from_secs(5)
    }

    fn state(&self) -> String {
        format!("the last sample had {} lines", self.line_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let head = context.row(&keys::ledger::HEAD)?.filter(|_| !self.is_full.get());
        let Some(LedgerHead { stored_until_minute: from_minute }) = head else { return Ok(()) };
        let minute = context.platform.clock().unix_ms() / MINUTE_MS;
        if minute.abs_diff(from_minute) > GAP_MINUTES_MAX {
            return add(context, AddStorage { until_minute: minute, is_last_page: true, ..AddStorage::default() })
                .await;
        }
        let end_of_hour = (from_minute + 1).next_multiple_of(HOUR_MINUTES);
        let sample_minutes = SAMPLE_MINUTES_MAX.min(1 + (self.line_count / LINES_EACH_MINUTE) as u64);
        if minute < end_of_hour.min(from_minute + sample_minutes) {
            return Ok(());
        }
        let classes = self.classes.borrow().clone();
        let mut left = context.read_tables(move |txn| sample(txn, &classes)).await?;
        self.line_count = left.len();
        loop {
            let began = context.platform.clock().now();
            let lines = left.split_off(left.len().saturating_sub(PAGE));
            let is_last_page = left.is_empty();
            add(context, AddStorage { from_minute, until_minute: minute.min(end_of_hour), lines, is_last_page })
                .await?;
            if is_last_page {
                return Ok(());
            }
            yield_to_clients(context, began).await;
        }
    }
}

async fn add(context: &Context, body: AddStorage) -> Result<(), MetaServerError> {
    context.propose(Command { body: Some(Body::AddStorage(body)), ..Command::default() }).await.map(drop)
}

/// A resource shares its line with those of the same name in the trash.
fn sample(txn: &Txn<'_>, classes: &BTreeMap<BucketId, ClassBytes>) -> Result<Vec<LedgerLine>, StoreFault> {
    let mut lines = BTreeMap::new();
    let mut note = |account: &str, kind: ResourceKind, resource: &str, class: u32, bytes: u64| {
        if bytes > 0 {
            let new = LedgerLine {
                account: account.into(),
                kind: kind.into(),
                resource: resource.into(),
                class,
                ..LedgerLine::default()
            };
            let line = lines.entry(keys::ledger::line(0, &new)).or_insert(new);
            line.amounts = line.amounts.plus(Amounts { byte_minutes: bytes, ..Amounts::default() });
        }
    };
    for entry in account_storage::of_buckets(txn)?.into_iter().filter(|entry| entry.standing().is_billed()) {
        let bucket = &entry.bucket;
        let mut standard = entry.row.usage.bytes;
        for (class, counted) in (0..).zip(classes.get(&bucket.id()).copied().unwrap_or_default()).skip(1) {
            note(&bucket.owner, ResourceKind::Bucket, &bucket.name, class, counted.min(standard));
            standard = standard.saturating_sub(counted);
        }
        if bucket.kind() == BucketKind::Tree || bucket.has_history {
            let share = trees::share(txn, bucket.id())?;
            standard = standard.saturating_add(share.files).saturating_add(share.snapshots);
        }
        note(&bucket.owner, ResourceKind::Bucket, &bucket.name, 0, standard);
    }
    account_storage::for_each_charged_volume(txn, None, |row, standing| {
        if standing.is_billed() {
            note(account_of(&row.name), ResourceKind::Volume, split_account(&row.name).1, 0, row.charged_bytes());
        }
    })?;
    Ok(lines.into_values().collect())
}
