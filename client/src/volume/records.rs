//! Reading the records of a chunk of a volume's journal, one after the other.
//!
//! Records are contiguous. In a chunk written as stripes, each append is padded with at least a head's length of
//! zeroes, and the next record starts at a stripe boundary. A chunk that was striped later has padding only at its end.
//! There it can make a record that the seal truncated look complete, which the data checksum detects.
//!
//! Where a head is lost, the next one is searched for. A guest's data may look like a head, so one is believed only if further heads
//! lead from it to a place that the lost record cannot have reached.

use std::ops::Range;

use bytes::Bytes;
use proto::disk::journal::{
    ENTRY_LEN, Entry, HEAD_LEN, Head, MAGIC, data_sum, decode_head, earlier_ranges, peek_head, record_kind,
};
use types::ids::{ChunkId, VolumeId};
use types::range_set::RangeSet;

use crate::chunk::reader::{ChunkReader, READ_MAX, ReadError, SealedChunk};
use crate::volume::convert::read_error;
use crate::volume::error::VolumeError;

/// No record is longer.
const RECORD_LEN_MAX: u64 = (1 << 20) + (128 << 10);

/// A record read from a chunk, without its data.
pub(crate) struct StoredRecord {
    pub head: Head,
    pub entries: Vec<Entry>,
    /// The ranges that the record with the number before has changed, if this one repeats them.
    pub earlier: Option<Vec<Range<u64>>>,
    /// Where its data begins in the chunk.
    pub data_at: u64,
}

/// What lies where a record may begin.
enum RecordStart {
    Record(StoredRecord),
    Padding,
    /// The end of the chunk, or a last record that the seal has truncated.
    End,
    Lost,
    Foreign(String),
}

/// The records of a sealed chunk.
pub(crate) struct Records<'a> {
    reader: &'a ChunkReader,
    chunk: u64,
    sealed: SealedChunk,
    /// `None` accepts the records of any volume.
    volume: Option<VolumeId>,
    /// Where the next record may begin.
    at: u64,
    /// The read buffer, and its offset in the chunk.
    window: Bytes,
    window_at: u64,
    /// The lost bytes that reads have met.
    lost: RangeSet,
    /// The stretches that were passed over because their heads are lost. Each holds one record or more.
    pub gaps: Vec<Range<u64>>,
}

impl<'a> Records<'a> {
    /// Starts at the beginning of `chunk`, which must belong to `volume`.
    pub(crate) fn new(reader: &'a ChunkReader, chunk: u64, sealed: SealedChunk, volume: VolumeId) -> Records<'a> {
        let volume = Some(volume);
        let lost = RangeSet::default();
        Records { reader, chunk, sealed, volume, at: 0, window: Bytes::new(), window_at: 0, lost, gaps: Vec::new() }
    }

    /// Starts at the first record that begins at `offset` or later.
    pub(crate) async fn behind(
        reader: &'a ChunkReader,
        chunk: u64,
        sealed: SealedChunk,
        offset: u64,
    ) -> Result<Records<'a>, VolumeError> {
        let mut records = Records { volume: None, ..Records::new(reader, chunk, sealed, VolumeId(0)) };
        records.at = records.search_head(offset).await?;
        Ok(records)
    }

    /// The next record whose head is not lost. Returns `None` at the end of the chunk.
    ///
    /// Fails if the chunk cannot be read now, or if it holds anything but this volume's records.
    pub(crate) async fn next(&mut self) -> Result<Option<StoredRecord>, VolumeError> {
        loop {
            let at = self.at;
            match self.look(at).await? {
                RecordStart::Record(record) => {
                    self.at = at + record.head.record_len();
                    let may_be_cut = self.sealed.stripe > 1 && self.at + self.sealed.stripe > self.sealed.len;
                    let is_whole = !may_be_cut || self.is_whole(&record).await?;
                    return Ok(is_whole.then_some(record));
                }
                RecordStart::Padding => self.at = self.behind_padding(at),
                RecordStart::End => return Ok(None),
                RecordStart::Lost => {
                    self.at = Box::pin(self.search_head(at + 1)).await?;
                    self.gaps.push(at..self.at);
                }
                RecordStart::Foreign(why) => {
                    return Err(VolumeError::Damaged(format!("chunk {} at {at}: {why}", ChunkId(self.chunk))));
                }
            }
        }
    }

    fn behind_padding(&self, at: u64) -> u64 {
        if self.sealed.stripe > 1 { (at + 1).next_multiple_of(self.sealed.stripe) } else { self.sealed.len }
    }

