//! Bounded caches of pieces of chunks, and of the tables of compressed ones. A chunk's logical bytes never change, so nothing is
//! ever invalidated. For the same reason the stored bytes of a compressed chunk must never be put among the pieces.

use std::sync::Arc;

use bytes::Bytes;
use lru::LruCache;
use platform::shared::Shared;
use platform::tasks::yield_now;
use proto::rows::Frames;

use super::frames::FrameTable;

/// Enough for the tables of 1 TiB of objects and files, or of 256 GiB of volumes.
const TABLE_BYTES_MAX: usize = 64 << 20;
/// A larger cache is divided into shards, so that reactors seldom meet at a lock, and no hash table grows for long under one.
const SHARD_BYTES_MAX: usize = 256 << 20;
/// The pieces that a shrinking cache frees before other tasks run.
const SHRINK_STEP: usize = 64;

type Key = (u64, u64, u64);

struct CacheState {
    /// Bounded by `bytes_max`, not by count.
    pieces: LruCache<Key, Bytes>,
    bytes: usize,
    bytes_max: usize,
    hits: u64,
    misses: u64,
}

/// Least recently used pieces of a shard go first. All reactors of a process share one. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    shards: Arc<[Shared<CacheState>]>,
    /// Here the second part of a key is the table's checksum.
    tables: Shared<CacheState>,
}

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        let state = |bytes_max| {
            Shared::new(CacheState { pieces: LruCache::unbounded(), bytes: 0, bytes_max, hits: 0, misses: 0 })
        };
        let count = bytes_max.div_ceil(SHARD_BYTES_MAX).max(1);
        Cache { shards: (0..count).map(|_| state(bytes_max / count)).collect(), tables: state(TABLE_BYTES_MAX) }
    }

    /// The piece (chunk, offset, len).
    pub fn get(&self, chunk: u64, offset: u64, len: u64) -> Option<Bytes> {
        self.shard(chunk, offset).lock().get((chunk, offset, len))
    }

    pub fn put(&self, chunk: u64, offset: u64, bytes: Bytes) {
        // A piece may be a slice that keeps a far larger buffer alive, which a large cache cannot afford to leave uncounted.
        let bytes = if self.shards.len() > 1 { Bytes::copy_from_slice(&bytes) } else { bytes };
        self.shard(chunk, offset).lock().put((chunk, offset, bytes.len() as u64), bytes);
    }

    pub(super) fn table(&self, chunk: u64, frames: Frames) -> Option<FrameTable> {
        let cached = self.tables.lock().get((chunk, frames.table_crc, FrameTable::cached_len(&frames)))?;
        Some(FrameTable::from_cached(frames, cached))
    }

    pub(super) fn put_table(&self, chunk: u64, frames: Frames, table: &FrameTable) {
        self.tables.lock().put((chunk, frames.table_crc, FrameTable::cached_len(&frames)), table.to_cache());
    }

    /// Drops pieces until at most `bytes` are held, in short steps. The cache grows again with use, also meanwhile.
    pub async fn shrink_to(&self, bytes: usize) {
        let shard_bytes = bytes / self.shards.len();
        for shard in self.shards.iter() {
            let steps = shard.lock().pieces.len().div_ceil(SHRINK_STEP);
            for _ in 0..steps {
                let oldest: Vec<Bytes> = {
                    let mut state = shard.lock();
                    std::iter::from_fn(|| state.pop_beyond(shard_bytes)).take(SHRINK_STEP).collect()
                };
                if oldest.is_empty() {
                    break;
                }
                drop(oldest);
                yield_now().await;
            }
        }
    }

    /// Hits and misses of pieces so far.
    pub fn counts(&self) -> (u64, u64) {
        self.shards.iter().fold((0, 0), |(hits, misses), shard| {
            let state = shard.lock();
            (hits + state.hits, misses + state.misses)
        })
    }

    /// Fibonacci hashing, because offsets are mostly multiples of a large power of two.
    fn shard(&self, chunk: u64, offset: u64) -> &Shared<CacheState> {
        const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
        let hash = (chunk.wrapping_mul(GOLDEN_RATIO) ^ offset).wrapping_mul(GOLDEN_RATIO);
        &self.shards[(hash >> 32) as usize % self.shards.len()]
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
        while self.pop_beyond(self.bytes_max).is_some() {}
    }

    /// Takes the oldest piece out if more than `bytes` are held.
    fn pop_beyond(&mut self, bytes: usize) -> Option<Bytes> {
        if self.bytes <= bytes {
            return None;
        }
        let (_, oldest) = self.pieces.pop_lru()?;
        self.bytes -= oldest.len();
        Some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::{Bytes, Cache, SHRINK_STEP};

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

    fn held_by_shard(cache: &Cache) -> Vec<usize> {
        cache.shards.iter().map(|shard| shard.lock().bytes).collect()
    }

    #[test]
    fn large_cache_spreads_its_pieces_over_shards() {
        assert_eq!(held_by_shard(&Cache::new(256 << 20)).len(), 1);
        let cache = Cache::new(4 << 30);
        for index in 0..1600 {
            cache.put(index / 100, (index % 100) << 20, Bytes::from_static(b"x"));
        }
        let held = held_by_shard(&cache);
        assert!(held.len() == 16 && held.iter().all(|bytes| (50..150).contains(bytes)), "{held:?}");
        assert!(cache.get(3, 7 << 20, 1).is_some() && cache.get(3, 7, 1).is_none());
        assert_eq!(cache.counts(), (1, 1));
    }

    #[test]
    fn large_cache_does_not_keep_the_buffer_around_a_piece() {
        let cache = Cache::new(1 << 30);
        let buffer = Bytes::from(vec![7; 1 << 20]);
        cache.put(1, 0, buffer.slice(..4096));
        assert!(buffer.is_unique());
        assert_eq!(cache.get(1, 0, 4096), Some(buffer.slice(..4096)));
    }

    #[test]
    fn cache_shrinks_in_steps() {
        platform::run(|_| async {
            let cache = Cache::new(1 << 30);
            let held = || held_by_shard(&cache).iter().sum::<usize>();
            for offset in 0..1000 {
                cache.put(1, offset, Bytes::from_static(b"x"));
            }
            assert!(cache.shrink_to(40).now_or_never().is_none());
            assert_eq!(held(), 1000 - SHRINK_STEP);
            cache.shrink_to(40).await;
            assert_eq!(held(), 40);
        });
    }
}
