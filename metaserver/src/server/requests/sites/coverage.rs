//! What the mirror does not cover, and how much a standby holds for one account.

use proto::bucket::UsageRow;
use proto::keys::{self, table};
use proto::operator_setting::OperatorSettingKind;
use proto::remote::replication::StreamRow;
use proto::remote::rows::RemoteRow;
use proto::rows::{BucketRow, ChunkRow, ClusterRow, TrashRow};
use proto::site::query::HistoryUse;
use proto::site::rows::{
    ACCOUNTS, AWAITED_NAMES_MAX, Coverage, DatasetKind, DatasetRow, HISTORY_FACTOR, ReceivedBytesRow, Role, SiteRow,
};
use proto::standing::Standing;
use proto::trash::TrashedVolumeRow;
use proto::volume::{VolumeChunkRow, VolumeRow};
use tree::rows::Result;
use types::ids::{BucketId, ChunkId, DatasetId, VolumeId};
use types::volume::account_of;

use crate::apply::sites::datasets;
use crate::apply::standings::{self, FoundIn};
use crate::apply::trees;
use crate::apply::txn::{Row, Txn};
use crate::store::{FrozenState, StoreFault};

/// What each object or file of a deleted bucket counts beside its bytes. No row keeps the real size of their rows.
const DELETED_ENTRY_BYTES: u64 = 256;

/// The most names of unmirrored buckets and volumes that are listed.
const NAMED_MAX: usize = 5;

pub(super) fn of_site(state: &dyn FrozenState) -> Result<Coverage> {
    let txn = &Txn::new(state);
    let site: SiteRow = txn.get(&keys::site())?.unwrap_or_default();
    let accounts: DatasetRow = txn.get(&keys::dataset(ACCOUNTS))?.unwrap_or_default();
    let cluster: ClusterRow = txn.get(&keys::cluster())?.unwrap_or_default();
    let remotes = txn.table::<RemoteRow>(table::REMOTE)?.into_iter();
    let mut coverage = Coverage {
        backup_remotes: remotes.filter(|remote| remote.plan.is_some()).map(|remote| remote.name).collect(),
        has_taken_over: accounts.role() == Role::Primary && accounts.began_with.is_some(),
        has_group_mappings: !txn
            .scan_prefix(&keys::operator_setting(OperatorSettingKind::GroupMapping as u8, ""), 1)?
            .is_empty(),
        classes: cluster
            .classes
            .iter()
            .map(|row| row.class)
            .chain(cluster.remote_classes.iter().map(|row| row.class))
            .collect(),
        ..Coverage::default()
    };
    for stream in txn.table::<StreamRow>(table::STREAM)?.iter().filter(|stream| !stream.rules.is_empty()) {
        let dataset = datasets::by_index(txn, &keys::dataset_of_bucket(stream.bucket()))?;
        coverage.replicated.extend(dataset.map(|dataset| dataset.id));
    }
    coverage.replicated.dedup();
    coverage.replicated.truncate(AWAITED_NAMES_MAX);
    // The primary of the accounts mirrors all that it has and does not exclude.
    if accounts.role() == Role::Primary {
        return Ok(coverage);
    }
    let mut note = |standing: Standing, index_key: Vec<u8>, name: String| {
        if standing.is_missed_by_peer() && !site.settings.excludes(&name) && txn.get_bytes(&index_key)?.is_none() {
            coverage.unmirrored_count += 1;
            coverage.unmirrored.extend((coverage.unmirrored.len() < NAMED_MAX).then_some(name));
        }
        Ok::<_, StoreFault>(())
    };
    for row in txn.table::<BucketRow>(table::BUCKET)? {
        note(standings::of_bucket(txn, &row, FoundIn::Named)?, keys::dataset_of_bucket(row.id()), row.name)?;
    }
    for row in txn.table::<VolumeRow>(table::VOLUME)? {
        note(standings::of_volume(txn, &row, FoundIn::Named)?, keys::dataset_of_volume(row.id()), row.name)?;
    }
    Ok(coverage)
}

