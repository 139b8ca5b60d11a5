//! The records and the slots of a shard as packed lists, which are searched without being unpacked. They have the same
//! bytes in memory, in a store's journal and in its base.
//!
//! Numbers are varints as in protobuf. A *step* is the zigzag-encoded difference from an expected value.
//!
//! | list | bytes |
//! |---|---|
//! | records | groups of up to 64: the first record's offset, the bytes of the group's records, the records |
//! | a record | payload bytes; step of its offset from the end of the one before; step of its position likewise |
//! | slots | for each: step of the slot from the one before, step of its sequence likewise; both begin at 0 |
//!
//! In each group the expected offset begins at the group's offset, and the expected position at 0.

use std::sync::Arc;

use super::checkpoint::SlotEntry;
use super::record::{BLOCK, PAYLOAD_MAX, record_len};
use crate::error::CodecError;

/// Records of a group: a search skips whole groups and decodes one.
const GROUP_RECORDS: usize = 64;
/// No store has so many slots. The bound limits what a reader allocates for them.
pub const SLOTS_MAX: u64 = 1 << 32;

/// Where a data record is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordRef {
    /// First shard byte.
    pub offset: u64,
    /// Position of the header block, in bytes from the start of slot 0.
    pub position: u64,
    /// Payload bytes.
    pub len: u32,
}

impl RecordRef {
    /// The offset in the shard just after this record's last byte.
    pub fn end_offset(self) -> u64 {
        self.offset.saturating_add(u64::from(self.len))
    }
}

/// Data records in order of offset. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordList(Arc<[u8]>);

impl RecordList {
    pub fn pack(records: &[RecordRef]) -> RecordList {
        let mut out = Vec::new();
        let mut body = Vec::new();
        for group in records.chunks(GROUP_RECORDS) {
            let mut offset = group[0].offset;
            let mut position = 0;
            for record in group {
                put(&mut body, u64::from(record.len));
                put_step(&mut body, offset, record.offset);
                put_step(&mut body, position, record.position);
                (offset, position) = (record.end_offset(), position_behind(*record));
            }
            put(&mut out, group[0].offset);
            put(&mut out, body.len() as u64);
            out.append(&mut body);
        }
        RecordList(out.into())
    }

    /// Decodes a packed list. Fails if the bytes end in the middle of a record, or describe a record that no store
    /// would write.
    pub fn decode(bytes: &[u8]) -> Result<RecordList, CodecError> {
        let malformed = || CodecError::Bounds { what: "record list", field: "length", value: bytes.len() as u64 };
        let mut rest = bytes;
        while !rest.is_empty() {
            let mut group = take_group(&mut rest).ok_or_else(malformed)?;
            while !group.bytes.is_empty() {
                group.next().ok_or_else(malformed)?;
            }
        }
        Ok(RecordList(bytes.into()))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = RecordRef> {
        self.groups().flatten()
    }

    /// The records that hold bytes of `offset..end`. Each ends behind the one before.
    pub fn find(&self, offset: u64, end: u64) -> Vec<RecordRef> {
        let mut groups = self.groups().peekable();
        let mut first = groups.next();
        while let Some(later) = groups.next_if(|group| group.offset <= offset) {
            first = Some(later);
        }
        let mut covered = offset;
        let mut found = Vec::new();
        for record in first.into_iter().chain(groups).flatten().take_while(|record| record.offset < end) {
            if record.end_offset() > covered && covered < end {
                covered = record.end_offset();
                found.push(record);
            }
        }
        found
    }

    fn groups(&self) -> impl Iterator<Item = RecordGroup<'_>> {
        let mut rest = self.bytes();
        std::iter::from_fn(move || take_group(&mut rest))
    }
}

/// The slots of a shard in the order in which it took them. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotList(Arc<[u8]>);

impl SlotList {
    pub fn pack(slots: impl IntoIterator<Item = SlotEntry>) -> SlotList {
        let mut out = Vec::new();
        let mut last = SlotEntry::default();
        for entry in slots {
            put_step(&mut out, last.slot, entry.slot);
            put_step(&mut out, last.sequence, entry.sequence);
            last = entry;
        }
        SlotList(out.into())
    }

