//! RocksDB as the state store. Its WAL is off: the Raft log is the only one.
//!
//! The database is stored in `DIR/state-N`; the file `DIR/state-current` names it, so that replacing the whole content
//! is one atomic rename. Whatever else is called `state-*` is left over.

#![allow(clippy::disallowed_methods, reason = "RocksDB owns its directory; this module manages it")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{
    BlockBasedOptions, Cache, CompactOptions, DB, DBCompressionType, Options, ReadOptions, Snapshot, WriteBatch,
    WriteOptions,
};

use super::hot::{self, HotRows};
use super::manifest;
use super::{Batch, DiskStore, FrozenJob, FrozenState, MEMTABLE_BYTES_MIN, StoreFault, Visit};

const CACHE_BYTES: usize = 16 << 20;
/// Size at which RocksDB rotates its info log, in bytes.
const LOG_BYTES: usize = 8 << 20;
/// The share of a memtable for its Bloom filter. A new key is looked up twice before it is written, as object and outcome.
const MEMTABLE_FILTER_SHARE: f64 = 0.005;

/// Bytes between incremental syncs of a table file. One sync at its end would stall Raft log flushes on the same
/// device.
const SYNC_BYTES: u64 = 512 << 10;
/// Level-0 files, one memtable each, that trigger a compaction. Level 1 has their combined size; if it were larger,
/// each compaction would rewrite more old rows than new ones.
const MERGED_FILES: i32 = 8;

/// A scan that skips more tombstones than this has its range compacted. RocksDB itself waits for enough files, which
/// may take a day.
const STEPPED_OVER_MAX: u64 = 5_000;
/// Time between two such compactions: rows of some tables are deleted all the time, and a snapshot may hold deleted
/// ones.
const COMPACTION_PAUSE: Duration = Duration::from_secs(10);

/// How often closing looks whether other threads have finished with the database.
const CLOSE_POLL: Duration = Duration::from_millis(10);

/// The first key, and one past the last.
type KeyRange = (Vec<u8>, Vec<u8>);

/// A RocksDB in a directory.
pub struct RocksStore {
    dir: PathBuf,
    memtable_bytes: usize,
    /// The range in which a scan last skipped too many tombstones, per table (the first key byte).
    deleted: RefCell<BTreeMap<u8, KeyRange>>,
    is_compacting: Arc<AtomicBool>,
    /// When it was last seen compacting.
    compacted: Cell<Option<Instant>>,
    /// None once it is closed.
    db: RefCell<Option<Arc<DB>>>,
    /// A task that closes the database holds a clone until it has finished.
    closing: Arc<()>,
    hot: RefCell<HotRows>,
    rows_read: Cell<u64>,
}

fn fault(what: &str, error: impl std::fmt::Display) -> StoreFault {
    StoreFault(format!("{what}: {error}"))
}

fn options(memtable_bytes: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    table.set_bloom_filter(10.0, false);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(memtable_bytes);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
    options.set_memtable_whole_key_filtering(true);
    options.set_max_write_buffer_number(3);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_max_background_jobs(2);
    // RocksDB's info log, a file named LOG: it grows for as long as a process runs, unless it has a limit.
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(LOG_BYTES);
    options.set_paranoid_checks(true);
    options.set_bytes_per_sync(SYNC_BYTES);
    options.set_level_zero_file_num_compaction_trigger(MERGED_FILES);
    options.set_max_bytes_for_level_base(memtable_bytes as u64 * MERGED_FILES as u64);
    options.set_max_open_files(512);
    options
}

fn open_db(path: &Path, memtable_bytes: usize) -> Result<Arc<DB>, StoreFault> {
    // RocksDB's files are world-readable, the parent directory may be too, and rows hold small objects.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| fault("create directory", error))?;
    if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(%error, dir = %path.display(), "other users of this machine may read the metadata here");
    }
    manifest::check(path)?;
    DB::open(&options(memtable_bytes), path).map(Arc::new).map_err(|error| fault("open", error))
}

impl RocksStore {
    /// Opens the store in `dir`, making it if it is new.
    ///
    /// # Errors
    /// RocksDB finds damage: the replica must be rebuilt from its peers.
    pub fn open(dir: &Path) -> Result<RocksStore, StoreFault> {
        RocksStore::open_sized(dir, MEMTABLE_BYTES_MIN)
    }

    /// [`RocksStore::open`] with larger memtables, which are flushed less often.
    ///
    /// # Errors
    /// As there.
    pub fn open_sized(dir: &Path, memtable_bytes: usize) -> Result<RocksStore, StoreFault> {
        fs::create_dir_all(dir).map_err(|error| fault("create directory", error))?;
        let current = match fs::read_to_string(dir.join("state-current")) {
            Ok(name) if name.starts_with("state-") && !name.contains('/') => name,
            Ok(name) => return Err(StoreFault(format!("state-current names {name:?}"))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                point_to(dir, "state-1")?;
                "state-1".to_owned()
            }
            Err(error) => return Err(fault("read state-current", error)),
        };
        let db = open_db(&dir.join(current), memtable_bytes)?;
        Ok(RocksStore::of(dir, db, memtable_bytes))
    }

