//! The steps of a role change, one for each command: undo a half-received diff, keep the present state, go back to a snapshot, and
//! take the role. A bucket goes back by pages. A volume must be closed, and then goes back at once.

use platform::injected::InjectedBug;
use proto::keys::{self, BlobHolder};
use proto::refusal::Refusal;
use proto::rows::BucketRow;
use proto::site::rows::{DatasetKind, DatasetRow, MirrorSnapshotRow, Role, RoleChange, SnapshotName};
use proto::tree::lease::Units;
use proto::volume::{Pin, SnapshotRow, VolumeRow};
use tree::mirror_pages::{self, MirrorPage};
use types::ids::{DatasetId, Tick};

use super::{accounts, blobs, copies, datasets, diverged, mirror_snapshots, received_rows, transfers};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::Txn;
use crate::apply::{snapshot_requests, snapshots, volume_rows, volumes};

/// Entries of an index that one command goes through.
const PAGE_ENTRIES: usize = 512;

pub(super) fn advance(txn: &mut Txn<'_>, env: &Env, id: DatasetId) -> Applied<DatasetRow> {
    let mut dataset = datasets::row(txn, id)?;
    let Some(mut change) = dataset.role_change.clone() else { return Ok(dataset) };
    let env = &env.in_partition_of(dataset.local);
    if dataset.kind() == DatasetKind::Volume && !datasets::volume(txn, &dataset)?.is_closed() {
        return refuse(Refusal::VolumeBusy, "the volume's journal is not closed");
    }
    if dataset.transfer.is_some() {
        let is_skipped =
            dataset.newest == 0 || change.role() == Role::Primary && txn.injected(InjectedBug::FailoverWithoutUndo);
        let newest = dataset.newest;
        if is_skipped || go_back(txn, env, &mut dataset, newest, &mut change)? {
            end_transfer(txn, env, &mut dataset)?;
        }
    } else if std::mem::take(&mut change.keeps_present) {
        diverged::keep_present(txn, env, &mut dataset, change.back_to)?;
        if change.back_to == 0 {
            let present = snapshot_of_present(txn, env, &dataset)?;
            transfers::make_newest(txn, env, &mut dataset, MirrorSnapshotRow { asked_ms: 0, ..present })?;
        }
    } else if let back_to @ 1.. = change.back_to {
        transfers::set_reader_tick(txn, env, &dataset, Some(back_to))?;
        if go_back(txn, env, &mut dataset, back_to, &mut change)? {
            arrive(txn, env, &mut dataset, &mut change)?;
        }
    }
    let is_done = dataset.transfer.is_none() && !change.keeps_present && change.back_to == 0;
    dataset.role_change = (!is_done).then(|| change.clone());
    dataset.step += 1;
    if is_done {
        take_role(txn, env, &mut dataset, change.role())?;
    }
    mirror_snapshots::settle(txn, env, &mut dataset)?;
    Ok(dataset)
}

/// Lets writes in or stops them. Owners lose their volume, and mounts their leases and delegations. The caller saves the row.
pub(super) fn set_role(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, role: Role) -> Applied {
    let was_primary = dataset.role() == Role::Primary;
    dataset.set_role(role);
    dataset.step += 1;
    if dataset.kind() == DatasetKind::Volume {
        let mut volume = datasets::volume(txn, dataset)?;
        if was_primary {
            volumes::take_from_owner(&mut volume);
        }
        snapshot_requests::withdraw(txn, &env.in_partition_of(volume.id), &mut volume)?;
        volume_rows::save(txn, env, &mut volume);
        return Ok(());
    }
    if dataset.kind() != DatasetKind::Accounts {
        let bucket = datasets::bucket(txn, dataset)?;
        txn.put(keys::bucket(&bucket.name), &BucketRow { epoch: dataset.epoch, ..bucket });
    }
    if dataset.kind() == DatasetKind::Tree && was_primary {
        txn.changed_units.extend(&Units::whole_tree(dataset.bucket()));
    }
    datasets::in_tree(txn, env, dataset, |tree| {
        tree::mirror::set_read_only(tree, role != Role::Primary);
        Ok(())
    })
}

/// Its snapshots are offered no more.
pub(super) fn become_standby(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow) -> Applied {
    for snapshot in mirror_snapshots::all(txn, dataset.id())?.into_iter().filter(|row| row.is_offered) {
        mirror_snapshots::put(txn, env, dataset, &MirrorSnapshotRow { is_offered: false, ..snapshot })?;
    }
    dataset.description_hash = 0;
    dataset.offered.clear();
    if dataset.verification.ended_ms == 0 {
        dataset.verification.ended_ms = env.now_ms;
    }
    set_role(txn, env, dataset, Role::Standby)
}

