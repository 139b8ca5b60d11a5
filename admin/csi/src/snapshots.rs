//! The controller's calls for snapshots. A snapshot outlives its volume, which waits in the trash for it.

use std::collections::BTreeMap;
use std::fmt::Display;

use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::{self as api, FoundVolume, TakeSnapshot};

use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, is_group_snapshot, local_id, no_volume, required, stored_name};
use super::parameters;
use crate::protocol::messages::{CreateSnapshot, CreatedSnapshot, Snapshot, Timestamp};
use crate::protocol::status::{Code, Status};

pub async fn create(cluster: &Cluster, request: CreateSnapshot) -> Result<CreatedSnapshot, Status> {
    let name = stored_name(&request.name)?;
    let volume = &VolumeId::required(required("source_volume_id", &request.source_volume_id)?)?;
    require_no_parameters(&request.parameters)?;
    let named = |found: FoundVolume| found.snapshots.into_iter().find(|snapshot| snapshot.name == name);
    let source = cluster.find(volume).await?.ok_or_else(|| no_volume(volume))?;
    let snapshot = match named(source.clone()) {
        Some(snapshot) => snapshot,
        None if source.in_trash => return Err(no_volume(volume)),
        None => {
            match cluster
                .call(&TakeSnapshot { name: source.volume.name.clone(), snapshot: name.clone(), unique: true })
                .await
            {
                Ok(snapshot) => snapshot,
                // An earlier request, from a driver that was killed, may have taken the snapshot already.
                Err(status) => cluster.find(volume).await?.and_then(named).ok_or(status)?,
            }
        }
    };
    Ok(CreatedSnapshot {
        snapshot: Some(Snapshot { source_volume_id: volume.to_string(), ..describe(&source, &snapshot)? }),
    })
}

pub fn describe(volume: &FoundVolume, snapshot: &api::Snapshot) -> Result<Snapshot, Status> {
    Ok(Snapshot {
        size_bytes: snapshot.size as i64,
        snapshot_id: SnapshotId::of(volume, snapshot)?.to_string(),
        source_volume_id: VolumeId::of(volume)?.to_string(),
        creation_time: Some(timestamp(snapshot.created_ms)),
        ready_to_use: true,
        group_snapshot_id: if is_group_snapshot(&snapshot.name) { snapshot.name.clone() } else { String::new() },
    })
}

pub fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp { seconds: (unix_ms / 1000) as i64, nanos: (unix_ms % 1000 * 1_000_000) as i32 }
}

pub fn require_no_parameters(given: &BTreeMap<String, String>) -> Result<(), Status> {
    match parameters::own(given).next() {
        Some((name, _)) => {
            Err(Code::InvalidArgument.because(format!("parameter {name:.100}: snapshots have no parameters")))
        }
        None => Ok(()),
    }
}

pub async fn delete(cluster: &Cluster, id: &str) -> Result<(), Status> {
    let Some(id) = &SnapshotId::parse(required("snapshot_id", id)?) else { return Ok(()) };
    match find(cluster, id).await? {
        Some((_, snapshot)) if is_group_snapshot(&snapshot.name) => {
            Err(Code::InvalidArgument
                .because(format!("it is a part of the group snapshot {}; delete that", snapshot.name)))
        }
        Some((volume, snapshot)) => delete_named(cluster, &volume, &snapshot.name).await,
        None => Ok(()),
    }
}

/// Deletes the snapshot with this name. Succeeds also if there is no such snapshot.
pub async fn delete_named(cluster: &Cluster, volume: &FoundVolume, name: &str) -> Result<(), Status> {
    let has_it = |found: &FoundVolume| found.snapshots.iter().any(|one| one.name == name);
    if !has_it(volume) {
        return Ok(());
    }
    match cluster.delete(DeleteVolume { name: format!("{}@{name}", local_id(volume)), ..DeleteVolume::default() }).await
    {
        Err(status) if cluster.named(&local_id(volume)).await?.as_ref().is_some_and(has_it) => Err(status),
        _ => Ok(()),
    }
}

pub async fn find(cluster: &Cluster, id: &SnapshotId) -> Result<Option<(FoundVolume, api::Snapshot)>, Status> {
    let Some(mut volume) = cluster.find(&id.volume).await? else { return Ok(None) };
    // A volume that was restored here has taken the id over, but the snapshots are with the old one in the trash.
    let request = id.volume.request();
    if request.cluster.as_ref() == Some(&volume.cluster) && request.name != local_id(&volume) {
        volume = cluster.named(&request.name).await?.unwrap_or(volume);
    }
    let snapshot = volume.snapshots.iter().find(|snapshot| id.names(&volume, snapshot)).cloned();
    Ok(snapshot.map(|snapshot| (volume, snapshot)))
}

pub fn not_found(id: impl Display) -> Status {
    Code::NotFound.because(format!("there is no snapshot {id:.200}"))
}
