//! A bounded cache of pieces of chunks. Chunk bytes never change, so nothing is ever invalidated.

use bytes::Bytes;
use lru::LruCache;
use platform::shared::Shared;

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
pub struct Cache(Shared<CacheState>);

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        Cache(Shared::new(CacheState { pieces: LruCache::unbounded(), bytes: 0, bytes_max, hits: 0, misses: 0 }))
    }

    /// The piece (chunk, offset, len).
    pub fn get(&self, chunk: u64, offset: u64, len: u64) -> Option<Bytes> {
        let state = &mut *self.0.lock();
        let key = (chunk, offset, len);
        let Some(bytes) = state.pieces.get(&key) else {
            state.misses += 1;
            return None;
        };
        state.hits += 1;
        Some(bytes.clone())
    }

    pub fn put(&self, chunk: u64, offset: u64, bytes: Bytes) {
        let state = &mut *self.0.lock();
        let key = (chunk, offset, bytes.len() as u64);
        if bytes.len() * 4 > state.bytes_max || state.pieces.contains(&key) {
            return;
        }
        state.bytes += bytes.len();
        state.pieces.put(key, bytes);
        state.shrink_to(state.bytes_max);
    }

    /// Drops pieces until at most `bytes` are held. The cache grows again with use.
    pub fn shrink_to(&self, bytes: usize) {
        self.0.lock().shrink_to(bytes);
    }

    /// Hits and misses so far.
    pub fn counts(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.hits, state.misses)
    }
}

impl CacheState {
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