    async fn look(&mut self, at: u64) -> Result<RecordStart, VolumeError> {
        if at + HEAD_LEN as u64 > self.sealed.len {
            return Ok(RecordStart::End);
        }
        let Some(bytes) = self.data(at, HEAD_LEN as u64).await? else { return Ok(RecordStart::Lost) };
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(RecordStart::Padding);
        }
        let peeked = match peek_head(&bytes) {
            Ok(peeked) if at + peeked.record_len() > self.sealed.len => return Ok(RecordStart::End),
            Ok(peeked) => peeked,
            Err(error) => return Ok(RecordStart::Foreign(error.to_string())),
        };
        let head_len = (HEAD_LEN + usize::from(peeked.entries) * ENTRY_LEN) as u64;
        let Some(bytes) = self.data(at, head_len).await? else { return Ok(RecordStart::Lost) };
        Ok(match decode_head(&bytes) {
            Ok((head, _)) if self.volume.is_some_and(|volume| volume != head.volume) => {
                RecordStart::Foreign(format!("a record of volume {}", head.volume.0))
            }
            Ok((head, entries)) => RecordStart::Record(StoredRecord {
                head,
                entries,
                earlier: earlier_ranges(&bytes),
                data_at: at + head_len,
            }),
            Err(error) => RecordStart::Foreign(error.to_string()),
        })
    }

    /// Where the first record from `start` on begins, or the end of the chunk.
    async fn search_head(&mut self, start: u64) -> Result<u64, VolumeError> {
        let magic = MAGIC.to_le_bytes();
        let mut at = start;
        let mut sound_since = start;
        while at + HEAD_LEN as u64 <= self.sealed.len {
            if self.data(at, magic.len() as u64).await?.is_none() {
                at = self.lost.within(at..self.sealed.len).next().map_or(at + 1, |lost| lost.end);
                sound_since = at;
                continue;
            }
            let rest = &self.window[(at - self.window_at) as usize..];
            let Some(skipped) = rest.windows(magic.len()).position(|bytes| bytes == magic) else {
                at += (rest.len() + 1 - magic.len()) as u64;
                continue;
            };
            at += skipped as u64;
            if self.has_heads_from(at, sound_since + RECORD_LEN_MAX).await? {
                return Ok(at);
            }
            at += 1;
        }
        Ok(self.sealed.len)
    }

    /// Whether records follow each other from `start` up to `end`, to the end of the chunk, or to another lost head.
    async fn has_heads_from(&mut self, start: u64, end: u64) -> Result<bool, VolumeError> {
        let mut at = start;
        while at == start || at < end {
            at = match self.look(at).await? {
                RecordStart::Record(record) => at + record.head.record_len(),
                RecordStart::Padding if self.is_zero(at..self.behind_padding(at)).await? => self.behind_padding(at),
                RecordStart::End | RecordStart::Lost => return Ok(at > start),
                RecordStart::Padding | RecordStart::Foreign(_) => return Ok(false),
            };
        }
        Ok(true)
    }

    async fn is_zero(&mut self, range: Range<u64>) -> Result<bool, VolumeError> {
        let len = (range.end.min(self.sealed.len) - range.start).min(READ_MAX);
        Ok(self.data(range.start, len).await?.is_none_or(|bytes| bytes.iter().all(|byte| *byte == 0)))
    }

    /// Verifies a record's data checksum, if it has one (older versions wrote none). Only changes need this, since only
    /// they are replayed; other records may exceed one read, and an index references them only if they are complete.
    async fn is_whole(&mut self, StoredRecord { head, data_at, .. }: &StoredRecord) -> Result<bool, VolumeError> {
        if head.kind != record_kind::CHANGES || head.data_sum == 0 || head.data_len == 0 {
            return Ok(true);
        }
        // If the record were dropped for its lost bytes, its blocks would read as they were before.
        Ok(self.data(*data_at, head.data_len.into()).await?.is_none_or(|data| data_sum(&data) == head.data_sum))
    }

    /// Bytes of the chunk, at most [`READ_MAX`]; cheap if they closely follow the previous read. `None` if some are lost.
    ///
    /// Fails if the chunk cannot be read now.
    pub(crate) async fn data(&mut self, at: u64, len: u64) -> Result<Option<Bytes>, VolumeError> {
        let chunk = ChunkId(self.chunk);
        if at + len > self.sealed.len {
            return Err(VolumeError::Damaged(format!("chunk {chunk} ends at {}", self.sealed.len)));
        }
        while at < self.window_at || at + len > self.window_at + self.window.len() as u64 {
            let most = self.sealed.len.min(at + READ_MAX);
            let end = self.lost.within(at..most).next().map_or(most, |lost| lost.start);
            if end < at + len {
                return Ok(None);
            }
            match self.reader.read_once(chunk, at, (end - at).max(1)).await {
                Ok(bytes) => (self.window, self.window_at) = (bytes, at),
                Err(error @ (ReadError::TooFewShards(_) | ReadError::Lost(..))) => {
                    let lost = Box::pin(self.reader.lost_in(chunk, at..end)).await.map_err(read_error)?;
                    if lost.is_empty() {
                        return Err(read_error(error));
                    }
                    self.lost.extend(lost.iter());
                }
                Err(error) => return Err(read_error(error)),
            }
        }
        let from = (at - self.window_at) as usize;
        Ok(Some(self.window.slice(from..from + len as usize)))
    }

    /// The parts of a range that no read has found lost.
    pub(crate) fn sound_parts(&self, range: Range<u64>) -> Vec<Range<u64>> {
        self.lost.gaps(range)
    }
}
