//! The backups of one dataset: the internal snapshot of the last one, that of the one under way, and their commit.

use proto::counter::StoredCounter;
use proto::keys::{self, table};
use proto::refusal::Refusal;
use proto::remote::change::{BeginBackup, CommitBackup, SaveCheckpoint};
use proto::remote::rows::{ChainId, ChainRow, PendingBackup, RemoteRow};
use proto::rows::TrashRow;
use proto::site::rows::{DatasetKind, DatasetRow, Moment, Role};
use proto::snapshot_request::GROUP_MAX;
use proto::volume::{Pin, SnapshotRow};
use tree::internal_snapshots::{self, Holder};
use types::ids::{RemoteId, Tick};

use crate::apply::context::{Applied, Env, refuse};
use crate::apply::sites::datasets;
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::{Row, Txn};
use crate::apply::{bucket_lookup, buckets, snapshot_requests, snapshots, volume_rows};
use crate::store::StoreFault;

/// Datasets whose snapshots one command lets go of.
const PAGE_CHAINS: usize = 32;

/// Its row as a mirrored dataset, if it receives diffs here or is changing its role.
pub(crate) fn as_standby(txn: &Txn<'_>, id: ChainId) -> Result<Option<DatasetRow>, StoreFault> {
    Ok(as_mirrored(txn, id)?.filter(|row| row.role() == Role::Standby || row.role_change.is_some()))
}

fn as_mirrored(txn: &Txn<'_>, id: ChainId) -> Result<Option<DatasetRow>, StoreFault> {
    let key = match id.kind() {
        DatasetKind::Volume => keys::dataset_of_volume(id.volume()),
        DatasetKind::Bucket | DatasetKind::Tree => keys::dataset_of_bucket(id.bucket()),
        DatasetKind::Accounts => return Ok(None),
    };
    datasets::by_index(txn, &key)
}

pub(super) fn begin(txn: &mut Txn<'_>, env: &Env, remote: &RemoteRow, body: &BeginBackup) -> Applied {
    if remote.plan.is_none() || body.members.len() > GROUP_MAX {
        return refuse(Refusal::RemoteState, "the plan has ended, or the group is too large");
    }
    for id in &body.members {
        let mut chain =
            txn.get(&keys::remotes::chain(remote.id(), *id))?.unwrap_or(ChainRow { id: *id, ..ChainRow::default() });
        if chain.pending.is_some() {
            return refuse(Refusal::RemoteState, "a backup of the dataset is under way");
        }
        // After a change of roles the other site may have given an inode's number to another file.
        let epoch = as_mirrored(txn, *id)?.map_or(chain.epoch, |dataset| dataset.epoch);
        if std::mem::replace(&mut chain.epoch, epoch) != epoch && id.kind() == DatasetKind::Tree {
            release(txn, env, remote.id(), *id, std::mem::take(&mut chain.base))?;
        }
        let snapshot = hold(txn, &env.in_partition_of(id.local), remote.id(), &chain, body.request)?;
        // A site that has rejoined is back at an older snapshot.
        if snapshot < chain.base {
            release(txn, env, remote.id(), *id, std::mem::take(&mut chain.base))?;
        }
        chain.pending = Some(PendingBackup {
            snapshot,
            taken: Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms },
            job: body.job,
            instant: body.instant,
            member_count: body.members.len() as u32,
            checkpoint: None,
            lag_ms: lag_ms(txn, env, *id, body.lag_ms)?,
        });
        txn.put(keys::remotes::chain(remote.id(), *id), &chain);
    }
    Ok(())
}

