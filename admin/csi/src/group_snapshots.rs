//! Snapshots of several volumes at one instant. The members are the volumes that have a snapshot named like the group's id.

use std::collections::BTreeSet;

use admin_api::volume_claims::ListProvisioned;
use admin_api::volume_groups::TakeGroupSnapshot;
use admin_api::volumes::FoundVolume;

use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, group_snapshot, is_group_snapshot, local_id, no_volume, required};
use super::snapshots;
use crate::protocol::messages::{CreateGroupSnapshot, FoundGroupSnapshot, GroupSnapshot, NamedGroupSnapshot};
use crate::protocol::status::{Code, Status};

pub async fn create(cluster: &Cluster, request: CreateGroupSnapshot) -> Result<FoundGroupSnapshot, Status> {
    let id = &group_snapshot(required("name", &request.name)?);
    required("source_volume_ids", request.source_volume_ids.first().map_or("", String::as_str))?;
    snapshots::require_no_parameters(&request.parameters)?;
    let mut found = members(cluster, id).await?;
    let mut sources = Vec::new();
    for source in &request.source_volume_ids {
        let volume = cluster.find(&VolumeId::required(source)?).await?;
        sources.push(volume.filter(|volume| !volume.in_trash || !found.is_empty()).ok_or_else(|| no_volume(source))?);
    }
    if found.is_empty() {
        let volumes = sources.iter().map(|source| source.volume.name.clone()).collect();
        let taken = cluster
            .call(&TakeGroupSnapshot { name: String::new(), snapshot: id.clone(), dry_run: false, volumes })
            .await;
        // An earlier request, from a driver that was killed, may have taken it meanwhile.
        found = members(cluster, id).await?;
        if found.is_empty() {
            taken?;
        }
    }
    if BTreeSet::from_iter(found.iter().map(local_id)) != sources.iter().map(local_id).collect() {
        return Err(Code::AlreadyExists.because("a group snapshot of this name has other volumes"));
    }
    describe(id, &found)
}

pub async fn get(cluster: &Cluster, request: NamedGroupSnapshot) -> Result<FoundGroupSnapshot, Status> {
    let found = named_members(cluster, &request).await?;
    if found.is_empty() {
        return Err(snapshots::not_found(&request.group_snapshot_id));
    }
    if request.snapshot_ids.len() > found.len() {
        return Err(mismatch());
    }
    describe(&request.group_snapshot_id, &found)
}

/// After a crash in its middle, the request names more snapshots than are left.
pub async fn delete(cluster: &Cluster, request: NamedGroupSnapshot) -> Result<(), Status> {
    // This fails at a cluster that does not have these volumes, where an empty group would prove nothing.
    if let Some(id) = request.snapshot_ids.iter().find_map(|id| SnapshotId::parse(id)) {
        cluster.find(&id.volume).await?;
    }
    for volume in named_members(cluster, &request).await? {
        snapshots::delete_named(cluster, &volume, &request.group_snapshot_id).await?;
    }
    Ok(())
}

/// Fails if the request lists snapshots, and leaves one of the group out.
async fn named_members(cluster: &Cluster, request: &NamedGroupSnapshot) -> Result<Vec<FoundVolume>, Status> {
    let found = members(cluster, required("group_snapshot_id", &request.group_snapshot_id)?).await?;
    let listed = Vec::from_iter(request.snapshot_ids.iter().filter_map(|id| SnapshotId::parse(id)));
    let is_listed = |volume: &FoundVolume| listed.iter().any(|id| id.names(volume, &volume.snapshots[0]));
    if request.snapshot_ids.is_empty() || found.iter().all(is_listed) { Ok(found) } else { Err(mismatch()) }
}

/// Each volume comes with exactly one snapshot, that of the group. A group fits into one page.
async fn members(cluster: &Cluster, id: &str) -> Result<Vec<FoundVolume>, Status> {
    if !is_group_snapshot(id) {
        return Ok(Vec::new());
    }
    let mut volumes = cluster.call(&ListProvisioned { from: None, snapshot: Some(id.to_owned()) }).await?.volumes;
    volumes.iter_mut().for_each(|volume| volume.snapshots.retain(|snapshot| snapshot.name == id));
    volumes.retain(|volume| !volume.snapshots.is_empty());
    Ok(volumes)
}

fn describe(id: &str, members: &[FoundVolume]) -> Result<FoundGroupSnapshot, Status> {
    let snapshots = members
        .iter()
        .map(|volume| snapshots::describe(volume, &volume.snapshots[0]))
        .collect::<Result<Vec<_>, _>>()?;
    let creation_time = snapshots.first().and_then(|first| first.creation_time.clone());
    Ok(FoundGroupSnapshot {
        group_snapshot: Some(GroupSnapshot {
            group_snapshot_id: id.to_owned(),
            snapshots,
            creation_time,
            ready_to_use: true,
        }),
    })
}

fn mismatch() -> Status {
    Code::InvalidArgument.because("snapshot_ids are not the snapshots of this group")
}
