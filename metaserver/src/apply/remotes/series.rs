//! The backups of one dataset: the internal snapshot of the last one, that of the one under way, and their commit.

use proto::keys::{self, table};
use proto::refusal::Refusal;
use proto::remote::change::{BeginBackup, CommitBackup, SaveCheckpoint};
use proto::remote::rows::{PendingBackup, RemoteRow, SeriesId, SeriesRow};
use proto::rows::TrashRow;
use proto::site::rows::{DatasetKind, DatasetRow, Moment, Role};
use proto::snapshot_request::GROUP_MAX;
use proto::volume::{Pin, SnapshotRow};
use tree::internal_snapshots;

use crate::apply::context::{Applied, Env, refuse};
use crate::apply::sites::datasets;
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::{Row, Txn};
use crate::apply::{bucket_lookup, buckets, snapshot_requests, snapshots, volumes};
use crate::store::StoreFault;

/// Datasets whose snapshots one command lets go of.
const PAGE_SERIES: usize = 32;

/// Its row as a mirrored dataset, if it receives diffs here or is changing its role.
pub(crate) fn as_standby(txn: &Txn<'_>, id: SeriesId) -> Result<Option<DatasetRow>, StoreFault> {
    Ok(as_mirrored(txn, id)?.filter(|row| row.role() == Role::Standby || row.role_change.is_some()))
}

fn as_mirrored(txn: &Txn<'_>, id: SeriesId) -> Result<Option<DatasetRow>, StoreFault> {
    let key = match id.kind() {
        DatasetKind::Volume => keys::dataset_of_volume(id.local),
        DatasetKind::Bucket | DatasetKind::Tree => keys::dataset_of_bucket(id.local),
        DatasetKind::Accounts => return Ok(None),
    };
    datasets::by_index(txn, &key)
}

pub(super) fn begin(txn: &mut Txn<'_>, env: &Env, remote: &RemoteRow, body: &BeginBackup) -> Applied {
    if remote.plan.is_none() || body.members.len() > GROUP_MAX {
        return refuse(Refusal::RemoteState, "the plan has ended, or the group is too large");
    }
    for id in &body.members {
        let mut series =
            txn.get(&keys::remotes::series(remote.id, *id))?.unwrap_or(SeriesRow { id: *id, ..SeriesRow::default() });
        if series.pending.is_some() {
            return refuse(Refusal::RemoteState, "a backup of the dataset is under way");
        }
        // After a change of roles the other site may have given an inode's number to another file.
        let epoch = as_mirrored(txn, *id)?.map_or(series.epoch, |dataset| dataset.epoch);
        if std::mem::replace(&mut series.epoch, epoch) != epoch && id.kind() == DatasetKind::Tree {
            release(txn, env, remote.id, *id, std::mem::take(&mut series.base))?;
        }
        let snapshot = hold(txn, &env.in_partition_of(id.local), remote.id, &series, body.request)?;
        // A site that has rejoined is back at an older snapshot.
        if snapshot < series.base {
            release(txn, env, remote.id, *id, std::mem::take(&mut series.base))?;
        }
        series.pending = Some(PendingBackup {
            snapshot,
            taken: Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms },
            job: body.job,
            instant: body.instant,
            member_count: body.members.len() as u32,
            checkpoint: None,
        });
        txn.put(keys::remotes::series(remote.id, *id), &series);
    }
    Ok(())
}

pub(super) fn save_checkpoint(txn: &mut Txn<'_>, remote: u64, body: &SaveCheckpoint) -> Applied {
    let mut series = with_pending(txn, remote, body.series, body.snapshot)?;
    series.pending.iter_mut().for_each(|pending| pending.checkpoint = Some(body.checkpoint.clone()));
    txn.put(keys::remotes::series(remote, series.id), &series);
    Ok(())
}

pub(super) fn commit(txn: &mut Txn<'_>, env: &Env, remote: u64, body: &CommitBackup) -> Applied {
    let mut series = match body.backup.is_last_of_name {
        true => row(txn, remote, body.series)?,
        false => with_pending(txn, remote, body.series, body.snapshot)?,
    };
    if series.last.as_ref().is_some_and(|last| !last.unwritten.is_empty()) {
        return refuse(Refusal::RemoteState, "the backup before is not in the repository yet");
    }
    if !body.backup.is_last_of_name {
        if series.base != body.snapshot {
            release(txn, env, remote, series.id, series.base)?;
        }
        (series.base, series.pending) = (body.snapshot, None);
    }
    txn.put(keys::remotes::series(remote, series.id), &SeriesRow { last: Some(body.backup.clone()), ..series });
    Ok(())
}

pub(super) fn note_written(txn: &mut Txn<'_>, remote: u64, id: SeriesId) -> Applied {
    let mut series = row(txn, remote, id)?;
    series.last.iter_mut().for_each(|last| last.unwritten.clear());
    txn.put(keys::remotes::series(remote, id), &series);
    Ok(())
}

