//! Settings of a store.

use platform::disk::reserve::reserve_on;
use proto::disk::record::{BLOCK, PAYLOAD_MAX};
use proto::level;

#[derive(Clone, Copy, Debug)]
pub struct StoreConfig {
    /// The feature level of the store's directory when it is opened.
    pub feature_level: u64,
    /// Bytes of a slot; fixed when the store is made.
    pub slot_size: u64,
    /// Bytes of a data file; fixed when the store gets its second one.
    pub file_bytes: u64,
    /// Free slots to keep prewritten with zeros; 0 disables prewriting.
    pub prewritten_slots: u64,
    /// A checkpoint is taken after this many new records; with a journal, after a tenth of them.
    pub checkpoint_records: u64,
    /// Bytes allocated ahead of the journal. A new base is not due before half as many are written.
    pub journal_bytes: u64,
    /// The number of slots in one batch. The journal names (announces for use) two batches of each kind of slot in
    /// advance, and another one whenever a batch is used up.
    pub named_batch_slots: u64,
    /// Bytes of record lists of sealed shards that are kept in memory.
    pub lists_bytes: usize,
    /// Appends are refused when less than this many bytes are left, on the file system and in the directory's reserve
    /// together. A large file system keeps more: see [`StoreConfig::reserve_on`].
    pub reserve_bytes: u64,
    /// Bytes of checksum tables kept for small reads of large records.
    pub tables_bytes: usize,
    /// Most bytes the data files may take; 0 = what the file system gives.
    pub capacity_bytes: u64,
}

impl StoreConfig {
    /// The bytes that new data leaves of a file system of `total` bytes: a hundredth, by default between 96 MiB and 4 GiB.
    pub(super) fn reserve_on(&self, total: u64) -> u64 {
        (total / 100).clamp(self.reserve_bytes, self.reserve_bytes.saturating_mul(128) / 3)
    }

    /// The part of `reserve_bytes` that is allocated to the directory, so that other users of the file system cannot
    /// take it.
    pub(super) fn own_reserve(&self) -> u64 {
        self.reserve_bytes / 3 * 2
    }

    /// The slots that the largest append fills.
    pub(super) fn append_slots(&self) -> u64 {
        (PAYLOAD_MAX as u64).div_ceil(self.slot_size.saturating_sub(2 * BLOCK as u64).max(1))
    }

    /// `named_batch_slots`, but enough for the largest append.
    pub(super) fn batch_slots(&self) -> u64 {
        self.named_batch_slots.max(self.append_slots())
    }

    /// `own_reserve`, scaled down if the file system of `total` bytes is small.
    pub(super) fn kept_bytes(&self, total: u64) -> u64 {
        reserve_on(total, self.own_reserve())
    }
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            feature_level: level::CURRENT,
            slot_size: 4 << 20,
            file_bytes: 1 << 40,
            prewritten_slots: 16,
            checkpoint_records: 20_000,
            journal_bytes: 1 << 20,
            named_batch_slots: 48,
            lists_bytes: 32 << 20,
            reserve_bytes: 96 << 20,
            tables_bytes: 16 << 20,
            capacity_bytes: 0,
        }
    }
}
