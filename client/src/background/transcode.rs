//! Transcode: a full chunk of copies becomes stripes. Its logical bytes are written in the new layout to the placements
//! of the pending move, sealed there and read back; then the move's commit exchanges layout and shards in one batch,
//! and extents stay as they are. A crash in the middle leaves placements that the metaserver deletes.

use bytes::Bytes;
use futures_util::future::try_join_all;
use platform::buffer::Buffer;
use proto::rows::{ChunkRow, MoveRow};
use types::checksum::crc64;
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use super::throttle::{OrderingGate, STEP, Throttle};
use crate::chunk::reader::{ChunkReader, READ_MAX};
use crate::chunk::writer::ChunkWriter;
use crate::meta::MetaClient;

/// Rewrites chunks with another redundancy.
pub(super) struct Transcoder {
    pub meta: MetaClient,
    pub throttle: Throttle,
    pub reader: ChunkReader,
    /// Used only to compute parity.
    pub writer: ChunkWriter,
}

impl Transcoder {
    /// Builds all shards of the move.
    pub(super) async fn transcode(&self, chunk: ChunkId, row: &ChunkRow, pending: &MoveRow) -> Result<(), String> {
        let then = pending.target_redundancy.and_then(|target| target.policy());
        let (Some(now), Some(then)) = (row.redundancy.policy(), then) else { return Err("no such policy".into()) };
        let logical = row.sealed_len * now.needed() as u64;
        let cell = row.cell_size.max(1);
        // The shard bytes that one step handles, rounded to whole cells.
        let step = (STEP / cell).max(1) * cell;
        let shards = &self.throttle.shards;
        let gate = &OrderingGate::default();
        let build = |at, upto| async move {
            let columns = self.columns(chunk, then, cell, logical, (at, upto)).await?;
            let sums: Vec<u64> = columns.iter().map(|column| crc64(column)).collect();
            gate.wait(at, upto).await;
            let request = self.meta.peers().new_request();
            let appends = pending.shards.iter().map(|shard| {
                let column = columns.get(shard.index as usize).cloned().unwrap_or_default();
                shards.append(chunk.0, *shard, row.epoch, at, column, false, request)
            });
            try_join_all(appends).await.map_err(|error| error.to_string())?;
            Ok(sums)
        };
        let sums: Vec<Vec<u64>> = self.throttle.run(pending.sealed_len, step, build).await?;
        for shard in &pending.shards {
            let request = self.meta.peers().new_request();
            let sealed = shards.seal(chunk.0, *shard, row.epoch, pending.sealed_len, request).await;
            let sealed = sealed.map_err(|error| error.to_string())?;
            if sealed.len != pending.sealed_len || !sealed.sealed {
                return Err("target sealed at another length".into());
            }
        }
        self.read_back(chunk, pending, step, &sums).await
    }

    /// Computes the bytes `at..upto` of every shard in the new layout.
    async fn columns(
        &self,
        chunk: ChunkId,
        then: Redundancy,
        cell: u64,
        logical: u64,
        (at, upto): (u64, u64),
    ) -> Result<Vec<Bytes>, String> {
        let data = then.needed() as u64;
        let mut from = at * data;
        let end = logical.min(upto * data);
        let mut bytes = Buffer::with_capacity(((upto - at) * data) as usize);
        while from < end {
            let len = (end - from).min(READ_MAX);
            let read = self.reader.read_once(chunk, from, len).await.map_err(|error| error.to_string())?;
            bytes.extend_from_slice(&read);
            from += len;
        }
        // Pad the last stripe; no extent refers to the padding.
        bytes.resize(((upto - at) * data) as usize);
        Ok(self.writer.columns(then, cell as usize, &bytes.freeze()))
    }

    /// The copies are deleted when the move commits, so first verify the new shards by reading them from the devices.
    async fn read_back(&self, chunk: ChunkId, pending: &MoveRow, step: u64, sums: &[Vec<u64>]) -> Result<(), String> {
        let read_back = |at, upto| async move {
            let sums = sums.get((at / step) as usize);
            let reads = pending.shards.iter().map(|shard| async move {
                let request = self.meta.peers().new_request();
                let read = self.throttle.shards.read(chunk.0, *shard, at, (upto - at) as u32, request).await;
                let read = read.map_err(|error| error.to_string())?;
                if sums.and_then(|sums| sums.get(shard.index as usize)) != Some(&crc64(&read)) {
                    return Err(format!("shard {} reads back other bytes at {at}", shard.index));
                }
                Ok(())
            });
            try_join_all(reads).await
        };
        self.throttle.run(pending.sealed_len, step, read_back).await?;
        Ok(())
    }
}