    fn of(dir: &Path, db: Arc<DB>, memtable_bytes: usize) -> RocksStore {
        RocksStore {
            dir: dir.to_owned(),
            memtable_bytes,
            deleted: RefCell::default(),
            is_compacting: Arc::default(),
            compacted: Cell::default(),
            db: RefCell::new(Some(db)),
            closing: Arc::default(),
            hot: RefCell::default(),
            rows_read: Cell::default(),
        }
    }

    /// Opens an empty store next to one that cannot be opened. The directory keeps pointing to the damaged one until
    /// `replace` is called.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn open_beside(dir: &Path) -> Result<RocksStore, StoreFault> {
        let path = dir.join("state-beside");
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|error| fault("remove what was left over", error))?;
        }
        let db = open_db(&path, MEMTABLE_BYTES_MIN)?;
        Ok(RocksStore::of(dir, db, MEMTABLE_BYTES_MIN))
    }

    fn db(&self) -> Result<Arc<DB>, StoreFault> {
        self.db.borrow().clone().ok_or_else(|| StoreFault("closed".into()))
    }
}

impl DiskStore for RocksStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.rows_read.update(|count| count + 1);
        let hot = hot::is_hot(key);
        if hot && let Some(known) = self.hot.borrow_mut().get(key) {
            return Ok(known);
        }
        let value = self.db()?.get(key).map_err(|error| fault("get", error))?;
        if hot {
            self.hot.borrow_mut().learn(key, &value);
        }
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let db = self.db()?;
        let mut options = ReadOptions::default();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end.to_vec());
        }
        // The raw iterator lends keys and values; the other one would copy each.
        let mut rows = db.raw_iterator_opt(options);
        let (counts, deleted) = (PerfContext::default(), PerfMetric::InternalDeleteSkippedCount);
        set_perf_stats(PerfStatsLevel::EnableCount);
        let before = counts.metric(deleted);
        rows.seek(start);
        while let Some((key, value)) = rows.item() {
            self.rows_read.update(|count| count + 1);
            if !visit(key, value) {
                break;
            }
            rows.next();
        }
        if counts.metric(deleted).saturating_sub(before) > STEPPED_OVER_MAX {
            let upto = rows.key().or(end).map_or_else(|| vec![0xff; 8], <[u8]>::to_vec);
            self.deleted.borrow_mut().insert(start.first().copied().unwrap_or(0), (start.to_vec(), upto));
        }
        rows.status().map_err(|error| fault("scan", error))
    }

    fn tidy(&self, platform: &Platform) -> Result<(), StoreFault> {
        let now = platform.clock().now();
        if self.is_compacting.load(Ordering::Acquire) {
            self.compacted.set(Some(now));
        }
        let is_pausing = self.compacted.get().is_some_and(|last| now.saturating_since(last) < COMPACTION_PAUSE);
        if is_pausing || self.deleted.borrow().is_empty() {
            return Ok(());
        }
        self.compacted.set(Some(now));
        let ranges = self.deleted.take();
        let (db, is_compacting) = (self.db()?, Arc::clone(&self.is_compacting));
        is_compacting.store(true, Ordering::Release);
        let job = move || {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            for (start, end) in ranges.into_values() {
                db.compact_range_opt(Some(start), Some(end), &options);
            }
            is_compacting.store(false, Ordering::Release);
        };
        platform.blocking_pool().start_thread("state-tidy", job).map_err(|error| {
            self.is_compacting.store(false, Ordering::Release);
            fault("compact", error)
        })
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreFault> {
        let rows = || batch.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        if let Err(fault) = write(&*self.db()?, rows()) {
            // It is unknown how much of the batch was written.
            *self.hot.borrow_mut() = HotRows::default();
            return Err(fault);
        }
        let mut hot = self.hot.borrow_mut();
        rows().filter(|(key, _)| hot::is_hot(key)).for_each(|(key, value)| hot.change(key, value));
        Ok(())
    }

    fn rows_read(&self) -> u64 {
        self.rows_read.get()
    }

    fn memtable_bytes(&self) -> usize {
        self.memtable_bytes
    }

    fn flusher(&self) -> Box<dyn FnOnce() -> Result<(), StoreFault> + Send> {
        let db = self.db();
        Box::new(move || db?.flush().map_err(|error| fault("flush", error)))
    }

    fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault> {
        let db = self.db()?;
        let (begun, is_begun) = std::sync::mpsc::channel();
        let job = move || {
            let snapshot = db.snapshot();
            // Sending fails only if the replica has stopped.
            let _ = begun.send(());
            job(&snapshot);
        };
        platform.blocking_pool().start_thread("state-read", job).map_err(|error| fault("read", error))?;
        // Block until the snapshot exists, so that no write gets in before it. Taking it needs no IO.
        is_begun.recv().map_err(|error| fault("read", error))
    }

    fn close(&self, platform: &Platform) -> bool {
        if let Some(db) = self.db.borrow_mut().take() {
            let (inner, closing) = (platform.clone(), Arc::clone(&self.closing));
            platform.tasks().spawn(async move {
                // A flush, a compaction or a long read may still use it.
                while Arc::strong_count(&db) > 1 {
                    inner.clock().sleep(CLOSE_POLL).await;
                }
                // Closing may flush memtables, so it runs in the blocking pool.
                inner.blocking_pool().run(move || drop(db)).await;
                drop(closing);
            });
        }
        *self.hot.borrow_mut() = HotRows::default();
        Arc::strong_count(&self.closing) == 1
    }

    fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) -> Result<(), StoreFault> {
        let old = fs::read_to_string(self.dir.join("state-current")).unwrap_or_default();
        let name = next_name(&self.dir)?;
        let path = self.dir.join(&name);
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|error| fault("remove what was left over", error))?;
        }
        let db = open_db(&path, self.memtable_bytes)?;
        for page in pages {
            write(&db, page.iter().map(|(key, value)| (key.as_slice(), Some(value.as_slice()))))?;
        }
        db.flush().map_err(|error| fault("flush", error))?;
        point_to(&self.dir, &name)?;
        *self.db.borrow_mut() = Some(db);
        *self.hot.borrow_mut() = HotRows::default();
        // The old directory is garbage from here on; failing to remove it costs space only.
        let is_state = old.starts_with("state-") && !old.contains('/') && old != name;
        if is_state && let Err(error) = fs::remove_dir_all(self.dir.join(old)) {
            tracing::warn!(%error, "old state directory could not be removed");
        }
        Ok(())
    }
}

