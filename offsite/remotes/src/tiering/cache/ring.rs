//! Which block lies where in the cache's file, and where the next one goes. Pure.
//!
//! The ring consists of regions. No record crosses the end of one, so a scan can begin at any. When the head enters a region,
//! the records that the last lap left there are forgotten.

use std::collections::BTreeMap;
use std::ops::Range;

use platform::buffer::BLOCK;
use proto::cold_reads::BLOCK_LEN;
use proto::disk::cold_cache::{BlockKey, CacheRecord, HEADER_LEN};

/// The label takes the file's first bytes.
const LABEL_LEN: u64 = BLOCK as u64;
/// A whole block with its header and the cipher's tags.
const RECORD_LEN_MAX: u64 = BLOCK_LEN + BLOCK as u64;
/// A region has room for at most so many whole blocks, and for fewer if the ring would have fewer regions than the next constant.
const REGION_RECORDS_MAX: u64 = 16;
const REGIONS_WANTED: u64 = 32;

pub(super) struct Ring {
    region_len: u64,
    len: u64,
    /// The position of the next record.
    head: u64,
    /// The region that is being filled.
    open_region: u64,
    records_max: usize,
    positions: BTreeMap<BlockKey, u64>,
    records: BTreeMap<u64, CacheRecord>,
    used_bytes: u64,
    /// The records that are being written, by their positions.
    writing: BTreeMap<u64, BlockKey>,
}

/// The bytes that a record takes in the file.
pub(super) fn padded_len(record: CacheRecord) -> u64 {
    (HEADER_LEN as u64 + record.len).next_multiple_of(BLOCK as u64)
}

impl Ring {
    /// An empty ring in a file of `size` bytes, whose head is at the start of the region that has the position `at`.
    pub fn new(size: u64, at: u64, records_max: usize) -> Ring {
        let region_len = (size / REGIONS_WANTED / RECORD_LEN_MAX).clamp(1, REGION_RECORDS_MAX) * RECORD_LEN_MAX;
        let len = (size - LABEL_LEN) / region_len * region_len;
        let head = at - at % region_len;
        let (positions, records, writing) = Default::default();
        Ring { region_len, len, head, open_region: head, records_max, positions, records, used_bytes: 0, writing }
    }

