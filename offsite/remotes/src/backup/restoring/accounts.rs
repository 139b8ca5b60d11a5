//! Restores the accounts and their KMS keys. Secrets are sealed anew, by this cluster's key.

use mirror::reading::rows::seal_secrets;
use proto::remote::archive::{ArchivedRow, NodeRows};
use proto::remote::change::RestoreAction;
use proto::site::content::RowChange;
use restic::tree::Node;

use super::batches::{Batch, BatchEntry, Destination};
use super::rows::{KeyImporter, RowSender};
use crate::backup::layout;
use crate::error::{RemoteError, Result};

/// Restores the accounts. IAM entities refer to each other, so all are read before any is written.
pub(super) async fn restore(destination: &Destination<'_>, directory: &Node, mut kms_keys: KeyImporter) -> Result<()> {
    let mut rows = Vec::new();
    let lost = || RemoteError::Damaged("a part of its backup is lost".into());
    let read = async |Batch { entries, blobs }| {
        for entry in entries {
            let BatchEntry::Part { found, blobs: range } = entry else { return Err(lost()) };
            if found.node.size == 0 {
                return Err(lost());
            }
            for id in &found.node.blobs()[range] {
                rows.extend(
                    proto::decode::<NodeRows>(blobs.get(id).ok_or_else(lost)?).map_err(|_| layout::malformed())?.rows,
                );
            }
        }
        Ok(())
    };
    destination.for_each_batch(directory, read).await?;
    kms_keys.import(destination, |_| true).await?;
    for key in kms_keys.deleted() {
        destination
            .job
            .reporter
            .note(destination.name, &format!("the KMS key {key} stays deleted; see --with-deleted-keys"));
    }
    let mut sender = RowSender::new(destination).await?;
    for ArchivedRow { key, value } in rows {
        let mut row = RowChange { key, value, ..RowChange::default() };
        seal_secrets(destination.job.site, &mut row).await?;
        sender.push(RestoreAction::Write(ArchivedRow { key: row.key, value: row.value }));
    }
    sender.send().await
}
