//! Volume operations that touch only metadata: create, list, grow, clone, rename, delete.

pub(super) mod numbered;
pub(super) mod pages;
pub(super) mod trash;

use async_recursion::async_recursion as boxed;
use crypto::suite::Suite;
use proto::keys::partition_of;
use proto::operations::Body;
use proto::query::AskBucket;
use proto::rows::RedundancyRow;
use proto::volume::{
    AskSnapshots, AskVolumeChunks, AskVolumes, AskWatch, CloneVolume, CreateVolume, DeleteSnapshot, DeleteVolume,
    Encryption, FlattenVolume, Provisioning, Qos, RenameVolume, ResizeVolume, SetQos, SnapshotRow, VolumeChunk,
    VolumeRow, WantSnapshot,
};
use proto::{ask, level};
use types::ids::{Partition, VolumeId};
use types::redundancy::Redundancy;

use super::convert::meta_error;
use super::error::VolumeError;
use crate::meta::MetaClient;

pub(crate) async fn level_of(meta: &MetaClient) -> Result<u64, VolumeError> {
    let cluster = meta.query(ask::Cluster).await.map_err(meta_error)?;
    let level = cluster.map_or(0, |row| row.feature_level);
    meta.hear_level(level);
    Ok(level)
}

/// What a new volume may have beside its size and redundancy.
#[derive(Default)]
pub struct VolumeOptions {
    pub cipher: Option<Suite>,
    pub provisioning: Option<Provisioning>,
    /// Its chunks are never compressed.
    pub stays_plain: bool,
}

/// Makes a volume that reads as zeroes, encrypted by a key of its own if a cipher is given.
///
/// Fails if the name is taken or invalid, or if the size is invalid. An encrypted volume also fails if the cluster has
/// no root key or its feature level is too low.
#[boxed(?Send)]
pub async fn create(
    meta: &MetaClient,
    name: &str,
    size: u64,
    redundancy: Redundancy,
    partition: Partition,
    options: VolumeOptions,
) -> Result<VolumeRow, VolumeError> {
    let VolumeOptions { cipher, provisioning, stays_plain } = options;
    // A leader of an older version would drop the wish.
    if stays_plain && level_of(meta).await? < level::COMPRESSION {
        return Err(VolumeError::Refused(
            "the cluster is of a feature level without compression: bixi cluster finalize".into(),
        ));
    }
    if cipher.is_some() {
        // Check the level here, because a leader of an older version would silently create an unencrypted volume.
        if level_of(meta).await? < level::ENCRYPTION {
            let text = "the cluster is of a feature level without encryption: bixi cluster finalize";
            return Err(VolumeError::Refused(text.into()));
        }
    }
    let encryption = cipher.map(|suite| Encryption { suite: suite.number(), ..Encryption::default() });
    let body = CreateVolume {
        name: name.into(),
        size,
        redundancy: RedundancyRow::from(redundancy),
        encryption,
        provisioning,
        stays_plain,
    };
    let outcome = meta.command(partition, Body::CreateVolume(body)).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a volume was made, but the reply has no row".into()))
}

/// All volumes, by name.
#[boxed(?Send)]
pub async fn list(meta: &MetaClient) -> Result<Vec<VolumeRow>, VolumeError> {
    meta.query(ask::Volumes(AskVolumes::default())).await.map_err(meta_error)
}

/// Looks up a volume by name.
///
/// # Errors No such volume, no leader in time.
#[boxed(?Send)]
pub async fn named(meta: &MetaClient, name: &str) -> Result<VolumeRow, VolumeError> {
    let volumes = meta.query(ask::Volume(AskBucket { name: name.into() })).await.map_err(meta_error)?;
    volumes.into_iter().next().ok_or_else(|| VolumeError::no_volume(name))
}

/// A revision that no volume row has, so a watch for changes since it returns at once.
pub const NO_REVISION: u64 = u64::MAX;

/// Like [`named`], with the paths of the volume's NVMe and iSCSI hosts.
#[boxed(?Send)]
pub async fn named_with_paths(meta: &MetaClient, name: &str) -> Result<VolumeRow, VolumeError> {
    let watch = ask::WatchVolume(AskWatch { name: name.into(), revision: NO_REVISION, progress: None });
    meta.query(watch).await.map_err(meta_error)?.pop().ok_or_else(|| VolumeError::no_volume(name))
}

/// Permanently deletes a detached volume; its space is reclaimed in the background.
///
/// Fails if the volume is attached or does not exist.
#[boxed(?Send)]
pub async fn delete(meta: &MetaClient, name: &str) -> Result<(), VolumeError> {
    let row = named(meta, name).await?;
    let body = Body::DeleteVolume(DeleteVolume { name: name.into() });
    meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    Ok(())
}

/// Makes a volume larger. Its owner sees the new size a moment later.
///
/// Fails if `size` is below the current size, or if there is no such volume.
pub(crate) async fn grow(meta: &MetaClient, name: &str, size: u64) -> Result<VolumeRow, VolumeError> {
    let row = named(meta, name).await?;
    let body = Body::ResizeVolume(ResizeVolume { name: name.into(), size, epoch: 0 });
    let outcome = meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a volume was resized, but the reply has no row".into()))
}

/// Creates a clone: a volume that starts with the contents of a snapshot. A size of 0 means the snapshot's size, and
/// without a redundancy it gets that of the source volume.
///
/// Fails if the name is taken, if there is no such snapshot, or if the size is below the snapshot's.
#[boxed(?Send)]
pub async fn clone(
    meta: &MetaClient,
    from: &str,
    snapshot: &str,
    name: &str,
    size: u64,
    redundancy: Option<Redundancy>,
) -> Result<VolumeRow, VolumeError> {
    let parent = named(meta, from).await?;
    let redundancy = redundancy.map(RedundancyRow::from);
    let body = CloneVolume {
        from: from.into(),
        snapshot: snapshot.into(),
        name: name.into(),
        size,
        redundancy,
        ..CloneVolume::default()
    };
    clone_of(meta, parent.id, body).await
}