    /// Decodes a packed list. Fails if the bytes end in the middle of an entry, or if a slot is not below
    /// [`SLOTS_MAX`].
    pub fn decode(bytes: &[u8]) -> Result<SlotList, CodecError> {
        let malformed = || CodecError::Bounds { what: "slot list", field: "length", value: bytes.len() as u64 };
        let mut rest = bytes;
        let mut last = SlotEntry::default();
        while !rest.is_empty() {
            last = take_slot(&mut rest, last).ok_or_else(malformed)?;
        }
        Ok(SlotList(bytes.into()))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = SlotEntry> {
        let mut rest = self.bytes();
        let mut last = SlotEntry::default();
        std::iter::from_fn(move || {
            last = take_slot(&mut rest, last)?;
            Some(last)
        })
    }
}

/// A list of slots together with `N` numbers, in one small allocation. This form exists only in memory.
#[derive(Clone)]
pub struct SlotsWithNumbers<const N: usize>(Box<[u8]>);

impl<const N: usize> SlotsWithNumbers<N> {
    pub fn pack(slots: &SlotList, numbers: [u64; N]) -> SlotsWithNumbers<N> {
        let mut front = Vec::with_capacity(N * size_of::<u64>());
        numbers.into_iter().for_each(|number| put(&mut front, number));
        SlotsWithNumbers([&front, slots.bytes()].concat().into())
    }

    pub fn numbers(&self) -> [u64; N] {
        Self::take_numbers(&mut &self.0[..])
    }

    pub fn slots(&self) -> SlotList {
        let mut rest = &self.0[..];
        Self::take_numbers(&mut rest);
        SlotList(rest.into())
    }

    fn take_numbers(rest: &mut &[u8]) -> [u64; N] {
        std::array::from_fn(|_| take(rest).expect("`pack` has written this many numbers"))
    }
}

/// The records of a group that are not read yet, and what the next one is expected to be.
struct RecordGroup<'a> {
    bytes: &'a [u8],
    offset: u64,
    position: u64,
}

impl Iterator for RecordGroup<'_> {
    type Item = RecordRef;

    fn next(&mut self) -> Option<RecordRef> {
        let len = take(&mut self.bytes).filter(|len| *len <= PAYLOAD_MAX as u64)? as u32;
        let offset = take_step(&mut self.bytes, self.offset)?;
        let is_in_a_file = |position: &u64| position.is_multiple_of(BLOCK as u64) && *position < 1 << 62;
        let position = take_step(&mut self.bytes, self.position).filter(is_in_a_file)?;
        let record = RecordRef { offset, position, len };
        (self.offset, self.position) = (record.end_offset(), position_behind(record));
        Some(record)
    }
}

fn position_behind(record: RecordRef) -> u64 {
    record.position.wrapping_add(record_len(record.len as usize) as u64)
}

fn take_group<'a>(rest: &mut &'a [u8]) -> Option<RecordGroup<'a>> {
    let offset = take(rest)?;
    let len = usize::try_from(take(rest)?).ok()?;
    let (bytes, behind) = rest.split_at_checked(len)?;
    *rest = behind;
    Some(RecordGroup { bytes, offset, position: 0 })
}

fn take_slot(rest: &mut &[u8], last: SlotEntry) -> Option<SlotEntry> {
    let slot = take_step(rest, last.slot).filter(|slot| *slot < SLOTS_MAX)?;
    Some(SlotEntry { slot, sequence: take_step(rest, last.sequence)? })
}

fn put(out: &mut Vec<u8>, value: u64) {
    prost::encoding::encode_varint(value, out);
}

fn take(rest: &mut &[u8]) -> Option<u64> {
    prost::encoding::decode_varint(rest).ok()
}

fn put_step(out: &mut Vec<u8>, expected: u64, value: u64) {
    let step = value.wrapping_sub(expected) as i64;
    put(out, ((step << 1) ^ (step >> 63)) as u64);
}

fn take_step(rest: &mut &[u8], expected: u64) -> Option<u64> {
    take(rest).map(|zigzag| expected.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()))
}

#[cfg(test)]
mod tests {
    use super::{RecordList, RecordRef, SLOTS_MAX, SlotEntry, SlotList};

    #[test]
    fn search_finds_the_records_of_a_range_across_groups_and_holes() {
        let record = |index: u64| RecordRef { offset: index * 10, position: (900 - index) * 4096, len: 10 };
        let records: Vec<RecordRef> = (0..200).filter(|index| *index != 128).map(record).collect();
        let list = RecordList::decode(RecordList::pack(&records).bytes()).expect("a list");
        assert_eq!(list.iter().collect::<Vec<_>>(), records);
        for offset in (0..2010).step_by(5) {
            let holds = |record: &RecordRef| record.end_offset() > offset && record.offset < offset + 25;
            assert_eq!(list.find(offset, offset + 25), records.iter().copied().filter(holds).collect::<Vec<_>>());
        }
    }

    #[test]
    fn list_of_what_no_store_writes_is_refused() {
        let unaligned = RecordList::pack(&[RecordRef { offset: 0, position: 1, len: 1 }]);
        assert!(RecordList::decode(unaligned.bytes()).is_err());
        assert!(SlotList::decode(SlotList::pack([SlotEntry { slot: SLOTS_MAX, sequence: 1 }]).bytes()).is_err());
        assert!(SlotList::decode(&[2]).is_err(), "a slot without its sequence");
    }
}
