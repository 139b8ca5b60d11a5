//! How one RocksDB is opened and written.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, DB, DBCompressionType, Env, Options,
    WriteBatch, WriteOptions,
};

use super::cache::BlockCache;
use super::errors::fault_of;
use crate::store::{BACKGROUND_NICE, MEMTABLE_BYTES_MIN, StoreFault, manifest};

/// The budget of a store that is given none.
const CACHE_BYTES: usize = 16 << 20;
const OPEN_FILES: usize = 512;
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
/// Values from this size on lie in blob files, which compactions do not rewrite. Nearly all are bodies of small objects.
const BLOB_BYTES_MIN: u64 = 1 << 10;
/// The size of a write batch's header, which is also an upper bound on the tag and lengths that each row adds.
const BATCH_FRAMING_BYTES: usize = 12;

/// What the databases of a store may use.
#[derive(Clone)]
pub struct Tuning {
    /// Larger memtables are flushed less often.
    pub memtable_bytes: usize,
    pub cache: BlockCache,
    /// Files that one database keeps open.
    pub open_files_max: usize,
    /// Threads that compact, at least one. All databases of a process share them.
    pub compaction_threads: u8,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            memtable_bytes: MEMTABLE_BYTES_MIN,
            cache: BlockCache::new(CACHE_BYTES),
            open_files_max: OPEN_FILES,
            compaction_threads: 1,
        }
    }
}

impl Tuning {
    /// Opens the database at `path`, making it if it is new.
    pub(super) fn open(&self, path: &Path) -> Result<Arc<DB>, StoreFault> {
        open(path, &self.options(), self.compaction_threads)
    }

    /// Makes a database with small memtables. Sorted rows gain nothing from larger ones, and the state in use has its own.
    pub(super) fn open_for_filling(&self, path: &Path) -> Result<Arc<DB>, StoreFault> {
        let mut options = self.options();
        options.set_error_if_exists(true);
        options.set_write_buffer_size(MEMTABLE_BYTES_MIN);
        options.set_max_write_buffer_number(FILLING_MEMTABLES);
        open(path, &options, self.compaction_threads)
    }

    /// Gives a filled database the usual memtables.
    pub(super) fn end_filling(&self, db: &DB) -> Result<(), StoreFault> {
        let bytes = self.memtable_bytes.to_string();
        let count = MEMTABLES.to_string();
        let usual = [("write_buffer_size", bytes.as_str()), ("max_write_buffer_number", count.as_str())];
        db.set_options(&usual).map_err(|error| StoreFault::of("set options", error))
    }

    fn table_options(&self) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(self.cache.blocks());
        table.set_bloom_filter(10.0, false);
        // Indexes and filters grow with the state, so they are cached too, in parts: a miss reads 4 KiB, not a megabyte.
        table.set_cache_index_and_filter_blocks(true);
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_top_level_index_pinning_tier(BlockBasedTablePinningTier::All);
        // The indexes and filters of level-0 files are pinned in the cache, because every lookup checks all of those
        // files.
        table.set_partition_pinning_tier(BlockBasedTablePinningTier::FlushAndSimilar);
        // Files from older releases have unpartitioned indexes and filters until they are compacted. Those are pinned
        // too.
        table.set_unpartitioned_pinning_tier(BlockBasedTablePinningTier::All);
        table
    }

    fn options(&self) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_block_based_table_factory(&self.table_options());
        options.set_write_buffer_size(self.memtable_bytes);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
        options.set_memtable_whole_key_filtering(true);
        options.set_max_write_buffer_number(MEMTABLES);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_enable_blob_files(true);
        options.set_min_blob_size(BLOB_BYTES_MIN);
        options.set_blob_file_size(self.memtable_bytes as u64);
        options.set_blob_compression_type(DBCompressionType::Lz4);
        options.set_blob_cache(self.cache.blocks());
        options.set_max_background_jobs(background_jobs(self.compaction_threads));
        // Only one compaction at a time takes files from level 0, so it is divided among threads.
        options.set_max_subcompactions(self.compaction_threads.into());
        // RocksDB's info log, a file named LOG: it grows for as long as a process runs, unless it has a limit.
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(LOG_BYTES);
        options.set_paranoid_checks(true);
        options.set_bytes_per_sync(SYNC_BYTES);
        options.set_level_zero_file_num_compaction_trigger(MERGED_FILES);
        options.set_max_bytes_for_level_base(self.memtable_bytes as u64 * MERGED_FILES as u64);
        options.set_max_open_files(i32::try_from(self.open_files_max).unwrap_or(i32::MAX));
        options
    }
}

/// RocksDB gives a quarter of its jobs to flushes, but at least one. If the rest exceeded the `compaction_threads`, it would
/// start more of them, at the usual priority.
fn background_jobs(compaction_threads: u8) -> i32 {
    let compactions = i32::from(compaction_threads);
    compactions + (compactions / 3).max(1)
}

fn open(path: &Path, options: &Options, compaction_threads: u8) -> Result<Arc<DB>, StoreFault> {
    // RocksDB's files are world-readable, the parent directory may be too, and rows hold small objects.
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| StoreFault::of("create directory", error))?;
    if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(%error, dir = %path.display(), "other users of this machine may read the metadata here");
    }
    manifest::repair_small_files(path)?;
    manifest::check(path)?;
    start_compaction_threads(compaction_threads)?;
    // RocksDB's timer refuses a task if the wall clock steps back at that moment, as it may while a machine boots. Nothing is damaged.
    let met_clock_step = |error: &rocksdb::Error| error.as_ref().contains("Failed to register periodic task");
    let again = |error| if met_clock_step(&error) { DB::open(options, path) } else { Err(error) };
    let opened = DB::open(options, path).or_else(again).or_else(again);
    opened.map(Arc::new).map_err(|error| StoreFault::of(&format!("open {}", path.display()), error))
}

/// Starts the threads that compact all databases of this process, unless they run already. They inherit the priority of the
/// thread that starts them. RocksDB's own option sets the lowest priority, at which compactions would starve until writes stall.
fn start_compaction_threads(count: u8) -> Result<(), StoreFault> {
    let start = move || {
        platform::thread_priority::lower_for_this_thread(BACKGROUND_NICE);
        Env::new().map(|mut env| env.set_low_priority_background_threads(count.into()))
    };
    let starter = std::thread::Builder::new().spawn(start).map_err(|error| StoreFault::of("open", error))?;
    starter.join().expect("starting a thread does not panic").map_err(|error| StoreFault::of("open", error))
}

/// Writes puts (Some) and deletes (None) as one batch.
pub(super) fn write<'a>(
    db: &DB,
    rows: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
) -> Result<(), StoreFault> {
    // The batch is allocated at its full size, because growing it would copy all its rows.
    let row_bytes = rows.clone().map(|(key, value)| BATCH_FRAMING_BYTES + key.len() + value.map_or(0, <[u8]>::len));
    let mut rocks = WriteBatch::with_capacity_bytes(BATCH_FRAMING_BYTES + row_bytes.sum::<usize>());
    for (key, value) in rows {
        match value {
            Some(value) => rocks.put(key, value),
            None => rocks.delete(key),
        }
    }
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(rocks, &options).map_err(|error| fault_of(db, "write", &error))
}

#[cfg(test)]
mod tests {
    #[test]
    fn rocksdb_wants_as_many_compaction_threads_as_were_started() {
        for threads in 1..=8 {
            let jobs = super::background_jobs(threads);
            assert_eq!(jobs - (jobs / 4).max(1), i32::from(threads));
        }
    }
}