/// How old the data of a backup that begins now may be. A standby knows when it has asked for its newest snapshot, and its
/// workers may have seen since that nothing has changed.
fn lag_ms(txn: &Txn<'_>, env: &Env, id: ChainId, reported_ms: Option<u64>) -> Applied<u64> {
    let dataset = match id.kind() {
        DatasetKind::Accounts => txn.get::<DatasetRow>(&keys::dataset(proto::site::rows::ACCOUNTS))?,
        _ => as_mirrored(txn, id)?,
    };
    let Some(copy) = dataset.filter(|row| row.role() == Role::Standby && env.level >= proto::level::PROVEN_BACKUPS)
    else {
        return Ok(0);
    };
    let newest = crate::apply::sites::mirror_snapshots::at(txn, copy.id(), copy.newest)?;
    let stored_ms = newest.filter(|row| row.asked_ms != 0).map(|row| env.now_ms.saturating_sub(row.asked_ms));
    Ok(stored_ms.into_iter().chain(reported_ms).min().unwrap_or(0))
}

pub(super) fn save_checkpoint(txn: &mut Txn<'_>, remote: RemoteId, body: &SaveCheckpoint) -> Applied {
    let mut chain = with_pending(txn, remote, body.chain, body.snapshot)?;
    chain.pending.iter_mut().for_each(|pending| pending.checkpoint = Some(body.checkpoint.clone()));
    txn.put(keys::remotes::chain(remote, chain.id), &chain);
    Ok(())
}

pub(super) fn commit(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, body: &CommitBackup) -> Applied {
    let mut chain = match body.backup.is_last_of_name {
        true => row(txn, remote, body.chain)?,
        false => with_pending(txn, remote, body.chain, body.snapshot)?,
    };
    if chain.last.as_ref().is_some_and(|last| !last.unwritten.is_empty()) {
        return refuse(Refusal::RemoteState, "the backup before is not in the repository yet");
    }
    if !body.backup.is_last_of_name {
        if chain.base != body.snapshot {
            release(txn, env, remote, chain.id, chain.base)?;
        }
        (chain.base, chain.pending) = (body.snapshot, None);
    }
    let mut last = body.backup.clone();
    last.is_incomplete &= env.level >= proto::level::BOUNDED_DAMAGE;
    txn.put(keys::remotes::chain(remote, chain.id), &ChainRow { last: Some(last), ..chain });
    Ok(())
}

pub(super) fn note_written(txn: &mut Txn<'_>, remote: RemoteId, id: ChainId) -> Applied {
    let mut chain = row(txn, remote, id)?;
    chain.last.iter_mut().for_each(|last| last.unwritten.clear());
    txn.put(keys::remotes::chain(remote, id), &chain);
    Ok(())
}

pub(super) fn drop_pending(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, id: ChainId) -> Applied<ChainRow> {
    let mut chain = row(txn, remote, id)?;
    if let Some(pending) = chain.pending.take().filter(|pending| pending.snapshot != chain.base) {
        release(txn, env, remote, id, pending.snapshot)?;
    }
    txn.put(keys::remotes::chain(remote, id), &chain);
    Ok(chain)
}

pub(super) fn drop_snapshots(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, id: ChainId) -> Applied {
    let chain = drop_pending(txn, env, remote, id)?;
    release(txn, env, remote, id, chain.base)?;
    txn.put(keys::remotes::chain(remote, id), &ChainRow { base: 0, ..chain });
    Ok(())
}

pub(super) fn drop(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, id: ChainId) -> Applied {
    drop_snapshots(txn, env, remote, id)?;
    txn.delete(keys::remotes::chain(remote, id));
    Ok(())
}

/// Returns whether some may be left.
pub(super) fn drop_page(txn: &mut Txn<'_>, env: &Env, remote: RemoteId) -> Applied<bool> {
    let rows = txn.scan_prefix(&keys::remotes::of_remote(table::BACKUP_CHAIN, remote), PAGE_CHAINS)?;
    rows.iter().try_for_each(|(_, value)| drop(txn, env, remote, ChainRow::from_bytes(value)?.id))?;
    Ok(rows.len() == PAGE_CHAINS)
}

