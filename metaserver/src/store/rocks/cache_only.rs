//! Reads that a reactor may make: they fail where they would wait for the disk, or step over many deleted rows.

use std::cell::Cell;

use rocksdb::{DB, ErrorKind, ReadOptions, ReadTier};

use super::errors::fault_of;
use super::misses::MissStreak;
use super::tombstones::{Reports, scan};
use crate::store::{StoreFault, Visit, hot};

/// A lookup that has to skip more deleted rows than this in one step, or has skipped more when it begins another scan,
/// leaves the reactor.
const SKIPPED_ON_REACTOR_MAX: u64 = 5_000;

/// It belongs to one reactor.
pub(super) struct CacheOnlyReads {
    /// A read of the present lookup would have needed the disk.
    has_missed: Cell<bool>,
    /// The deleted rows that the scans of the present lookup have skipped.
    skipped_count: Cell<u64>,
    object_misses: MissStreak,
    /// They are kept because creating them costs about as much as a read.
    options: ReadOptions,
}

impl Default for CacheOnlyReads {
    fn default() -> CacheOnlyReads {
        CacheOnlyReads {
            has_missed: Cell::new(false),
            skipped_count: Cell::new(0),
            object_misses: MissStreak::default(),
            options: options(),
        }
    }
}

impl CacheOnlyReads {
    /// Calls `read`, which makes the reads of one lookup. Returns whether none of them has missed.
    pub(super) fn look_up(&self, read: &mut dyn FnMut()) -> bool {
        self.skipped_count.set(0);
        read();
        let is_hit = !self.has_missed.take();
        self.object_misses.end_lookup(is_hit);
        is_hit
    }

    /// Fails if the row would have to be read from the disk, or is likely to.
    pub(super) fn get(&self, db: &DB, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        if hot::is_of_object(key) && !self.object_misses.ask_to_try() {
            self.has_missed.set(true);
            return Err(StoreFault::of("get", "the cache was not tried"));
        }
        db.get_opt(key, &self.options).map_err(|error| self.fault(db, "get", &error))
    }

    pub(super) fn scan(
        &self,
        db: &DB,
        start: &[u8],
        end: Option<&[u8]>,
        reports: &Reports,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreFault> {
        if self.skipped_count.get() > SKIPPED_ON_REACTOR_MAX {
            self.has_missed.set(true);
            return Err(StoreFault::of("scan", "too many deleted rows for the reactor"));
        }
        let mut options = options();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end.to_vec());
        }
        let scanned = scan(db.raw_iterator_opt(options), start, end, Some(reports), visit);
        let skipped_count = scanned.map_err(|error| self.fault(db, "scan", &error))?;
        self.skipped_count.update(|count| count + skipped_count);
        Ok(())
    }

    fn fault(&self, db: &DB, what: &str, error: &rocksdb::Error) -> StoreFault {
        self.has_missed.set(self.has_missed.get() || error.kind() == ErrorKind::Incomplete);
        fault_of(db, what, error)
    }
}

fn options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options.set_max_skippable_internal_keys(SKIPPED_ON_REACTOR_MAX);
    options
}
