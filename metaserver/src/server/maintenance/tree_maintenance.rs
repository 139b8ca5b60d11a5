//! Background work in tree buckets: orphans and removed subtrees. In buckets of both kinds: snapshots that are due or deleted.
//!
//! A dry run shows whether a tree has work, so idle trees put nothing into the log. `apply` decides again. A round tries the
//! trees that have changed or have a snapshot due. It also tries the next page of all trees, which finds the mounts whose
//! sessions have ended. A new leader goes through all pages without waiting for further rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use proto::keys;
use proto::operations::Body;
use proto::outcome::Progress;
use proto::service::code;
use proto::tree::change::MaintainTree;
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn};
use crate::apply::txn::Txn;
use crate::apply::{bucket_lookup, trees};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::StoreFault;

/// After this long a round ends, so that the next one can look at other trees.
const ROUND: Duration = Duration::from_millis(900);
const PAGE_TREES: usize = 200;
/// The most trees that a finding names.
const NAMED_MAX: usize = 10;

#[derive(Default)]
pub(super) struct TreeMaintenance {
    page_count: u64,
    /// The term in which all trees were last tried.
    term: u64,
    /// The last tree of the last page of all trees; `None` if that page was the final one.
    tried_upto: Option<BucketId>,
    /// The trees that the next round tries in any case.
    unfinished: BTreeSet<BucketId>,
    /// See [`tree::operations::quiet_period`].
    quiet_periods: BTreeMap<BucketId, Range<u64>>,
    /// The names of the trees that have notes of saved changes.
    with_saved_changes: BTreeMap<BucketId, String>,
}

/// What a dry run has found in one tree.
#[derive(Default)]
struct DryRun {
    has_work: bool,
    quiet_period: Option<Range<u64>>,
    name_if_saved_changes: Option<String>,
}

impl Periodic for TreeMaintenance {
    const NAME: &str = "tree-maintenance";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} pages done", self.page_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        context.tree_leases.forget_expired();
        context.lock_queues.forget_expired();
        // Each page also follows the schedule of snapshots, and forgets absent mounts by their age.
        if context.doubts_wall_clock().await? {
            return Ok(());
        }
        self.choose_trees(context).await?;
        let mut busy = Vec::from_iter(self.unfinished.iter().copied());
        let end = context.platform.clock().now() + ROUND;
        while !busy.is_empty() && context.platform.clock().now() < end && !context.doubts_wall_clock().await? {
            for some in std::mem::take(&mut busy).chunks(PAGE_TREES) {
                for bucket in self.with_work(context, some).await? {
                    if self.page(context, bucket).await? {
                        busy.push(bucket);
                    }
                }
            }
        }
        Ok(())
    }
}

impl TreeMaintenance {
    async fn choose_trees(&mut self, context: &Context) -> Result<(), StoreFault> {
        let term = context.replica.term();
        if self.term != term {
            self.tried_upto = None;
            // Another leader may have deleted them.
            self.unfinished.extend(self.with_saved_changes.keys());
        }
        loop {
            let after = self.tried_upto;
            let page = context.read_tables(move |txn| page_of_trees(txn, after)).await?;
            self.tried_upto = page.get(PAGE_TREES - 1).copied();
            self.unfinished.extend(page);
            if self.term == term || self.tried_upto.is_none() {
                break;
            }
        }
        self.term = term;
        let now_ms = context.platform.clock().unix_ms();
        let due = self.quiet_periods.iter().filter(|(_, period)| !period.contains(&now_ms)).map(|(bucket, _)| *bucket);
        self.unfinished.extend(due.chain(context.replica.take_changed_trees()));
        Ok(())
    }

    /// Tries some trees, and returns those that have work.
    async fn with_work(&mut self, context: &Context, buckets: &[BucketId]) -> Result<Vec<BucketId>, StoreFault> {
        let now_ms = context.platform.clock().unix_ms();
        let tried = buckets.to_vec();
        let try_all = move |txn: &Txn<'_>| Ok(Vec::from_iter(tried.iter().map(|bucket| dry_run(txn, *bucket, now_ms))));
        for (bucket, found) in buckets.iter().copied().zip(context.read_tables(try_all).await?) {
            let warn = |error: &_| tracing::warn!(bucket = bucket.0, %error, "a tree cannot be maintained");
            let found = found.inspect_err(warn).unwrap_or_default();
            self.quiet_periods.remove(&bucket);
            self.quiet_periods.extend(found.quiet_period.map(|period| (bucket, period)));
            self.with_saved_changes.remove(&bucket);
            self.with_saved_changes.extend(found.name_if_saved_changes.map(|name| (bucket, name)));
            if !found.has_work {
                self.unfinished.remove(&bucket);
            }
        }
        context.trees_with_saved_changes.replace(self.with_saved_changes.values().take(NAMED_MAX).cloned().collect());
        Ok(buckets.iter().copied().filter(|bucket| self.unfinished.contains(bucket)).collect())
    }

    /// Does a page of a tree's work, then pauses as long as it took. Returns whether there may be more to do at once.
    async fn page(&mut self, context: &Context, bucket: BucketId) -> Result<bool, MetaServerError> {
        let clock = context.platform.clock();
        let began = clock.now();
        let outcome = match context.propose_in(bucket, Body::MaintainTree(MaintainTree { bucket: bucket.0 })).await {
            // A later round does the page, when the mount has given its directory back.
            Err(MetaServerError::Failure(failure)) if failure.code == code::DELEGATED => return Ok(false),
            outcome => outcome?,
        };
        self.page_count += 1;
        clock.sleep(clock.now().saturating_since(began)).await;
        Ok(outcome.read::<Progress>().has_more)
    }
}

/// The keys under which a bucket is listed if it is a tree, or flat with snapshots.
fn listings(bucket: BucketId) -> [Vec<u8>; 2] {
    [keys::tree_bucket(bucket), keys::flat_with_history(bucket)]
}

fn page_of_trees(txn: &Txn<'_>, after: Option<BucketId>) -> Result<Vec<BucketId>, StoreFault> {
    let mut buckets = BTreeSet::new();
    for last in listings(after.unwrap_or_default()) {
        let rows = txn.scan_prefix_from(&last[..1], &keys::after(&last), PAGE_TREES)?;
        buckets.extend(rows.iter().filter_map(|(key, _)| keys::tree_of(key)));
    }
    Ok(buckets.into_iter().take(PAGE_TREES).collect())
}

fn dry_run(txn: &Txn<'_>, bucket: BucketId, now_ms: u64) -> tree::rows::Result<DryRun> {
    let [as_tree, as_flat] = listings(bucket);
    if txn.get_bytes(&as_tree)?.is_none() && txn.get_bytes(&as_flat)?.is_none() {
        return Ok(DryRun::default());
    }
    trees::inspect(txn, bucket, now_ms, |tree| {
        let row = if tree::lost_and_found::has_notes(tree)? { bucket_lookup::by_number(txn, bucket)? } else { None };
        Ok(DryRun {
            name_if_saved_changes: row.map(|row| row.name),
            quiet_period: tree::operations::quiet_period(tree),
            has_work: tree::operations::maintain(tree, 1)?,
        })
    })
}
