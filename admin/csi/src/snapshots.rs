//! The controller's calls for snapshots. A snapshot outlives its volume, which waits in the trash for it.

use std::fmt::Display;

use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::{self as api, FoundVolume, TakeSnapshot};

use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, no_volume, required, stored_name};
use super::parameters;
use crate::protocol::messages::{CreateSnapshot, CreatedSnapshot, Snapshot, Timestamp};
use crate::protocol::status::{Code, Status};

pub async fn create(cluster: &Cluster, request: CreateSnapshot) -> Result<CreatedSnapshot, Status> {
    let name = stored_name(&request.name)?;
    let volume = &VolumeId::required(required("source_volume_id", &request.source_volume_id)?)?;
    if let Some((name, _)) = parameters::own(&request.parameters).next() {
        return Err(Code::InvalidArgument.because(format!("parameter {name:.100}: snapshots have no parameters")));
    }
    let named = |found: FoundVolume| found.snapshots.into_iter().find(|snapshot| snapshot.name == name);
    let source = cluster.find(volume).await?.ok_or_else(|| no_volume(volume))?;
    let snapshot = match named(source.clone()) {
        Some(snapshot) => snapshot,
        None if source.in_trash => return Err(no_volume(volume)),
        None => {
            match cluster.call(&TakeSnapshot { name: source.volume.name, snapshot: name.clone(), unique: true }).await {
                Ok(snapshot) => snapshot,
                // An earlier request, from a driver that was killed, may have taken the snapshot already.
                Err(status) => cluster.find(volume).await?.and_then(named).ok_or(status)?,
            }
        }
    };
    let seconds = (snapshot.created_ms / 1000) as i64;
    let nanos = (snapshot.created_ms % 1000 * 1_000_000) as i32;
    let snapshot = Snapshot {
        size_bytes: snapshot.size as i64,
        snapshot_id: SnapshotId { volume: volume.clone(), number: snapshot.number.unwrap_or_default() }.to_string(),
        source_volume_id: volume.to_string(),
        creation_time: Some(Timestamp { seconds, nanos }),
        ready_to_use: true,
    };
    Ok(CreatedSnapshot { snapshot: Some(snapshot) })
}

pub async fn delete(cluster: &Cluster, id: &str) -> Result<(), Status> {
    let Some(id) = &SnapshotId::parse(required("snapshot_id", id)?) else { return Ok(()) };
    match find(cluster, id).await? {
        Some((_, snapshot)) => delete_named(cluster, &id.volume, &snapshot.name).await,
        None => Ok(()),
    }
}

/// Deletes the snapshot with this name. Succeeds also if there is no such snapshot.
pub async fn delete_named(cluster: &Cluster, volume: &VolumeId, name: &str) -> Result<(), Status> {
    let request = DeleteVolume { name: format!("{}@{name}", volume.in_cluster()), ..DeleteVolume::default() };
    let is_there = async || {
        Ok::<_, Status>(
            cluster.find(volume).await?.is_some_and(|found| found.snapshots.iter().any(|one| one.name == name)),
        )
    };
    if !is_there().await? {
        return Ok(());
    }
    match cluster.delete(request).await {
        Err(status) if is_there().await? => Err(status),
        _ => Ok(()),
    }
}

pub async fn find(cluster: &Cluster, id: &SnapshotId) -> Result<Option<(FoundVolume, api::Snapshot)>, Status> {
    let Some(volume) = cluster.find(&id.volume).await? else { return Ok(None) };
    let snapshot = volume.snapshots.iter().find(|snapshot| snapshot.number == Some(id.number)).cloned();
    Ok(snapshot.map(|snapshot| (volume, snapshot)))
}

pub fn not_found(id: impl Display) -> Status {
    Code::NotFound.because(format!("there is no snapshot {id:.200}"))
}
