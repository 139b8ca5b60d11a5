//! The stored bytes of a compressed chunk, in zstd's seekable format. Pure.
//!
//! ```text
//! frame | frame | ... | table (twice in a chunk of one copy)
//!
//! table: 0x184D2A5E | length of the rest | (stored length, logical length) of each frame | frames | 0 | 0x8F92EAB1
//! ```
//!
//! All numbers of the table have four bytes, little-endian, except for the one zero byte. Each frame has zstd's checksum, and the
//! chunk's row has the table's. Every length is checked before anything is allocated for it.

use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use proto::rows::Frames;
use thiserror::Error;
use types::checksum::crc64;
use types::range_set::RangeSet;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, compress_bound, find_frame_compressed_size};

/// The logical bytes of a frame. A volume's are smaller, because its reads are.
pub const FRAME_SIZE: u32 = 64 << 10;
pub const VOLUME_FRAME_SIZE: u32 = 16 << 10;
const LEVEL: i32 = 5;

const SKIPPABLE_MAGIC: u32 = 0x184D_2A5E;
const SEEKABLE_MAGIC: u32 = 0x8F92_EAB1;
const HEADER_LEN: usize = 8;
const ENTRY_LEN: usize = 8;
const FOOTER_LEN: usize = 9;
const FRAME_SIZE_MAX: u32 = 1 << 20;
const FRAMES_MAX: u64 = 1 << 16;
/// The byte of a frame's header, and the bit there, which says that the frame ends with a checksum.
const DESCRIPTOR_AT: usize = 4;
const CHECKSUM_FLAG: u8 = 1 << 2;

/// Stored bytes are not what the chunk's row says. The caller reads them from other shards.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum FrameError {
    #[error("the row's lengths of frames are out of bounds")]
    Row,
    #[error("the table of frames is damaged")]
    Table,
    #[error("frame {0} is damaged")]
    Frame(u64),
    #[error("the read ends beyond the chunk")]
    Beyond,
}

/// Compresses a chunk's logical bytes, from the first to the last.
pub struct FrameWriter {
    compressor: Compressor<'static>,
    frame_size: u32,
    entries: Vec<u8>,
    logical_len: u64,
    stored_len: u64,
}

impl FrameWriter {
    pub fn new(frame_size: u32) -> FrameWriter {
        let mut compressor = Compressor::new(LEVEL).expect("zstd has this level");
        compressor.set_parameter(CParameter::ChecksumFlag(true)).expect("zstd has checksums");
        FrameWriter { compressor, frame_size, entries: Vec::new(), logical_len: 0, stored_len: 0 }
    }

    /// Returns the frames of the next bytes. Only the last call may end within a frame.
    pub fn push(&mut self, logical: &[u8]) -> Vec<u8> {
        assert!(self.logical_len.is_multiple_of(self.frame_size.into()), "bytes follow a short frame");
        let mut stored = Vec::new();
        for part in logical.chunks(self.frame_size as usize) {
            let frame = self.compressor.compress(part).expect("any bytes can be compressed");
            self.entries.extend([frame.len(), part.len()].iter().flat_map(|len| (*len as u32).to_le_bytes()));
            stored.extend(frame);
        }
        self.logical_len += logical.len() as u64;
        self.stored_len += stored.len() as u64;
        stored
    }

    /// The bytes of the frames so far.
    pub fn stored_len(&self) -> u64 {
        self.stored_len
    }

    /// Returns what the row records, and the bytes that end the chunk: so many copies of the table.
    pub fn finish(&self, table_count: usize) -> (Frames, Vec<u8>) {
        let table = [
            &SKIPPABLE_MAGIC.to_le_bytes()[..],
            &((self.entries.len() + FOOTER_LEN) as u32).to_le_bytes(),
            &self.entries,
            &((self.entries.len() / ENTRY_LEN) as u32).to_le_bytes(),
            &[0],
            &SEEKABLE_MAGIC.to_le_bytes(),
        ]
        .concat();
        let frames = Frames {
            logical_len: self.logical_len,
            stored_len: self.stored_len + (table.len() * table_count) as u64,
            frame_size: self.frame_size,
            table_crc: crc64(&table),
        };
        (frames, table.repeat(table_count))
    }
}

/// Where each frame of a chunk is. Cheap to clone.
#[derive(Clone)]
pub struct FrameTable {
    frames: Frames,
    /// The offset at which each frame ends, in four bytes.
    ends: Bytes,
}

impl FrameTable {
    /// The stored ranges that hold the table: the last one, and then the one before it, which may be a copy.
    pub fn places(frames: &Frames) -> Result<impl Iterator<Item = Range<u64>> + use<>, FrameError> {
        let len = table_len(frames)? as u64;
        let last = frames.stored_len.checked_sub(len).ok_or(FrameError::Row)?;
        Ok([Some(last), last.checked_sub(len)].into_iter().flatten().map(move |start| start..start + len))
    }

