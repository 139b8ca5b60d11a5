//! The checkpoint of a store from feature level 14 on: a base, a journal of the changes since, and a mark that says which
//! of them are in force.
//!
//! Journal records, index pages of the base and the mark have one frame:
//!
//! | bytes | field | meaning |
//! |---|---|---|
//! | 0..4 | magic | `BXJ1` journal record, `BXP1` index page, `BXM1` mark |
//! | 4..8 | len | bytes of the body |
//! | 8..16 | generation | of base and journal |
//! | 16..24 | number | of the record or page, from 1; in the mark, of the last record that it confirms |
//! | 24..32 | crc | CRC-64/NVME of bytes 0..24, the StoreId (not stored here) and the body's CRC-64 |
//! | 32.. | body | protobuf [`JournalRecord`] or [`BasePage`]; in the mark, the number of further data files (4 bytes) |
//!
//! A record list in the base is a CRC-64 of the placement, the StoreId and the list's CRC-64, then the list.

use prost::Message;
use types::checksum::crc64;
use types::ids::{PlacementId, StoreId};

use super::packed::RecordList;
use crate::chunk::ShardName;
use crate::error::{CodecError, u32_at, u64_at};

/// Bytes of a frame before its body.
pub const HEADER_LEN: usize = 32;

const RECORD: FrameKind = FrameKind { magic: *b"BXJ1", what: "record of a store's journal" };
const PAGE: FrameKind = FrameKind { magic: *b"BXP1", what: "page of a store's base" };
const MARK: FrameKind = FrameKind { magic: *b"BXM1", what: "mark of a store's journal" };

/// Identifies the place where a frame belongs. A frame that is intact but was written for another place is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FrameId {
    pub store: StoreId,
    pub generation: u64,
    pub number: u64,
}

/// A byte range in the checkpoint's base file.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FileRange {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(uint32, tag = "2")]
    pub len: u32,
}

/// A shard without its records.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ShardSummary {
    #[prost(message, required, tag = "1")]
    pub name: ShardName,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Durable bytes.
    #[prost(uint64, tag = "3")]
    pub len: u64,
    #[prost(bool, tag = "4")]
    pub sealed: bool,
    #[prost(bool, tag = "5")]
    pub cut: bool,
    /// A [`super::packed::SlotList`].
    #[prost(bytes = "vec", tag = "6")]
    pub slots: Vec<u8>,
    /// See [`super::checkpoint::ShardEntry::tail`].
    #[prost(uint64, tag = "7")]
    pub tail: u64,
    /// Index (in `slots`, or one past them) of the slot that `tail` lies in.
    #[prost(uint32, tag = "8")]
    pub tail_slot: u32,
    /// It takes no appends until it is fenced.
    #[prost(bool, tag = "9")]
    pub broken: bool,
}

/// A sealed shard in the base.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BaseShard {
    #[prost(message, required, tag = "1")]
    pub summary: ShardSummary,
    /// Where its record list is; see [`decode_list`].
    #[prost(message, required, tag = "2")]
    pub list: FileRange,
}

/// A page of the base's index.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BasePage {
    #[prost(message, repeated, tag = "1")]
    pub shards: Vec<BaseShard>,
}

/// A shard that has changed. It replaces what the base and earlier records say of it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangedShard {
    #[prost(message, required, tag = "1")]
    pub summary: ShardSummary,
    /// How many data records of its previous entry come before `records`. None do if it is sealed.
    #[prost(uint64, tag = "2")]
    pub records_kept: u64,
    /// A [`RecordList`].
    #[prost(bytes = "vec", tag = "3")]
    pub records: Vec<u8>,
}

/// What has changed since the record before. The first record of a journal has all that the base lacks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JournalRecord {
    /// Slots taken with this sequence or a later one are in no shard's entry yet.
    #[prost(uint64, tag = "1")]
    pub next_slot_sequence: u64,
    /// The only slots that the store may allocate until it writes the next journal record.
    #[prost(uint64, repeated, tag = "2")]
    pub named_slots: Vec<u64>,
    /// Deleted placements. They are applied before `shards`.
    #[prost(uint64, repeated, tag = "3")]
    pub deleted: Vec<u64>,
    #[prost(message, repeated, tag = "4")]
    pub shards: Vec<ChangedShard>,
    /// This field and the next three are those of [`super::checkpoint::Checkpoint`].
    #[prost(uint64, tag = "5")]
    pub forgotten: u64,
    #[prost(uint64, tag = "6")]
    pub scrubbed: u64,
    #[prost(uint64, tag = "7")]
    pub scrub_began_ms: u64,
    #[prost(uint64, tag = "8")]
    pub orphans_ms: u64,
    /// In the first record: the index pages of the base.
    #[prost(message, repeated, tag = "9")]
    pub base_pages: Vec<FileRange>,
}

impl JournalRecord {
    pub fn encode_frame(&self, id: FrameId) -> Vec<u8> {
        RECORD.encode(id, &crate::encode(self))
    }

    /// Decodes the frame at the start of `bytes`. Fails if it is damaged, or is not the frame that `id` names.
    pub fn decode_frame(bytes: &[u8], id: FrameId) -> Result<JournalRecord, CodecError> {
        crate::decode(RECORD.body_of(bytes, id)?)
    }

    /// The length that the frame at the start of `bytes` claims to have; `None` if no record begins there.
    pub fn frame_len(bytes: &[u8]) -> Option<u64> {
        (bytes.len() >= HEADER_LEN && bytes.starts_with(&RECORD.magic))
            .then(|| HEADER_LEN as u64 + u64::from(u32_at(bytes, 4)))
    }
}

