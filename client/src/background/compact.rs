//! Compaction: the live bytes of a chunk with many dead ones are appended to another chunk, then one command points the blobs
//! there, each by compare-and-set. A crash in the middle leaves dead bytes in the new chunk and nothing else; what a
//! user deletes meanwhile stays deleted.

use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use proto::ask;
use proto::background::PIECE_BYTES;
use proto::meta::{ChunkEntry, ExtentMove, MoveExtents};
use proto::operations::Body;
use proto::outcome::Counted;
use proto::plans::LiveExtent;
use proto::query::AskChunks;
use proto::rows::{ChunkRow, ExtentRow};
use proto::space::compaction_stripes;
use types::ids::ChunkId;
use types::redundancy::ChunkPolicy;

use super::content::Content;
use super::pieces::Pieces;
use crate::chunk::writer::{APPEND_MAX, ChunkWriter, Pin};
use crate::meta::MetaClient;

/// Live extents that are at most this far apart are read together. A hard disk passes over so many bytes sooner than it seeks.
const GAP_MAX: u64 = 512 << 10;

/// Moves live bytes. It has chunks of its own, which may use reserved space.
pub(super) struct Compactor<'a> {
    pub meta: MetaClient,
    pub writer: ChunkWriter,
    pub pieces: &'a Pieces,
    pub may_pad: bool,
}

/// Bytes waiting to be appended.
struct Batch {
    chunk_policy: ChunkPolicy,
    /// An append is a multiple of so many bytes.
    stripe: usize,
    bytes: Buffer,
    parts: Vec<BatchPart>,
    /// The chunk that took the last append.
    last_target: Option<ChunkEntry>,
}

struct BatchPart {
    move_index: usize,
    /// Its offset in the blob.
    logical: u64,
    len: u64,
}

impl Batch {
    /// The bytes that one append still takes.
    fn room(&self) -> usize {
        (APPEND_MAX * self.chunk_policy.policy.needed() / self.stripe).max(1) * self.stripe - self.bytes.len()
    }
}

