//! The requests by which volumes take snapshots without a name: see [`proto::snapshot_request`].
//!
//! Invariant: a group's request is done only if no member has completed a write between its own snapshot and the moment at which
//! all had theirs.

use proto::keys;
use proto::refusal::Refusal;
use proto::snapshot_request::{GROUP_MAX, RequestSnapshots, RequestStep, SnapshotRequest};
use proto::volume::{Pin, SnapshotRow, TakeSnapshot, VolumeRow};
use types::ids::VolumeId;

use super::context::{Applied, Env, refuse};
use super::txn::Txn;
use super::volume_rows::{named, numbered, owned, save};
use super::{account_quotas, snapshots};

/// A pending snapshot request may be replaced by a new one after this time.
const REQUEST_LIFE_MS: u64 = 4000;
/// The snapshot of a request is released if its sender has not claimed it within this time.
const ABANDONED_MS: u64 = 300_000;

pub(super) fn apply(txn: &mut Txn<'_>, env: &Env, body: &RequestSnapshots) -> Applied {
    if body.id == 0 || !(1..=GROUP_MAX).contains(&body.volumes.len()) {
        return refuse(Refusal::Malformed, format!("a request has an id and 1 to {GROUP_MAX} volumes"));
    }
    for volume in &body.volumes {
        let env = &env.in_partition_of(*volume);
        let mut row = numbered(txn, env, VolumeId(*volume))?;
        match &body.step {
            Some(RequestStep::Ask(_)) => ask(txn, env, &mut row, body)?,
            Some(RequestStep::Release(_)) => release(&mut row, body.id)?,
            Some(RequestStep::Confirm(owner)) => {
                owned(txn, env, VolumeId(*volume), owner.epoch)?;
                let request = request_of(&mut row, body.id)?;
                request.is_confirmed = request.is_released && request.epoch == owner.epoch;
            }
            Some(RequestStep::Name(given)) => {
                let snapshot = finish(txn, &mut row, body.id)?;
                account_quotas::admit_snapshot(txn, &row)?;
                give_name(txn, &row, snapshot, &given.name, env.now_ms)?;
            }
            None => return refuse(Refusal::Malformed, "unknown operation"),
        }
        save(txn, env, &mut row);
    }
    Ok(())
}

/// The owner takes the snapshot that a request asks for.
pub(super) fn take(txn: &mut Txn<'_>, env: &Env, body: &TakeSnapshot) -> Applied<(VolumeRow, SnapshotRow)> {
    let mut row = owned(txn, env, named(txn, env, &body.name)?.id(), body.epoch)?;
    if request_of(&mut row, body.request)?.snapshot != 0 {
        return refuse(Refusal::Exists, "the snapshot is taken already");
    }
    if body.sequence < row.sequence || snapshots::of(txn, row.id())?.iter().any(|other| other.sequence > body.sequence)
    {
        return refuse(Refusal::Malformed, "a snapshot of a moment that is past");
    }
    let snapshot = freeze(txn, env, &mut row, body.sequence)?;
    save(txn, env, &mut row);
    Ok((row, snapshot))
}

/// Ends a request that is done, and hands its snapshot to the caller, which saves the volume's row.
pub(super) fn finish(txn: &Txn<'_>, row: &mut VolumeRow, id: u64) -> Applied<SnapshotRow> {
    let request = *request_of(row, id)?;
    row.request = None;
    match txn.get(&keys::snapshot(row.id(), request.snapshot))?.filter(|_| request.is_done()) {
        Some(snapshot) => Ok(snapshot),
        None => refuse(Refusal::VolumeBusy, format!("volume {} has not confirmed its snapshot", row.name)),
    }
}

/// Gives a volume's request up. The caller saves its row.
pub(super) fn withdraw(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow) -> Applied {
    row.request.take().map_or(Ok(()), |request| snapshots::set_pin(txn, env, row.id(), request.snapshot, Pin::Unpinned))
}

/// Gives up a request whose sender has failed, since its snapshot would keep all that is overwritten.
pub(super) fn expire(txn: &mut Txn<'_>, env: &Env, mut row: VolumeRow) -> Applied<VolumeRow> {
    if row.request.is_some_and(|request| env.clock_ms.abs_diff(request.asked_clock_ms) > ABANDONED_MS) {
        withdraw(txn, env, &mut row)?;
        save(txn, env, &mut row);
    }
    Ok(row)
}

/// Makes a user's snapshot of an internal one.
pub(super) fn give_name(
    txn: &mut Txn<'_>,
    row: &VolumeRow,
    snapshot: SnapshotRow,
    name: &str,
    created_ms: u64,
) -> Applied {
    snapshots::check_new(txn, row, name)?;
    let named = SnapshotRow { name: name.to_owned(), created_ms, hidden: false, pin: Pin::Unpinned.into(), ..snapshot };
    txn.put(keys::snapshot(row.id(), named.number), &named);
    Ok(())
}

fn request_of(row: &mut VolumeRow, id: u64) -> Applied<&mut SnapshotRequest> {
    match &mut row.request {
        Some(request) if request.id == id => Ok(request),
        _ => refuse(Refusal::VolumeBusy, format!("volume {} is asked for another snapshot", row.name)),
    }
}

fn ask(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow, body: &RequestSnapshots) -> Applied {
    if row.request.is_some_and(|other| env.clock_ms.abs_diff(other.asked_clock_ms) < REQUEST_LIFE_MS) {
        return refuse(Refusal::VolumeBusy, format!("volume {} is asked for another snapshot", row.name));
    }
    withdraw(txn, env, row)?;
    let is_of_group = body.volumes.len() > 1;
    row.request =
        Some(SnapshotRequest { id: body.id, asked_clock_ms: env.clock_ms, is_of_group, ..SnapshotRequest::default() });
    if row.is_closed() {
        freeze(txn, env, row, row.sequence)?;
    }
    Ok(())
}

fn freeze(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow, sequence: u64) -> Applied<SnapshotRow> {
    let snapshot = snapshots::freeze(txn, env, row, sequence, "")?;
    let is_held = row.has_owner() && !row.is_maintained;
    row.request =
        row.request.map(|request| SnapshotRequest { snapshot: snapshot.number, epoch: row.epoch, is_held, ..request });
    Ok(snapshot)
}

/// Tells a volume that all members of its group have their snapshots. A volume without clients is confirmed at once if
/// its epoch is unchanged, because it cannot have completed a write.
fn release(row: &mut VolumeRow, id: u64) -> Applied {
    let epoch = row.epoch;
    let request = request_of(row, id)?;
    if request.snapshot == 0 {
        return refuse(Refusal::VolumeBusy, "a volume of the group has no snapshot yet");
    }
    request.is_released = true;
    request.is_confirmed |= !request.is_held && request.epoch == epoch;
    Ok(())
}
