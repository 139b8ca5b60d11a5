//! Counts, page by page, the buckets that are older than the usage table. Newer ones are counted from their first write.

use proto::bucket::CountUsage;
use proto::operations::Body;
use proto::outcome::Progress;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::account_storage;
use crate::apply::bucket_rows::has_usage_row;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::periodic_checks::Check;

#[derive(Default)]
pub(super) struct UsageCount {
    /// The feature level at which the worker last found all buckets counted. A higher level may add usage rows for more
    /// buckets.
    done_at_level: Option<u64>,
}

impl Periodic for UsageCount {
    const NAME: &str = Check::UsageCount.name();
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.done_at_level.is_some() { "all buckets are counted" } else { "buckets may be uncounted" }.into()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let level = context.level();
        if self.done_at_level == Some(level) || level < proto::level::S3_SETTINGS {
            context.checks.note_end(Check::UsageCount, context.platform.clock().now());
            return Ok(());
        }
        self.done_at_level = None;
        let buckets = context.read_tables(account_storage::of_buckets).await?;
        for entry in buckets.iter().filter(|entry| !entry.row.is_counted && has_usage_row(&entry.bucket, level)) {
            let bucket = entry.bucket.id();
            let mut has_more = true;
            while has_more {
                let began = context.platform.clock().now();
                let outcome = context.propose_in(bucket, Body::CountUsage(CountUsage { bucket: bucket.0 })).await?;
                has_more = outcome.read::<Progress>().has_more;
                context.checks.note_advance(Check::UsageCount, 0, began);
                yield_to_clients(context, began).await;
            }
        }
        self.done_at_level = Some(level);
        Ok(())
    }
}
