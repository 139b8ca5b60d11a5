//! Finds the row of a dataset, and the bucket or volume behind it.

use platform::injected::InjectedBug;
use proto::alias::{self, Alias};
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::{BucketRow, ClusterRow, TrashRow};
use proto::site::rows::{ACCOUNTS, ACCOUNTS_NAME, DatasetKind, DatasetRow, Role, SiteRow, UserSnapshot};
use proto::trash::TrashedVolumeRow;
use proto::volume::{DeleteSnapshot, VolumeRow};
use tree::store::Tree;
use types::ids::{BucketId, DatasetId, VolumeId};

use crate::apply::context::{Applied, Env, refuse};
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::Txn;
use crate::apply::{bucket_lookup, snapshots};
use crate::store::StoreFault;

/// A bucket or volume that has not begun to be purged.
pub(crate) struct Located<R> {
    pub row: R,
    pub is_in_trash: bool,
}

pub(crate) fn site(txn: &Txn<'_>) -> Applied<SiteRow> {
    txn.get(&keys::site())?.map_or_else(|| refuse(Refusal::SiteState, "this cluster is not paired with a site"), Ok)
}

pub(super) fn cluster(txn: &Txn<'_>) -> Result<ClusterRow, StoreFault> {
    Ok(txn.get(&keys::cluster())?.unwrap_or_default())
}

pub(super) fn row(txn: &Txn<'_>, id: DatasetId) -> Applied<DatasetRow> {
    txn.get(&keys::dataset(id))?.map_or_else(|| refuse(Refusal::NoDataset, "there is no such dataset"), Ok)
}

/// By a key of the table that finds the dataset of a bucket or volume.
pub(crate) fn by_index(txn: &Txn<'_>, key: &[u8]) -> Result<Option<DatasetRow>, StoreFault> {
    let id = txn.get_bytes(key)?.and_then(|id| keys::last_u64(&id));
    id.map_or(Ok(None), |id| txn.get(&keys::dataset(DatasetId(id))))
}

/// Whether a bucket belongs to this site alone while the other site decides who its users are. The root account's keys
/// from there must not reach such a bucket.
pub(crate) fn is_site_own(txn: &Txn<'_>, bucket: &BucketRow) -> Result<bool, StoreFault> {
    if bucket.owner != types::names::ROOT_ACCOUNT || bucket.is_of_drill {
        return Ok(false);
    }
    let accounts = txn.get::<DatasetRow>(&keys::dataset(ACCOUNTS))?;
    Ok(accounts.is_some_and(|accounts| accounts.role() != Role::Primary)
        && txn.get_bytes(&keys::dataset_of_bucket(bucket.id()))?.is_none())
}

pub(super) fn save(txn: &mut Txn<'_>, dataset: &DatasetRow) {
    txn.put(keys::dataset(dataset.id()), dataset);
}

pub(super) fn insert(txn: &mut Txn<'_>, dataset: &DatasetRow) {
    save(txn, dataset);
    txn.put_bytes(index_key(dataset), dataset.id.to_be_bytes().to_vec());
}

pub(super) fn remove(txn: &mut Txn<'_>, dataset: &DatasetRow) {
    txn.delete(keys::dataset(dataset.id()));
    txn.delete(index_key(dataset));
}

fn index_key(dataset: &DatasetRow) -> Vec<u8> {
    match dataset.kind() {
        DatasetKind::Volume => keys::dataset_of_volume(dataset.volume()),
        _ => keys::dataset_of_bucket(dataset.bucket()),
    }
}

/// This site's first epoch above `epoch`.
pub(super) fn next_epoch(txn: &Txn<'_>, peer: u64, epoch: u64) -> Result<u64, StoreFault> {
    let takes_odd = cluster(txn)?.cluster < peer;
    let is_peers = ((epoch + 1) % 2 == 1) != takes_odd && !txn.injected(InjectedBug::EpochsWithoutParity);
    Ok(epoch + 1 + u64::from(is_peers))
}

/// For the accounts this is a row that is stored nowhere.
pub(crate) fn find_bucket(txn: &Txn<'_>, dataset: &DatasetRow) -> Result<Option<Located<BucketRow>>, StoreFault> {
    let id = dataset.local;
    let named = match dataset.kind() {
        DatasetKind::Accounts => {
            Some(BucketRow { id, name: ACCOUNTS_NAME.into(), has_history: true, ..BucketRow::default() })
        }
        _ => bucket_lookup::by_number(txn, BucketId(id))?,
    };
    if let Some(row) = named {
        return Ok(Some(Located { row, is_in_trash: false }));
    }
    let trashed = txn.get::<TrashRow>(&keys::trash(keys::partition_of(id), BucketId(id)))?.filter(|row| !row.purging);
    Ok(trashed.map(|row| Located { row: row.bucket, is_in_trash: true }))
}