impl Compactor<'_> {
    /// Moves `live` out of the chunk; returns how many extents were moved.
    pub(super) async fn compact(&self, entry: &ChunkEntry, live: &[LiveExtent]) -> Result<u64, String> {
        let chunk = ChunkId(entry.chunk);
        let chunk_policy = policy_for(&entry.row, live, self.may_pad).ok_or("chunk without a policy")?;
        let stripe =
            self.writer.stripe_len(chunk.partition(), chunk_policy).await.map_err(|error| error.to_string())?;
        let mut batch =
            Batch { chunk_policy, stripe, bytes: Buffer::with_capacity(0), parts: Vec::new(), last_target: None };
        let content = Content::new(self.pieces, self.writer.parity(), &entry.row)?;
        let mut window = 0..0;
        let mut read = Bytes::new();
        let mut moves: Vec<ExtentMove> = Vec::new();
        let mut pins = Vec::new();
        for (move_index, one) in live.iter().enumerate() {
            moves.push(ExtentMove { blob: one.blob, old: one.extent, new: Vec::new() });
            let ExtentRow { logical, offset, len, .. } = one.extent;
            let mut at = offset;
            while at < offset + len {
                if !window.contains(&at) {
                    window = window_from(at, &live[move_index..]);
                    read = match content.logical(window.clone()).await {
                        Ok(read) => read,
                        // The damage may lie in dead bytes between the extents.
                        Err(_) if window.end > offset + len => {
                            window.end = offset + len;
                            content.logical(window.clone()).await?
                        }
                        Err(why) => return Err(why),
                    };
                }
                let end = window.end.min(offset + len).min(at + batch.room() as u64);
                batch.bytes.extend_from_slice(&read[(at - window.start) as usize..(end - window.start) as usize]);
                batch.parts.push(BatchPart { move_index, logical: logical + (at - offset), len: end - at });
                at = end;
                if batch.room() == 0 {
                    pins.push(self.append(chunk, &mut batch, &mut moves).await?);
                }
            }
        }
        if !batch.bytes.is_empty() {
            pins.push(self.append(chunk, &mut batch, &mut moves).await?);
        }
        self.pieces.platform().cover("compaction's copies are not committed yet");
        let body = Body::MoveExtents(MoveExtents { chunk: chunk.0, moves });
        let outcome = self.meta.command(chunk.partition(), body).await;
        self.pieces.platform().cover("compaction is not reported yet");
        // The pins have kept the new chunks from being released until the moves were committed.
        drop(pins);
        Ok(outcome.map_err(|error| error.to_string())?.read::<Counted>().count)
    }

    /// Appends the batch. Its last stripe is padded with zeros, to which no extent refers.
    async fn append(&self, chunk: ChunkId, batch: &mut Batch, moves: &mut [ExtentMove]) -> Result<Pin, String> {
        let mut bytes = std::mem::replace(&mut batch.bytes, Buffer::with_capacity(0));
        bytes.resize(bytes.len().next_multiple_of(batch.stripe));
        let stored = self.writer.append(chunk.partition(), batch.chunk_policy, bytes.freeze()).await;
        let (extent, pin) = stored.map_err(|error| error.to_string())?;
        self.pieces.platform().cover("compaction has copied a part");
        let mut offset = extent.offset;
        for BatchPart { move_index, logical, len } in batch.parts.drain(..) {
            add(&mut moves[move_index].new, ExtentRow { logical, chunk: extent.chunk.0, offset, len });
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

/// What a job writes: stripes if it has many or only whole ones, and else copies, which are striped later.
fn policy_for(row: &ChunkRow, live: &[LiveExtent], may_pad: bool) -> Option<ChunkPolicy> {
    let policy = row.redundancy.policy()?;
    let len: u64 = live.iter().map(|one| one.extent.len).sum();
    let chunk_policy = match compaction_stripes(row, len).filter(|_| may_pad) {
        Some(stripes) => stripes.into(),
        None if policy.needed() > 1 && len.is_multiple_of(row.cell_size * policy.needed() as u64) => policy.into(),
        None => row.target_redundancy.and_then(|target| target.policy()).unwrap_or(policy).small(),
    };
    Some(ChunkPolicy { class: row.class, ..chunk_policy })
}

/// The range to read next. It begins at `start` in the first of these extents, and takes in those that follow closely.
fn window_from(start: u64, live: &[LiveExtent]) -> Range<u64> {
    let mut end = start;
    for ExtentRow { offset, len, .. } in live.iter().map(|one| one.extent) {
        if offset > end + GAP_MAX || offset >= start + PIECE_BYTES {
            break;
        }
        end = end.max(offset + len);
    }
    start..end.min(start + PIECE_BYTES)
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
    use types::redundancy::Redundancy;

    use super::*;

    fn live(offset: u64, len: u64) -> LiveExtent {
        LiveExtent { blob: 1, extent: ExtentRow { offset, len, ..ExtentRow::default() } }
    }

    #[test]
    fn pieces_that_follow_each_other_become_one_extent() {
        let extent = |logical, chunk, offset, len| ExtentRow { logical, chunk, offset, len };
        let mut extents = Vec::new();
        for next in [extent(7, 1, 100, 10), extent(17, 1, 110, 10), extent(27, 2, 120, 5), extent(32, 2, 130, 5)] {
            add(&mut extents, next);
        }
        assert_eq!(extents, [extent(7, 1, 100, 20), extent(27, 2, 120, 5), extent(32, 2, 130, 5)]);
    }

    #[test]
    fn job_of_sixteen_stripes_writes_stripes_whatever_its_extents_are() {
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        let striped = ChunkRow { redundancy: stripes.into(), cell_size: 25, ..ChunkRow::default() };
        let copies = ChunkRow {
            redundancy: Redundancy::Copies(3).into(),
            target_redundancy: Some(stripes.into()),
            ..striped.clone()
        };
        for row in [&striped, &copies] {
            assert_eq!(policy_for(row, &[live(0, 1599), live(2000, 2)], true), Some(stripes.into()));
            assert_eq!(policy_for(row, &[live(0, 1601)], false), Some(stripes.small()));
            assert_eq!(policy_for(row, &[live(0, 1599)], true), Some(stripes.small()));
        }
        assert_eq!(
            policy_for(&striped, &[live(0, 150), live(200, 50)], true),
            Some(stripes.into()),
            "it needs no padding"
        );
    }

    #[test]
    fn close_extents_are_read_together_up_to_one_piece() {
        assert_eq!(window_from(5, &[live(0, 10), live(900, 100), live(1001 + GAP_MAX, 1)]), 5..1000);
        assert_eq!(window_from(5, &[live(0, 3 * PIECE_BYTES)]), 5..5 + PIECE_BYTES);
    }
}
