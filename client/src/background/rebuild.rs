//! Moves: repair, drain, spread and rebalance. The new shards are copied or rebuilt from the others, sealed, and read back.

use bytes::Bytes;
use proto::meta::{ChunkEntry, FinishMove};
use proto::rows::{ChunkRow, ShardRow};
use types::checksum::crc64;
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use super::throttle::{OrderingGate, STEP, Throttle};
use super::transcode::Transcoder;
use crate::chunk::layout::ColumnRun;
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::meta::MetaClient;

/// Carries out the move that is pending for a chunk; returns whether it can be committed.
pub(super) async fn execute_move(transcoder: &Transcoder, entry: ChunkEntry) -> FinishMove {
    let chunk = ChunkId(entry.chunk);
    let pending = entry.row.pending_move.clone().unwrap_or_default();
    let Transcoder { meta, throttle, reader, .. } = transcoder;
    if pending.target_redundancy.is_some() {
        let done = transcoder.transcode(chunk, &entry.row, &pending).await;
        match &done {
            Ok(()) => meta.platform().cover("chunk is transcoded"),
            Err(why) => tracing::warn!(%chunk, %why, "chunk could not be transcoded"),
        }
        return FinishMove { chunk: entry.chunk, id: pending.id, commit: done.is_ok() };
    }
    let mut finish = FinishMove { chunk: entry.chunk, id: pending.id, commit: true };
    for shard in &pending.shards {
        if let Err(why) = rebuild_shard(meta, throttle, reader, chunk, &entry.row, *shard).await {
            tracing::warn!(%chunk, index = shard.index, %why, "shard could not be rebuilt");
            finish.commit = false;
            break;
        }
        meta.platform().cover("shard is rebuilt");
    }
    finish
}

async fn rebuild_shard(
    meta: &MetaClient,
    throttle: &Throttle,
    reader: &ChunkReader,
    chunk: ChunkId,
    row: &ChunkRow,
    target: ShardRow,
) -> Result<(), String> {
    let epoch = row.epoch;
    let len = row.sealed_len;
    let shards = &throttle.shards;
    let gate = &OrderingGate::default();
    if len == 0 {
        // An empty shard is created by its fence; a seal needs it to exist.
        return Err("chunk is empty".into());
    }
    let rebuild = |at, upto| async move {
        let bytes = source(shards, meta, reader, chunk, row, target.index, at, upto).await?;
        let sum = crc64(&bytes);
        gate.wait(at, upto).await;
        let request = meta.peers().new_request();
        shards.append(chunk.0, target, epoch, at, bytes, false, request).await.map_err(|error| error.to_string())?;
        Ok(sum)
    };
    let sums = throttle.run(len, STEP, rebuild).await?;
    let request = meta.peers().new_request();
    let sealed = shards.seal(chunk.0, target, epoch, len, request).await.map_err(|error| error.to_string())?;
    if sealed.len != len || !sealed.sealed {
        return Err("target sealed at another length".into());
    }
    // The old shard is deleted once this one is reported, so first verify it by reading it from the device.
    let sums = &sums;
    let read_back = |at, upto| async move {
        let request = meta.peers().new_request();
        let read = shards.read(chunk.0, target, at, (upto - at) as u32, request).await;
        let sum = crc64(&read.map_err(|error| error.to_string())?);
        if sums.get((at / STEP) as usize) == Some(&sum) {
            Ok(())
        } else {
            Err(format!("shard reads back other bytes at {at}"))
        }
    };
    throttle.run(len, STEP, read_back).await?;
    Ok(())
}

/// Reads a part of shard `index`, from the shard that is being replaced if that is readable, and otherwise from the
/// other shards.
#[expect(clippy::too_many_arguments, reason = "where from, which part")]
async fn source(
    shards: &Shards,
    meta: &MetaClient,
    reader: &ChunkReader,
    chunk: ChunkId,
    row: &ChunkRow,
    index: u32,
    start: u64,
    end: u64,
) -> Result<Bytes, String> {
    let is_copies = match row.redundancy.policy() {
        Some(policy) => matches!(policy, Redundancy::Copies(_)),
        None => return Err("chunk without a policy".into()),
    };
    let mut last = "no shard is left".to_owned();
    let mut direct: Vec<ShardRow> =
        row.shards.iter().filter(|shard| is_copies || shard.index == index).copied().collect();
    // Try healthy shards first. A shard that is marked bad may still be used, because every read is verified.
    direct.sort_by_key(|shard| (shard.bad, shards.disks().is_suspect(shard.disk)));
    for shard in direct {
        let request = meta.peers().new_request();
        match shards.read(chunk.0, shard, start, (end - start) as u32, request).await {
            Ok(bytes) => return Ok(bytes),
            Err(error) => last = error.to_string(),
        }
    }
    match row.redundancy.policy() {
        Some(Redundancy::Erasure { data, parity }) => {
            let run = ColumnRun { column: index as usize, start, end };
            reader.rebuild(chunk, row, (data, parity), run, &[]).await
        }
        _ => Err(last),
    }
}
