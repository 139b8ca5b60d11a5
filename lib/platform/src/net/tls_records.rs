//! Counts the records of a TLS connection, since rustls does not tell how many a key has protected.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A record begins with its type (1 byte), its version (2) and the length of its body (2, big-endian).
const HEADER_LEN: usize = 5;

/// How many records the busier direction of a connection has carried. Clones see the same number.
#[derive(Clone, Default)]
pub struct RecordCount(Arc<AtomicU64>);

impl RecordCount {
    /// The records of the handshake are included.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Follows the bytes of one direction.
pub(crate) struct RecordCounter {
    header: [u8; HEADER_LEN],
    header_len: usize,
    /// The bytes of the present record's body that are still to come.
    body_len: usize,
    count: u64,
    shared: RecordCount,
}

impl RecordCounter {
    pub fn new(shared: &RecordCount) -> RecordCounter {
        RecordCounter { header: [0; HEADER_LEN], header_len: 0, body_len: 0, count: 0, shared: shared.clone() }
    }

    pub fn note(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped_len = self.body_len.min(bytes.len());
            self.body_len -= skipped_len;
            let Some((byte, rest)) = bytes[skipped_len..].split_first() else { break };
            bytes = rest;
            self.header[self.header_len] = *byte;
            self.header_len = (self.header_len + 1) % HEADER_LEN;
            if self.header_len == 0 {
                let [.., high, low] = self.header;
                self.body_len = u16::from_be_bytes([high, low]).into();
                self.count += 1;
            }
        }
        self.shared.0.fetch_max(self.count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{RecordCount, RecordCounter};

    fn record(len: u16) -> Vec<u8> {
        [&[23, 3, 3][..], &len.to_be_bytes(), &vec![23; len.into()]].concat()
    }

    #[test]
    fn records_are_counted_wherever_their_bytes_are_cut() {
        let bytes = [0, 1, 300, 16_401, 4].map(record).concat();
        for piece_len in [1, 2, 5, 7, 4096, bytes.len()] {
            let count = RecordCount::default();
            let mut counter = RecordCounter::new(&count);
            bytes.chunks(piece_len).for_each(|piece| counter.note(piece));
            assert_eq!(count.get(), 5);
        }
    }

    #[test]
    fn the_busier_direction_counts() {
        let count = RecordCount::default();
        RecordCounter::new(&count).note(&record(1).repeat(3));
        RecordCounter::new(&count).note(&record(1).repeat(2));
        assert_eq!(count.get(), 3);
    }
}
