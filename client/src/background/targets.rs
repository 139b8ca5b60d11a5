//! Writes the new shards of a move, seals them and reads them back.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::{TryFutureExt, try_join, try_join_all};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use platform::injected::InjectedBug;
use proto::rows::ShardRow;
use types::checksum::crc64;
use types::range_set::RangeSet;

use super::pieces::{Pieces, split};

/// The pieces of one shard that wait to be read back at the same time.
const READ_BACK_DEPTH: usize = 2;

pub(super) struct Targets<'a> {
    pub pieces: &'a Pieces,
    pub shards: &'a [ShardRow],
    pub epoch: u64,
}

/// The parts of a piece that was written, and their checksums.
struct Written {
    shard: ShardRow,
    ranges: Vec<Range<u64>>,
    sums: Vec<u64>,
}

impl Targets<'_> {
    /// Builds shards of `len` bytes. `produce` returns the parts of one piece of each, and `holes_of` then says where the shard of an
    /// index has holes.
    pub(super) async fn build(
        &self,
        len: u64,
        piece_len: u64,
        produce: impl AsyncFn(Range<u64>) -> Result<Vec<Vec<Bytes>>, String>,
        holes_of: impl Fn(u32) -> RangeSet,
    ) -> Result<(), String> {
        let mut pieces = split(0..len, piece_len);
        let next = async || match pieces.next() {
            Some(piece) => produce(piece).await.map(Some),
            None => Ok(None),
        };
        self.build_with_holes(next, &holes_of).await
    }

    /// Builds the shards from the pieces that `next` returns, each while the one before is written.
    pub(super) async fn build_from<E: From<String>>(
        &self,
        next: impl AsyncFnMut() -> Result<Option<Vec<Vec<Bytes>>>, E>,
    ) -> Result<(), E> {
        self.build_with_holes(next, &|_| RangeSet::default()).await
    }

    async fn build_with_holes<E: From<String>>(
        &self,
        mut next: impl AsyncFnMut() -> Result<Option<Vec<Vec<Bytes>>>, E>,
        holes_of: &dyn Fn(u32) -> RangeSet,
    ) -> Result<(), E> {
        let mut written = Vec::new();
        let mut ready = next().await?;
        let mut len = 0;
        while let Some(piece) = ready {
            let piece_len: u64 = piece.first().into_iter().flatten().map(|part| part.len() as u64).sum();
            let (done, following) = try_join(self.append(len, piece, holes_of).err_into(), next()).await?;
            written.extend(done);
            ready = following;
            len += piece_len;
        }
        if len == 0 {
            // An empty shard is created by its fence; a seal needs it to exist.
            return Err(String::from("chunk is empty").into());
        }
        self.pieces.platform().cover("new shards are written");
        try_join_all(self.shards.iter().map(|shard| self.seal(*shard, len))).await?;
        if self.pieces.platform().injected(InjectedBug::RepairNotReadBack) {
            return Ok(());
        }
        // The old shards are deleted when the move commits, so first verify the new ones by reading them from the devices.
        let reads = stream::iter(written).map(|piece| self.read_back(piece));
        Ok(reads.buffer_unordered(READ_BACK_DEPTH * self.shards.len().max(1)).try_collect().await?)
    }

    async fn append(
        &self,
        offset: u64,
        pieces: Vec<Vec<Bytes>>,
        holes_of: &dyn Fn(u32) -> RangeSet,
    ) -> Result<Vec<Written>, String> {
        let append = async |(shard, parts): (ShardRow, Vec<Bytes>)| {
            let holes = holes_of(shard.index);
            let mut written = Written { shard, ranges: Vec::new(), sums: Vec::new() };
            let mut appends = Vec::new();
            let mut start = offset;
            for part in parts {
                let end = start + part.len() as u64;
                let slice =
                    |range: &Range<u64>| part.slice((range.start - start) as usize..(range.end - start) as usize);
                let mut ranges = holes.gaps(start..end);
                written.sums.extend(ranges.iter().map(|range| crc64(&slice(range))));
                written.ranges.extend(ranges.iter().cloned());
                ranges.extend(holes.within(start..end));
                ranges.sort_by_key(|range| range.start);
                appends.extend(ranges.iter().map(slice));
                start = end;
            }
            let appended = self.pieces.append(shard, self.epoch, offset, appends, &holes).await;
            appended.map(|()| written).map_err(|error| format!("writing to disk {}: {error}", shard.disk))
        };
        try_join_all(self.shards.iter().copied().zip(pieces).map(append)).await
    }

    async fn seal(&self, shard: ShardRow, len: u64) -> Result<(), String> {
        let Pieces { pacing, chunk, .. } = self.pieces;
        match pacing.shards.seal(chunk.0, shard, self.epoch, len, pacing.peers.new_request()).await {
            Ok(state) if state.sealed && state.len == len => Ok(()),
            Ok(_) => Err("target sealed at another length".into()),
            Err(error) => Err(format!("sealing on disk {}: {error}", shard.disk)),
        }
    }

    async fn read_back(&self, Written { shard, ranges, sums }: Written) -> Result<(), String> {
        let failed = |error| format!("reading back from disk {}: {error}", shard.disk);
        let answers = self.pieces.read(shard, &ranges).await.map_err(failed)?;
        for ((answer, sum), range) in answers.into_iter().zip(sums).zip(ranges) {
            if crc64(&answer.map_err(failed)?) != sum {
                return Err(format!("shard {} reads back other bytes at {}", shard.index, range.start));
            }
        }
        Ok(())
    }
}
