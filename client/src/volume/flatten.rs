//! Flattening: a clone copies what it still reads of what it was made of, and then needs that no more.
//!
//! Copies go the way of those of compaction ([`super::compaction`]): a copy counts only where the volume still reads the
//! original when it is there, and the original stays until an index is stored that names none of it. So whoever
//! takes the volume over in the middle reads the same bytes, and copies what is left.

use std::cell::Cell;

use types::ids::ChunkId;

use super::compaction::Moving;
use super::device::{Volume, VolumeError};
use super::index::PAGE_SPAN;
use super::records::unread;
use crate::chunk::reader::READ_MAX;

/// Bytes that are copied between two looks at the volume. A checkpoint follows, which tells how far it is.
const TURN: u64 = 128 << 20;

/// How far an owner is.
#[derive(Default)]
pub(super) struct Flattening {
    /// The row asks for it.
    pub is_wanted: Cell<bool>,
    /// Pages of the index below this one name chunks of the volume itself alone.
    upto: Cell<u64>,
}

impl Volume {
    /// Copies some of what the volume reads of its base, if that is wanted. Answers whether there was anything left.
    pub(super) async fn flatten(&self) -> Result<bool, VolumeError> {
        let Flattening { is_wanted, upto } = &self.0.flattening;
        if !is_wanted.get() {
            return Ok(false);
        }
        let pages: Vec<u64> = self.0.map.index.borrow().page_numbers().skip_while(|page| *page < upto.get()).collect();
        let is_any = !pages.is_empty();
        let (mut moving, mut copied, mut next) = (Moving::new(self).await?, 0, upto.get());
        for page in pages {
            if copied >= TURN || self.ended().is_some() {
                break;
            }
            copied += self.copy_page(page, &mut moving).await?;
            next = page + 1;
        }
        moving.finish().await?;
        upto.set(next);
        self.0.platform.cover("clone is flattened in part");
        self.checkpoint().await?;
        Ok(is_any)
    }

    /// Copies what a page names in chunks of others; answers how many bytes that are.
    async fn copy_page(&self, page: u64, moving: &mut Moving) -> Result<u64, VolumeError> {
        let mut copied = 0;
        for piece in self.0.map.look(page * PAGE_SPAN, PAGE_SPAN).await? {
            let is_own = |chunk: &u64| self.0.orders.borrow().contains_key(chunk);
            let Some((chunk, offset)) = piece.at.filter(|(chunk, _)| !is_own(chunk)) else { continue };
            let mut at = 0;
            while at < piece.len {
                let len = (piece.len - at).min(READ_MAX);
                let data = self.0.map.reader.read_once(ChunkId(chunk), offset + at, len).await.map_err(unread)?;
                moving.add(chunk, piece.start + at, data).await?;
                at += len;
            }
            copied += piece.len;
        }
        Ok(copied)
    }

    /// Bytes that the index that is being stored names in chunks of others.
    pub(super) fn borrowed(&self) -> u64 {
        let orders = self.0.orders.borrow();
        self.0.map.index.borrow().mapped_outside(|chunk| orders.contains_key(&chunk))
    }
}
