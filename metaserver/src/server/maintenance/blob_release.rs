//! Releases, page by page, the blobs that large deletions have queued.

use proto::keys::{self, table};
use proto::meta::ReleaseBlobs;
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use types::ids::Partition;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::FrozenState;

const PAGE_ROWS: usize = 256;

#[derive(Default)]
pub(super) struct BlobRelease {
    page_count: u64,
}

impl Periodic for BlobRelease {
    const NAME: &str = "blob-release";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} pages done", self.page_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let mut from = Vec::new();
        loop {
            let began = context.platform.clock().now();
            let read = move |state: &dyn FrozenState| {
                Txn::new(state).scan_prefix_from(&[table::QUEUED_BLOB], &from, PAGE_ROWS)
            };
            let page = context.replica.store().look_up(&context.platform, read).await?;
            let queued: Vec<_> = page.iter().filter_map(|(key, _)| keys::queued_blob_of(key)).collect();
            let Some(&(partition, first)) = queued.first() else { return Ok(()) };
            let blobs = queued.iter().filter(|(its, _)| *its == partition).map(|(_, blob)| blob.0).collect();
            // The next scan starts at this page's first blob again, because the command may release only a part of the
            // page.
            from = keys::queued_blob(partition, first);
            // One blob with damaged rows must not hold up the others.
            if release(context, partition, blobs).await?.refusal().is_some() {
                let outcome = release(context, partition, vec![first.0]).await?;
                if outcome.refusal().is_some() {
                    tracing::warn!(blob = first.0, text = %outcome.text(), "a blob cannot be released; run bixi fsck");
                    from = keys::after(&from);
                    yield_to_clients(context, began).await;
                    continue;
                }
            }
            context.space.note_released_blobs(context.platform.clock().now());
            self.page_count += 1;
            yield_to_clients(context, began).await;
        }
    }
}

async fn release(context: &Context, partition: Partition, blobs: Vec<u64>) -> Result<Box<Outcome>, MetaServerError> {
    let body = Some(Body::ReleaseBlobs(ReleaseBlobs { blobs }));
    context.propose(Command { partition: partition.0.into(), body, ..Command::default() }).await
}