    pub fn decode(frames: Frames, table: &[u8]) -> Result<FrameTable, FrameError> {
        if table.len() != table_len(&frames)? || crc64(table) != frames.table_crc {
            return Err(FrameError::Table);
        }
        let entries = table[HEADER_LEN..table.len() - FOOTER_LEN].as_chunks::<ENTRY_LEN>().0;
        let mut ends = Vec::with_capacity(entries.len() * 4);
        let mut end = 0u32;
        for (index, entry) in (0..).zip(entries) {
            let stored_len = u32_at(entry, 0);
            let logical_len = u32_at(entry, 1);
            let logical = logical_range(&frames, index);
            if u64::from(logical_len) != logical.end - logical.start
                || stored_len as usize > compress_bound(logical_len as usize)
            {
                return Err(FrameError::Table);
            }
            end = end.checked_add(stored_len).ok_or(FrameError::Table)?;
            ends.extend(end.to_le_bytes());
        }
        if u64::from(end) + table.len() as u64 > frames.stored_len {
            return Err(FrameError::Table);
        }
        Ok(FrameTable { frames, ends: ends.into() })
    }

    /// A table of the first frames, whose stored lengths are given. All others are empty, and so fail to expand.
    pub(super) fn of_first(frames: Frames, lens: &[u32]) -> FrameTable {
        let all = lens.iter().chain(std::iter::repeat(&0)).take(FrameTable::cached_len(&frames) as usize / 4);
        let ends = all.scan(0u32, |end, len| {
            *end = end.saturating_add(*len);
            Some(end.to_le_bytes())
        });
        FrameTable { frames, ends: ends.flatten().collect() }
    }

    /// The stored length of the frame at the start of `bytes`, if they have all of it.
    pub(super) fn frame_len(bytes: &[u8]) -> Option<u32> {
        find_frame_compressed_size(bytes).ok()?.try_into().ok()
    }

    /// The logical bytes of the frames that have lost some of these stored ones, or that the table does not know.
    pub(super) fn lost_frames(&self, stored: &RangeSet) -> RangeSet {
        let is_lost = |index: &u64| {
            let frame = self.start_of(*index)..self.start_of(index + 1);
            frame.is_empty() || stored.overlaps(frame)
        };
        (0..self.ends.len() as u64 / 4).filter(is_lost).map(|index| logical_range(&self.frames, index)).collect()
    }

    /// The bytes by which [`FrameTable::from_cached`] makes it again.
    pub(super) fn to_cache(&self) -> Bytes {
        self.ends.clone()
    }

    /// The length of those bytes.
    pub(super) fn cached_len(frames: &Frames) -> u64 {
        frames.logical_len.div_ceil(frames.frame_size.max(1).into()).saturating_mul(4)
    }

    pub(super) fn from_cached(frames: Frames, ends: Bytes) -> FrameTable {
        FrameTable { frames, ends }
    }

    /// The stored bytes of the frames that hold some logical ones.
    pub fn stored_range(&self, logical: &Range<u64>) -> Result<Range<u64>, FrameError> {
        let indexes = self.indexes(logical)?;
        Ok(self.start_of(indexes.start)..self.start_of(indexes.end))
    }

    /// Returns logical bytes, given the bytes of their [`FrameTable::stored_range`].
    pub fn expand(&self, reader: &mut FrameReader, logical: &Range<u64>, stored: &[u8]) -> Result<Bytes, FrameError> {
        let indexes = self.indexes(logical)?;
        let first = logical_range(&self.frames, indexes.start).start;
        let base = self.start_of(indexes.start);
        let mut out = Buffer::stale((logical_range(&self.frames, indexes.end - 1).end - first) as usize);
        for (index, part) in indexes.zip(out.chunks_mut(self.frames.frame_size as usize)) {
            let frame = stored.get((self.start_of(index) - base) as usize..(self.start_of(index + 1) - base) as usize);
            let frame = frame.filter(|frame| frame.get(DESCRIPTOR_AT).is_some_and(|byte| byte & CHECKSUM_FLAG != 0));
            if frame.and_then(|frame| reader.0.decompress_to_buffer(frame, part).ok()) != Some(part.len()) {
                return Err(FrameError::Frame(index));
            }
        }
        let wanted = (logical.start - first) as usize..(logical.end - first) as usize;
        // Caches count the bytes that they are given, so a small part must not keep its whole frames in memory.
        Ok(if wanted.len() * 8 < out.len() * 7 {
            Buffer::copy_of(&out[wanted]).freeze()
        } else {
            out.freeze().slice(wanted)
        })
    }

