//! Records in the chunk's row what a move has found lost.

use super::content::Content;
use super::holes::Holes;
use super::pieces::Pieces;
use crate::chunk::compressed;
use crate::chunk::parity::Parity;
use crate::meta::MetaClient;
use proto::damage::{Loss, NoteLoss, OnLoss};
use proto::operations::Body;
use proto::rows::ChunkRow;

/// Records the loss, and fails unless the move may be committed. Bytes are given up only if an earlier move has missed them
/// too, because the commit deletes the shards from which they might still be recovered.
pub(super) async fn record(
    holes: &Holes,
    meta: &MetaClient,
    pieces: &Pieces,
    parity: &Parity,
    row: &ChunkRow,
    on_loss: OnLoss,
) -> Result<(), String> {
    let stored = holes.stored();
    if stored.is_empty() {
        return Ok(());
    }
    let lost = compressed::logical_of(&Content::new(pieces, parity, row)?, row, &stored).await?;
    let known = row.lost();
    if !lost.iter().all(|range| known.covers(range)) {
        let loss = Loss { ranges: (&lost).into(), is_harmless: false };
        let note = Body::NoteLoss(NoteLoss { chunk: pieces.chunk.0, loss, ..NoteLoss::default() });
        meta.command(pieces.chunk.partition(), note).await.map_err(|error| error.to_string())?;
    } else if on_loss == OnLoss::GiveUp || !row.has_harmful_loss() {
        pieces.platform().cover("move gives lost bytes up");
        return Ok(());
    }
    Err(format!("{} bytes are damaged in every shard; `bixi damage` says what needs them", lost.len_bytes()))
}