pub(super) fn drop_pending(txn: &mut Txn<'_>, env: &Env, remote: u64, id: SeriesId) -> Applied<SeriesRow> {
    let mut series = row(txn, remote, id)?;
    if let Some(pending) = series.pending.take().filter(|pending| pending.snapshot != series.base) {
        release(txn, env, remote, id, pending.snapshot)?;
    }
    txn.put(keys::remotes::series(remote, id), &series);
    Ok(series)
}

pub(super) fn drop_snapshots(txn: &mut Txn<'_>, env: &Env, remote: u64, id: SeriesId) -> Applied {
    let series = drop_pending(txn, env, remote, id)?;
    release(txn, env, remote, id, series.base)?;
    txn.put(keys::remotes::series(remote, id), &SeriesRow { base: 0, ..series });
    Ok(())
}

pub(super) fn drop(txn: &mut Txn<'_>, env: &Env, remote: u64, id: SeriesId) -> Applied {
    drop_snapshots(txn, env, remote, id)?;
    txn.delete(keys::remotes::series(remote, id));
    Ok(())
}

/// Returns whether some may be left.
pub(super) fn drop_page(txn: &mut Txn<'_>, env: &Env, remote: u64) -> Applied<bool> {
    let rows = txn.scan_prefix(&keys::remotes::of_remote(table::SERIES, remote), PAGE_SERIES)?;
    rows.iter().try_for_each(|(_, value)| drop(txn, env, remote, SeriesRow::from_bytes(value)?.id))?;
    Ok(rows.len() == PAGE_SERIES)
}

fn row(txn: &Txn<'_>, remote: u64, id: SeriesId) -> Applied<SeriesRow> {
    txn.get(&keys::remotes::series(remote, id))?
        .map_or_else(|| refuse(Refusal::NoDataset, "the dataset has no backups"), Ok)
}

fn with_pending(txn: &Txn<'_>, remote: u64, id: SeriesId, snapshot: u64) -> Applied<SeriesRow> {
    let series = row(txn, remote, id)?;
    match &series.pending {
        Some(pending) if pending.snapshot == snapshot => Ok(series),
        _ => refuse(Refusal::RemoteState, "the snapshot of the backup was given up"),
    }
}

/// Takes a snapshot, or at a standby keeps the newest complete one. Returns its tick or number.
fn hold(txn: &mut Txn<'_>, env: &Env, remote: u64, series: &SeriesRow, request: u64) -> Applied<u64> {
    let (id, standby) = (series.id, as_standby(txn, series.id)?);
    if standby.as_ref().is_some_and(|row| row.newest == 0 || row.role_change.is_some()) {
        return refuse(Refusal::RemoteState, "this site has no complete copy of it now");
    }
    let received = standby.map(|row| row.newest);
    match id.kind() {
        DatasetKind::Accounts => Ok(0),
        _ if received == Some(series.base) => Ok(series.base),
        DatasetKind::Volume => {
            let mut volume = volumes::numbered(txn, env, id.local)?;
            let snapshot = match received {
                Some(number) => txn.get(&keys::snapshot(volume.id, number))?.ok_or(Refusal::NoDataset)?,
                None => {
                    SnapshotRow { pin: Pin::Unpinned.into(), ..snapshot_requests::finish(txn, &mut volume, request)? }
                }
            };
            volumes::save(txn, env, &mut volume);
            let number = snapshot.number;
            txn.put(keys::snapshot(volume.id, number), &SnapshotRow { backups: snapshot.backups + 1, ..snapshot });
            Ok(number)
        }
        DatasetKind::Bucket | DatasetKind::Tree => {
            let mut bucket = buckets::bucket_row(txn, env, id.local)?;
            buckets::begin_history(txn, env, &mut bucket);
            let snapshot = TreeRows::new(txn, env, bucket.id).run(|tree| match received {
                Some(tick) => internal_snapshots::share(tree, remote, tick as u32),
                None => internal_snapshots::take(tree, remote),
            })?;
            Ok(snapshot.tick.into())
        }
    }
}

/// The dataset may be in the trash, or gone.
pub(super) fn release(txn: &mut Txn<'_>, env: &Env, remote: u64, id: SeriesId, snapshot: u64) -> Applied {
    let env = &env.in_partition_of(id.local);
    if snapshot == 0 {
        return Ok(());
    }
    if id.kind() == DatasetKind::Volume {
        let key = keys::snapshot(id.local, snapshot);
        let Some(row) = txn.get::<SnapshotRow>(&key)? else { return Ok(()) };
        let pin = row.pin();
        txn.put(key, &SnapshotRow { backups: row.backups.saturating_sub(1), ..row });
        return snapshots::set_pin(txn, env, id.local, snapshot, pin);
    }
    let is_in_trash = txn.get::<TrashRow>(&keys::trash(env.partition, id.local))?.is_some_and(|row| !row.purging);
    // A purge takes its rows.
    if is_in_trash || bucket_lookup::by_number(txn, id.local)?.is_some() {
        TreeRows::new(txn, env, id.local).run(|tree| internal_snapshots::delete(tree, remote, snapshot as u32))?;
    }
    Ok(())
}
