//! Settings of a store.

use platform::disk::reserve::reserve_on;

#[derive(Clone, Copy, Debug)]
pub struct StoreConfig {
    /// Bytes of a slot of the data file; fixed when the store is made.
    pub slot_size: u64,
    /// Free slots to keep prewritten with zeros; 0 disables prewriting.
    pub prewritten_slots: u64,
    /// A checkpoint is taken after this many new records.
    pub checkpoint_records: u64,
    /// Appends are refused when less than this many bytes are left, on the file system and in the directory's reserve
    /// together.
    pub reserve_bytes: u64,
    /// Bytes of checksum tables kept for small reads of large records.
    pub tables_bytes: usize,
    /// Most bytes the data file may take; 0 = what the file system gives.
    pub capacity_bytes: u64,
}

impl StoreConfig {
    /// The part of `reserve_bytes` that is allocated to the directory, so that other users of the file system cannot
    /// take it.
    pub(super) fn own_reserve(&self) -> u64 {
        self.reserve_bytes / 3 * 2
    }

    /// `own_reserve`, scaled down if the file system of `total` bytes is small.
    pub(super) fn kept_bytes(&self, total: u64) -> u64 {
        reserve_on(total, self.own_reserve())
    }
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            slot_size: 4 << 20,
            prewritten_slots: 16,
            checkpoint_records: 20_000,
            reserve_bytes: 96 << 20,
            tables_bytes: 16 << 20,
            capacity_bytes: 0,
        }
    }
}
