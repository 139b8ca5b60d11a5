//! Compression: a transcode that stores a chunk's logical bytes as frames.
//!
//! ```text
//! sample -> read, compress, write -> seal, read back -> decompress and compare -> the leader commits
//! ```
//!
//! The old shards are deleted after the commit, so the new ones must have been shown to give the same bytes. A crash in the middle
//! leaves placements that the metaserver deletes.

use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use platform::injected::InjectedBug;
use proto::background::PIECE_BYTES;
use proto::rows::{ChunkRow, Frames, MoveRow};
use types::checksum::crc64;

use super::content::Content;
use super::pieces::{Pieces, split};
use super::targets::Targets;
use super::transcode::NewLayout;
use crate::chunk::frames::{FRAME_SIZE, FrameWriter, VOLUME_FRAME_SIZE};
use crate::chunk::parity::Parity;

/// The frames that are tried first, spread evenly over the chunk.
const SAMPLES: u64 = 16;
/// A chunk stays as it is unless compression saves this part of it.
const SAVED_SHARE_MIN: u64 = 8;

pub(super) enum CompressError {
    /// It would save too little.
    Incompressible,
    Failed(String),
}

impl From<String> for CompressError {
    fn from(why: String) -> CompressError {
        CompressError::Failed(why)
    }
}

/// Builds all shards of the move, and returns what its commit records.
pub(super) async fn compress(
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    pending: &MoveRow,
) -> Result<Frames, CompressError> {
    let layout = NewLayout::of(pieces, parity, row, pending)?;
    let content = Content::new(pieces, parity, row)?;
    let frame_size = if row.of_volume { VOLUME_FRAME_SIZE } else { FRAME_SIZE };
    sample(pieces, &content, row.logical_len(), frame_size).await?;
    pieces.platform().cover("chunk is sampled");
    let mut stream = FrameStream {
        pieces,
        content: &content,
        layout: &layout,
        row,
        writer: Some(FrameWriter::new(frame_size)),
        sums: Vec::new(),
        unwritten: Vec::new(),
        frames: Frames::default(),
    };
    let targets = Targets { pieces, shards: &pending.shards, epoch: row.epoch };
    targets.build_from(async || stream.next_piece().await).await?;
    let FrameStream { frames, sums, .. } = stream;
    let mut compressed = ChunkRow { shards: pending.shards.clone(), ..row.clone() };
    compressed.set_layout(layout.policy.into(), Some(frames));
    if !pieces.platform().injected(InjectedBug::FramesNotVerified) {
        verify(&Content::new(pieces, parity, &compressed)?, frames.logical_len, &sums).await?;
    }
    pieces.platform().cover("frames are verified");
    Ok(frames)
}

async fn sample(pieces: &Pieces, content: &Content<'_>, len: u64, frame_size: u32) -> Result<(), CompressError> {
    let size = u64::from(frame_size);
    let frames = len / size;
    let count = frames.min(SAMPLES);
    let mut samples = Vec::new();
    for index in (0..count).map(|number| (2 * number + 1) * frames / (2 * count)) {
        samples.extend_from_slice(&content.logical(index * size..(index + 1) * size).await?);
    }
    let stored_len = pieces.compute(move || FrameWriter::new(frame_size).push(&samples).len()).await;
    saves_enough(stored_len as u64, count * size)
}

fn saves_enough(stored_len: u64, logical_len: u64) -> Result<(), CompressError> {
    if stored_len > logical_len - logical_len / SAVED_SHARE_MIN { Err(CompressError::Incompressible) } else { Ok(()) }
}

/// The parts in which a chunk is compressed and compared.
fn batches(logical_len: u64) -> impl Iterator<Item = Range<u64>> {
    split(0..logical_len, PIECE_BYTES)
}

async fn verify(compressed: &Content<'_>, logical_len: u64, sums: &[u64]) -> Result<(), String> {
    for (batch, sum) in batches(logical_len).zip(sums) {
        if crc64(&compressed.logical(batch.clone()).await?) != *sum {
            return Err(format!("the frames give other bytes than the chunk has at {}", batch.start));
        }
    }
    Ok(())
}

/// Produces the pieces of the new shards.
struct FrameStream<'a> {
    pieces: &'a Pieces,
    content: &'a Content<'a>,
    layout: &'a NewLayout<'a>,
    row: &'a ChunkRow,
    /// `None` once the table is made.
    writer: Option<FrameWriter>,
    /// The checksum of each batch of logical bytes that was read.
    sums: Vec<u64>,
    /// Stored bytes that are in no piece yet.
    unwritten: Vec<u8>,
    /// Known when the table is made.
    frames: Frames,
}

impl FrameStream<'_> {
    async fn next_piece(&mut self) -> Result<Option<Vec<Vec<Bytes>>>, CompressError> {
        let policy = self.layout.policy;
        let wanted = self.layout.piece_len() as usize * policy.needed();
        while self.unwritten.len() < wanted
            && let Some(writer) = self.writer.take()
        {
            match batches(self.row.logical_len()).nth(self.sums.len()) {
                Some(batch) => self.compress_batch(writer, batch).await?,
                None => self.finish(&writer)?,
            }
        }
        if self.unwritten.is_empty() {
            return Ok(None);
        }
        let len = self.unwritten.len().min(wanted);
        let mut bytes = Buffer::copy_of(&self.unwritten[..len]);
        self.unwritten.drain(..len);
        bytes.resize(policy.shard_len(len as u64, self.row.cell_size) as usize * policy.needed());
        let mut shards = vec![Vec::new(); policy.shards()];
        self.layout.add(&mut shards, &bytes.freeze()).await;
        Ok(Some(shards))
    }

    async fn compress_batch(&mut self, mut writer: FrameWriter, batch: Range<u64>) -> Result<(), CompressError> {
        let logical = self.content.logical(batch).await?;
        let errs = self.pieces.platform().injected(InjectedBug::FramesNotVerified);
        let compress = move || {
            let stored = if errs {
                writer.push(&Vec::from_iter(logical.iter().map(|byte| byte | 1)))
            } else {
                writer.push(&logical)
            };
            (writer, stored, crc64(&logical))
        };
        let (writer, stored, sum) = self.pieces.compute(compress).await;
        saves_enough(writer.stored_len(), self.row.logical_len())?;
        self.writer = Some(writer);
        self.unwritten.extend(stored);
        self.sums.push(sum);
        Ok(())
    }

    fn finish(&mut self, writer: &FrameWriter) -> Result<(), CompressError> {
        let policy = self.layout.policy;
        // Without other shards, a damaged table would cost the whole chunk.
        let (frames, tables) = writer.finish(if policy.shards() == 1 { 2 } else { 1 });
        self.frames = frames;
        self.unwritten.extend(tables);
        saves_enough(policy.shard_len(frames.stored_len, self.row.cell_size), self.row.sealed_len)
    }
}
