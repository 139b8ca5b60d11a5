//! Compaction: the live bytes of a mostly dead chunk are appended to another one, then one command points the blobs
//! there, each by compare-and-set. A crash in the middle leaves dead bytes in the new chunk and nothing else; what a
//! user deletes meanwhile stays deleted.

use bytes::Bytes;
use platform::buffer::Buffer;
use proto::ask;
use proto::meta::{ChunkEntry, ExtentMove, MoveExtents};
use proto::operations::Body;
use proto::outcome::Counted;
use proto::plans::LiveExtent;
use proto::query::AskChunks;
use proto::rows::{ChunkRow, ExtentRow};
use types::ids::ChunkId;
use types::redundancy::{ChunkPolicy, Redundancy};

use super::pieces::Pieces;
use super::sources::Sources;
use crate::chunk::writer::{APPEND_MAX, ChunkWriter, Pin};
use crate::meta::MetaClient;

/// Moves live bytes. It has chunks of its own, which may use reserved space.
pub(super) struct Compactor<'a> {
    pub meta: MetaClient,
    pub writer: ChunkWriter,
    pub pieces: &'a Pieces,
}

/// Bytes waiting to be appended. Each part is (index of the move, offset in the blob, length).
struct Batch {
    bytes: Buffer,
    parts: Vec<(usize, u64, u64)>,
    /// The chunk that took the last append.
    last_target: Option<ChunkEntry>,
}

impl Compactor<'_> {
    /// Moves `live` out of the chunk; returns how many extents were moved.
    pub(super) async fn compact(&self, entry: &ChunkEntry, live: &[LiveExtent]) -> Result<u64, String> {
        let chunk = ChunkId(entry.chunk);
        let Some(policy) = entry.row.redundancy.policy() else { return Err("chunk without a policy".into()) };
        let (mut chunk_policy, mut unit, grain) = self.unit(chunk, policy, &entry.row).await?;
        if live.iter().any(|one| !one.extent.len.is_multiple_of(grain)) {
            // Extents that are not whole stripes were first written as copies, and go back to a chunk of copies.
            chunk_policy = ChunkPolicy { class: entry.row.class, ..policy.small() };
            unit = APPEND_MAX;
        }
        let sources = Sources::new(self.pieces, self.writer.parity(), &entry.row)?;
        let mut moves: Vec<ExtentMove> = Vec::new();
        let mut pins = Vec::new();
        let mut batch = Batch { bytes: Buffer::with_capacity(unit), parts: Vec::new(), last_target: None };
        for one in live {
            moves.push(ExtentMove { blob: one.blob, old: one.extent, new: Vec::new() });
            let mut at = 0;
            while at < one.extent.len {
                let len = (one.extent.len - at).min((unit - batch.bytes.len()) as u64);
                let filled = batch.bytes.len();
                batch.bytes.resize(filled + len as usize);
                sources.read_logical(one.extent.offset + at, &mut batch.bytes[filled..]).await?;
                batch.parts.push((moves.len() - 1, one.extent.logical + at, len));
                at += len;
                if batch.bytes.len() == unit {
                    pins.push(self.append(chunk, chunk_policy, &mut batch, &mut moves).await?);
                }
            }
        }
        if !batch.bytes.is_empty() {
            pins.push(self.append(chunk, chunk_policy, &mut batch, &mut moves).await?);
        }
        let body = Body::MoveExtents(MoveExtents { chunk: chunk.0, moves });
        let outcome = self.meta.command(chunk.partition(), body).await;
        // The pins have kept the new chunks from being released until the moves were committed.
        drop(pins);
        Ok(outcome.map_err(|error| error.to_string())?.read::<Counted>().count)
    }

    /// The new chunk's policy, bytes of one append, and what every extent must be a multiple of.
    async fn unit(
        &self,
        chunk: ChunkId,
        policy: Redundancy,
        row: &ChunkRow,
    ) -> Result<(ChunkPolicy, usize, u64), String> {
        let target_redundancy = row.target_redundancy.and_then(|target| target.policy());
        let chunk_policy = ChunkPolicy { target_redundancy, class: row.class, ..policy.into() };
        let stripe =
            self.writer.stripe_len(chunk.partition(), chunk_policy).await.map_err(|error| error.to_string())?;
        let most = APPEND_MAX * policy.needed();
        Ok((chunk_policy, (most / stripe).max(1) * stripe, stripe as u64))
    }

    async fn append(
        &self,
        chunk: ChunkId,
        chunk_policy: ChunkPolicy,
        batch: &mut Batch,
        moves: &mut [ExtentMove],
    ) -> Result<Pin, String> {
        let bytes: Bytes = std::mem::replace(&mut batch.bytes, Buffer::with_capacity(0)).freeze();
        let stored = self.writer.append(chunk.partition(), chunk_policy, bytes).await;
        let (extent, pin) = stored.map_err(|error| error.to_string())?;
        let mut offset = extent.offset;
        for (index, logical, len) in batch.parts.drain(..) {
            add(&mut moves[index].new, ExtentRow { logical, chunk: extent.chunk.0, offset, len });
            offset += len;
        }
        self.wait_for_disks_of(extent.chunk, &mut batch.last_target).await;
        Ok(pin)
    }

    /// The writer chooses the disks of an append, so the job waits for their admission afterwards.
    async fn wait_for_disks_of(&self, target: ChunkId, known: &mut Option<ChunkEntry>) {
        if known.as_ref().is_none_or(|entry| entry.chunk != target.0) {
            // Without an answer, the next append waits for both.
            let entries = self.meta.query(ask::Chunks(AskChunks { chunks: vec![target.0] })).await;
            *known = entries.unwrap_or_default().pop();
        }
        let disks: Vec<u64> = known.iter().flat_map(|entry| &entry.row.shards).map(|shard| shard.disk).collect();
        self.pieces.wait_for_disks(&disks).await;
    }
}

/// Appends an extent to the list, merging it into the last one if it continues that one.
fn add(extents: &mut Vec<ExtentRow>, next: ExtentRow) {
    match extents.last_mut() {
        Some(last) if last.chunk == next.chunk && last.offset + last.len == next.offset => last.len += next.len,
        _ => extents.push(next),
    }
}

#[cfg(test)]
mod tests {
    use proto::rows::ExtentRow;

    use super::add;

    #[test]
    fn pieces_that_follow_each_other_become_one_extent() {
        let extent = |logical, chunk, offset, len| ExtentRow { logical, chunk, offset, len };
        let mut extents = Vec::new();
        for next in [extent(7, 1, 100, 10), extent(17, 1, 110, 10), extent(27, 2, 120, 5), extent(32, 2, 130, 5)] {
            add(&mut extents, next);
        }
        assert_eq!(extents, [extent(7, 1, 100, 20), extent(27, 2, 120, 5), extent(32, 2, 130, 5)]);
    }
}
