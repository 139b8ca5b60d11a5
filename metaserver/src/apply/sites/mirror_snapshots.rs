//! The internal snapshots of datasets: those that a primary offers, and those that a standby keeps as its history.

use platform::injected::InjectedBug;
use proto::refusal::Refusal;
use proto::site::change::{DATASETS_MAX, Offer, PinUserSnapshot, Release};
use proto::site::rows::{DatasetKind, DatasetRow, MirrorSnapshotRow, Role, SnapshotName};
use proto::volume::Pin;
use proto::{keys, level};
use tree::internal_snapshots::{self, Holder};
use types::ids::{DatasetId, Tick};

use super::{accounts, datasets};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::{Row, Txn};
use crate::apply::{snapshot_requests, snapshots, volume_rows};
use crate::store::StoreFault;

/// Oldest first.
pub(crate) fn all(txn: &Txn<'_>, dataset: DatasetId) -> Result<Vec<MirrorSnapshotRow>, StoreFault> {
    let rows = txn.scan_prefix(&keys::mirror_snapshots(dataset), usize::MAX)?;
    rows.iter().map(|(_, value)| MirrorSnapshotRow::from_bytes(value)).collect()
}

pub(crate) fn at(txn: &Txn<'_>, dataset: DatasetId, local: u64) -> Result<Option<MirrorSnapshotRow>, StoreFault> {
    txn.get(&keys::mirror_snapshot(dataset, local))
}

pub(super) fn put(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, snapshot: &MirrorSnapshotRow) -> Applied {
    txn.put(keys::mirror_snapshot(dataset.id(), snapshot.local), snapshot);
    if dataset.kind() == DatasetKind::Volume {
        let pin = if snapshot.history.is_some() { Pin::History } else { Pin::Sending };
        snapshots::set_pin(txn, &env.in_partition_of(dataset.local), dataset.volume(), snapshot.local, pin)?;
    }
    Ok(())
}

/// Changes the row of a snapshot, if there is one.
pub(super) fn edit(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &DatasetRow,
    local: u64,
    change: impl FnOnce(&mut MirrorSnapshotRow),
) -> Applied {
    let Some(mut snapshot) = at(txn, dataset.id(), local)? else { return Ok(()) };
    change(&mut snapshot);
    put(txn, env, dataset, &snapshot)
}