/// Like [`clone`], but takes the source volume by number and the complete clone command.
#[boxed(?Send)]
pub async fn clone_of(meta: &MetaClient, source: u64, body: CloneVolume) -> Result<VolumeRow, VolumeError> {
    let outcome = meta.command(partition_of(source), Body::CloneVolume(body)).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a volume was cloned, but the reply has no row".into()))
}

/// Requests that a clone be flattened, or with `stop` cancels that. The owner then copies the data that the clone
/// shares with its base snapshot, which makes the clone independent.
///
/// # Errors
/// No such volume, or it is not a clone.
#[boxed(?Send)]
pub async fn flatten(meta: &MetaClient, name: &str, stop: bool) -> Result<VolumeRow, VolumeError> {
    let row = named(meta, name).await?;
    let body = Body::FlattenVolume(FlattenVolume { name: name.into(), stop });
    let outcome = meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a clone is flattened, but the reply has no row".into()))
}

/// Renames a detached volume.
///
/// Fails if the volume is attached, or if the new name is taken or invalid.
#[boxed(?Send)]
pub async fn rename(meta: &MetaClient, name: &str, to: &str) -> Result<(), VolumeError> {
    let row = named(meta, name).await?;
    let body = Body::RenameVolume(RenameVolume { name: name.into(), to: to.into() });
    meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    Ok(())
}

/// Sets a volume's rate limits; its owner applies them a moment later.
///
/// # Errors No such volume or snapshot.
#[boxed(?Send)]
pub async fn set_qos(meta: &MetaClient, name: &str, qos: Option<Qos>) -> Result<VolumeRow, VolumeError> {
    change_qos(meta, SetQos { name: name.into(), qos, keeps_ceiling: false }).await
}

/// Fails with `Busy` if it is to keep a ceiling that does not allow the limits.
#[boxed(?Send)]
pub async fn change_qos(meta: &MetaClient, change: SetQos) -> Result<VolumeRow, VolumeError> {
    let row = named(meta, &change.name).await?;
    let body = Body::SetQos(change);
    let outcome = meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("limits were set, but the reply has no row".into()))
}

/// Deletes a snapshot; space that only it held is reclaimed in the background.
///
/// # Errors No such volume or snapshot.
#[boxed(?Send)]
pub async fn delete_snapshot(meta: &MetaClient, name: &str, snapshot: &str) -> Result<(), VolumeError> {
    let row = named(meta, name).await?;
    let body = Body::DeleteSnapshot(DeleteSnapshot { name: name.into(), snapshot: snapshot.into(), trashed: 0 });
    meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
    Ok(())
}

/// Asks the owner of a volume for a snapshot, or withdraws that. Returns the volume's row.
pub(crate) async fn want_snapshot(
    meta: &MetaClient,
    volume: VolumeId,
    name: &str,
    snapshot: &str,
    withdraw: bool,
) -> Result<VolumeRow, VolumeError> {
    let body = Body::WantSnapshot(WantSnapshot { name: name.into(), snapshot: snapshot.into(), withdraw });
    let outcome = meta.command(partition_of(volume), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a snapshot is wanted, but the reply has no row".into()))
}

/// The snapshots of a volume, by number; also hidden ones, which only clones need.
#[boxed(?Send)]
pub async fn snapshots(meta: &MetaClient, volume: VolumeId) -> Result<Vec<SnapshotRow>, VolumeError> {
    let mut all: Vec<SnapshotRow> = Vec::new();
    let mut after: u64 = 0;
    loop {
        let page = meta.query(ask::Snapshots(AskSnapshots { volume: volume.0, after })).await.map_err(meta_error)?;
        let Some(last) = page.last() else { return Ok(all) };
        after = last.number;
        all.extend(page);
    }
}

/// Looks up a snapshot by name.
pub(crate) async fn snapshot_named(
    meta: &MetaClient,
    volume: &VolumeRow,
    name: &str,
) -> Result<Option<SnapshotRow>, VolumeError> {
    let all = snapshots(meta, volume.id()).await?;
    Ok(all.into_iter().find(|snapshot| !snapshot.hidden && snapshot.name == name))
}

/// Looks up a snapshot by number.
pub(crate) async fn snapshot_numbered(
    meta: &MetaClient,
    volume: VolumeId,
    number: u64,
) -> Result<Option<SnapshotRow>, VolumeError> {
    let ask = AskSnapshots { volume: volume.0, after: number.saturating_sub(1) };
    let page = meta.query(ask::Snapshots(ask)).await.map_err(meta_error)?;
    Ok(page.into_iter().next().filter(|snapshot| snapshot.number == number))
}

/// The chunks of a volume's journal, in its order.
#[boxed(?Send)]
pub async fn chunks(meta: &MetaClient, volume: VolumeId) -> Result<Vec<VolumeChunk>, VolumeError> {
    let mut all = Vec::new();
    let mut after = 0;
    loop {
        let page =
            meta.query(ask::VolumeChunks(AskVolumeChunks { volume: volume.0, after })).await.map_err(meta_error)?;
        let Some(last) = page.last() else { break };
        after = last.chunk;
        all.extend(page);
    }
    all.sort_by_key(|chunk| chunk.row.order);
    Ok(all)
}
