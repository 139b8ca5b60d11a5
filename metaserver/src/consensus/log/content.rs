//! The records' bytes of one segment, with or without stamps, and what the place where they end says about the last write. No IO.

use platform::buffer::BLOCK;
use platform::disk::bad_sectors::is_bad_block;
use proto::disk::log_record::{HEADER_LEN, resembles, span};
use proto::disk::log_sector::{Arrival, PAYLOAD, SECTOR, is_stamped, strip_stamps};
use types::ids::StoreId;

/// How a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tail {
    /// The log ends with a complete, valid record.
    Whole,
    /// The log ends with an incomplete write. If the disk honours flushes, that write was never acknowledged.
    Torn,
    /// The log ends with a record that was written completely but is damaged. It may have been acknowledged.
    Bad,
}

pub(super) struct Content {
    /// Without stamps, and with zeros in place of sectors that never arrived.
    pub(super) bytes: Vec<u8>,
    segment: u64,
    /// One for each sector; empty if the segment has no stamps.
    arrivals: Vec<Arrival>,
    /// The numbers of the blocks that could not be read, in order.
    unreadable: Vec<usize>,
}

/// The bytes of records that a block of this segment holds.
pub(super) fn block_payload(segment: u64) -> usize {
    if is_stamped(segment) { BLOCK / SECTOR * PAYLOAD } else { BLOCK }
}

impl Content {
    /// `file` consists of whole blocks.
    pub(super) fn of(mut file: Vec<u8>, segment: u64) -> Content {
        let blocks = file.chunks(BLOCK).enumerate();
        let unreadable = blocks.filter(|(_, block)| is_bad_block(block)).map(|(number, _)| number).collect();
        let arrivals = if is_stamped(segment) { strip_stamps(&mut file, segment) } else { Vec::new() };
        Content { bytes: file, segment, arrivals, unreadable }
    }

    /// Whether the block that holds `bytes[at]` could not be read.
    pub(super) fn is_unreadable(&self, at: usize) -> bool {
        self.unreadable.binary_search(&(at / block_payload(self.segment))).is_ok()
    }

    /// The offset in the file of the block that holds `bytes[at]`.
    pub(super) fn block_offset(&self, at: usize) -> u64 {
        (at / block_payload(self.segment) * BLOCK) as u64
    }

    /// Where the record after the one that ends at `end` begins: right there, or in the next block.
    pub(super) fn next_record(&self, end: usize) -> usize {
        let next_block = end.next_multiple_of(block_payload(self.segment));
        if self.bytes[end..next_block].iter().take(HEADER_LEN).all(|byte| *byte == 0) { next_block } else { end }
    }

    /// The offset in the file from which on nothing of this segment has arrived. A valid record may end with zeros,
    /// so the last one, which ends at `valid_end`, counts in any case.
    pub(super) fn file_end(&self, valid_end: usize) -> u64 {
        let last_block = match is_stamped(self.segment) {
            true => self.arrivals.chunks(BLOCK / SECTOR).rposition(|block| !block.iter().all(is_missing)),
            false => self.bytes.chunks(BLOCK).rposition(|block| !is_zero(block)),
        };
        (last_block.map_or(0, |last| last + 1).max(valid_end.div_ceil(block_payload(self.segment))) * BLOCK) as u64
    }

    pub(super) fn has_earlier_sectors(&self) -> bool {
        self.arrivals.contains(&Arrival::Earlier)
    }

    /// Classifies invalid bytes at a position where a record could begin. The last valid record ends at `valid_end`.
    pub(super) fn verdict(&self, store: StoreId, valid_end: usize, at: usize) -> Tail {
        let is_damaged = self.arrivals.get(at / PAYLOAD) == Some(&Arrival::Damaged);
        if !is_damaged && is_zero(&self.bytes[at..(at + 1).next_multiple_of(block_payload(self.segment))]) {
            return Tail::Whole;
        }
        // Of a record whose header cannot be trusted only the header's own sectors are known.
        let end = at + span(&self.bytes[at..]).unwrap_or(HEADER_LEN);
        let is_torn = if end > self.bytes.len() {
            true
        } else if is_stamped(self.segment) {
            // Writes follow each other without gaps, so nothing behind a missing sector was acknowledged.
            self.arrivals[valid_end / PAYLOAD..end.div_ceil(PAYLOAD)].iter().any(is_missing)
        } else if at < valid_end + BLOCK && (self.is_unreadable(at) || self.is_unreadable(end - 1)) {
            // It may hold the next write.
            false
        } else {
            // Such a segment never holds old data, so missing sectors are zeros. Bytes that look like no header are the
            // middle of a record whose beginning never arrived.
            let (first, further) = self.bytes[at..end].split_at((SECTOR - at % SECTOR).min(end - at));
            !resembles(&self.bytes[at..], store, self.segment) || is_zero(first) || further.chunks(SECTOR).any(is_zero)
        };
        if is_torn { Tail::Torn } else { Tail::Bad }
    }
}

fn is_missing(arrival: &Arrival) -> bool {
    matches!(arrival, Arrival::Blank | Arrival::Earlier)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
