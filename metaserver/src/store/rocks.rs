//! RocksDB as the state store. Its WAL is off: the Raft log is the only one.
//!
//! `directory` says which of the databases in a directory is in force, and `staging` fills a new one.

#![allow(clippy::disallowed_methods, reason = "RocksDB owns its directory; this module manages it")]

mod blob_files;
pub mod cache;
mod cache_only;
pub mod database;
mod directory;
mod errors;
mod misses;
mod shared;
mod staging;
mod tombstones;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use platform::Platform;
use proto::keys::table;
use rocksdb::{DB, ReadOptions, WaitForCompactOptions};

use self::blob_files::BlobCollection;
use self::cache_only::CacheOnlyReads;
use self::database::{Tuning, write};
use self::directory::StateDirectory;
use self::errors::fault_of;
use self::shared::{RocksView, SharedRocks};
use self::staging::RocksStaging;
use self::tombstones::{Tombstones, scan};
use super::SharedDatabase;
use super::changes::Changes;
use super::damage::DamageRecord;
use super::hot;
use super::{DiskStore, FrozenJob, ReadKind, Staging, StoreFault, Visit, Writer};

/// A RocksDB in a directory.
pub struct RocksStore {
    directory: StateDirectory,
    tombstones: Tombstones,
    blob_collection: BlobCollection,
    rows_read: Cell<u64>,
    /// While this is set, reads must not go to the disk.
    is_cache_only: Cell<bool>,
    cache_only: CacheOnlyReads,
}

impl RocksStore {
    /// Opens the store in `dir`, creating it if it is new. Fails if RocksDB finds damage, in which case the replica
    /// must be rebuilt from its peers.
    pub fn open(dir: &Path) -> Result<RocksStore, StoreFault> {
        RocksStore::open_tuned(dir, Tuning::default())
    }

    /// Like [`RocksStore::open`], and with the same errors, but with larger memtables, which are flushed less often.
    pub fn open_sized(dir: &Path, memtable_bytes: usize) -> Result<RocksStore, StoreFault> {
        RocksStore::open_tuned(dir, Tuning { memtable_bytes, ..Tuning::default() })
    }

    /// Like [`RocksStore::open`], and with the same errors, but with a server's budgets for memory and open files.
    pub fn open_tuned(dir: &Path, tuning: Tuning) -> Result<RocksStore, StoreFault> {
        StateDirectory::open(dir, tuning).map(RocksStore::of)
    }

    fn of(directory: StateDirectory) -> RocksStore {
        RocksStore {
            directory,
            tombstones: Tombstones::default(),
            blob_collection: BlobCollection::default(),
            rows_read: Cell::default(),
            is_cache_only: Cell::new(false),
            cache_only: CacheOnlyReads::default(),
        }
    }

    /// Opens an empty store next to one that cannot be opened. The directory keeps pointing to the damaged one until
    /// another state takes its place. Fails if the directory cannot be written.
    pub fn open_beside(dir: &Path, tuning: Tuning) -> Result<RocksStore, StoreFault> {
        StateDirectory::open_beside(dir, tuning).map(RocksStore::of)
    }

    /// Blocks until no compaction is due, so it is for tools. Fails if a compaction does.
    pub fn wait_for_compactions(&self) -> Result<(), StoreFault> {
        self.db()?.wait_for_compact(&WaitForCompactOptions::default()).map_err(|error| StoreFault::of("compact", error))
    }

    fn db(&self) -> Result<Arc<DB>, StoreFault> {
        self.directory.db()
    }

    fn fault(&self, db: &DB, what: &str, error: &rocksdb::Error) -> StoreFault {
        self.damage().passing(fault_of(db, what, error))
    }
}

