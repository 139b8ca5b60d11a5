//! Counts the bytes that each flat bucket has in each storage class, for the ledger. No row keeps these sums, so it reads all
//! versions, off the reactor. A cluster that stores all classes alike is not counted.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::class::{self, NAMES};
use proto::keys::{self, table};
use proto::rows::{BucketKind, ObjectRow};
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::account_storage;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::periodic_checks::{CLASS_COUNT_PERIOD, Check};
use crate::server::times::ServerTimes;
use crate::store::StoreFault;

const PAGE_ROWS: usize = 2000;
/// After a pass over all buckets the worker rests for this many times as long as the pass took.
const REST_FACTOR: u32 = 10;

/// By the numbers of the classes.
pub(super) type ClassBytes = [u64; NAMES.len()];
pub(super) type CountedBuckets = Rc<RefCell<BTreeMap<BucketId, ClassBytes>>>;

#[derive(Default)]
pub(super) struct ClassCount {
    pub counted: CountedBuckets,
    next_pass: Instant,
}

impl Periodic for ClassCount {
    const NAME: &str = Check::ClassCount.name();
    /// A new leader must know the classes from its first minute.
    const RUNS_ON: RunsOn = RunsOn::EveryReplica;

    fn period(_: &ServerTimes) -> Duration {
        CLASS_COUNT_PERIOD
    }

    fn state(&self) -> String {
        format!("{} buckets are counted", self.counted.borrow().len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let clock = context.platform.clock();
        let began = clock.now();
        let has_classes = context.cluster().is_ok_and(|row| !row.classes.is_empty() || !row.remote_classes.is_empty());
        if !has_classes || context.level() < proto::level::LEDGER {
            self.counted.take();
        } else if began >= self.next_pass {
            let mut buckets = context.read_tables(account_storage::of_buckets).await?;
            buckets.retain(|entry| entry.bucket.kind() == BucketKind::Flat && entry.row.usage.bytes > 0);
            buckets.sort_by_key(|entry| entry.row.usage.versions());
            let existing = BTreeSet::from_iter(buckets.iter().map(|entry| entry.bucket.id()));
            self.counted.borrow_mut().retain(|bucket, _| existing.contains(bucket));
            for entry in buckets {
                let bytes = count(context, entry.bucket.id()).await?;
                self.counted.borrow_mut().insert(entry.bucket.id(), bytes);
            }
            self.next_pass = clock.now() + clock.now().saturating_since(began) * REST_FACTOR;
            context.checks.note_end(Check::ClassCount, clock.now());
        }
        // It is not late while it rests, or has nothing to count.
        context.checks.note_advance(Check::ClassCount, 0, clock.now());
        Ok(())
    }
}

async fn count(context: &Context, bucket: BucketId) -> Result<ClassBytes, StoreFault> {
    let mut bytes = ClassBytes::default();
    for table in [table::OBJECT, table::OLD_VERSION] {
        let mut next = Some(keys::content(table, bucket, ""));
        while let Some(from) = next {
            let began = context.platform.clock().now();
            let prefix = keys::content(table, bucket, "");
            let read = context.replica.store().read_page_in_background(&context.platform, move |state| {
                add_page(&Txn::new(state), &prefix, &from, bytes)
            });
            (bytes, next) = read.await?;
            context.checks.note_advance(Check::ClassCount, 0, began);
            yield_to_clients(context, began).await;
        }
    }
    Ok(bytes)
}

/// Returns the new sums, and the key at which the next page begins.
fn add_page(
    txn: &Txn<'_>,
    prefix: &[u8],
    from: &[u8],
    mut bytes: ClassBytes,
) -> Result<(ClassBytes, Option<Vec<u8>>), StoreFault> {
    let rows = txn.scan_prefix_from(prefix, from, PAGE_ROWS)?;
    for (_, value) in &rows {
        let row = ObjectRow::from_bytes(value)?;
        let sum = &mut bytes[class::number(&row.meta.storage_class).unwrap_or(0) as usize];
        *sum = sum.saturating_add(row.size);
    }
    Ok((bytes, rows.get(PAGE_ROWS - 1).map(|(last, _)| keys::after(last))))
}
