//! The bytes that a move has found in no shard. Its new shards get holes there, and the chunk's row records the loss.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use proto::damage::{Loss, NoteLoss, OnLoss};
use proto::operations::Body;
use proto::rows::ChunkRow;
use types::range_set::RangeSet;

use super::content::Content;
use super::pieces::Pieces;
use crate::chunk::compressed;
use crate::chunk::parity::Parity;
use crate::meta::MetaClient;

#[derive(Default)]
pub(super) struct Holes {
    /// The shard bytes of each index in the chunk's current layout.
    by_index: RefCell<BTreeMap<u32, RangeSet>>,
    stored: RefCell<RangeSet>,
}

impl Holes {
    pub(super) fn add_to_shard(&self, index: u32, range: Range<u64>) {
        self.by_index.borrow_mut().entry(index).or_default().insert(range);
    }

    pub(super) fn add_stored(&self, ranges: impl IntoIterator<Item = Range<u64>>) {
        self.stored.borrow_mut().extend(ranges);
    }

    pub(super) fn of_shard(&self, index: u32) -> RangeSet {
        self.by_index.borrow().get(&index).cloned().unwrap_or_default()
    }

    /// Among the chunk's stored bytes, which are also those of each copy.
    pub(super) fn stored(&self) -> RangeSet {
        self.stored.borrow().clone()
    }

    /// Records the loss, and fails unless the move may be committed. Bytes are given up only if an earlier move has missed them
    /// too, because the commit deletes the shards from which they might still be recovered.
    pub(super) async fn record(
        &self,
        meta: &MetaClient,
        pieces: &Pieces,
        parity: &Parity,
        row: &ChunkRow,
        on_loss: OnLoss,
    ) -> Result<(), String> {
        let stored = self.stored();
        if stored.is_empty() {
            return Ok(());
        }
        let lost = compressed::logical_of(&Content::new(pieces, parity, row)?, row, &stored).await?;
        let known = row.lost();
        if !lost.iter().all(|range| known.covers(range)) {
            let loss = Loss { ranges: (&lost).into(), is_harmless: false };
            let note = Body::NoteLoss(NoteLoss { chunk: pieces.chunk.0, loss });
            meta.command(pieces.chunk.partition(), note).await.map_err(|error| error.to_string())?;
        } else if on_loss == OnLoss::GiveUp || !row.has_harmful_loss() {
            pieces.platform().cover("move gives lost bytes up");
            return Ok(());
        }
        Err(format!("{} bytes are damaged in every shard; `bixi damage` says what needs them", lost.len_bytes()))
    }
}
