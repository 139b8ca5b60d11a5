//! A cache of the checksum tables of recently read records: a small read of a large record then costs one device read
//! instead of two. No IO.
//!
//! A table is a copy of the front of a verified header block. Data is still verified against it; on a mismatch the
//! header is read again before damage is reported.

use std::cell::{Cell, RefCell};

use lru::LruCache;
use proto::disk::packed::RecordRef;
use proto::disk::record::table_len;

use super::shard::ShardKey;

/// Approximate overhead of an entry, in bytes.
const ENTRY_LEN: usize = 128;

struct Table {
    target: ShardKey,
    record: RecordRef,
    front: Box<[u8]>,
}

/// The cached tables of a store, bounded in bytes.
pub(super) struct TableCache {
    by_position: RefCell<LruCache<u64, Table>>,
    bytes: Cell<usize>,
}

impl Default for TableCache {
    fn default() -> TableCache {
        TableCache { by_position: RefCell::new(LruCache::unbounded()), bytes: Cell::new(0) }
    }
}

impl TableCache {
    /// Caches the table of a verified header, and evicts the least recently used ones above `bytes_max`.
    pub fn remember(&self, target: ShardKey, record: RecordRef, header: &[u8], bytes_max: usize) {
        let Some(front) = header.get(..table_len(record.len as usize)) else { return };
        let mut tables = self.by_position.borrow_mut();
        let mut bytes = self.bytes.get() + front.len() + ENTRY_LEN;
        if let Some(replaced) = tables.put(record.position, Table { target, record, front: front.into() }) {
            bytes -= replaced.front.len() + ENTRY_LEN;
        }
        while bytes > bytes_max
            && let Some((_, evicted)) = tables.pop_lru()
        {
            bytes -= evicted.front.len() + ENTRY_LEN;
        }
        self.bytes.set(bytes);
    }

    pub fn has(&self, target: ShardKey, record: RecordRef) -> bool {
        self.check(target, record, |_| ()).is_some()
    }

    /// Calls `check` with a record's table, if it is cached.
    pub fn check<T>(&self, target: ShardKey, record: RecordRef, check: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let mut tables = self.by_position.borrow_mut();
        let table = tables.get(&record.position).filter(|table| table.target == target && table.record == record)?;
        Some(check(&table.front))
    }
}

#[cfg(test)]
mod tests {
    use types::ids::{ChunkId, PlacementId, ShardIndex};

    use super::{RecordRef, ShardKey, TableCache};

    fn target(placement: u64) -> ShardKey {
        ShardKey { chunk: ChunkId(1), placement: PlacementId(placement), index: ShardIndex(0) }
    }

    #[test]
    fn tables_are_kept_up_to_their_bytes_and_those_in_use_longest() {
        let cache = TableCache::default();
        let record = |at: u64| RecordRef { offset: 0, position: at * 4096, len: 8192 };
        let header = vec![7; 4096];
        for at in 0..10 {
            cache.remember(target(1), record(at), &header, 10 * 260);
            assert!(cache.has(target(1), record(0)), "it is asked for every time");
        }
        let kept: Vec<u64> = (0..10).filter(|at| cache.has(target(1), record(*at))).collect();
        assert!(kept.contains(&0) && kept.contains(&9) && (3..10).contains(&kept.len()), "{kept:?}");
        assert!(!cache.has(target(2), record(0)), "a slot is another placement's by now");
        assert!(!cache.has(target(1), RecordRef { offset: 4096, ..record(0) }));
        cache.remember(target(2), record(0), &header, 10 * 260);
        assert!(cache.has(target(2), record(0)) && !cache.has(target(1), record(0)));
    }
}
