//! Deletes the exports that have expired, and those whose bucket is gone for good.

use proto::export::{NamedExport, PAGE};
use proto::keys::{self, ExportIndex};
use proto::level;
use proto::operations::Body;
use types::export::format_id;
use types::ids::BucketId;

use super::periodic::{Periodic, RunsOn};
use crate::apply::trees;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::{FrozenState, StoreFault};

#[derive(Default)]
pub(super) struct ExportExpiry {
    /// The key at which the search for exports of deleted buckets resumes.
    from: Vec<u8>,
    deleted_count: u64,
}

impl Periodic for ExportExpiry {
    const NAME: &str = "export-expiry";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("{} exports deleted", self.deleted_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        if context.level() < level::EXPORTS {
            return Ok(());
        }
        let clock_ms = context.cluster_clock_ms().await?;
        let from = self.from.clone();
        let read = move |state: &dyn FrozenState| {
            let txn = Txn::new(state);
            Ok((expired(&txn, clock_ms)?, without_bucket(&txn, &from)?))
        };
        let (expired, (abandoned, next)) = context.replica.store().look_up(&context.platform, read).await?;
        self.from = next;
        for id in expired.into_iter().chain(abandoned) {
            if context.propose_in(id, Body::DeleteExport(NamedExport { id })).await?.refusal().is_none() {
                tracing::info!(export = format_id(id), "an export has expired, or its bucket is gone");
                self.deleted_count += 1;
            }
        }
        Ok(())
    }
}

fn expired(txn: &Txn<'_>, clock_ms: u64) -> Result<Vec<u64>, StoreFault> {
    let rows = txn.scan_prefix(&keys::export_index(ExportIndex::Expiry), PAGE)?;
    let all = rows.iter().filter_map(|(key, _)| keys::of_indexed_export(key));
    Ok(all.take_while(|(expires_ms, _)| *expires_ms <= clock_ms).map(|(_, id)| id).collect())
}

/// Looks at one page. Also returns where the next one begins.
fn without_bucket(txn: &Txn<'_>, from: &[u8]) -> Result<(Vec<u64>, Vec<u8>), StoreFault> {
    let prefix = keys::export_index(ExportIndex::Bucket);
    let rows = txn.scan_prefix_from(&prefix, from.max(&prefix), PAGE)?;
    let mut ids = Vec::new();
    for (bucket, id) in rows.iter().filter_map(|(key, _)| keys::of_indexed_export(key)) {
        if !trees::exists(txn, BucketId(bucket))?
            && txn.get_bytes(&keys::trash(keys::partition_of(bucket), BucketId(bucket)))?.is_none()
        {
            ids.push(id);
        }
    }
    Ok((ids, rows.get(PAGE - 1).map(|(key, _)| keys::after(key)).unwrap_or_default()))
}
