//! Moves: repair, drain, spread and rebalance. The new shards are copied or decoded from the others.

use proto::background::PIECE_BYTES;
use proto::rows::{ChunkRow, MoveRow};

use super::holes::Holes;
use super::pieces::Pieces;
use super::sources::Sources;
use super::targets::Targets;
use crate::chunk::parity::Parity;

/// Builds all shards of the move. With `holes` it goes on where bytes are lost.
pub(super) async fn rebuild(
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    pending: &MoveRow,
    holes: Option<&Holes>,
) -> Result<(), String> {
    let sources = Sources::new(pieces, parity, row)?.leaving_holes(holes);
    let wanted: Vec<u32> = pending.shards.iter().map(|shard| shard.index).collect();
    let targets = Targets { pieces, shards: &pending.shards, epoch: row.epoch };
    let holes_of = |index| holes.map(|holes| holes.of_shard(index)).unwrap_or_default();
    targets
        .build(row.sealed_len, PIECE_BYTES, async |piece| sources.read_shards(&wanted, piece).await, holes_of)
        .await?;
    pieces.platform().cover("shard is rebuilt");
    Ok(())
}
