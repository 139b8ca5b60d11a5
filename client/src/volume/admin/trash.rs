//! Volumes in the trash: moved there whole, restored or purged. They cannot be attached, and take space until their
//! retention ends.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use proto::keys::partition_of;
use proto::operations::Body;
use proto::trash::{GiveUpVolume, RestoreVolume, TrashVolume, TrashedVolumeRow};
use proto::volume::VolumeRow;
use proto::{ask, level};
use types::ids::VolumeId;

use super::{level_of, named};
use crate::meta::MetaClient;
use crate::volume::convert::meta_error;
use crate::volume::error::VolumeError;

/// Whether the cluster has a trash for volumes: those of earlier feature levels have none.
#[boxed(?Send)]
pub async fn has_trash(meta: &MetaClient) -> Result<bool, VolumeError> {
    Ok(level_of(meta).await? >= level::VOLUME_TRASH)
}

/// Moves a detached volume to the trash, where it is kept for `keep`. Its name is free at once.
///
/// Fails if the volume is attached or does not exist, or if the cluster has no trash for volumes.
#[boxed(?Send)]
pub async fn discard(meta: &MetaClient, name: &str, keep: Duration) -> Result<TrashedVolumeRow, VolumeError> {
    put_in(meta, request(name, keep)).await
}

/// Like [`discard`], but the volume also stays in the trash for as long as it has snapshots.
#[boxed(?Send)]
pub async fn discard_keeping_snapshots(
    meta: &MetaClient,
    name: &str,
    keep: Duration,
) -> Result<TrashedVolumeRow, VolumeError> {
    put_in(meta, TrashVolume { is_kept_for_snapshots: true, ..request(name, keep) }).await
}

fn request(name: &str, keep: Duration) -> TrashVolume {
    let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
    TrashVolume { name: name.into(), keep_ms, is_kept_for_snapshots: false }
}

async fn put_in(meta: &MetaClient, body: TrashVolume) -> Result<TrashedVolumeRow, VolumeError> {
    let row = named(meta, &body.name).await?;
    let outcome = meta.command(partition_of(row.id), Body::TrashVolume(body)).await.map_err(meta_error)?;
    outcome
        .trashed_volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a volume is in the trash, but the reply has no row".into()))
}

/// The volumes in the trash, by number.
#[boxed(?Send)]
pub async fn discarded(meta: &MetaClient) -> Result<Vec<TrashedVolumeRow>, VolumeError> {
    meta.query(ask::TrashedVolumes).await.map_err(meta_error)
}

/// Takes a volume out of the trash, as it was, under the name it had or another one.
///
/// # Errors It is not in the trash, the name is taken or invalid.
#[boxed(?Send)]
pub async fn restore(meta: &MetaClient, volume: VolumeId, name: Option<&str>) -> Result<VolumeRow, VolumeError> {
    let body = Body::RestoreVolume(RestoreVolume { volume: volume.0, name: name.unwrap_or_default().into() });
    let outcome = meta.command(partition_of(volume), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a volume was restored, but the reply has no row".into()))
}

/// Permanently deletes a volume in the trash; its space is reclaimed in the background.
///
/// # Errors
/// It is not in the trash.
#[boxed(?Send)]
pub async fn purge(meta: &MetaClient, volume: VolumeId) -> Result<(), VolumeError> {
    let body = Body::GiveUpVolume(GiveUpVolume { volume: volume.0, only_if_due: false });
    meta.command(partition_of(volume), body).await.map_err(meta_error)?;
    Ok(())
}
