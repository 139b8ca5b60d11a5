//! Records of a volume's journal.
//!
//! | at | bytes | what |
//! |---|---|---|
//! | 0 | 4 | magic `BXVJ` |
//! | 4 | 1 | kind |
//! | 5 | 1 | [`Head::settled_distance`] |
//! | 6 | 2 | number of entries |
//! | 8 | 8 | volume |
//! | 16 | 8 | the owner's epoch |
//! | 24 | 8 | sequence number |
//! | 32 | 4 | bytes of data |
//! | 36 | 4 | sum of the data ([`data_sum`]); 0: not summed |
//! | 40 | 8 | the chunk that moved bytes come from, else 0 |
//! | 48 | 8 | CRC-64 of head and entries, with these bytes zero |
//! | 56 | 16 each | entries: kind in the top byte of the start (8), length (4), 0 (4) |
//!
//! Since feature level 38 the entries may end with the ranges of the record before ([`earlier_ranges`]). Each is a clear of
//! length 0, which older programs pass over. Its last four bytes have the range's length, with the top bit set.
//!
//! The data follows; its own checksums are those of the chunk's records. Little-endian.

use std::ops::Range;

use types::checksum::{crc32, crc64};
use types::ids::VolumeId;

use crate::error::{CodecError, u16_at, u32_at, u64_at};

pub const MAGIC: u32 = u32::from_le_bytes(*b"BXVJ");
const WHAT: &str = "journal record";
const SUM_AT: usize = 48;
pub const HEAD_LEN: usize = 56;
/// Bytes of an entry behind the head.
pub const ENTRY_LEN: usize = 16;
/// Entries of a record at most.
pub const ENTRIES_MAX: usize = 4096;
const EARLIER_FLAG: u32 = 1 << 31;

/// What an entry says of its range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// The range is written. Its data follows the list of entries, after the data of all earlier entries.
    Write = 1,
    /// It reads as zeroes.
    Clear = 2,
}

/// A range of the volume that a record changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// What becomes of it.
    pub kind: EntryKind,
    pub start: u64,
    /// Bytes; for a write those that follow, for a clear at most 2^32 - 1.
    pub len: u32,
}

pub mod record_kind {
    /// Changes by clients.
    pub const CHANGES: u8 = 1;
    /// Data that is copied out of a chunk which is being emptied. An entry takes effect only where the index still
    /// pointed to that chunk when the record was applied.
    pub const MOVED: u8 = 2;
    /// Pages of the index or a piece of its root: nothing to replay.
    pub const INDEX: u8 = 3;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// See [`record_kind`].
    pub kind: u8,
    pub volume: VolumeId,
    pub epoch: u64,
    /// Rises by one with every record of changes. Since feature level 38, a record of the index has the last number given out.
    pub sequence: u64,
    /// Entries that follow.
    pub entries: u16,
    /// Bytes behind the entries.
    pub data_len: u32,
    /// The chunk that moved bytes come from, else 0.
    pub moved_from: u64,
    /// See [`data_sum`]; 0 in records of older versions.
    pub data_sum: u32,
    /// All of its owner's records up to this many numbers before it had been acknowledged when it was begun; 0 says nothing.
    pub settled_distance: u8,
}

/// The checksum of a record's data: its CRC-32, but never 0. It shows whether a record that a seal may have truncated
/// is complete, which the chunk's own checksums cannot tell.
pub fn data_sum(data: &[u8]) -> u32 {
    crc32(data).max(1)
}

impl Head {
    pub fn record_len(&self) -> u64 {
        HEAD_LEN as u64 + u64::from(self.entries) * ENTRY_LEN as u64 + u64::from(self.data_len)
    }
}

/// Head and entries of a record, ready for the data to follow.
pub fn encode_head(head: &Head, entries: &[Entry]) -> Vec<u8> {
    encode_head_with_earlier(head, entries, &[])
}