impl DiskStore for RocksStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.rows_read.update(|count| count + 1);
        self.directory.tuning.cache.note_lookup(key);
        let hot = hot::is_hot(key);
        if hot && let Some(known) = self.directory.hot.borrow_mut().get(key) {
            return Ok(known);
        }
        let db = self.db()?;
        let value = if self.is_cache_only.get() {
            self.cache_only.get(&db, key).map_err(|fault| self.damage().passing(fault))?
        } else {
            db.get(key).map_err(|error| self.fault(&db, "get", &error))?
        };
        if hot {
            self.directory.hot.borrow_mut().learn(key, &value);
        }
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let db = self.db()?;
        let reports = self.tombstones.reports();
        let mut count_and_visit = |key: &[u8], value: &[u8]| {
            self.rows_read.update(|count| count + 1);
            visit(key, value)
        };
        if self.is_cache_only.get() {
            let scanned = self.cache_only.scan(&db, start, end, reports, &mut count_and_visit);
            return scanned.map_err(|fault| self.damage().passing(fault));
        }
        let mut options = ReadOptions::default();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end.to_vec());
        }
        let scanned = scan(db.raw_iterator_opt(options), start, end, Some(reports), &mut count_and_visit);
        scanned.map(drop).map_err(|error| self.fault(&db, "scan", &error))
    }

    fn read_cached(&self, read: &mut dyn FnMut()) -> bool {
        self.is_cache_only.set(true);
        let is_hit = self.cache_only.look_up(read);
        self.is_cache_only.set(false);
        is_hit
    }

    fn share(&self) -> Result<Arc<dyn SharedDatabase>, StoreFault> {
        Ok(Arc::new(SharedRocks {
            db: Arc::downgrade(&self.db()?),
            cache: self.directory.tuning.cache.clone(),
            reports: self.tombstones.reports().clone(),
            damage: self.damage(),
        }))
    }

    fn reader(&self, job: FrozenJob, kind: ReadKind) -> Result<Box<dyn FnOnce() + Send>, StoreFault> {
        let db = self.db()?;
        let reports = Some(self.tombstones.reports().clone());
        let damage = self.damage();
        Ok(Box::new(move || {
            job(&RocksView { db: &db, snapshot: db.snapshot(), fills_cache: kind == ReadKind::Lookup, reports, damage })
        }))
    }

    fn tidy(&self, platform: &Platform) -> Result<(), StoreFault> {
        let now = platform.clock().now();
        if self.directory.tuning.cache.has_been_idle(now) {
            let cache = self.directory.tuning.cache.clone();
            let shrunk = platform.blocking_pool().start_thread("state-cache", move || cache.shrink());
            shrunk.map_err(|error| StoreFault::of("shrink the cache", error))?;
        }
        let key_count = || self.db().ok()?.property_int_value("rocksdb.estimate-num-keys").ok().flatten();
        self.tombstones.check_blobs(now, || key_count().unwrap_or(u64::MAX));
        self.blob_collection.adjust(platform, self.db()?, self.memtable_bytes())?;
        self.tombstones.compact(platform, || self.db())
    }

    fn note_changes(&self, changes: &Changes) {
        let deleted_blobs = changes.rows().filter(|(key, value)| value.is_none() && key.first() == Some(&table::BLOB));
        self.tombstones.note_deleted_blobs(deleted_blobs.count() as u64);
        let mut hot = self.directory.hot.borrow_mut();
        changes.rows().filter(|(key, _)| hot::is_hot(key)).for_each(|(key, value)| hot.change(key, value));
    }

    fn writer(&self) -> Result<Writer, StoreFault> {
        let db = self.db()?;
        let damage = self.damage();
        Ok(Box::new(move |changes| write(&db, changes.rows()).map_err(|fault| damage.passing(fault))))
    }

    fn damage(&self) -> DamageRecord {
        self.directory.damage.borrow().clone()
    }

    fn rows_read(&self) -> u64 {
        self.rows_read.get()
    }

    fn memtable_bytes(&self) -> usize {
        self.directory.tuning.memtable_bytes
    }

    fn flusher(&self) -> Box<dyn FnOnce() -> Result<(), StoreFault> + Send> {
        let db = self.db();
        let damage = self.damage();
        Box::new(move || {
            let db = db?;
            db.flush().map_err(|error| damage.passing(fault_of(&db, "flush", &error)))
        })
    }

    fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault> {
        let db = self.db()?;
        let (begun, is_begun) = std::sync::mpsc::channel();
        let damage = self.damage();
        let job = move || {
            let snapshot = db.snapshot();
            // Sending fails only if the replica has stopped.
            let _ = begun.send(());
            job(&RocksView { db: &db, snapshot, fills_cache: false, reports: None, damage });
        };
        platform.blocking_pool().start_thread("state-read", job).map_err(|error| StoreFault::of("read", error))?;
        // Block until the snapshot exists, so that no write gets in before it. Taking it needs no IO.
        is_begun.recv().map_err(|error| StoreFault::of("read", error))
    }

    fn size_bytes(&self) -> u64 {
        let Ok(db) = self.db() else { return 0 };
        let parts = ["rocksdb.live-sst-files-size", "rocksdb.live-blob-file-size", "rocksdb.cur-size-all-mem-tables"];
        parts.into_iter().filter_map(|name| db.property_int_value(name).ok().flatten()).sum()
    }

    fn stage(self: Rc<Self>, platform: &Platform) -> Result<Box<dyn Staging>, StoreFault> {
        Ok(Box::new(RocksStaging::begin(self, platform)?))
    }

    fn remove_leftovers(&self, platform: &Platform) {
        self.directory.remove_leftovers(platform);
    }

    fn clear(&self, platform: &Platform) -> Result<(), StoreFault> {
        let path = self.directory.new_path();
        let db = self.directory.tuning.open(&path)?;
        self.directory.switch_to(path, db)?.remove_in_background(platform);
        Ok(())
    }

    fn close(&self, platform: &Platform) -> bool {
        self.directory.close(platform)
    }

    fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) -> Result<(), StoreFault> {
        let path = self.directory.new_path();
        let db = self.directory.tuning.open(&path)?;
        for page in pages {
            write(&db, page.iter().map(|(key, value)| (key.as_slice(), Some(value.as_slice()))))?;
        }
        db.flush().map_err(|error| StoreFault::of("flush", error))?;
        self.directory.switch_to(path, db)?.remove();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;
    use crate::store::{FrozenState, StateStore};

    #[test]
    fn it_is_closed_only_when_no_thread_uses_its_files() {
        let dir = std::env::temp_dir().join(format!("bixi-close-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = RocksStore::open(&path).expect("open");
            store.write(&vec![(b"key".to_vec(), Some(b"value".to_vec()))]).expect("write");
            let flush = store.flusher();
            for _ in 0..5 {
                assert!(!store.close(&platform), "a flush is still to come");
                platform.clock().sleep(Duration::from_millis(10)).await;
            }
            flush().expect("flush");
            while !store.close(&platform) {
                platform.clock().sleep(Duration::from_millis(1)).await;
            }
            let again = RocksStore::open(&path).expect("its lock is free");
            assert_eq!(again.get(b"key").expect("get"), Some(b"value".to_vec()));
        });
        fs::remove_dir_all(&dir).expect("clean up");
    }

    #[test]
    fn damage_is_noted_whichever_read_or_compaction_meets_it() {
        let dir = std::env::temp_dir().join(format!("bixi-damage-{}", std::process::id()));
        let row = |key: u8| (vec![key], Some((0..2000u32).map(|at| (at * at % 251) as u8).collect()));
        let read_on_thread = |store: &RocksStore, job: FrozenJob| store.reader(job, ReadKind::Page).expect("open")();
        type Meet<'a> = &'a dyn Fn(&RocksStore);
        let meetings: [(&str, Meet<'_>); 5] = [
            ("blob", &|store| _ = store.get(&[1])),
            ("blob", &|store| _ = store.scan(&[], None, &mut |_, _| true)),
            ("blob", &|store| read_on_thread(store, Box::new(|state| _ = state.get(&[1])))),
            ("sst", &|store| read_on_thread(store, Box::new(|state| _ = state.scan(&[], None, &mut |_, _| true)))),
            ("sst", &|store| {
                let mut options = rocksdb::CompactOptions::default();
                options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
                store.db().expect("open").compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
                _ = store.write(&vec![row(2)]);
            }),
        ];
        for (number, (extension, meet)) in meetings.into_iter().enumerate() {
            let store = RocksStore::open(&dir).expect("open");
            store.write(&vec![row(1)]).expect("write");
            drop(store);
            let mut files = fs::read_dir(dir.join("state-1")).expect("list").map(|entry| entry.expect("entry").path());
            let file = files.find(|path| path.extension().is_some_and(|it| it == extension)).expect("a file");
            let mut bytes = fs::read(&file).expect("read");
            bytes[if extension == "blob" { 100 } else { 5 }] ^= 1;
            fs::write(file, bytes).expect("write");
            let store = RocksStore::open(&dir).expect("it opens");
            assert_eq!(store.damage().get(), None);
            meet(&store);
            assert!(store.damage().get().is_some_and(|why| why.contains("state-1")), "case {number}");
            store.replace(&[]).expect("replaced");
            assert_eq!(store.damage().get(), None);
            drop(store);
            fs::remove_dir_all(&dir).expect("clean up");
        }
    }

    #[test]
    fn indexes_and_filters_count_against_the_cache() {
        const CACHE_BYTES: usize = 1 << 20;
        let dir = std::env::temp_dir().join(format!("bixi-budget-{}", std::process::id()));
        let cache = cache::BlockCache::new(CACHE_BYTES);
        let store = RocksStore::open_tuned(&dir, Tuning { cache: cache.clone(), ..Tuning::default() }).expect("open");
        let key = |number: u32| [b"k".as_slice(), &number.to_be_bytes()].concat();
        store.write(&(0..100_000).map(|at| (key(at), Some(vec![at as u8; 50]))).collect()).expect("write");
        store.flusher()().expect("flush");
        assert!((0..100_000).step_by(50).all(|at| store.get(&key(at)).expect("get").is_some()));
        let outside = store.db().expect("open").property_int_value("rocksdb.estimate-table-readers-mem");
        assert!(outside.expect("property") < Some(16 << 10), "the filter alone has 125 kB");
        assert!((CACHE_BYTES / 2..=CACHE_BYTES).contains(&cache.used_bytes()), "{}", cache.used_bytes());
        drop(store);
        fs::remove_dir_all(&dir).expect("clean up");
    }

    #[test]
    fn lookup_leaves_the_reactor_only_for_what_is_not_cached() {
        let dir = std::env::temp_dir().join(format!("bixi-lookup-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = StateStore::on_disk(RocksStore::open(&path).expect("open"));
            let key = |number: u32| [b"k".as_slice(), &number.to_be_bytes()].concat();
            store.write(&(0..10_000).map(|at| (key(at), Some(vec![7; 50]))).collect()).expect("write");
            store.flush(&platform).await.expect("flush");
            let reactor = std::thread::current().id();
            let get = move |state: &dyn FrozenState| Ok((state.get(&key(5))?, std::thread::current().id() == reactor));
            let scan = move |state: &dyn FrozenState| {
                let mut count = 0;
                state.scan(&key(9000), None, &mut |_, _| {
                    count += 1;
                    true
                })?;
                Ok((count, std::thread::current().id() == reactor))
            };
            for is_on_reactor in [false, true] {
                assert_eq!(store.look_up(&platform, get).await.expect("get"), (Some(vec![7; 50]), is_on_reactor));
                assert_eq!(store.look_up(&platform, scan).await.expect("scan"), (1000, is_on_reactor));
            }
        });
        fs::remove_dir_all(&dir).expect("clean up");
    }
}
