//! The hash over a state's rows, which is the same for every kind of store.

use proto::keys;
use types::checksum::crc64;

/// Hashes rows in the order of their keys.
#[derive(Default)]
pub(crate) struct RowHash {
    hash: u64,
    row: Vec<u8>,
}

impl RowHash {
    /// Goes on after rows whose hash was `hash`.
    pub(crate) fn after(hash: u64) -> RowHash {
        RowHash { hash, row: Vec::new() }
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.row.clear();
        self.row.extend_from_slice(&self.hash.to_le_bytes());
        self.row.extend_from_slice(&(key.len() as u64).to_le_bytes());
        self.row.extend_from_slice(key);
        self.row.extend_from_slice(value);
        self.hash = crc64(&self.row);
    }

    pub(crate) fn finish(&self) -> u64 {
        self.hash
    }
}

/// Rows from this key on are local to the replica and not hashed.
pub(crate) const OWN_ROWS: &[u8] = &[keys::table::APPLIED];
