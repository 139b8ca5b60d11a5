//! Volumes by their numbers, as provisioners name them. All of it needs feature level 19.

use async_recursion::async_recursion as boxed;
use proto::ask;
use proto::keys::partition_of;
use proto::operations::Body;
use proto::query::AskBucket;
use proto::volume::{AskNumbered, DeleteSnapshot, Format, NoteClaim, NoteFormat, VolumeRow};
use types::ids::VolumeId;

use crate::meta::MetaClient;
use crate::volume::convert::meta_error;
use crate::volume::error::VolumeError;

/// A volume, which may be in the trash.
pub struct NumberedVolume {
    pub row: VolumeRow,
    pub is_in_trash: bool,
}

#[boxed(?Send)]
pub async fn numbered(meta: &MetaClient, volume: VolumeId) -> Result<Option<NumberedVolume>, VolumeError> {
    let mut found = meta.query(ask::NumberedVolume(AskNumbered { volume: volume.0 })).await.map_err(meta_error)?;
    let trashed = found.trashed_volumes.pop().map(|row| NumberedVolume { row: row.volume, is_in_trash: true });
    Ok(found.volumes.pop().map(|row| NumberedVolume { row, is_in_trash: false }).or(trashed))
}

/// The volumes of all accounts that have a snapshot of this name.
#[boxed(?Send)]
pub async fn with_snapshot(meta: &MetaClient, snapshot: &str) -> Result<Vec<u64>, VolumeError> {
    meta.query(ask::SnapshotsNamed(AskBucket { name: snapshot.into() })).await.map_err(meta_error)
}

/// Records how far the formatting of a provisioned volume has progressed.
///
/// Fails with `Busy` if the volume was not made by a provisioner, or if a later state is already recorded.
#[boxed(?Send)]
pub async fn note_format(meta: &MetaClient, volume: VolumeId, format: Format) -> Result<VolumeRow, VolumeError> {
    let body = Body::NoteFormat(NoteFormat { volume: volume.0, format: format.into() });
    let outcome = meta.command(partition_of(volume), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("a format was noted, but the reply has no row".into()))
}

#[boxed(?Send)]
pub async fn delete_snapshot_in_trash(meta: &MetaClient, volume: VolumeId, snapshot: &str) -> Result<(), VolumeError> {
    let body = DeleteSnapshot { name: String::new(), snapshot: snapshot.into(), trashed: volume.0 };
    meta.command(partition_of(volume), Body::DeleteSnapshot(body)).await.map(drop).map_err(meta_error)
}

/// It needs feature level 32.
#[boxed(?Send)]
pub async fn note_claim(meta: &MetaClient, claim: NoteClaim) -> Result<(), VolumeError> {
    meta.command(partition_of(claim.volume), Body::NoteClaim(claim)).await.map(drop).map_err(meta_error)
}
