//! Bounded caches of pieces of chunks, and of the tables of compressed ones. A chunk's logical bytes never change, so nothing is
//! ever invalidated. For the same reason the stored bytes of a compressed chunk must never be put among the pieces.

use bytes::Bytes;
use lru::LruCache;
use platform::shared::Shared;
use proto::rows::Frames;

use super::frames::FrameTable;

/// Enough for the tables of 1 TiB of objects and files, or of 256 GiB of volumes.
const TABLE_BYTES_MAX: usize = 64 << 20;

type Key = (u64, u64, u64);

struct CacheState {
    /// Bounded by `bytes_max`, not by count.
    pieces: LruCache<Key, Bytes>,
    bytes: usize,
    bytes_max: usize,
    hits: u64,
    misses: u64,
}

/// Least recently used pieces go first. All reactors of a process share one. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    pieces: Shared<CacheState>,
    /// Here the second part of a key is the table's checksum.
    tables: Shared<CacheState>,
}

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        let state = |bytes_max| {
            Shared::new(CacheState { pieces: LruCache::unbounded(), bytes: 0, bytes_max, hits: 0, misses: 0 })
        };
        Cache { pieces: state(bytes_max), tables: state(TABLE_BYTES_MAX) }
    }

    /// The piece (chunk, offset, len).
    pub fn get(&self, chunk: u64, offset: u64, len: u64) -> Option<Bytes> {
        self.pieces.lock().get((chunk, offset, len))
    }

    pub fn put(&self, chunk: u64, offset: u64, bytes: Bytes) {
        self.pieces.lock().put((chunk, offset, bytes.len() as u64), bytes);
    }

    pub(super) fn table(&self, chunk: u64, frames: Frames) -> Option<FrameTable> {
        let cached = self.tables.lock().get((chunk, frames.table_crc, FrameTable::cached_len(&frames)))?;
        Some(FrameTable::from_cached(frames, cached))
    }

    pub(super) fn put_table(&self, chunk: u64, frames: Frames, table: &FrameTable) {
        self.tables.lock().put((chunk, frames.table_crc, FrameTable::cached_len(&frames)), table.to_cache());
    }

    /// Drops pieces until at most `bytes` are held. The cache grows again with use.
    pub fn shrink_to(&self, bytes: usize) {
        self.pieces.lock().shrink_to(bytes);
    }

    /// Hits and misses of pieces so far.
    pub fn counts(&self) -> (u64, u64) {
        let state = self.pieces.lock();
        (state.hits, state.misses)
    }
}

impl CacheState {
    fn get(&mut self, key: Key) -> Option<Bytes> {
        let found = self.pieces.get(&key).cloned();
        *(if found.is_some() { &mut self.hits } else { &mut self.misses }) += 1;
        found
    }

    fn put(&mut self, key: Key, bytes: Bytes) {
        if bytes.len() * 4 > self.bytes_max || self.pieces.contains(&key) {
            return;
        }
        self.bytes += bytes.len();
        self.pieces.put(key, bytes);
        self.shrink_to(self.bytes_max);
    }

    fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((_, oldest)) = self.pieces.pop_lru()
        {
            self.bytes -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Cache};

    #[test]
    fn least_recently_used_goes_first_and_the_bound_holds() {
        let cache = Cache::new(100);
        for offset in 0..4 {
            cache.put(1, offset, Bytes::from(vec![0; 25]));
        }
        assert!(cache.get(1, 0, 25).is_some());
        cache.put(1, 9, Bytes::from(vec![0; 25]));
        assert!(cache.get(1, 0, 25).is_some());
        assert!(cache.get(1, 1, 25).is_none());
    }
}
