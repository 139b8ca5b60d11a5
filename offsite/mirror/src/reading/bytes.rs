//! The bytes of a snapshot, as they are stored.

use std::collections::VecDeque;

use bytes::Bytes;
use client::volume::{SnapshotId, StoredBytes, VolumeError};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::content::Source;
use proto::site::query::AskMaps;
use proto::site::questions;
use proto::tree::query::FileMap;
use types::ids::{BucketId, DatasetId, Partition, VolumeId};

use crate::context::SiteContext;
use crate::error::{Result, SiteError};

/// Reads under way at once for one caller.
const READS_AT_ONCE: usize = 16;
/// How often a read is tried, since compaction may move bytes between the lookup of their map and the read.
const ATTEMPTS: usize = 3;

pub async fn open_volume(context: &SiteContext, volume: VolumeId, number: u64) -> Result<StoredBytes> {
    match StoredBytes::of_snapshot(&context.volumes, SnapshotId { volume, number }).await {
        Err(VolumeError::NotFound(_)) => Err(SiteError::SnapshotGone),
        opened => Ok(opened?),
    }
}

/// Reads the given ranges of a volume and concatenates them.
pub async fn of_volume(volume: &StoredBytes, sources: &[Source]) -> Result<Bytes> {
    let reads = stream::iter(sources).map(|source| volume.read(source.offset, source.len)).buffered(READS_AT_ONCE);
    Ok(joined(reads.try_collect().await.map_err(|error: VolumeError| SiteError::Unreadable(error.to_string()))?))
}

/// An internal snapshot of a bucket or tree.
#[derive(Clone, Copy)]
pub enum BucketSnapshot {
    OfDataset { dataset: DatasetId, local: u64 },
    OfBackup { bucket: BucketId, tick: u64 },
}

/// Reads the given ranges of a bucket's blobs and files and concatenates them. A hole in a file reads as zeroes.
pub async fn of_bucket(context: &SiteContext, snapshot: BucketSnapshot, sources: &[Source]) -> Result<Bytes> {
    let mut attempts = 1;
    loop {
        match read_once(context, snapshot, sources).await {
            Err(SiteError::Unreadable(_)) if attempts < ATTEMPTS => attempts += 1,
            result => return result,
        }
    }
}

/// Fetches the extent maps of a prefix of `sources`, at least of the first one.
pub async fn maps(context: &SiteContext, snapshot: BucketSnapshot, sources: Vec<Source>) -> Result<Vec<FileMap>> {
    maps_and_partition(context, snapshot, sources).await.map(|(maps, _)| maps)
}

async fn maps_and_partition(
    context: &SiteContext,
    snapshot: BucketSnapshot,
    sources: Vec<Source>,
) -> Result<(Vec<FileMap>, Partition)> {
    let ask = match snapshot {
        BucketSnapshot::OfDataset { dataset, local } => {
            AskMaps { dataset: dataset.0, snapshot: local, sources, bucket: 0 }
        }
        BucketSnapshot::OfBackup { bucket, tick } => AskMaps { dataset: 0, snapshot: tick, sources, bucket: bucket.0 },
    };
    let view = context.meta.ask(questions::Maps(ask)).await?;
    context.objects.blobs().reader().learn(view.chunks);
    if view.maps.is_empty() { Err(SiteError::SnapshotGone) } else { Ok((view.maps, Partition(view.partition as u16))) }
}

async fn read_once(context: &SiteContext, snapshot: BucketSnapshot, sources: &[Source]) -> Result<Bytes> {
    let mut left = VecDeque::from(sources.to_vec());
    let mut parts = Vec::new();
    while !left.is_empty() {
        let mut found = Vec::new();
        let (maps, partition) = maps_and_partition(context, snapshot, left.iter().copied().collect()).await?;
        for map in maps {
            let Some(source) = left.pop_front() else { break };
            if source.blob != 0 && map.spans.iter().map(|span| span.piece.len).sum::<u64>() != source.len {
                // It lies in a remote, or is missing.
                found.push((source, None));
                continue;
            }
            let rest = Source { offset: map.end, len: source.offset + source.len - map.end, ..source };
            found.push((source, Some(map)));
            if rest.len > 0 {
                left.push_front(rest);
                break;
            }
        }
        let reads = stream::iter(&found)
            .map(async |(source, map)| match map {
                Some(map) => context.objects.blobs().read_map(source.offset, map).await,
                None => {
                    context
                        .objects
                        .blobs()
                        .read_blob(partition, source.blob, source.offset..source.offset + source.len)
                        .await
                }
            })
            .buffered(READS_AT_ONCE);
        parts.extend(reads.try_collect::<Vec<Bytes>>().await?);
    }
    Ok(joined(parts))
}

fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() }
}