impl FrozenState for Snapshot<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Snapshot::get(self, key).map_err(|error| fault("get", error))
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let mut options = ReadOptions::default();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        options.fill_cache(false);
        let mut rows = self.raw_iterator_opt(options);
        rows.seek(start);
        while rows.item().is_some_and(|(key, value)| visit(key, value)) {
            rows.next();
        }
        rows.status().map_err(|error| fault("scan", error))
    }
}

fn write<'a>(db: &DB, rows: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Result<(), StoreFault> {
    let mut rocks = WriteBatch::default();
    for (key, value) in rows {
        match value {
            Some(value) => rocks.put(key, value),
            None => rocks.delete(key),
        }
    }
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(rocks, &options).map_err(|error| fault("write", error))
}

/// A name that no directory has yet.
fn next_name(dir: &Path) -> Result<String, StoreFault> {
    let mut last = 0;
    for entry in fs::read_dir(dir).map_err(|error| fault("list directory", error))? {
        let entry = entry.map_err(|error| fault("list directory", error))?;
        let number = entry.file_name().to_str().and_then(|name| name.strip_prefix("state-")?.parse::<u64>().ok());
        last = last.max(number.unwrap_or(0));
    }
    Ok(format!("state-{}", last + 1))
}

fn point_to(dir: &Path, name: &str) -> Result<(), StoreFault> {
    let temporary = dir.join("state-current.tmp");
    let mut file = fs::File::create(&temporary).map_err(|error| fault("write state-current", error))?;
    file.write_all(name.as_bytes()).map_err(|error| fault("write state-current", error))?;
    file.sync_all().map_err(|error| fault("sync state-current", error))?;
    fs::rename(&temporary, dir.join("state-current")).map_err(|error| fault("rename state-current", error))?;
    let directory = fs::File::open(dir).map_err(|error| fault("open directory", error))?;
    directory.sync_all().map_err(|error| fault("sync directory", error))
}

#[cfg(test)]
mod tests {
    use super::*;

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
                platform.clock().sleep(CLOSE_POLL).await;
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
    fn a_scan_over_many_deleted_rows_has_them_go() {
        let dir = std::env::temp_dir().join(format!("bixi-tidy-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = RocksStore::open(&path).expect("open");
            let key = |number: u32| [b"k".as_slice(), &number.to_be_bytes()].concat();
            let rows = |value: Option<&[u8]>| (0..20_000).map(|at| (key(at), value.map(<[u8]>::to_vec))).collect();
            store.write(&rows(Some(b"value"))).expect("write");
            store.flusher()().expect("flush");
            store.write(&rows(None)).expect("write");
            store.write(&vec![(key(20_001), Some(b"last".to_vec()))]).expect("write");
            let first = || {
                let mut found = None;
                store
                    .scan(b"k", None, &mut |key, _| {
                        found = Some(key.to_vec());
                        false
                    })
                    .expect("scan");
                assert_eq!(found, Some(key(20_001)));
                !store.deleted.borrow().is_empty()
            };
            assert!(first());
            store.tidy(&platform).expect("tidy");
            while store.is_compacting.load(Ordering::Acquire) {
                platform.clock().sleep(Duration::from_millis(5)).await;
            }
            assert!(!first(), "it steps over them no more");
        });
        fs::remove_dir_all(&dir).expect("clean up");
    }
}