pub(crate) fn find_volume(txn: &Txn<'_>, id: VolumeId) -> Result<Option<Located<VolumeRow>>, StoreFault> {
    let partition = keys::partition_of(id);
    if let Some(name) = txn.get_bytes(&keys::volume_number(partition, id))? {
        let row = txn.get(&keys::volume(&String::from_utf8_lossy(&name)))?;
        return Ok(row.map(|row| Located { row, is_in_trash: false }));
    }
    let trashed = txn.get::<TrashedVolumeRow>(&keys::trashed_volume(partition, id))?;
    Ok(trashed.map(|row| Located { row: row.volume, is_in_trash: true }))
}

/// The name of its bucket or volume.
pub(super) fn locate(txn: &Txn<'_>, dataset: &DatasetRow) -> Result<Option<Located<String>>, StoreFault> {
    Ok(match dataset.kind() {
        DatasetKind::Volume => find_volume(txn, dataset.volume())?.map(|found| (found.row.name, found.is_in_trash)),
        _ => find_bucket(txn, dataset)?.map(|found| (found.row.name, found.is_in_trash)),
    }
    .map(|(row, is_in_trash)| Located { row, is_in_trash }))
}

pub(super) fn is_deleted(txn: &Txn<'_>, dataset: &DatasetRow) -> Result<bool, StoreFault> {
    Ok(locate(txn, dataset)?.is_none_or(|found| found.is_in_trash))
}

/// Its bucket, which must not be in the trash.
pub(super) fn bucket(txn: &Txn<'_>, dataset: &DatasetRow) -> Applied<BucketRow> {
    present(find_bucket(txn, dataset)?)
}

/// Its volume, which must not be in the trash.
pub(super) fn volume(txn: &Txn<'_>, dataset: &DatasetRow) -> Applied<VolumeRow> {
    present(find_volume(txn, dataset.volume())?)
}

fn present<R>(found: Option<Located<R>>) -> Applied<R> {
    match found {
        Some(Located { row, is_in_trash: false }) => Ok(row),
        _ => refuse(Refusal::NoDataset, "the dataset is deleted"),
    }
}

/// Runs an operation on the rows of a dataset that is no volume.
pub(super) fn in_tree<T>(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &DatasetRow,
    operation: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> Applied<T> {
    Ok(TreeRows::new(txn, &env.in_partition_of(dataset.local), dataset.bucket()).run(operation)?)
}

/// Oldest first.
pub(crate) fn snapshots_of_volume(txn: &Txn<'_>, volume: VolumeId) -> Result<Vec<UserSnapshot>, StoreFault> {
    let named = snapshots::of(txn, volume)?.into_iter().filter(|row| !row.hidden);
    let cluster: ClusterRow = txn.get(&keys::cluster())?.unwrap_or_default();
    Ok(named
        .map(|row| UserSnapshot {
            aliases: with_own_id(&cluster, row.aliases, volume, row.number),
            name: row.name,
            created_ms: row.created_ms,
            local: row.number,
            size: row.size,
            is_automatic: false,
        })
        .collect())
}

/// The ids by which a copy of this cluster's volume or snapshot is to be found.
pub(crate) fn with_own_id(cluster: &ClusterRow, aliases: Vec<Alias>, volume: VolumeId, snapshot: u64) -> Vec<Alias> {
    let has_level = cluster.feature_level >= proto::level::PORTABLE_CLAIMS;
    if has_level {
        alias::with(aliases, Alias { cluster: cluster.cluster, number: volume.0, snapshot })
    } else {
        aliases
    }
}

pub(super) fn user_snapshots(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied<Vec<UserSnapshot>> {
    match dataset.kind() {
        DatasetKind::Volume => Ok(snapshots_of_volume(txn, dataset.volume())?),
        _ => in_tree(txn, env, dataset, |tree| tree::mirror::user_snapshots(tree)),
    }
}

pub(super) fn delete_user_snapshot(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, name: &str) -> Applied {
    if dataset.kind() != DatasetKind::Volume {
        return in_tree(txn, env, dataset, |tree| tree::snapshots::delete(tree, name));
    }
    let Some(Located { row, is_in_trash }) = find_volume(txn, dataset.volume())? else { return Ok(()) };
    let body =
        DeleteSnapshot { name: row.name, snapshot: name.to_owned(), trashed: if is_in_trash { row.id } else { 0 } };
    snapshots::delete(txn, &env.in_partition_of(row.id), &body).map(drop)
}
