//! Purges buckets in the trash whose retention has ended or whose purge an operator has asked for.
//!
//! It proposes one page after another and pauses between them, leaving most of the leader's time to clients. Progress
//! is in the state, so the next leader continues from there. `apply` decides whether a page may be removed.

use std::time::Duration;

use proto::keys::partition_of;
use proto::meta::{Body, Command, refusal};
use proto::rows::TrashRow;
use proto::trash::PurgePage;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// The pause after a page is this multiple of the time the page took, and at least `PAUSE_MIN`.
const PAUSE_FACTOR: u32 = 2;
const PAUSE_MIN: Duration = Duration::from_millis(5);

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
        while let Some(row) = first_due(context)? {
            let began = clock.now();
            let bucket = row.bucket.id;
            let command = Command {
                partition: partition_of(bucket).0.into(),
                body: Some(Body::PurgePage(PurgePage { bucket })),
                ..Command::default()
            };
            let outcome = context.propose(command).await?;
            if outcome.refusal != refusal::NONE {
                // This replica's state was stale; the next round sees the current one.
                tracing::debug!(bucket, text = %outcome.text, "a page was not purged");
                return Ok(());
            }
            if !outcome.existed {
                self.purged += 1;
                context.platform.cover("bucket is purged");
                tracing::info!(bucket, name = %row.bucket.name, "a bucket in the trash is purged");
            }
            let took = clock.now().saturating_since(began);
            clock.sleep((took * PAUSE_FACTOR).max(PAUSE_MIN)).await;
        }
        Ok(())
    }
}

/// The first bucket that is marked for purging or whose retention has ended.
fn first_due(context: &Context) -> Result<Option<TrashRow>, MetaServerError> {
    let now_ms = context.platform.clock().unix_ms();
    let rows = context.trashed_buckets()?;
    Ok(rows.into_iter().find(|row| row.purging || now_ms >= row.keep_until_ms))
}
