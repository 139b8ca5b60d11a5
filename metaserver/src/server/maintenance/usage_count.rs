//! Counts, page by page, the buckets that are older than the usage table. Newer ones are counted from their first write.

use proto::bucket::CountUsage;
use proto::level;
use proto::operations::Body;
use proto::outcome::Progress;
use proto::rows::BucketKind;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::Txn;
use crate::apply::usage;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

#[derive(Default)]
pub(super) struct UsageCount {
    is_done: bool,
}

impl Periodic for UsageCount {
    const NAME: &str = "usage-count";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.is_done { "all buckets are counted" } else { "buckets may be uncounted" }.into()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if self.is_done || context.level() < level::S3_SETTINGS {
            return Ok(());
        }
        let buckets = usage::of_buckets(&Txn::new(context.replica.store()))?;
        for entry in buckets.iter().filter(|entry| !entry.row.is_counted && entry.bucket.kind() == BucketKind::Flat) {
            let (bucket, mut has_more) = (entry.bucket.id, true);
            while has_more {
                let began = context.platform.clock().now();
                let outcome = context.propose_in(bucket, Body::CountUsage(CountUsage { bucket })).await?;
                has_more = outcome.read::<Progress>().has_more;
                yield_to_clients(context, began).await;
            }
        }
        self.is_done = true;
        Ok(())
    }
}
