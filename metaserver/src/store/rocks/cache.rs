//! The cache of RocksDB's blocks, which the replicas of a process share. It is emptied while clients make no lookups.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use platform::clock::Instant;
use proto::keys::table;
use rocksdb::Cache;

/// The cache is shrunk only after it has been idle for this long, so that it stays warm over a short pause in the
/// workload.
const IDLE_TIME: Duration = Duration::from_secs(40);
/// The cache still counts as idle with this many lookups in `IDLE_TIME`, since probes and background work cause that
/// many.
const IDLE_LOOKUPS: u64 = 100;
const IDLE_BYTES: usize = 8 << 20;

/// One memory budget for cached blocks, indexes and filters. Clones share it; it is thread-safe.
#[derive(Clone)]
pub struct BlockCache {
    blocks: Cache,
    bytes: usize,
    activity: Arc<Activity>,
}

#[derive(Default)]
struct Activity {
    /// Since `quiet_since`.
    lookups: AtomicU64,
    quiet_since: Mutex<Option<Instant>>,
}

impl BlockCache {
    pub fn new(bytes: usize) -> BlockCache {
        BlockCache { blocks: Cache::new_lru_cache(bytes), bytes, activity: Arc::default() }
    }

    pub fn used_bytes(&self) -> usize {
        self.blocks.get_usage()
    }

    pub(super) fn blocks(&self) -> &Cache {
        &self.blocks
    }

    /// Only lookups of objects, blobs and tree rows keep the cache from counting as idle, because workers and gateways poll the
    /// other tables all the time. The count stops at its threshold, so that busy reactors do not contend for it.
    pub(super) fn note_lookup(&self, key: &[u8]) {
        let lookups = &self.activity.lookups;
        if matches!(key.first(), Some(&(table::OBJECT | table::BLOB | table::TREE_ROW)))
            && lookups.load(Ordering::Relaxed) < IDLE_LOOKUPS
        {
            lookups.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether it is time for [`BlockCache::shrink`]. Call it about once a second.
    pub(super) fn has_been_idle(&self, now: Instant) -> bool {
        let mut quiet_since = self.activity.quiet_since.lock().unwrap_or_else(PoisonError::into_inner);
        let is_busy = self.activity.lookups.load(Ordering::Relaxed) >= IDLE_LOOKUPS;
        let is_over = now >= *quiet_since.get_or_insert(now) + IDLE_TIME;
        if is_busy || is_over {
            *quiet_since = Some(now);
            self.activity.lookups.store(0, Ordering::Relaxed);
        }
        is_over && !is_busy && self.used_bytes() > 2 * IDLE_BYTES
    }

    /// Evicts all but the most recent blocks. With gigabytes that takes too long for a reactor.
    pub(super) fn shrink(mut self) {
        self.blocks.set_capacity(IDLE_BYTES.min(self.bytes));
        self.blocks.set_capacity(self.bytes);
    }
}
