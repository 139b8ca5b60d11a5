//! Reads what a sealed chunk holds, for a job: its stored bytes, or its logical ones. It goes by the job's row and by no other.

use std::cell::OnceCell;
use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use proto::rows::ChunkRow;
use types::range_set::RangeSet;

use super::holes::Holes;
use super::pieces::Pieces;
use super::sources::Sources;
use crate::chunk::compressed::{self, ReadStored};
use crate::chunk::damage;
use crate::chunk::frames::{FrameReader, FrameTable};
use crate::chunk::parity::Parity;

pub(super) struct Content<'a> {
    pieces: &'a Pieces,
    parity: &'a Parity,
    row: &'a ChunkRow,
    sources: Sources<'a>,
    table: OnceCell<FrameTable>,
}

impl<'a> Content<'a> {
    pub(super) fn new(pieces: &'a Pieces, parity: &'a Parity, row: &'a ChunkRow) -> Result<Content<'a>, String> {
        Ok(Content { pieces, parity, row, sources: Sources::new(pieces, parity, row)?, table: OnceCell::new() })
    }

    /// See [`Sources::leaving_holes`].
    pub(super) fn leaving_holes(self, holes: Option<&'a Holes>) -> Content<'a> {
        Content { sources: self.sources.leaving_holes(holes), ..self }
    }

    /// Fills `out` with the stored bytes from `start` on. Those of a compressed chunk are its frames.
    pub(super) async fn stored(&self, start: u64, out: &mut [u8]) -> Result<(), String> {
        self.sources.read_stored(start, out).await
    }

    pub(super) async fn logical(&self, range: Range<u64>) -> Result<Bytes, String> {
        let Some(frames) = self.row.frames else { return self.read_stored(self.row, range).await };
        let table = match self.table.get() {
            Some(table) => table,
            None => {
                let table = compressed::read_table(self, self.row, frames).await?;
                self.table.get_or_init(|| table)
            }
        };
        let expand = async |stored: Bytes| {
            let table = table.clone();
            let range = range.clone();
            self.pieces.compute(move || table.expand(&mut FrameReader::default(), &range, &stored)).await
        };
        let stored = table.stored_range(&range).map_err(|error| error.to_string())?;
        compressed::read_checked(self, self.row, stored, expand).await
    }
}

impl ReadStored for Content<'_> {
    async fn read_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<Bytes, String> {
        let mut out = Buffer::zeroed((range.end - range.start) as usize);
        if row.shards == self.row.shards {
            self.stored(range.start, &mut out).await?;
        } else {
            Sources::new(self.pieces, self.parity, row)?.read_stored(range.start, &mut out).await?;
        }
        Ok(out.freeze())
    }

    async fn lost_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<RangeSet, String> {
        damage::lost_in(&self.pieces.pacing.shards, self.pieces.chunk.0, row, range).await
    }
}
