//! Cache of chunk layouts: which disks hold a chunk's shards. Entries may be stale.

use std::num::NonZeroUsize;
use std::rc::Rc;

use lru::LruCache;
use proto::rows::ChunkRow;

/// The most recently used layouts.
pub struct Layouts(LruCache<u64, Rc<ChunkRow>>);

impl Layouts {
    /// Remembers up to `most`.
    pub fn new(most: NonZeroUsize) -> Layouts {
        Layouts(LruCache::new(most))
    }

    /// Stores a chunk's current layout.
    pub fn learn(&mut self, chunk: u64, row: ChunkRow) {
        self.0.put(chunk, Rc::new(row));
    }

    /// The last known layout of a chunk.
    pub fn get(&mut self, chunk: u64) -> Option<Rc<ChunkRow>> {
        self.0.get(&chunk).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use super::Layouts;

    #[test]
    fn what_was_learned_last_is_remembered_whatever_its_number() {
        let mut layouts = Layouts::new(NonZeroUsize::new(3).expect("not 0"));
        [7, 8, 9, 1].into_iter().for_each(|chunk| layouts.learn(chunk, Default::default()));
        assert!(layouts.get(1).is_some() && layouts.get(7).is_none());
        assert!(layouts.get(8).is_some(), "and is the one used last now");
        layouts.learn(2, Default::default());
        assert!(layouts.get(8).is_some() && layouts.get(9).is_none());
    }
}
