//! Purges buckets in the trash whose retention has ended or whose purge an operator has asked for.
//!
//! It proposes one page after another and pauses between them, leaving most of the leader's time to clients. Progress
//! is in the state, so the next leader continues from there. `apply` decides whether a page may be removed.

use std::collections::BTreeSet;

use proto::operations::Body;
use proto::outcome::PageDone;
use proto::rows::TrashRow;
use proto::trash::PurgePage;
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

#[derive(Default)]
pub(super) struct BucketPurge {
    purged: u64,
}

impl Periodic for BucketPurge {
    const NAME: &str = "bucket-purge";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} buckets purged", self.purged)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let clock = context.platform.clock();
        let mut refused = BTreeSet::new();
        while let Some(row) = first_due(context, refused.clone()).await? {
            let began = clock.now();
            let bucket = row.bucket.id();
            let outcome = context.propose_in(bucket, Body::PurgePage(PurgePage { bucket: bucket.0 })).await?;
            if outcome.refusal().is_some() {
                // This replica's state may have been stale. The next round tries again, and the other buckets do not wait for it.
                tracing::debug!(bucket = bucket.0, text = %outcome.text(), "a page was not purged");
                refused.insert(bucket);
                continue;
            }
            if !outcome.read::<PageDone>().has_more {
                self.purged += 1;
                context.platform.cover("bucket is purged");
                tracing::info!(bucket = bucket.0, name = %row.bucket.name, "a bucket in the trash is purged");
            }
            yield_to_clients(context, began).await;
        }
        Ok(())
    }
}

/// The first bucket that is marked for purging or whose retention has ended.
async fn first_due(context: &Context, refused: BTreeSet<BucketId>) -> Result<Option<TrashRow>, MetaServerError> {
    let clock_ms = context.cluster_clock_ms().await?;
    let now_ms = context.cautious_unix_ms().await?;
    let is_due = move |row: &TrashRow| Ok(row.is_due(now_ms, clock_ms) && !refused.contains(&row.bucket.id()));
    Ok(context.read_tables(move |txn| txn.find(&[proto::keys::table::TRASH], 1, &is_due)).await?.pop())
}
