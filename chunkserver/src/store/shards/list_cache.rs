//! The record lists that were read from the base last, bounded in bytes. No IO.

use lru::LruCache;
use proto::disk::packed::RecordList;
use types::ids::PlacementId;

/// Approximate overhead of an entry, in bytes.
const ENTRY_LEN: usize = 96;

pub struct ListCache {
    lists: LruCache<PlacementId, RecordList>,
    bytes: usize,
    bytes_max: usize,
}

impl ListCache {
    pub fn new(bytes_max: usize) -> ListCache {
        ListCache { lists: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    pub fn get(&mut self, placement: PlacementId) -> Option<RecordList> {
        self.lists.get(&placement).cloned()
    }

    /// Like [`ListCache::get`], but it does not count as a use.
    pub fn peek(&self, placement: PlacementId) -> Option<RecordList> {
        self.lists.peek(&placement).cloned()
    }

    /// The newest list stays even if it is larger than the cache: the next read of its shard usually follows.
    pub fn insert(&mut self, placement: PlacementId, list: RecordList) {
        self.remove(placement);
        self.bytes += cost(&list);
        while self.bytes > self.bytes_max
            && let Some((_, evicted)) = self.lists.pop_lru()
        {
            self.bytes -= cost(&evicted);
        }
        self.lists.put(placement, list);
    }

    pub fn remove(&mut self, placement: PlacementId) {
        self.bytes -= self.lists.pop(&placement).as_ref().map_or(0, cost);
    }
}

fn cost(list: &RecordList) -> usize {
    list.bytes().len() + ENTRY_LEN
}

#[cfg(test)]
mod tests {
    use super::{ENTRY_LEN, ListCache, PlacementId, RecordList};

    #[test]
    fn lists_are_kept_up_to_their_bytes_and_those_in_use_longest() {
        let mut cache = ListCache::new(3 * ENTRY_LEN);
        for placement in 1..=9 {
            cache.insert(PlacementId(placement), RecordList::pack(&[]));
            assert!(cache.get(PlacementId(1)).is_some());
        }
        let kept: Vec<u64> = (1..=9).filter(|placement| cache.peek(PlacementId(*placement)).is_some()).collect();
        assert_eq!(kept, [1, 8, 9]);
    }
}
