//! How one RocksDB is opened and written.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use rocksdb::{BlockBasedOptions, Cache, DB, DBCompressionType, Options, WriteBatch, WriteOptions};

use crate::store::{MEMTABLE_BYTES_MIN, StoreFault, manifest};

const CACHE_BYTES: usize = 16 << 20;
/// Size at which RocksDB rotates its info log, in bytes.
const LOG_BYTES: usize = 8 << 20;
/// The share of a memtable for its Bloom filter. A new key is looked up twice before it is written, as object and outcome.
const MEMTABLE_FILTER_SHARE: f64 = 0.005;
/// Memtables of a state in use, and of one that is being filled.
const MEMTABLES: i32 = 3;
const FILLING_MEMTABLES: i32 = 2;

/// Bytes between incremental syncs of a table file. One sync at its end would stall Raft log flushes on the same
/// device.
const SYNC_BYTES: u64 = 512 << 10;
/// Level-0 files, one memtable each, that trigger a compaction. Level 1 has their combined size; if it were larger,
/// each compaction would rewrite more old rows than new ones.
const MERGED_FILES: i32 = 8;

/// What all databases of a store are opened with. They share the cache.
#[derive(Clone)]
pub(super) struct Tuning {
    pub(super) memtable_bytes: usize,
    cache: Cache,
}

impl Tuning {
    pub(super) fn new(memtable_bytes: usize) -> Tuning {
        Tuning { memtable_bytes, cache: Cache::new_lru_cache(CACHE_BYTES) }
    }

    /// Opens the database at `path`, making it if it is new.
    pub(super) fn open(&self, path: &Path) -> Result<Arc<DB>, StoreFault> {
        open(path, &self.options())
    }

    /// Makes a database with small memtables. Sorted rows gain nothing from larger ones, and the state in use has its own.
    pub(super) fn open_for_filling(&self, path: &Path) -> Result<Arc<DB>, StoreFault> {
        let mut options = self.options();
        options.set_error_if_exists(true);
        options.set_write_buffer_size(MEMTABLE_BYTES_MIN);
        options.set_max_write_buffer_number(FILLING_MEMTABLES);
        open(path, &options)
    }

    /// Gives a filled database the usual memtables.
    pub(super) fn end_filling(&self, db: &DB) -> Result<(), StoreFault> {
        let (bytes, count) = (self.memtable_bytes.to_string(), MEMTABLES.to_string());
        let usual = [("write_buffer_size", bytes.as_str()), ("max_write_buffer_number", count.as_str())];
        db.set_options(&usual).map_err(|error| StoreFault::of("set options", error))
    }

    fn options(&self) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_bloom_filter(10.0, false);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_block_based_table_factory(&table);
        options.set_write_buffer_size(self.memtable_bytes);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
        options.set_memtable_whole_key_filtering(true);
        options.set_max_write_buffer_number(MEMTABLES);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_max_background_jobs(2);
        // RocksDB's info log, a file named LOG: it grows for as long as a process runs, unless it has a limit.
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(LOG_BYTES);
        options.set_paranoid_checks(true);
        options.set_bytes_per_sync(SYNC_BYTES);
        options.set_level_zero_file_num_compaction_trigger(MERGED_FILES);
        options.set_max_bytes_for_level_base(self.memtable_bytes as u64 * MERGED_FILES as u64);
        options.set_max_open_files(512);
        options
    }
}

fn open(path: &Path, options: &Options) -> Result<Arc<DB>, StoreFault> {
    // RocksDB's files are world-readable, the parent directory may be too, and rows hold small objects.
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| StoreFault::of("create directory", error))?;
    if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(%error, dir = %path.display(), "other users of this machine may read the metadata here");
    }
    manifest::check(path)?;
    DB::open(options, path).map(Arc::new).map_err(|error| StoreFault::of("open", error))
}

/// Writes puts (Some) and deletes (None) as one batch.
pub(super) fn write<'a>(db: &DB, rows: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Result<(), StoreFault> {
    let mut rocks = WriteBatch::default();
    for (key, value) in rows {
        match value {
            Some(value) => rocks.put(key, value),
            None => rocks.delete(key),
        }
    }
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(rocks, &options).map_err(|error| StoreFault::of("write", error))
}