/// `None` if the owner of the dataset has no quota of bytes, or the site sets no limit.
pub(super) fn history_use(state: &dyn FrozenState, id: DatasetId) -> Result<Option<HistoryUse>> {
    let txn = &Txn::new(state);
    let Some(dataset) = txn.get::<DatasetRow>(&keys::dataset(id))? else { return Ok(None) };
    let owner = match dataset.kind() {
        DatasetKind::Accounts => None,
        DatasetKind::Volume => {
            datasets::find_volume(txn, dataset.volume())?.map(|found| account_of(&found.row.name).to_owned())
        }
        DatasetKind::Bucket | DatasetKind::Tree => datasets::find_bucket(txn, &dataset)?.map(|found| found.row.owner),
    };
    let Some(account) = owner else { return Ok(None) };
    let factor = txn.get::<SiteRow>(&keys::site())?.and_then(|site| site.settings.history_factor);
    let quota = txn.get::<UsageRow>(&keys::account_usage(&account))?.unwrap_or_default().quota;
    let limit_bytes = quota.bytes.saturating_mul(factor.unwrap_or(HISTORY_FACTOR).into());
    if limit_bytes == 0 {
        return Ok(None);
    }
    Ok(Some(HistoryUse { held_bytes: received_bytes(txn, &account)?, account, limit_bytes }))
}

/// What a standby holds for an account beside the blobs that it has received: the rows in its history and of deleted buckets,
/// small files, which lie in rows too, and the history of volumes.
pub(super) fn held_beside_blobs(state: &dyn FrozenState, account: &str) -> Result<u64> {
    let txn = &Txn::new(state);
    let trashed = txn.table::<TrashRow>(table::TRASH)?.into_iter().map(|row| (row.bucket, true));
    let named = txn.table::<BucketRow>(table::BUCKET)?.into_iter().map(|bucket| (bucket, false));
    let mut row_bytes = 0;
    let mut file_bytes: u64 = 0;
    for (bucket, is_deleted) in named.chain(trashed).filter(|(bucket, _)| bucket.owner == account) {
        if let Some(head) = trees::head(state, bucket.id())?.filter(|head| head.is_read_only) {
            row_bytes += head.history_bytes;
            if is_deleted {
                row_bytes += entry_count(txn, bucket.id())? * DELETED_ENTRY_BYTES;
            }
            file_bytes = file_bytes.saturating_add(trees::share(txn, bucket.id())?.files);
        }
    }
    // No row says which files are small. They have at least the bytes that the blobs do not account for.
    let small_file_bytes = file_bytes.saturating_sub(received_bytes(txn, account)?);
    Ok(small_file_bytes.saturating_add(row_bytes + history_of_volumes(txn, account)?))
}

/// The versions and delete markers of a flat bucket, or the files and directories of a tree.
fn entry_count(txn: &Txn<'_>, bucket: BucketId) -> Result<u64> {
    let usage = txn.get::<UsageRow>(&keys::usage(bucket))?.unwrap_or_default().usage;
    let of_tree = tree::owner_quota::usage(|key| Ok(txn.get_bytes(&keys::tree_row(bucket, key))?))?;
    Ok(usage.versions() + usage.delete_markers + (of_tree.files + of_tree.directories).max(0).unsigned_abs())
}

fn received_bytes(txn: &Txn<'_>, account: &str) -> Result<u64> {
    Ok(txn.get::<ReceivedBytesRow>(&keys::received_bytes(keys::account_hash(account)))?.map_or(0, |row| row.bytes))
}

/// What a standby keeps only as the history of an account's volumes: the chunks that just snapshots need, and all chunks of
/// the volumes that the primary has deleted. Garbage in other chunks is not counted, since no expiry would free it.
fn history_of_volumes(txn: &Txn<'_>, account: &str) -> Result<u64> {
    let mut bytes = 0;
    for (_, value) in txn.scan_prefix(&keys::volume(&format!("{account}/")), usize::MAX)? {
        let volume = VolumeRow::from_bytes(&value)?;
        if standings::of_volume(txn, &volume, FoundIn::Named)? != Standing::Drill {
            bytes += bytes_of_chunks(txn, volume.id(), VolumeChunkRow::is_dropped)?;
        }
    }
    for TrashedVolumeRow { volume, .. } in txn.table(table::TRASHED_VOLUME)? {
        if account_of(&volume.name) == account && standings::of_volume(txn, &volume, FoundIn::Trash)? != Standing::Drill
        {
            bytes += bytes_of_chunks(txn, volume.id(), |_| true)?;
        }
    }
    Ok(bytes)
}

fn bytes_of_chunks(txn: &Txn<'_>, volume: VolumeId, counts: fn(&VolumeChunkRow) -> bool) -> Result<u64> {
    let mut bytes = 0;
    for (key, value) in txn.scan_prefix(&keys::volume_chunks(volume), usize::MAX)? {
        if counts(&VolumeChunkRow::from_bytes(&value)?)
            && let Some(chunk) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(keys::last_u64(&key).unwrap_or(0))))?
        {
            bytes += chunk.logical_len();
        }
    }
    Ok(bytes)
}