impl BasePage {
    pub fn encode_frame(&self, id: FrameId) -> Vec<u8> {
        PAGE.encode(id, &crate::encode(self))
    }

    /// Decodes an index page. Fails if the frame is damaged, or is not the frame that `id` names.
    pub fn decode_frame(bytes: &[u8], id: FrameId) -> Result<BasePage, CodecError> {
        crate::decode(PAGE.body_of(bytes, id)?)
    }
}

/// Says which base and journal are in force, and how long that journal is at least. It lies in the first sector of the
/// first data file, so a write of it does not tear.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalMark {
    pub generation: u64,
    /// The journal must hold at least this many records, because the store relies on them.
    pub records: u64,
    /// The number of data files in addition to the first.
    pub further_files: u32,
}

impl JournalMark {
    pub fn encode(self, store: StoreId) -> Vec<u8> {
        let id = FrameId { store, generation: self.generation, number: self.records };
        MARK.encode(id, &self.further_files.to_le_bytes())
    }

    /// Decodes the mark. Fails if the bytes are damaged, or are all zeros, as in a store that has no journal.
    pub fn decode(bytes: &[u8], store: StoreId) -> Result<JournalMark, CodecError> {
        let (id, body) = MARK.decode(bytes, store)?;
        let further_files =
            body.try_into().map_err(|_| CodecError::Short { what: MARK.what, have: body.len(), need: 4 })?;
        Ok(JournalMark {
            generation: id.generation,
            records: id.number,
            further_files: u32::from_le_bytes(further_files),
        })
    }
}

/// A record list as the base holds it.
pub fn encode_list(list: &RecordList, store: StoreId, placement: PlacementId) -> Vec<u8> {
    let crc = bound_checksum(&placement.0.to_le_bytes(), store, list.bytes());
    [&crc.to_le_bytes(), list.bytes()].concat()
}

/// Decodes a record list from the base. Fails if the bytes are damaged, or if the list belongs to another shard.
pub fn decode_list(bytes: &[u8], store: StoreId, placement: PlacementId) -> Result<RecordList, CodecError> {
    const WHAT: &str = "record list";
    let (crc, list) = bytes.split_first_chunk().ok_or(CodecError::Short { what: WHAT, have: bytes.len(), need: 8 })?;
    if u64::from_le_bytes(*crc) != bound_checksum(&placement.0.to_le_bytes(), store, list) {
        return Err(CodecError::Checksum { what: WHAT });
    }
    RecordList::decode(list)
}

struct FrameKind {
    magic: [u8; 4],
    what: &'static str,
}

impl FrameKind {
    fn encode(&self, id: FrameId, body: &[u8]) -> Vec<u8> {
        let len = u32::try_from(body.len()).expect("a body is far below 4 GiB");
        let mut out = Vec::with_capacity(HEADER_LEN + body.len());
        out.extend_from_slice(&self.magic);
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(&id.generation.to_le_bytes());
        out.extend_from_slice(&id.number.to_le_bytes());
        let crc = bound_checksum(&out, id.store, body);
        out.extend_from_slice(&crc.to_le_bytes());
        out.extend_from_slice(body);
        out
    }

    fn decode<'a>(&self, bytes: &'a [u8], store: StoreId) -> Result<(FrameId, &'a [u8]), CodecError> {
        let what = self.what;
        if bytes.len() < HEADER_LEN {
            return Err(CodecError::Short { what, have: bytes.len(), need: HEADER_LEN });
        }
        if !bytes.starts_with(&self.magic) {
            return Err(CodecError::Magic { what });
        }
        let need = HEADER_LEN.saturating_add(u32_at(bytes, 4) as usize);
        let body = bytes.get(HEADER_LEN..need).ok_or(CodecError::Short { what, have: bytes.len(), need })?;
        if u64_at(bytes, 24) != bound_checksum(&bytes[..24], store, body) {
            return Err(CodecError::Checksum { what });
        }
        Ok((FrameId { store, generation: u64_at(bytes, 8), number: u64_at(bytes, 16) }, body))
    }

    fn body_of<'a>(&self, bytes: &'a [u8], id: FrameId) -> Result<&'a [u8], CodecError> {
        let (found, body) = self.decode(bytes, id.store)?;
        if found.generation != id.generation {
            return Err(CodecError::Bounds { what: self.what, field: "generation", value: found.generation });
        }
        if found.number != id.number {
            return Err(CodecError::Bounds { what: self.what, field: "number", value: found.number });
        }
        Ok(body)
    }
}

fn bound_checksum(head: &[u8], store: StoreId, body: &[u8]) -> u64 {
    crc64(&[head, &store.0.to_le_bytes(), &crc64(body).to_le_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::{BasePage, FrameId, JournalRecord, PlacementId, RecordList, StoreId, decode_list, encode_list};

    #[test]
    fn sound_bytes_from_elsewhere_are_refused() {
        let id = FrameId { store: StoreId(1), generation: 2, number: 3 };
        let bytes = JournalRecord::default().encode_frame(id);
        assert_eq!(JournalRecord::decode_frame(&bytes, id), Ok(JournalRecord::default()));
        for other in [FrameId { store: StoreId(9), ..id }, FrameId { generation: 9, ..id }, FrameId { number: 9, ..id }]
        {
            assert!(JournalRecord::decode_frame(&bytes, other).is_err(), "{other:?}");
        }
        assert!(BasePage::decode_frame(&bytes, id).is_err());
        let list = encode_list(&RecordList::pack(&[]), StoreId(1), PlacementId(2));
        assert!(decode_list(&list, StoreId(1), PlacementId(2)).is_ok());
        assert!(decode_list(&list, StoreId(1), PlacementId(3)).is_err());
    }
}