/// Takes an internal snapshot of a bucket as it is, and returns a row for it under this site's name.
pub(super) fn take_of_bucket(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied<MirrorSnapshotRow> {
    let generation = datasets::bucket(txn, dataset)?.generation;
    let tick =
        datasets::in_tree(txn, env, dataset, |tree| internal_snapshots::take(tree, Holder::Mirror(dataset.id())))?.tick;
    Ok(MirrorSnapshotRow { generation, ..own_row(txn, env, dataset, tick.into())? })
}

pub(super) fn own_row(txn: &Txn<'_>, env: &Env, dataset: &DatasetRow, local: u64) -> Applied<MirrorSnapshotRow> {
    let incarnation = datasets::cluster(txn)?.incarnation;
    let name = SnapshotName { epoch: dataset.epoch, incarnation, number: local, stamp: 0 };
    let taken_clock_ms = (env.level >= proto::level::BOUNDED_DAMAGE).then_some(env.clock_ms);
    Ok(MirrorSnapshotRow {
        name,
        local,
        asked_ms: env.now_ms,
        taken_ms: env.now_ms,
        taken_clock_ms,
        ..MirrorSnapshotRow::default()
    })
}

pub(super) fn offer(txn: &mut Txn<'_>, env: &Env, body: &Offer) -> Applied {
    if body.datasets.len() > DATASETS_MAX {
        return refuse(Refusal::Malformed, "too many datasets");
    }
    for id in &body.datasets {
        let mut dataset = sending(txn, DatasetId(*id))?;
        let is_demoted = dataset.role() == Role::Demoted;
        let mut taken = match dataset.kind() {
            DatasetKind::Volume => {
                // A demotion withdraws any earlier snapshot request. So if the dataset is demoted, this snapshot was
                // taken after its journal was sealed.
                let mut volume = datasets::volume(txn, &dataset)?;
                let number = snapshot_requests::finish(txn, &mut volume, body.request)?.number;
                volume_rows::save(txn, env, &mut volume);
                own_row(txn, env, &dataset, number)?
            }
            _ => take_of_bucket(txn, env, &dataset)?,
        };
        if env.level >= level::PROVEN_MIRROR {
            taken.name.stamp = body.stamp;
            dataset.note_offered(taken.name);
        }
        if txn.injected(InjectedBug::BaseReleasedEarly) {
            edit(txn, env, &dataset, dataset.newest, |base| (base.is_offered, base.history) = (false, None))?;
        }
        put(
            txn,
            env,
            &dataset,
            &MirrorSnapshotRow { is_offered: true, is_final: is_demoted, instant: body.request, ..taken },
        )?;
        dataset.newest = taken.local;
        dataset.peer = datasets::site(txn)?.peer.map_or(dataset.peer, |peer| peer.cluster);
        settle(txn, env, &mut dataset)?;
    }
    Ok(())
}

pub(super) fn pin_user_snapshot(txn: &mut Txn<'_>, env: &Env, body: &PinUserSnapshot) -> Applied {
    let mut dataset = sending(txn, body.dataset())?;
    for earlier in all(txn, dataset.id())? {
        if earlier.is_of_user && earlier.local != body.reached && earlier.local != body.local {
            put(txn, env, &dataset, &MirrorSnapshotRow { is_offered: false, ..earlier })?;
        }
    }
    let found = datasets::user_snapshots(txn, env, &dataset)?.into_iter().find(|snapshot| snapshot.local == body.local);
    if let Some(snapshot) = found.filter(|_| at(txn, dataset.id(), body.local).is_ok_and(|pinned| pinned.is_none())) {
        if dataset.kind() != DatasetKind::Volume {
            datasets::in_tree(txn, env, &dataset, |tree| {
                internal_snapshots::pin(tree, Holder::Mirror(dataset.id()), &snapshot.name)
            })?;
        }
        let row = MirrorSnapshotRow { is_offered: true, is_of_user: true, ..own_row(txn, env, &dataset, body.local)? };
        put(txn, env, &dataset, &row)?;
    }
    settle(txn, env, &mut dataset)
}

pub(super) fn release(txn: &mut Txn<'_>, env: &Env, body: &Release) -> Applied {
    let mut dataset = datasets::row(txn, body.dataset())?;
    // A snapshot that was offered below this level is remembered when it goes.
    if env.level >= level::PROVEN_MIRROR && dataset.offered.is_empty() && dataset.is_sending() {
        let offered = all(txn, dataset.id())?.into_iter().filter(|row| row.is_offered && !row.is_of_user);
        offered.for_each(|row| dataset.note_offered(row.name));
    }
    // A site that has lost the primary role needs its snapshots to find the common one.
    for local in body.offered.iter().filter(|_| dataset.is_sending()) {
        edit(txn, env, &dataset, *local, |snapshot| snapshot.is_offered = false)?;
    }
    for local in &body.history {
        edit(txn, env, &dataset, *local, |snapshot| {
            snapshot.history = snapshot.history.filter(|period| period.replaced_clock_ms.is_none());
        })?;
    }
    if dataset.kind() == DatasetKind::Accounts {
        accounts::purge_retired_keys(txn, env)?;
    }
    settle(txn, env, &mut dataset)
}

/// Deletes the snapshots that nothing needs, and saves the dataset's row.
pub(super) fn settle(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow) -> Applied {
    for snapshot in all(txn, dataset.id())? {
        let local = snapshot.local;
        let is_needed = snapshot.is_offered
            || snapshot.history.is_some()
            || local == dataset.newest && dataset.role() != Role::Primary
            || local == dataset.verification.snapshot
            || dataset.role_change.as_ref().is_some_and(|change| change.back_to == local)
            || dataset.diverged.iter().any(|diverged| diverged.base == local);
        if !is_needed {
            delete(txn, env, dataset, local)?;
            dataset.newest = if local == dataset.newest { 0 } else { dataset.newest };
        }
    }
    datasets::save(txn, dataset);
    Ok(())
}

pub(super) fn delete(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, local: u64) -> Applied {
    txn.delete(keys::mirror_snapshot(dataset.id(), local));
    match dataset.kind() {
        DatasetKind::Volume => {
            snapshots::set_pin(txn, &env.in_partition_of(dataset.local), dataset.volume(), local, Pin::Unpinned)
        }
        // If the bucket is being purged or is gone, the purge deletes the snapshot's rows.
        _ if datasets::find_bucket(txn, dataset)?.is_none() => Ok(()),
        _ => datasets::in_tree(txn, env, dataset, |tree| {
            internal_snapshots::delete(tree, Holder::Mirror(dataset.id()), Tick::of_snapshot(local))
        }),
    }
}

fn sending(txn: &Txn<'_>, id: DatasetId) -> Applied<DatasetRow> {
    let dataset = datasets::row(txn, id)?;
    if dataset.is_sending() {
        Ok(dataset)
    } else {
        refuse(Refusal::SiteState, "this site is not the dataset's primary")
    }
}
