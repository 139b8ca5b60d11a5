//! The leader's answers about blobs in remotes.

use proto::class;
use proto::keys::{self, table};
use proto::remote::tiering::{ArchiveState, TierRow, TierView};
use proto::rows::{BlobRow, ClusterRow};
use proto::version::VersionRef;
use types::ids::{BlobId, RemoteId};

use crate::apply::remotes::tiering;
use crate::apply::txn::Txn;
use crate::apply::versions;
use crate::store::StoreFault;

pub(super) fn view(txn: &Txn<'_>, remote: RemoteId, clock_ms: u64) -> Result<Option<TierView>, StoreFault> {
    let Some(row) = txn.get::<TierRow>(&keys::remotes::of_remote(table::TIER, remote))? else { return Ok(None) };
    let classes = txn.get::<ClusterRow>(&keys::cluster())?.unwrap_or_default().remote_classes;
    Ok(Some(TierView {
        classes: classes.iter().filter(|one| one.remote() == remote).map(|one| one.class).collect(),
        needs_maintenance: row.scan.is_some()
            || row.sweep.is_some()
            || !tiering::due_expiries(txn, remote, clock_ms, 1)?.is_empty(),
        is_empty: tiering::is_empty(txn, remote)?,
        row,
    }))
}

/// `None` if the version can be read at any time.
pub(super) fn archive_state(
    txn: &Txn<'_>,
    target: &VersionRef,
    clock_ms: u64,
) -> Result<Option<ArchiveState>, StoreFault> {
    let Some(version) = versions::find(txn, target.bucket(), &target.key, target.version)? else { return Ok(None) };
    let cluster = txn.get::<ClusterRow>(&keys::cluster())?.unwrap_or_default();
    let row = version.row;
    let is_archived = |class: u32| class::is_archive(class) && class::remote(&cluster, class).is_some();
    if row.body.blobs.is_empty() || !class::number(&row.meta.storage_class).is_some_and(is_archived) {
        return Ok(None);
    }
    let mut state = ArchiveState { until_ms: Some(u64::MAX), ..ArchiveState::default() };
    for part in &row.body.blobs {
        let blob: BlobRow =
            txn.get(&keys::blob(keys::partition_of(target.bucket), BlobId(part.blob)))?.unwrap_or_default();
        let Some(until) = blob.restored.filter(|until| until.clock_ms > clock_ms) else {
            return Ok(Some(ArchiveState::default()));
        };
        state.until_ms = state.until_ms.min(Some(until.unix_ms));
        state.is_ongoing |= blob.remote.is_some() && blob.extents.is_empty();
    }
    Ok(Some(state))
}
