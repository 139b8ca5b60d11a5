//! Moved data is written uncompressed. So that a trim takes no room, a chunk that has taken compressed data is reported to the
//! leader, which has it released and compressed at once.

use std::collections::BTreeSet;

use proto::level;
use proto::operations::Body;
use proto::space::NoteExpanded;
use types::ids::ChunkId;

use crate::chunk::reader::SealedChunk;
use crate::volume::admin::level_of;
use crate::volume::convert::{meta_error, read_error};
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;

impl Volume {
    /// Reports `target` if it has taken compressed data of the `sources`. Call it before the index names the copies.
    pub(super) async fn note_expansion(&self, sources: BTreeSet<u64>, target: u64) -> Result<(), VolumeError> {
        if self.0.compaction.is_expanded(target) {
            return Ok(());
        }
        let mut expands = false;
        for source in sources {
            // A source that is gone has no live data.
            let row = self.0.map.reader.layout(ChunkId(source), false).await;
            let live_bytes = self.0.map.index.borrow().live_of(source);
            expands |= self.0.compaction.is_expanded(source) || row.is_ok_and(|row| row.expands_into_copy(live_bytes));
        }
        if expands && level_of(&self.0.meta).await? >= level::BOUNDED_DAMAGE {
            let body = Body::NoteExpanded(NoteExpanded { chunk: target });
            self.0.meta.command(ChunkId(target).partition(), body).await.map_err(meta_error)?;
            self.0.compaction.note_expanded(target);
        }
        Ok(())
    }

    /// Whether a chunk that is compressed, or soon will be, has too little dead data to be emptied. Such chunks are often short,
    /// and merging them would only make another short one.
    pub(super) async fn is_dense(&self, chunk: u64, sealed: SealedChunk) -> Result<bool, VolumeError> {
        let row = self.0.map.reader.layout(ChunkId(chunk), false).await.map_err(read_error)?;
        if row.frames.is_some() || row.is_expanded {
            self.0.compaction.note_compressed(chunk, sealed.len, sealed.stripe);
        }
        Ok(self.0.compaction.is_dense(chunk, self.0.map.index.borrow().live_of(chunk)))
    }
}
