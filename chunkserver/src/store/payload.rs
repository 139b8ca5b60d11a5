//! The bytes of an append with the checksums of their blocks, which are computed once.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use bytes::Bytes;
use platform::buffer::Buffer;
use proto::disk::record::{BLOCK, RecordHeader, blocks, checksum_table, hole_table, is_inline};
use types::ids::StoreId;

#[derive(Default)]
pub(super) struct Payload {
    bytes: Bytes,
    /// Eight bytes for each block.
    table: Bytes,
}

impl Payload {
    pub(super) fn new(bytes: Bytes) -> Payload {
        Payload { table: checksum_table(&bytes).into(), bytes }
    }

    pub(super) fn hole(len: usize) -> Payload {
        Payload { table: hole_table(len).into(), bytes: Buffer::zeros(len) }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// A checksum of the whole payload, which distinguishes a retry from a different append at the same offset. It is
    /// never stored.
    pub(super) fn checksum(&self) -> u64 {
        // In a CRC of CRCs, one flipped bit in each of two blocks could cancel out.
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.table);
        hasher.finish()
    }

    /// The part of the payload in `range`, for one record. Payloads are split only at block boundaries.
    pub(super) fn piece(&self, range: Range<usize>) -> Payload {
        let ends_with_block = range.end.is_multiple_of(BLOCK) || range.end == self.len();
        assert!(range.start.is_multiple_of(BLOCK) && ends_with_block, "a payload is split inside a block");
        let table = self.table.slice(8 * blocks(range.start)..8 * blocks(range.end));
        Payload { bytes: self.bytes.slice(range), table }
    }

    /// The parts of one device write: header block, payload, padding.
    pub(super) fn record(&self, store: StoreId, header: &RecordHeader) -> Vec<Bytes> {
        let mut block = Buffer::zeroed(BLOCK);
        header.encode_with_table(store, &self.bytes, &self.table, &mut block);
        let mut parts = vec![block.freeze()];
        if is_inline(self.len()) {
            return parts;
        }
        let whole = self.len() / BLOCK * BLOCK;
        if whole > 0 {
            parts.push(self.bytes.slice(..whole));
        }
        if whole < self.len() {
            let mut last = Buffer::zeroed(BLOCK);
            last[..self.len() - whole].copy_from_slice(&self.bytes[whole..]);
            parts.push(last.freeze());
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{BLOCK, Bytes, Payload, checksum_table};

    #[test]
    fn a_piece_has_the_checksums_of_its_own_bytes() {
        let bytes: Bytes = (0..3 * BLOCK + 7).map(|at| (at % 251) as u8).collect();
        let whole = Payload::new(bytes.clone());
        for range in [0..BLOCK, BLOCK..bytes.len(), 3 * BLOCK..bytes.len()] {
            assert_eq!(whole.piece(range.clone()).table, checksum_table(&bytes[range]));
        }
    }

    #[test]
    fn payloads_that_differ_in_two_bits_have_different_checksums() {
        let with_bit_at = |at: usize| Payload::new((0..2 * BLOCK).map(|byte| u8::from(byte == at)).collect());
        let checksums: BTreeSet<u64> = (0..2 * BLOCK).map(|at| with_bit_at(at).checksum()).collect();
        assert_eq!(checksums.len(), 2 * BLOCK);
    }
}