    pub fn offset_of(&self, position: u64) -> u64 {
        LABEL_LEN + position % self.len
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub fn open_region(&self) -> Range<u64> {
        self.open_region..self.open_region + self.region_len
    }

    /// The region before the one that begins at `start`, if it may still have records that the index has room for.
    pub fn region_before(&self, start: u64) -> Option<Range<u64>> {
        (start > self.tail() && self.records.len() < self.records_max).then(|| start - self.region_len..start)
    }

    pub fn find(&self, key: &BlockKey) -> Option<CacheRecord> {
        self.records.get(self.positions.get(key)?).copied()
    }

    /// Whether a record lies in the quarter of the ring that is overwritten next.
    pub fn is_old(&self, record: CacheRecord) -> bool {
        self.head - record.position > self.len / 4 * 3
    }

    /// Finds the place for a block, unless the ring has a recent copy, or a write is still under way at that place.
    pub fn begin_write(&mut self, key: BlockKey, len: u64) -> Option<CacheRecord> {
        if self.find(&key).is_some_and(|record| !self.is_old(record))
            || self.writing.values().any(|other| *other == key)
        {
            return None;
        }
        let mut record = CacheRecord { position: self.head, key, len };
        if !self.fits(record) || record.position == self.open_region().end {
            record.position = self.open_region().end;
            let region_end = record.position + self.region_len;
            if self.writing.keys().next().is_some_and(|oldest| oldest + self.len < region_end) {
                return None;
            }
            self.open_next_region();
        }
        self.head = record.position + padded_len(record);
        self.writing.insert(record.position, key);
        Some(record)
    }

    pub fn open_next_region(&mut self) {
        self.open_region += self.region_len;
        self.head = self.open_region;
        self.trim();
    }

    pub fn begins_region(&self, record: CacheRecord) -> bool {
        record.position.is_multiple_of(self.region_len)
    }

    pub fn end_write(&mut self, record: CacheRecord) {
        self.writing.remove(&record.position);
    }

    /// Whether a record ends within the region in which it begins.
    pub fn fits(&self, record: CacheRecord) -> bool {
        record.len < RECORD_LEN_MAX && record.position % self.region_len + padded_len(record) <= self.region_len
    }

    /// Notes a record that was written, or found by a scan. Of two with one key, the newer counts.
    pub fn insert(&mut self, record: CacheRecord) {
        self.head = self.head.max(record.position + padded_len(record));
        match self.find(&record.key) {
            Some(other) if other.position > record.position => return,
            Some(other) => _ = self.remove(other),
            None => {}
        }
        self.positions.insert(record.key, record.position);
        self.records.insert(record.position, record);
        self.used_bytes += padded_len(record);
        self.trim();
    }

    /// Returns whether the ring still had the record.
    pub fn remove(&mut self, record: CacheRecord) -> bool {
        let was_there = self.records.remove(&record.position).is_some();
        if was_there {
            self.positions.remove(&record.key);
            self.used_bytes -= padded_len(record);
        }
        was_there
    }

    /// The position of the oldest region that is not being overwritten.
    fn tail(&self) -> u64 {
        self.open_region().end.saturating_sub(self.len)
    }

    fn trim(&mut self) {
        while let Some(&oldest) = self.records.values().next()
            && (oldest.position < self.tail() || self.records.len() > self.records_max)
        {
            self.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::ids::RemoteId;

    use super::{BLOCK_LEN, BlockKey, CacheRecord, LABEL_LEN, Ring, padded_len};

    const SIZE: u64 = 70 << 20;

    fn key(name: u64) -> BlockKey {
        BlockKey { remote: RemoteId(1), name, index: 0 }
    }

    fn write(ring: &mut Ring, name: u64, len: u64) -> Option<CacheRecord> {
        let record = ring.begin_write(key(name), len)?;
        ring.end_write(record);
        ring.insert(record);
        Some(record)
    }

    #[test]
    fn records_stay_inside_the_file_and_never_overlap() {
        let mut ring = Ring::new(SIZE, 0, usize::MAX);
        for name in 0..1000 {
            write(&mut ring, name, [BLOCK_LEN + 256, 1, name * 997][name as usize % 7 % 3]).expect("a new block");
            let mut records = Vec::from_iter(ring.records.values().copied());
            records.sort_by_key(|record| ring.offset_of(record.position));
            let end = records.iter().fold(LABEL_LEN, |end, record| {
                assert!(ring.offset_of(record.position) >= end && ring.fits(*record));
                ring.offset_of(record.position) + padded_len(*record)
            });
            assert!(end <= SIZE);
        }
        assert!(ring.used_bytes() > SIZE / 4 * 3);
    }

    #[test]
    fn a_block_that_is_read_again_and_again_is_written_once_in_a_lap_and_stays() {
        let mut ring = Ring::new(SIZE, 0, usize::MAX);
        write(&mut ring, 0, BLOCK_LEN);
        let mut renewals = 0;
        for name in 1..=210 {
            write(&mut ring, name, BLOCK_LEN);
            assert!(ring.find(&key(0)).is_some());
            renewals += write(&mut ring, 0, BLOCK_LEN).iter().count();
        }
        assert_eq!((renewals, ring.find(&key(1))), (4, None));
    }

    #[test]
    fn the_index_is_bounded_and_keeps_the_newest() {
        let mut ring = Ring::new(SIZE, 0, 10);
        (0..100).for_each(|name| _ = write(&mut ring, name, 100));
        assert!(ring.positions.keys().map(|key| key.name).eq(90..100));
    }

    #[test]
    fn the_head_does_not_lap_a_write_that_is_under_way() {
        let mut ring = Ring::new(SIZE, 0, usize::MAX);
        let slow = ring.begin_write(key(0), BLOCK_LEN).expect("a new block");
        assert_eq!((1..200).filter_map(|name| write(&mut ring, name, BLOCK_LEN)).count(), 67);
        ring.end_write(slow);
        assert!(write(&mut ring, 200, BLOCK_LEN).is_some());
    }
}