    fn indexes(&self, logical: &Range<u64>) -> Result<Range<u64>, FrameError> {
        let size = u64::from(self.frames.frame_size);
        let is_inside = !logical.is_empty() && logical.end <= self.frames.logical_len;
        is_inside.then(|| logical.start / size..logical.end.div_ceil(size)).ok_or(FrameError::Beyond)
    }

    fn start_of(&self, index: u64) -> u64 {
        index.checked_sub(1).map_or(0, |before| u32_at(&self.ends, before as usize).into())
    }
}

/// The memory that decompression needs, kept from one frame to the next.
#[derive(Default)]
pub struct FrameReader(Decompressor<'static>);

fn table_len(frames: &Frames) -> Result<usize, FrameError> {
    let has_size = (1..=FRAME_SIZE_MAX).contains(&frames.frame_size);
    let count = has_size.then(|| frames.logical_len.div_ceil(frames.frame_size.into()));
    let count = count.filter(|count| (1..=FRAMES_MAX).contains(count)).ok_or(FrameError::Row)?;
    Ok(HEADER_LEN + count as usize * ENTRY_LEN + FOOTER_LEN)
}

fn logical_range(frames: &Frames, index: u64) -> Range<u64> {
    let size = u64::from(frames.frame_size);
    index * size..frames.logical_len.min((index + 1) * size)
}

fn u32_at(bytes: &[u8], index: usize) -> u32 {
    u32::from_le_bytes(bytes.as_chunks::<4>().0[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(len: usize) -> Vec<u8> {
        (0u32..).flat_map(|line| format!("line {line}\n").into_bytes()).take(len).collect()
    }

    fn stored(logical: &[u8], frame_size: u32, table_count: usize) -> (Frames, Vec<u8>) {
        let mut writer = FrameWriter::new(frame_size);
        let stored: Vec<u8> = logical.chunks(2 * frame_size as usize).flat_map(|part| writer.push(part)).collect();
        let (frames, tables) = writer.finish(table_count);
        (frames, [stored, tables].concat())
    }

    fn read(frames: Frames, stored: &[u8], logical: Range<u64>) -> Result<Bytes, FrameError> {
        let part = |range: Range<u64>| &stored[range.start as usize..range.end as usize];
        let table = FrameTable::places(&frames)?.find_map(|place| FrameTable::decode(frames, part(place)).ok());
        let table = table.ok_or(FrameError::Table)?;
        table.expand(&mut FrameReader::default(), &logical, part(table.stored_range(&logical)?))
    }

    #[test]
    fn every_range_reads_back_and_none_beyond_the_end() {
        let logical = text(150);
        let (frames, stored) = stored(&logical, 32, 1);
        assert_eq!((frames.logical_len, frames.stored_len), (150, stored.len() as u64));
        for (start, end) in (0..150).flat_map(|start| (start + 1..=150).map(move |end| (start, end))) {
            assert_eq!(read(frames, &stored, start..end).expect("read"), logical[start as usize..end as usize]);
        }
        assert_eq!(read(frames, &stored, 149..151), Err(FrameError::Beyond));
    }

    #[test]
    fn zstd_itself_reads_the_stored_bytes_and_the_table_is_pinned() {
        let logical = text(100_000);
        let (_, bytes) = stored(&logical, FRAME_SIZE, 2);
        assert!(zstd::stream::decode_all(&bytes[..]).expect("zstd") == logical);
        let (_, bytes) = stored(&[7], FRAME_SIZE, 1);
        let table =
            [0x5e, 0x2a, 0x4d, 0x18, 17, 0, 0, 0, 14, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0xb1, 0xea, 0x92, 0x8f];
        assert_eq!(bytes[14..], table);
    }

    #[test]
    fn no_flipped_bit_gives_other_bytes_and_a_second_table_stands_in_for_the_last() {
        let logical = text(700);
        let (frames, sound) = stored(&logical, 256, 2);
        let last_table = FrameTable::places(&frames).expect("places").next().expect("one");
        for bit in 0..sound.len() * 8 {
            let mut damaged = sound.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = read(frames, &damaged, 0..700);
            assert!(
                read.as_ref().is_ok_and(|read| *read == logical)
                    || read.is_err() && (bit as u64 / 8) < last_table.start
            );
        }
    }

    #[test]
    fn lengths_out_of_bounds_are_refused_before_anything_is_read() {
        let (frames, _) = stored(&text(700), 256, 1);
        let unfit = [
            Frames { frame_size: 0, ..frames },
            Frames { frame_size: u32::MAX, ..frames },
            Frames { logical_len: 0, ..frames },
            Frames { logical_len: u64::MAX, ..frames },
            Frames { stored_len: 3, ..frames },
        ];
        assert!(unfit.iter().all(|frames| FrameTable::places(frames).err() == Some(FrameError::Row)));
    }
}
