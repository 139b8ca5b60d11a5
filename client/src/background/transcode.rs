//! Transcode: a full chunk of copies becomes stripes. Its logical bytes are written in the new layout to the placements
//! of the pending move, sealed there and read back; then the move's commit exchanges layout and shards in one batch,
//! and extents stay as they are. A crash in the middle leaves placements that the metaserver deletes.

use std::ops::Range;

use platform::buffer::Buffer;
use proto::background::{PIECE_BYTES, REQUEST_BYTES};
use proto::rows::{ChunkRow, MoveRow};

use super::pieces::{Pieces, split};
use super::sources::Sources;
use super::targets::Targets;
use crate::chunk::parity::Parity;

/// Builds all shards of the move.
pub(super) async fn transcode(
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    pending: &MoveRow,
) -> Result<(), String> {
    let then = pending.target_redundancy.and_then(|target| target.policy());
    let (Some(now), Some(then)) = (row.redundancy.policy(), then) else { return Err("no such policy".into()) };
    let sources = Sources::new(pieces, parity, row)?;
    let logical = row.sealed_len * now.needed() as u64;
    let data = then.needed() as u64;
    let cell = row.cell_size.max(1);
    // The shard bytes of one append, rounded to whole cells.
    let part_len = (REQUEST_BYTES / cell).max(1) * cell;
    // Narrow codes read several parts at once, so that each read is a whole piece.
    let read_len = part_len * (PIECE_BYTES / REQUEST_BYTES * now.needed() as u64).div_ceil(data);
    let produce = async |piece: Range<u64>| {
        let mut shards = vec![Vec::new(); pending.shards.len()];
        for Range { start, end } in split(piece, read_len) {
            // The last stripe is padded with zeros, to which no extent refers.
            let mut bytes = Buffer::zeroed(((end - start) * data) as usize);
            let stored = logical.min(end * data).saturating_sub(start * data);
            sources.read_logical(start * data, &mut bytes[..stored as usize]).await?;
            let bytes = bytes.freeze();
            for stripes in bytes.chunks((part_len * data) as usize) {
                let columns = parity.columns(pieces.platform(), then, cell as usize, &bytes.slice_ref(stripes));
                for (parts, shard) in shards.iter_mut().zip(&pending.shards) {
                    parts.push(columns.get(shard.index as usize).cloned().unwrap_or_default());
                }
                platform::tasks::yield_now().await;
            }
        }
        Ok(shards)
    };
    let targets = Targets { pieces, shards: &pending.shards, epoch: row.epoch, len: pending.sealed_len };
    targets.build(part_len * (PIECE_BYTES / REQUEST_BYTES), produce).await?;
    pieces.platform().cover("chunk is transcoded");
    Ok(())
}
