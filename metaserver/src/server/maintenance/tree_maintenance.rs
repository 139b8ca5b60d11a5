//! Background work in tree buckets: orphans and removed subtrees. In buckets of both kinds: snapshots that are due or deleted.
//!
//! A dry run shows whether a tree has work, so idle trees put nothing into the log. `apply` decides again.

use std::time::Duration;

use proto::keys;
use proto::operations::{Body, Command};
use proto::outcome::Progress;
use proto::service::code;
use proto::tree::change::MaintainTree;
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn};
use crate::apply::bucket_lookup;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// After this long a round ends, and the next one looks at all trees again.
const ROUND: Duration = Duration::from_millis(900);
/// The most trees that a finding names.
const NAMED_MAX: usize = 10;

#[derive(Default)]
pub(super) struct TreeMaintenance {
    page_count: u64,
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
        let mut busy: Vec<u64> = Vec::new();
        for table in [keys::table::TREE_BUCKET, keys::table::FLAT_WITH_HISTORY] {
            let rows = Txn::new(context.replica.store()).scan_prefix(&[table], usize::MAX)?;
            busy.extend(rows.iter().filter_map(|(key, _)| keys::last_u64(key)));
        }
        context.trees_with_saved_changes.replace(with_saved_changes(context, &busy).await?);
        let end = context.platform.clock().now() + ROUND;
        while !busy.is_empty() && context.platform.clock().now() < end {
            for bucket in std::mem::take(&mut busy) {
                if self.page(context, BucketId(bucket)).await? {
                    busy.push(bucket);
                }
                platform::tasks::yield_now().await;
            }
        }
        Ok(())
    }
}

impl TreeMaintenance {
    /// Does a page of a tree's work, then pauses as long as it took. Returns whether there was any.
    async fn page(&mut self, context: &Context, bucket: BucketId) -> Result<bool, MetaServerError> {
        let has_work = context.read_tree(bucket, |tree| tree::operations::maintain(tree, 1));
        if !has_work
            .inspect_err(|error| tracing::warn!(bucket = bucket.0, %error, "a tree cannot be maintained"))
            .unwrap_or(false)
        {
            return Ok(false);
        }
        let clock = context.platform.clock();
        let began = clock.now();
        let body = Some(Body::MaintainTree(MaintainTree { bucket: bucket.0 }));
        let outcome = context
            .propose(Command { partition: keys::partition_of(bucket).0.into(), body, ..Command::default() })
            .await;
        let outcome = match outcome {
            // A later round does the page, when the mount has given its directory back.
            Err(MetaServerError::Failure(failure)) if failure.code == code::DELEGATED => return Ok(false),
            outcome => outcome?,
        };
        self.page_count += 1;
        clock.sleep(clock.now().saturating_since(began)).await;
        Ok(outcome.read::<Progress>().has_more)
    }
}

/// The names of the first few of these buckets that have notes of saved changes.
async fn with_saved_changes(context: &Context, buckets: &[u64]) -> Result<Vec<String>, MetaServerError> {
    let mut names = Vec::new();
    for bucket in buckets.iter().copied().map(BucketId) {
        // A tree that cannot be read is reported when it is maintained.
        if names.len() < NAMED_MAX
            && context.read_tree(bucket, |tree| tree::lost_and_found::has_notes(tree)).unwrap_or(false)
        {
            names.extend(bucket_lookup::by_number(&Txn::new(context.replica.store()), bucket)?.map(|row| row.name));
        }
        platform::tasks::yield_now().await;
    }
    Ok(names)
}
