//! Reads of a RocksDB on other threads than the replica's: on a snapshot, or from the caches alone.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Weak;

use rocksdb::{DB, ReadOptions, Snapshot};

use super::cache::BlockCache;
use super::cache_only::CacheOnlyReads;
use super::errors::fault_of;
use super::tombstones::{Reports, scan};
use crate::store::buffer::Position;
use crate::store::damage::DamageRecord;
use crate::store::hot::{self, HotRows};
use crate::store::{CacheReader, SharedDatabase};
use crate::store::{FrozenState, StoreFault, Visit};

#[derive(Clone)]
pub(super) struct SharedRocks {
    pub db: Weak<DB>,
    pub cache: BlockCache,
    pub reports: Reports,
    pub damage: DamageRecord,
}

impl SharedDatabase for SharedRocks {
    fn read(&self, read: &mut dyn FnMut(&dyn FrozenState)) -> Result<(), StoreFault> {
        let db = self.db.upgrade().ok_or_else(|| StoreFault("closed".into()))?;
        let reports = Some(self.reports.clone());
        read(&RocksView { db: &db, snapshot: db.snapshot(), fills_cache: true, reports, damage: self.damage.clone() });
        Ok(())
    }

    fn cache_reader(&self) -> Rc<dyn CacheReader> {
        Rc::new(RocksCacheReader {
            shared: self.clone(),
            cache_only: CacheOnlyReads::default(),
            hot: RefCell::default(),
            hot_at: Cell::default(),
        })
    }
}

struct RocksCacheReader {
    shared: SharedRocks,
    cache_only: CacheOnlyReads,
    /// Rows as the database has them. None of them is in the map that was frozen at `hot_at`, which would have hidden it.
    hot: RefCell<HotRows>,
    hot_at: Cell<Position>,
}

impl CacheReader for RocksCacheReader {
    fn read(&self, frozen_end: Position, read: &mut dyn FnMut(&dyn FrozenState)) -> bool {
        let Some(db) = self.shared.db.upgrade() else { return false };
        if self.hot_at.replace(frozen_end) != frozen_end {
            self.hot.borrow_mut().clear();
        }
        self.cache_only.look_up(&mut || read(&CachedRows { reader: self, db: &db }))
    }
}

struct CachedRows<'a> {
    reader: &'a RocksCacheReader,
    db: &'a DB,
}

impl FrozenState for CachedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let RocksCacheReader { shared, cache_only, hot, .. } = self.reader;
        shared.cache.note_lookup(key);
        let is_hot = hot::is_hot(key);
        if is_hot && let Some(known) = hot.borrow_mut().get(key) {
            return Ok(known);
        }
        let value = cache_only.get(self.db, key).map_err(|fault| shared.damage.passing(fault))?;
        if is_hot {
            hot.borrow_mut().learn(key, &value);
        }
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let RocksCacheReader { shared, cache_only, .. } = self.reader;
        cache_only.scan(self.db, start, end, &shared.reports, visit).map_err(|fault| shared.damage.passing(fault))
    }
}

/// A snapshot of a database.
pub(super) struct RocksView<'a> {
    pub db: &'a DB,
    pub snapshot: Snapshot<'a>,
    /// Whether reads add blocks to the cache. Long scans do not, since they would evict what requests need.
    pub fills_cache: bool,
    /// `None` for long-lived views: the ranges that they report would be whole tables.
    pub reports: Option<Reports>,
    pub damage: DamageRecord,
}

impl FrozenState for RocksView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let mut options = ReadOptions::default();
        options.fill_cache(self.fills_cache);
        self.snapshot.get_opt(key, options).map_err(|error| self.damage.passing(fault_of(self.db, "get", &error)))
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let mut options = ReadOptions::default();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        options.fill_cache(self.fills_cache);
        let scanned = scan(self.snapshot.raw_iterator_opt(options), start, end, self.reports.as_ref(), visit);
        scanned.map(drop).map_err(|error| self.damage.passing(fault_of(self.db, "scan", &error)))
    }
}