fn row(txn: &Txn<'_>, remote: RemoteId, id: ChainId) -> Applied<ChainRow> {
    txn.get(&keys::remotes::chain(remote, id))?
        .map_or_else(|| refuse(Refusal::NoDataset, "the dataset has no backups"), Ok)
}

fn with_pending(txn: &Txn<'_>, remote: RemoteId, id: ChainId, snapshot: u64) -> Applied<ChainRow> {
    let chain = row(txn, remote, id)?;
    match &chain.pending {
        Some(pending) if pending.snapshot == snapshot => Ok(chain),
        _ => refuse(Refusal::RemoteState, "the snapshot of the backup was given up"),
    }
}

/// Takes a snapshot, or at a standby keeps the newest complete one. Returns its tick or number.
fn hold(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, chain: &ChainRow, request: u64) -> Applied<u64> {
    let id = chain.id;
    let standby = as_standby(txn, chain.id)?;
    if standby.as_ref().is_some_and(|row| row.newest == 0 || row.role_change.is_some()) {
        return refuse(Refusal::RemoteState, "this site has no complete copy of it now");
    }
    let received = standby.map(|row| row.newest);
    match id.kind() {
        DatasetKind::Accounts => Ok(0),
        _ if received == Some(chain.base) => Ok(chain.base),
        DatasetKind::Volume => {
            let mut volume = volume_rows::numbered(txn, env, id.volume())?;
            let snapshot = match received {
                Some(number) => txn.get(&keys::snapshot(volume.id(), number))?.ok_or(Refusal::NoDataset)?,
                None => {
                    SnapshotRow { pin: Pin::Unpinned.into(), ..snapshot_requests::finish(txn, &mut volume, request)? }
                }
            };
            volume_rows::save(txn, env, &mut volume);
            let number = snapshot.number;
            let backups = txn.counters.raised(StoredCounter::SnapshotBackups, snapshot.backups.into(), 1) as u32;
            txn.put(keys::snapshot(volume.id(), number), &SnapshotRow { backups, ..snapshot });
            Ok(number)
        }
        DatasetKind::Bucket | DatasetKind::Tree => {
            let mut bucket = buckets::bucket_row(txn, env, id.bucket())?;
            buckets::begin_history(txn, env, &mut bucket);
            let snapshot = TreeRows::new(txn, env, bucket.id()).run(|tree| match received {
                Some(tick) => internal_snapshots::share(tree, Holder::Remote(remote), Tick::of_snapshot(tick)),
                None => internal_snapshots::take(tree, Holder::Remote(remote)),
            })?;
            Ok(snapshot.tick.into())
        }
    }
}

/// Releases a backup's hold on an internal snapshot. The dataset may be in the trash, or may no longer exist.
pub(super) fn release(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, id: ChainId, snapshot: u64) -> Applied {
    let env = &env.in_partition_of(id.local);
    if snapshot == 0 {
        return Ok(());
    }
    if id.kind() == DatasetKind::Volume {
        let key = keys::snapshot(id.volume(), snapshot);
        let Some(row) = txn.get::<SnapshotRow>(&key)? else { return Ok(()) };
        let pin = row.pin();
        let backups = txn.counters.lowered(StoredCounter::SnapshotBackups, row.backups.into(), 1) as u32;
        txn.put(key, &SnapshotRow { backups, ..row });
        return snapshots::set_pin(txn, env, id.volume(), snapshot, pin);
    }
    let is_in_trash = txn.get::<TrashRow>(&keys::trash(env.partition, id.bucket()))?.is_some_and(|row| !row.purging);
    // If the bucket is being purged or is gone, the purge deletes the snapshot's rows, so nothing is done here.
    if is_in_trash || bucket_lookup::by_number(txn, id.bucket())?.is_some() {
        TreeRows::new(txn, env, id.bucket())
            .run(|tree| internal_snapshots::delete(tree, Holder::Remote(remote), Tick::of_snapshot(snapshot)))?;
    }
    Ok(())
}
