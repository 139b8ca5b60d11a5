//! Replacing the root encryption key: the cluster's row names it, and the leader wraps all keys anew by pages.

use proto::keys;
use proto::refusal::Refusal;
use proto::root_key::{RewrapKeys, RewrappedVolume, UseRootKey};
use proto::rows::ClusterRow;
use proto::trash::TrashedVolumeRow;
use proto::volume::VolumeRow;
use types::checksum::crc64;
use types::ids::VolumeId;

use super::context::{Applied, refuse};
use super::txn::Txn;

pub(super) fn begin_to_use(txn: &mut Txn<'_>, cluster: ClusterRow, body: &UseRootKey) -> Applied {
    if body.name.len() != crypto::envelope::NAME_LEN {
        return refuse(Refusal::Malformed, "no name of a root key");
    }
    begin_round(txn, ClusterRow { root_key: body.name.clone(), ..cluster });
    Ok(())
}

/// Requests another round of rewrapping if a command stores a key that an earlier root key wraps. That happens when the
/// leader prepared the command just before the root key changed.
pub(super) fn note_new_key(txn: &mut Txn<'_>, cluster: &ClusterRow, root: Option<&[u8]>) {
    if !cluster.root_key.is_empty() && root.is_some_and(|root| *root != cluster.root_key) {
        begin_round(txn, cluster.clone());
    }
}

fn begin_round(txn: &mut Txn<'_>, cluster: ClusterRow) {
    txn.put(keys::cluster(), &ClusterRow { rewrap_round: Some(cluster.rewrap_round.unwrap_or(0) + 1), ..cluster });
}

pub(super) fn rewrap(txn: &mut Txn<'_>, cluster: ClusterRow, body: &RewrapKeys) -> Applied {
    if body.root != cluster.root_key {
        return refuse(Refusal::Malformed, "the root key has changed again");
    }
    for volume in &body.volumes {
        rewrap_volume(txn, volume)?;
    }
    for rewrapped in &body.kms_keys {
        let key = keys::kms_key(&rewrapped.row.name);
        if txn.get_bytes(&key)?.is_some_and(|stored| crc64(&stored) == rewrapped.replaces) {
            txn.put(key, &rewrapped.row);
        }
    }
    if body.ends_round.is_some() && body.ends_round == cluster.rewrap_round {
        txn.put(keys::cluster(), &ClusterRow { rewrap_round: None, ..cluster });
    }
    Ok(())
}

/// The volume is found by its number, since it may have been renamed or moved to the trash. Its key never changes.
fn rewrap_volume(txn: &mut Txn<'_>, RewrappedVolume { volume, encryption }: &RewrappedVolume) -> Applied {
    let partition = keys::partition_of(*volume);
    let trashed_key = keys::trashed_volume(partition, VolumeId(*volume));
    if let Some(mut row) = txn.get::<TrashedVolumeRow>(&trashed_key)? {
        row.volume.encryption = Some(encryption.clone());
        txn.put(trashed_key, &row);
    } else if let Some(name) = txn.get_bytes(&keys::volume_number(partition, VolumeId(*volume)))? {
        let key = keys::volume(&String::from_utf8_lossy(&name));
        if let Some(row) = txn.get::<VolumeRow>(&key)?.filter(|row| row.id == *volume) {
            txn.put(key, &VolumeRow { encryption: Some(encryption.clone()), ..row });
        }
    }
    Ok(())
}
