//! Finds, checks and stores the rows of volumes, for the commands on volumes and on their snapshots.

use proto::counter::StoredCounter;
use proto::keys;
use proto::level;
use proto::refusal::Refusal;
use proto::trash::TrashedVolumeRow;
use proto::volume::{PROVISIONING_REQUEST_LEN_MAX, Provisioning, VolumeChunkRow, VolumeRow};
use types::ids::{ChunkId, VolumeId};
use types::names::ROOT_ACCOUNT;
use types::volume::{VolumeName, split_account};

use super::chunks::{chunk_row, live_session, settle};
use super::context::{Applied, Env, Stop, refuse};
use super::txn::Txn;

/// The volume of a name, which must be in the command's partition.
pub(super) fn named(txn: &Txn<'_>, env: &Env, name: &str) -> Result<VolumeRow, Stop> {
    match txn.get::<VolumeRow>(&keys::volume(name))? {
        None => refuse(Refusal::NoVolume, format!("there is no volume {name}")),
        Some(row) if keys::partition_of(row.id) != env.partition => {
            refuse(Refusal::Malformed, "volume of another partition")
        }
        Some(row) => Ok(row),
    }
}

/// The volume of a number in the command's partition.
pub(super) fn numbered(txn: &Txn<'_>, env: &Env, volume: VolumeId) -> Result<VolumeRow, Stop> {
    let name = txn.get_bytes(&keys::volume_number(env.partition, volume))?;
    match name.and_then(|name| String::from_utf8(name).ok()) {
        Some(name) => named(txn, env, &name),
        None => refuse(Refusal::NoVolume, "there is no such volume"),
    }
}

/// Refuses a name that no volume can have.
pub(super) fn check_name(env: &Env, name: &str) -> Applied {
    let own = match split_account(name) {
        (Some(account), own) if env.level >= level::TENANTS && !account.is_empty() && account != ROOT_ACCOUNT => own,
        _ => name,
    };
    VolumeName::new(own).map(drop).or_else(|error| refuse(Refusal::Malformed, error.to_string()))
}

/// The volume that the command's session owns by this epoch.
pub(super) fn owned(txn: &Txn<'_>, env: &Env, volume: VolumeId, epoch: u64) -> Result<VolumeRow, Stop> {
    live_session(txn, env.session)?;
    let row = numbered(txn, env, volume)?;
    if row.epoch != epoch || row.session != env.session.0 {
        return refuse(Refusal::VolumeFenced, format!("volume {} belongs to {} now", row.name, row.owner));
    }
    Ok(row)
}

/// Writes a volume's row, of a new revision.
pub(super) fn save(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow) {
    row.revision += u64::from(env.level >= level::SNAPSHOTS);
    txn.put(keys::volume(&row.name), row);
}

/// The next tick of a volume's clock.
pub(super) fn tick(env: &Env, row: &mut VolumeRow) -> u64 {
    row.ticks += u64::from(env.level >= level::SNAPSHOTS);
    row.ticks
}

/// Finds the volume for a command about a snapshot: by name, or in the trash by `number` if that is above 0.
pub(super) fn named_or_trashed(txn: &Txn<'_>, env: &Env, name: &str, number: u64) -> Applied<VolumeRow> {
    if number == 0 || env.level < level::PROVISIONING {
        named(txn, env, name)
    } else {
        Ok(trashed(txn, env, VolumeId(number))?.volume)
    }
}

/// Writes a volume's row where it is: in the trash or outside.
pub(super) fn save_in_place(txn: &mut Txn<'_>, env: &Env, volume: &mut VolumeRow) -> Applied {
    let key = keys::trashed_volume(env.partition, volume.id());
    match txn.get::<TrashedVolumeRow>(&key)? {
        Some(row) => txn.put(key, &TrashedVolumeRow { volume: volume.clone(), ..row }),
        None => save(txn, env, volume),
    }
    Ok(())
}

/// What a new volume stores of its provisioner's request.
pub(super) fn checked_provisioning(env: &Env, given: Option<&Provisioning>) -> Applied<Option<Provisioning>> {
    if given.is_some_and(|given| given.request.len().max(given.claim.len()) > PROVISIONING_REQUEST_LEN_MAX) {
        let text = format!("a provisioner's request has at most {PROVISIONING_REQUEST_LEN_MAX} bytes");
        return refuse(Refusal::Malformed, text);
    }
    Ok(given.filter(|_| env.level >= level::PROVISIONING).cloned())
}

/// Releases a volume's hold on a chunk. The chunk is deleted once it is sealed and its writer has released it.
pub(super) fn give_back(txn: &mut Txn<'_>, volume: VolumeId, id: ChunkId) -> Result<(), Stop> {
    let key = keys::volume_chunk(volume, id);
    let Some(taken) = txn.get::<VolumeChunkRow>(&key)? else {
        return refuse(Refusal::Chunk, format!("chunk {id} is not in the volume's journal"));
    };
    txn.delete(key);
    let mut row = chunk_row(txn, id.0)?;
    row.live_bytes = txn.counters.lowered(StoredCounter::JournalBytes, row.live_bytes, taken.bytes);
    settle(txn, id, row)?;
    Ok(())
}

pub(super) fn trashed(txn: &Txn<'_>, env: &Env, volume: VolumeId) -> Result<TrashedVolumeRow, Stop> {
    match txn.get(&keys::trashed_volume(env.partition, volume))? {
        Some(row) => Ok(row),
        None => refuse(Refusal::NoVolume, "no such volume in the trash"),
    }
}
