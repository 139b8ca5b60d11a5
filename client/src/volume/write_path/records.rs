//! Reading the records of a chunk of a volume's journal, one after the other.
//!
//! Records are contiguous. In a chunk written as stripes, each append is padded with at least a head's length of
//! zeroes, and the next record starts at a stripe boundary. A chunk that was striped later has padding only at its end.
//! There it can make a record that the seal truncated look complete, which the data checksum detects.

use bytes::Bytes;
use proto::disk::journal::{ENTRY_LEN, Entry, HEAD_LEN, Head, data_sum, decode_head, peek_head, record_kind};
use types::ids::{ChunkId, VolumeId};

use crate::chunk::reader::{ChunkReader, READ_MAX, SealedChunk};
use crate::volume::convert::read_error;
use crate::volume::error::VolumeError;

/// A record read from a chunk, without its data.
pub(crate) struct StoredRecord {
    pub head: Head,
    pub entries: Vec<Entry>,
    /// Where its data begins in the chunk.
    pub data_at: u64,
}

/// The records of a sealed chunk.
pub(crate) struct Records<'a> {
    reader: &'a ChunkReader,
    chunk: u64,
    sealed: SealedChunk,
    volume: VolumeId,
    /// Where the next record may begin.
    at: u64,
    /// The read buffer, and its offset in the chunk.
    window: Bytes,
    window_at: u64,
}

impl<'a> Records<'a> {
    /// Starts at the beginning of `chunk`, which must belong to `volume`.
    pub(crate) fn new(reader: &'a ChunkReader, chunk: u64, sealed: SealedChunk, volume: VolumeId) -> Records<'a> {
        Records { reader, chunk, sealed, volume, at: 0, window: Bytes::new(), window_at: 0 }
    }

    /// The next record. Returns `None` at the end of the chunk, or at a last record that the seal has truncated.
    ///
    /// Fails if the chunk cannot be read, or if it holds anything but this volume's records.
    pub(crate) async fn next(&mut self) -> Result<Option<StoredRecord>, VolumeError> {
        let len = self.sealed.len;
        let stripe = self.sealed.stripe;
        while self.at + (HEAD_LEN as u64) <= len {
            let at = self.at;
            let damaged =
                |chunk: u64, why: String| VolumeError::Damaged(format!("chunk {} at {at}: {why}", ChunkId(chunk)));
            let head = self.data(at, HEAD_LEN as u64).await?;
            if head.iter().all(|byte| *byte == 0) {
                self.at = if stripe > 1 { (at + 1).next_multiple_of(stripe) } else { len };
                continue;
            }
            let peeked = peek_head(&head).map_err(|error| damaged(self.chunk, error.to_string()))?;
            let entries_len = u64::from(peeked.entries) * ENTRY_LEN as u64;
            if at + peeked.record_len() > len {
                return Ok(None);
            }
            let whole = self.data(at, HEAD_LEN as u64 + entries_len).await?;
            let (head, entries) = decode_head(&whole).map_err(|error| damaged(self.chunk, error.to_string()))?;
            if head.volume != self.volume {
                return Err(damaged(self.chunk, format!("a record of volume {}", head.volume.0)));
            }
            self.at = at + head.record_len();
            let data_at = at + HEAD_LEN as u64 + entries_len;
            if stripe > 1 && self.at + stripe > len && !self.is_whole(&head, data_at).await? {
                return Ok(None);
            }
            return Ok(Some(StoredRecord { head, entries, data_at }));
        }
        Ok(None)
    }

    /// Verifies a record's data checksum, if it has one (older versions wrote none). Only changes need this, since only
    /// they are replayed; other records may exceed one read, and an index references them only if they are complete.
    async fn is_whole(&mut self, head: &Head, data_at: u64) -> Result<bool, VolumeError> {
        if head.kind != record_kind::CHANGES || head.data_sum == 0 || head.data_len == 0 {
            return Ok(true);
        }
        let data = self.data(data_at, head.data_len.into()).await?;
        Ok(data_sum(&data) == head.data_sum)
    }

    /// Bytes of the chunk, at most [`READ_MAX`]; cheap if they closely follow the previous read.
    ///
    /// # Errors
    /// The chunk cannot be read.
    pub(crate) async fn data(&mut self, at: u64, len: u64) -> Result<Bytes, VolumeError> {
        let end = self.window_at + self.window.len() as u64;
        if at < self.window_at || at + len > end {
            let most = self.sealed.len.saturating_sub(at).min(READ_MAX);
            self.window = self.reader.read_once(ChunkId(self.chunk), at, most.max(1)).await.map_err(read_error)?;
            self.window_at = at;
        }
        let from = (at - self.window_at) as usize;
        match self.window.get(from..from + len as usize) {
            Some(_) => Ok(self.window.slice(from..from + len as usize)),
            None => Err(VolumeError::Damaged(format!("chunk {} ends at {}", ChunkId(self.chunk), self.sealed.len))),
        }
    }
}
