//! Volumes in the trash: moved there whole, restored, or purged.
//!
//! A volume in the trash has neither a row by name nor one by number, so every command of an owner, and every
//! question for its key, is refused like one for a volume that never was. Chunks and snapshots stay under its
//! number, and its key stays wrapped in the row. Snapshots can still be cloned and deleted. Invariant: a volume is in at
//! most one of three places: there, in the trash, or being deleted.

use proto::refusal::Refusal;
use proto::trash::{GiveUpVolume, RestoreVolume, TrashVolume, TrashedVolumeRow};
use proto::volume::VolumeRow;
use proto::{keys, level};
use types::ids::VolumeId;

use super::account_quotas::Payer;
use super::context::{Applied, Env, refuse};
use super::trash::KEEP_MS_MAX;
use super::txn::Txn;
use super::volume_rows::{check_name, save, trashed};
use super::volumes::{begin_to_delete, forget, free_to_delete};
use super::{account_quotas, snapshots, volume_groups};
use crate::store::StoreFault;

/// Whether it stays in the trash although its time may be over.
pub(crate) fn is_kept_for_snapshots(txn: &Txn<'_>, row: &TrashedVolumeRow) -> Result<bool, StoreFault> {
    Ok(row.is_kept_for_snapshots && snapshots::of(txn, row.volume.id())?.iter().any(|snapshot| !snapshot.hidden))
}

pub(super) fn put_in(txn: &mut Txn<'_>, env: &Env, body: &TrashVolume) -> Applied<TrashedVolumeRow> {
    if body.keep_ms > KEEP_MS_MAX {
        return refuse(Refusal::Malformed, "a volume is kept for a hundred years at most");
    }
    let mut volume = free_to_delete(txn, env, &body.name)?;
    let is_kept_for_snapshots = body.is_kept_for_snapshots && env.level >= level::PROVISIONING;
    if is_kept_for_snapshots && snapshots::of(txn, volume.id())?.iter().any(|snapshot| !snapshot.ready) {
        return refuse(Refusal::VolumeBusy, format!("the index of a snapshot of {} is not stored yet", volume.name));
    }
    forget(txn, env, &volume);
    // There is no owner to carry out pending requests.
    volume.wanted.clear();
    let keep_until_ms = env.now_ms.saturating_add(body.keep_ms);
    let row = TrashedVolumeRow {
        volume,
        trashed_ms: env.now_ms,
        keep_until_ms,
        keep_until_clock_ms: env.clock_after(body.keep_ms),
        is_kept_for_snapshots,
    };
    txn.put(keys::trashed_volume(env.partition, row.volume.id()), &row);
    Ok(row)
}

pub(super) fn restore(txn: &mut Txn<'_>, env: &Env, body: &RestoreVolume) -> Applied<VolumeRow> {
    let mut volume = trashed(txn, env, body.volume())?.volume;
    let name = if body.name.is_empty() { volume.name.clone() } else { body.name.clone() };
    check_name(env, &name)?;
    if txn.get_bytes(&keys::volume(&name))?.is_some() {
        return refuse(Refusal::Exists, format!("there is a volume {name}"));
    }
    if std::mem::take(&mut volume.is_only_history) {
        account_quotas::change_other(txn, Payer::of_volume(&volume), 0, volume.charged_bytes())?;
    }
    account_quotas::move_volume(txn, &volume, &name)?;
    volume.is_of_drill &= name == volume.name || env.level < proto::level::DRILL_NAMES;
    volume.name = name;
    volume_groups::return_if_possible(txn, env, &mut volume)?;
    txn.delete(keys::trashed_volume(env.partition, volume.id()));
    txn.put_bytes(keys::volume_number(env.partition, volume.id()), volume.name.clone().into_bytes());
    save(txn, env, &mut volume);
    Ok(volume)
}

pub(super) fn keep_only_as_history(txn: &mut Txn<'_>, env: &Env, id: VolumeId) -> Applied {
    let mut row = trashed(txn, env, id)?;
    account_quotas::change_other(txn, Payer::of_volume(&row.volume), row.volume.charged_bytes(), 0)?;
    row.volume.is_only_history = true;
    txn.put(keys::trashed_volume(env.partition, id), &row);
    Ok(())
}

pub(super) fn give_up(txn: &mut Txn<'_>, env: &Env, body: &GiveUpVolume) -> Applied<VolumeRow> {
    let row = trashed(txn, env, body.volume())?;
    if body.only_if_due && (!row.is_due(env.now_ms, env.clock_ms) || is_kept_for_snapshots(txn, &row)?) {
        return refuse(Refusal::Trash, "the volume is to be kept");
    }
    txn.delete(keys::trashed_volume(env.partition, body.volume()));
    begin_to_delete(txn, env, row.volume)
}
