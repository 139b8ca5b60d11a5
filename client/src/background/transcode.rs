//! Transcode: a chunk gets another redundancy, as when a full chunk of copies becomes stripes. Its stored bytes are written in the
//! new layout to the placements of the pending move, sealed there and read back; then the move's commit exchanges layout and shards
//! in one batch, and extents stay as they are. A crash in the middle leaves placements that the metaserver deletes.

use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use platform::injected::InjectedBug;
use proto::background::{PIECE_BYTES, REQUEST_BYTES};
use proto::rows::{ChunkRow, MoveRow, ShardRow};
use types::redundancy::Redundancy;

use super::content::Content;
use super::holes::Holes;
use super::pieces::{Pieces, split};
use super::targets::Targets;
use crate::chunk::parity::Parity;

/// Builds all shards of the move. With `holes`, copies are built even where bytes are lost.
pub(super) async fn transcode(
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    pending: &MoveRow,
    holes: Option<&Holes>,
) -> Result<(), String> {
    let now = row.redundancy.policy().ok_or("no such policy")?;
    let layout = NewLayout::of(pieces, parity, row, pending)?;
    // Parity would decode a hole as zeros.
    let holes = holes.filter(|_| layout.policy.needed() == 1);
    let content = Content::new(pieces, parity, row)?.leaving_holes(holes);
    let data = layout.policy.needed() as u64;
    // Narrow codes read several parts at once, so that each read is a whole piece.
    let read_len = layout.part_len() * (PIECE_BYTES / REQUEST_BYTES * now.needed() as u64).div_ceil(data);
    let produce = async |piece: Range<u64>| {
        let mut shards = vec![Vec::new(); pending.shards.len()];
        for Range { start, end } in split(piece, read_len) {
            // The last stripe is padded with zeros, to which no extent refers.
            let mut bytes = Buffer::zeroed(((end - start) * data) as usize);
            let stored = &mut bytes[..row.stored_len().min(end * data).saturating_sub(start * data) as usize];
            if pieces.platform().injected(InjectedBug::TranscodeExpandsFrames) {
                stored.copy_from_slice(&content.logical(start * data..start * data + stored.len() as u64).await?);
            } else {
                content.stored(start * data, stored).await?;
            }
            layout.add(&mut shards, &bytes.freeze()).await;
        }
        Ok(shards)
    };
    let targets = Targets { pieces, shards: &pending.shards, epoch: row.epoch };
    targets
        .build(pending.sealed_len, layout.piece_len(), produce, |_| holes.map(Holes::stored).unwrap_or_default())
        .await?;
    pieces.platform().cover("chunk is transcoded");
    Ok(())
}

/// How a transcode cuts stored bytes into appends to the new shards.
pub(super) struct NewLayout<'a> {
    pub policy: Redundancy,
    pieces: &'a Pieces,
    parity: &'a Parity,
    shards: &'a [ShardRow],
    cell: u64,
}

impl<'a> NewLayout<'a> {
    pub(super) fn of(
        pieces: &'a Pieces,
        parity: &'a Parity,
        row: &ChunkRow,
        pending: &'a MoveRow,
    ) -> Result<NewLayout<'a>, String> {
        let policy = pending.target_redundancy.and_then(|target| target.policy()).ok_or("no such policy")?;
        Ok(NewLayout { policy, pieces, parity, shards: &pending.shards, cell: row.cell_size.max(1) })
    }

    /// The shard bytes of one append, rounded to whole cells.
    fn part_len(&self) -> u64 {
        (REQUEST_BYTES / self.cell).max(1) * self.cell
    }

    /// The shard bytes of one piece.
    pub(super) fn piece_len(&self) -> u64 {
        self.part_len() * (PIECE_BYTES / REQUEST_BYTES)
    }

    /// Adds the parts that whole stripes of stored `bytes` have in each shard.
    pub(super) async fn add(&self, shards: &mut [Vec<Bytes>], bytes: &Bytes) {
        for stripes in bytes.chunks(self.part_len() as usize * self.policy.needed()) {
            let columns = self.parity.columns(
                self.pieces.platform(),
                self.policy,
                self.cell as usize,
                &[bytes.slice_ref(stripes)],
            );
            for (parts, shard) in shards.iter_mut().zip(self.shards) {
                parts.push(columns.get(shard.index as usize).cloned().unwrap_or_default());
            }
            platform::tasks::yield_now().await;
        }
    }
}