/// Like [`encode_head`], and repeats the ranges of the `earlier` entries, which [`Head::entries`] counts too.
pub fn encode_head_with_earlier(head: &Head, entries: &[Entry], earlier: &[Entry]) -> Vec<u8> {
    assert_eq!(usize::from(head.entries), entries.len() + earlier.len(), "a record says how many entries it has");
    let mut out = Vec::with_capacity(HEAD_LEN + usize::from(head.entries) * ENTRY_LEN);
    out.extend_from_slice(&MAGIC.to_le_bytes());
    out.extend_from_slice(&[head.kind, head.settled_distance]);
    out.extend_from_slice(&head.entries.to_le_bytes());
    out.extend_from_slice(&head.volume.0.to_le_bytes());
    out.extend_from_slice(&head.epoch.to_le_bytes());
    out.extend_from_slice(&head.sequence.to_le_bytes());
    out.extend_from_slice(&head.data_len.to_le_bytes());
    out.extend_from_slice(&head.data_sum.to_le_bytes());
    out.extend_from_slice(&head.moved_from.to_le_bytes());
    out.extend_from_slice(&[0; 8]);
    for entry in entries {
        out.extend_from_slice(&(entry.start | (entry.kind as u64) << 56).to_le_bytes());
        out.extend_from_slice(&entry.len.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
    }
    for entry in earlier {
        assert!(entry.len < EARLIER_FLAG, "an entry covers less than 2 GiB");
        out.extend_from_slice(&(entry.start | (EntryKind::Clear as u64) << 56).to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&(entry.len | EARLIER_FLAG).to_le_bytes());
    }
    let sum = crc64(&out);
    out[SUM_AT..HEAD_LEN].copy_from_slice(&sum.to_le_bytes());
    out
}

/// Reads the head at the start of `bytes` without verifying its checksum, to learn how many entries follow. Fails if
/// `bytes` is too short or does not begin with a record.
pub fn peek_head(bytes: &[u8]) -> Result<Head, CodecError> {
    if bytes.len() < HEAD_LEN {
        return Err(CodecError::Short { what: WHAT, have: bytes.len(), need: HEAD_LEN });
    }
    if u32_at(bytes, 0) != MAGIC {
        return Err(CodecError::Magic { what: WHAT });
    }
    let head = Head {
        kind: bytes[4],
        entries: u16_at(bytes, 6),
        volume: VolumeId(u64_at(bytes, 8)),
        epoch: u64_at(bytes, 16),
        sequence: u64_at(bytes, 24),
        data_len: u32_at(bytes, 32),
        moved_from: u64_at(bytes, 40),
        data_sum: u32_at(bytes, 36),
        settled_distance: bytes[5],
    };
    if !(record_kind::CHANGES..=record_kind::INDEX).contains(&head.kind) {
        return Err(CodecError::Bounds { what: WHAT, field: "kind", value: head.kind.into() });
    }
    if usize::from(head.entries) > ENTRIES_MAX {
        return Err(CodecError::Bounds { what: WHAT, field: "entries", value: head.entries.into() });
    }
    Ok(head)
}

/// Reads the head and the entries at the start of `bytes`, and verifies their checksum. Fails if `bytes` is too short
/// or does not begin with a valid record.
pub fn decode_head(bytes: &[u8]) -> Result<(Head, Vec<Entry>), CodecError> {
    let head = peek_head(bytes)?;
    let need = HEAD_LEN + usize::from(head.entries) * ENTRY_LEN;
    let Some(whole) = bytes.get(..need) else {
        return Err(CodecError::Short { what: WHAT, have: bytes.len(), need });
    };
    let mut bare = whole.to_vec();
    bare[SUM_AT..HEAD_LEN].fill(0);
    if crc64(&bare) != u64_at(whole, SUM_AT) {
        return Err(CodecError::Checksum { what: WHAT });
    }
    let mut entries = Vec::with_capacity(usize::from(head.entries));
    let mut data_len = 0;
    for at in whole[HEAD_LEN..].as_chunks::<ENTRY_LEN>().0 {
        let start = u64_at(at, 0);
        let len = u32_at(at, 8);
        let kind = match start >> 56 {
            1 => EntryKind::Write,
            2 => EntryKind::Clear,
            value => return Err(CodecError::Bounds { what: WHAT, field: "kind of entry", value }),
        };
        if kind == EntryKind::Write {
            data_len += u64::from(len);
        }
        entries.push(Entry { kind, start: start & ((1 << 56) - 1), len });
    }
    if head.kind != record_kind::INDEX && data_len != u64::from(head.data_len) {
        return Err(CodecError::Bounds { what: WHAT, field: "bytes of data", value: head.data_len.into() });
    }
    Ok((head, entries))
}

/// The ranges that the record before has changed, from the head and entries that [`decode_head`] has accepted. `None` if this
/// record does not repeat them.
pub fn earlier_ranges(head_and_entries: &[u8]) -> Option<Vec<Range<u64>>> {
    let entries = head_and_entries.get(HEAD_LEN..)?.as_chunks::<ENTRY_LEN>().0.iter();
    let range = |entry: &[u8; ENTRY_LEN]| {
        let start = u64_at(entry, 0) & ((1 << 56) - 1);
        start..start + u64::from(u32_at(entry, 12) & !EARLIER_FLAG)
    };
    let ranges = Vec::from_iter(entries.filter(|&entry| u32_at(entry, 12) & EARLIER_FLAG != 0).map(range));
    (!ranges.is_empty()).then_some(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> (Head, Vec<Entry>) {
        let entries = vec![
            Entry { kind: EntryKind::Write, start: 4096, len: 7 },
            Entry { kind: EntryKind::Clear, start: 1 << 45, len: u32::MAX },
        ];
        let head = Head {
            kind: record_kind::CHANGES,
            volume: VolumeId(3),
            epoch: 9,
            sequence: 77,
            entries: 2,
            data_len: 7,
            moved_from: 5,
            data_sum: 0,
            settled_distance: 0,
        };
        (head, entries)
    }

    #[test]
    fn golden_ranges_of_the_record_before_are_clears_of_nothing() {
        let (head, entries) = sample();
        let earlier = [Entry { kind: EntryKind::Write, start: 0x1000, len: 0x200 }];
        let head = Head { entries: 3, settled_distance: 1, ..head };
        let bytes = super::encode_head_with_earlier(&head, &entries, &earlier);
        assert_eq!(bytes[5], 1);
        assert_eq!(bytes[bytes.len() - 16..], [0, 0x10, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 2, 0, 0x80]);
        assert_eq!(decode_head(&bytes).expect("a record").1[2], Entry { kind: EntryKind::Clear, len: 0, ..earlier[0] });
        assert_eq!(super::earlier_ranges(&bytes).expect("ranges").pop(), Some(0x1000..0x1200));
    }

    #[test]
    fn record_comes_back_and_every_flipped_bit_is_noticed() {
        let (head, entries) = sample();
        let bytes = encode_head(&head, &entries);
        assert_eq!(bytes.len(), HEAD_LEN + 2 * ENTRY_LEN);
        assert_eq!(decode_head(&bytes), Ok((head, entries)));
        assert_eq!(head.record_len(), bytes.len() as u64 + 7);
        for bit in 0..bytes.len() * 8 {
            let mut wrong = bytes.clone();
            wrong[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_head(&wrong).is_err(), "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert!(decode_head(&bytes[..len]).is_err());
        }
    }

    #[test]
    fn entries_that_disagree_with_the_data_are_refused() {
        let (head, entries) = sample();
        let bytes = encode_head(&Head { data_len: 8, ..head }, &entries);
        assert!(decode_head(&bytes).is_err());
        let index = Head { kind: record_kind::INDEX, entries: 0, data_len: 100, ..head };
        assert!(decode_head(&encode_head(&index, &[])).is_ok());
    }
}
