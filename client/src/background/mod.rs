//! The background executor: runs the jobs that the metaserver plans and leases.
//!
//! It runs beside every chunkserver. A repair reads what is left, rebuilds the missing shards on their new placements,
//! seals them there, reads them back and reports; the move is committed in Raft or it never happened, and a crash in
//! the middle leaves placements that the metaserver deletes. A transcode (`transcode`) does the same with all shards of
//! a chunk. A compaction (`compact`) moves the live bytes out of a mostly dead chunk. Bytes flow as fast as the disks
//! allow, but yield to client traffic (`throttle`).

mod compact;
mod throttle;
mod transcode;

use std::time::Duration;

use bytes::Bytes;
use platform::worker::{Next, Worker};
use proto::meta::{ChunkEntry, FinishMove};
use proto::plans::LiveExtent;
use proto::rows::{ChunkRow, ShardRow};
use types::checksum::crc64;
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use self::compact::Compactor;
use self::throttle::{OrderingGate, STEP, Throttle};
use self::transcode::Transcoder;
use crate::chunk::layout::ColumnRun;
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::chunk::writer::ChunkWriter;
use crate::meta::MetaClient;
use crate::redundancy;

/// Pause when there is nothing to do.
const IDLE: Duration = Duration::from_secs(1);

/// Starts the executor as a worker of this process.
pub fn start(meta: &MetaClient, shards: Shards) {
    let (clock, shards) = (meta.platform().clock().clone(), shards.in_background());
    let writer = ChunkWriter::from_reserve(meta.clone(), shards.clone());
    let reader = ChunkReader::new(meta.clone(), shards.clone(), writer.clone(), 0);
    follow_policy(meta, writer.clone());
    let throttle = Throttle { clock, shards };
    let compactor =
        Compactor { meta: meta.clone(), reader: reader.clone(), writer: writer.clone(), throttle: throttle.clone() };
    let transcoder = Transcoder { meta: meta.clone(), throttle, reader, writer };
    let executor =
        Executor { meta: meta.clone(), compactor, transcoder, moved: None, compacted: None, succeeded: 0, failed: 0 };
    meta.platform().spawn_worker(executor).detach();
}

/// Leases and runs one job per step.
struct Executor {
    meta: MetaClient,
    compactor: Compactor,
    transcoder: Transcoder,
    /// The last move or compaction, to be reported with the next request for a lease.
    moved: Option<FinishMove>,
    compacted: Option<u64>,
    succeeded: u64,
    failed: u64,
}

impl Worker for Executor {
    fn name(&self) -> String {
        "chunk-jobs".into()
    }

    fn state(&self) -> String {
        format!("{} jobs done, {} failed", self.succeeded, self.failed)
    }

    async fn step(&mut self) -> Next {
        let job = match self.meta.lease_job(self.moved.take(), self.compacted.take()).await {
            Ok(job) => job,
            Err(error) => {
                tracing::debug!(%error, "no job could be leased");
                return Next::After(IDLE);
            }
        };
        let Some(entry) = job.chunk else { return Next::After(IDLE) };
        let succeeded = match entry.row.pending_move {
            Some(_) => self.moved.insert(execute_move(&self.transcoder, entry).await).commit,
            None => self.compact(&entry, &job.live).await,
        };
        if succeeded {
            self.succeeded += 1;
            Next::Now
        } else {
            self.failed += 1;
            // The same job would be leased at once and fail again.
            Next::After(IDLE)
        }
    }
}

impl Executor {
    /// Returns whether the compaction succeeded.
    async fn compact(&mut self, entry: &ChunkEntry, live: &[LiveExtent]) -> bool {
        match self.compactor.compact(entry, live).await {
            Ok(moved) => {
                tracing::info!(chunk = %ChunkId(entry.chunk), moved, "live bytes of a chunk were moved");
                // If nothing moved, do not report it, or the same job would be leased again at once.
                self.compacted = (moved > 0).then_some(entry.chunk);
                true
            }
            Err(why) => {
                tracing::warn!(chunk = %ChunkId(entry.chunk), %why, "chunk could not be compacted");
                false
            }
        }
    }
}

/// Compaction writes chunks of any policy, so those of other policies are released only when the cluster's changes.
fn follow_policy(meta: &MetaClient, writer: ChunkWriter) {
    let mut known = None;
    redundancy::follow(meta, "compaction-redundancy", move |policy| {
        if known.replace(policy) != Some(policy) {
            writer.keep_only(policy);
        }
    });
}

/// Carries out the move that is pending for a chunk; returns whether it can be committed.
async fn execute_move(transcoder: &Transcoder, entry: ChunkEntry) -> FinishMove {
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
    let (epoch, len, shards, gate) = (row.epoch, row.sealed_len, &throttle.shards, &OrderingGate::default());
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

/// A part of shard `index`: from the shard that is to be replaced if it has it, else from the others.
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
    // Good ones first; every read is verified, so what a bad one gives is right.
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