fn take_role(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, role: Role) -> Applied {
    let lacks_first_copy = role == Role::Standby && dataset.newest == 0;
    transfers::set_reader_tick(txn, env, dataset, lacks_first_copy.then_some(0))?;
    if role == Role::Standby {
        return become_standby(txn, env, dataset);
    }
    transfers::end_period(txn, env, dataset)?;
    if dataset.kind() == DatasetKind::Accounts && role == Role::Primary {
        accounts::copy_all(txn, env, dataset)?;
        txn.put(keys::site(), &datasets::site(txn)?.registering_anew());
    }
    set_role(txn, env, dataset, role)
}

/// Does a page of the way back to a snapshot, and returns whether it was the last.
fn go_back(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &mut DatasetRow,
    local: u64,
    change: &mut RoleChange,
) -> Applied<bool> {
    if dataset.kind() == DatasetKind::Volume {
        let Some(snapshot) = txn.get::<SnapshotRow>(&keys::snapshot(dataset.volume(), local))?.filter(|row| row.ready)
        else {
            return refuse(Refusal::VolumeBusy, "the index of the snapshot is not stored");
        };
        let volume = datasets::volume(txn, dataset)?;
        // No record in the existing chunks is to be replayed. The chunks of the abandoned writes hold dead data, so the
        // volume needs compaction.
        let mut volume = VolumeRow { from_order: volume.next_order, is_untidy: true, ..volume };
        copies::set_size(txn, &mut volume, snapshot.size)?;
        snapshots::return_to(txn, env, &mut volume, &snapshot)?;
        if dataset.transfer.is_some() && env.level >= proto::level::UNDONE_VOLUMES_FREED {
            snapshots::drop_chunks_after(txn, env, &volume, &snapshot)?;
        }
        return Ok(true);
    }
    let tick = local as u32;
    let read =
        |tree: &mut tree::store::Tree<'_>| mirror_pages::page_back_to(tree, Tick(tick), &change.cursor, PAGE_ENTRIES);
    let MirrorPage { changes, next, .. } = datasets::in_tree(txn, env, dataset, read)?;
    if dataset.transfer.is_none() {
        diverged::count(txn, env, dataset, Tick(tick), &changes)?;
    }
    received_rows::apply_own(txn, env, dataset, changes)?;
    let is_last = next.is_none();
    change.cursor = next.unwrap_or_default().into();
    Ok(is_last)
}

/// The users' snapshots of a first copy stay, so that it need not fetch them again.
fn end_transfer(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow) -> Applied {
    // The rows of a first copy stay too, with or without their bytes.
    if let Some(transfer) = dataset.transfer.as_ref().filter(|_| dataset.newest == 0) {
        dataset.unreadable = transfer.unreadable.clone();
    }
    if let Some(received) =
        dataset.transfer.take().and_then(|transfer| transfer.received).filter(|_| dataset.kind() == DatasetKind::Volume)
    {
        snapshots::set_pin(txn, env, dataset.volume(), received, Pin::Unpinned)?;
    }
    for snapshot in datasets::user_snapshots(txn, env, dataset)? {
        let is_diverged = dataset.diverged.iter().any(|diverged| diverged.covers(snapshot.local));
        if (1..snapshot.local).contains(&dataset.newest) && !is_diverged {
            copies::delete_unless_exported(txn, env, dataset, &snapshot.name)?;
        }
    }
    blobs::release_held(txn, env, BlobHolder::Mirror(dataset.id()))
}

/// The dataset equals the snapshot `back_to` again.
fn arrive(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, change: &mut RoleChange) -> Applied {
    let local = std::mem::take(&mut change.back_to);
    if dataset.kind() != DatasetKind::Volume {
        received_rows::install(txn, env, dataset, false)?;
        diverged::discard_if_empty(txn, env, dataset, dataset.diverged_made)?;
    }
    match mirror_snapshots::at(txn, dataset.id(), local)? {
        Some(common) if change.role() == Role::Standby => transfers::make_newest(txn, env, dataset, common),
        _ => Ok(()),
    }
}

fn snapshot_of_present(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied<MirrorSnapshotRow> {
    let taken = match dataset.kind() {
        DatasetKind::Volume => {
            let mut volume = datasets::volume(txn, dataset)?;
            let sequence = volume.sequence;
            let number = snapshots::freeze(txn, env, &mut volume, sequence, "")?.number;
            volume_rows::save(txn, env, &mut volume);
            mirror_snapshots::own_row(txn, env, dataset, number)?
        }
        _ => mirror_snapshots::take_of_bucket(txn, env, dataset)?,
    };
    // The current epoch belongs to the peer. The name is changed so that it cannot equal that of any snapshot of the
    // peer, not even of one that the peer took in the same way.
    let incarnation = taken.name.incarnation ^ datasets::cluster(txn)?.cluster;
    Ok(MirrorSnapshotRow { name: SnapshotName { epoch: 0, incarnation, ..taken.name }, ..taken })
}
