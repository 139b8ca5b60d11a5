//! The store of the applied state: RocksDB with its own WAL off, or a map in the simulator.
//!
//! Both promise the same: a batch is atomic; after a crash the store reopens at some prefix of the
//! batches that contains every batch before the last `flush`. The applied index rides in every
//! batch, so the Raft log replays what is missing.
//!
//! Applied changes first gather in a write `buffer`. Reads on the reactor look there first. All other reads, and flushes, wait
//! until the changes before them are stored.
//!
//! Other reactors read the state through its `shared` handle. A snapshot leaves one store through a `view`, in the form of `page`, and enters another as a `staged` state.

pub(crate) mod buffer;
pub mod changes;
pub mod damage;
mod fault;
#[cfg(all(test, feature = "rocksdb"))]
mod flips;
#[cfg(feature = "rocksdb")]
mod hot;
#[cfg(feature = "rocksdb")]
mod manifest;
pub mod memory;
pub(crate) mod paced_hash;
pub(crate) mod page;
mod reads;
#[cfg(feature = "rocksdb")]
pub mod rocks;
pub(crate) mod row_hash;
mod row_limit;
pub mod shared;
pub(crate) mod staged;
pub mod view;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use platform::Platform;
use platform::injected::InjectedBug;

use self::buffer::{Fill, Position, WriteBuffer};
use self::changes::Changes;
pub use self::changes::{Batch, Visit};
use self::damage::DamageRecord;
pub use self::fault::StoreFault;
use self::memory::MemoryStore;

pub const MEMTABLE_BYTES_MIN: usize = 16 << 20;
/// Compactions and long reads run at this nice value above the process's. On a contended core each then gets a third of what a
/// reactor gets. If compactions fall behind all the same, RocksDB slows the writes down until they have caught up.
const BACKGROUND_NICE: u8 = 5;
/// With this much in the write buffer the database does not keep up, and apply waits for it.
const BUFFER_BYTES_MAX: usize = 16 << 20;

/// A key and its value.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// The state at one instant. Reads may be nested, and fail only on damage.
pub trait FrozenState {
    /// See [`StateStore::get`].
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// See [`StateStore::scan`].
    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault>;
}

/// The live store can serve as a frozen view on the reactor, because nothing writes to it while the reactor is reading.
impl FrozenState for StateStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        StateStore::get(self, key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        StateStore::scan(self, start, end, visit)
    }
}

/// A read of the state on another thread.
pub type FrozenJob = Box<dyn FnOnce(&dyn FrozenState) + Send>;

/// Writes changes as one batch, on any thread. It stays with the database that was in use when it was made.
pub type Writer = Box<dyn Fn(&Changes) -> Result<(), StoreFault> + Send>;

/// Whether a read may fill the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadKind {
    Lookup,
    /// A page of a long scan, which would displace what requests need.
    Page,
}

/// A state that is being filled, and is not in use yet.
pub trait NewState {
    /// Adds rows, or overwrites those with the same keys.
    fn put(&mut self, rows: &[Row<'_>]) -> Result<(), StoreFault>;

    /// Makes all rows durable.
    fn flush(&mut self) -> Result<(), StoreFault>;
}

/// A step of filling a new state.
pub type StagingJob = Box<dyn FnOnce(&mut dyn NewState) + Send>;

/// The handle on a [`NewState`]. Dropping it discards that state, in the background.
pub trait Staging {
    /// Runs `job` after the earlier ones; on disk, on another thread.
    fn submit(&self, job: StagingJob);

    /// Puts the new state in place of the store's, atomically and durably. The old one is removed in the background.
    fn activate(self: Box<Self>, platform: &Platform) -> Result<(), StoreFault>;
}

/// A persistent store. The contract of each method is documented on [`StateStore`].
pub trait DiskStore {
    /// See [`StateStore::get`]. Fails if the store is damaged.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// See [`StateStore::scan`]. Fails if the store is damaged.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault>;

    /// Announces changes that a [`Writer`] will get. The caller reads none of their rows until then.
    fn note_changes(&self, changes: &Changes);

    /// Fails if the store is closed.
    fn writer(&self) -> Result<Writer, StoreFault>;

    /// See [`StateStore::write`]. Fails if the store is damaged or its disk is full.
    fn write(&self, batch: &Batch) -> Result<(), StoreFault> {
        let changes = Changes::from(batch);
        self.writer()?(&changes).map(|()| self.note_changes(&changes))
    }

    /// See [`StateStore::damage`].
    fn damage(&self) -> DamageRecord;

    /// See [`StateStore::rows_read`].
    fn rows_read(&self) -> u64;

    /// See [`StateStore::memtable_bytes`].
    fn memtable_bytes(&self) -> usize;

    /// Returns a job for the blocking pool that makes everything written before this call durable.
    fn flusher(&self) -> Box<dyn FnOnce() -> Result<(), StoreFault> + Send>;

    /// See [`StateStore::tidy`]. Fails if no thread can be started.
    fn tidy(&self, platform: &Platform) -> Result<(), StoreFault>;

    /// See [`StateStore::read_frozen`]. Fails if no thread can be started.
    fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault>;

    /// Calls `read`, during which `get` and `scan` fail where they would need the disk. Returns whether none did.
    fn read_cached(&self, read: &mut dyn FnMut()) -> bool;

    /// Returns work for another thread, which runs `job` on the state as it is at that time. Fails if the store is
    /// closed.
    fn reader(&self, job: FrozenJob, kind: ReadKind) -> Result<Box<dyn FnOnce() + Send>, StoreFault>;

    /// The database in use, for other threads. Fails if the store is closed.
    fn share(&self) -> Result<Arc<dyn SharedDatabase>, StoreFault>;

    /// See [`StateStore::size_bytes`].
    fn size_bytes(&self) -> u64;

    /// Begins an empty state beside the one in use. Fails if no thread can be started.
    fn stage(self: Rc<Self>, platform: &Platform) -> Result<Box<dyn Staging>, StoreFault>;

    /// See [`StateStore::remove_leftovers`].
    fn remove_leftovers(&self, platform: &Platform);

    /// See [`StateStore::clear`]. Fails if the store is damaged or its disk is full.
    fn clear(&self, platform: &Platform) -> Result<(), StoreFault>;

    /// See [`StateStore::close`].
    fn close(&self, platform: &Platform) -> bool;

    /// See [`StateStore::replace`]. Fails if the store is damaged or its disk is full.
    fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) -> Result<(), StoreFault>;
}

/// A database on a disk, for any thread. It does not keep the database from closing.
pub trait SharedDatabase: Send + Sync {
    /// Calls `read` with a snapshot, and may wait for the disk. Fails if the database is closed.
    fn read(&self, read: &mut dyn FnMut(&dyn FrozenState)) -> Result<(), StoreFault>;

    /// Makes a reader for the calling reactor.
    fn cache_reader(&self) -> Rc<dyn CacheReader>;
}

/// Reads a database without waiting for the disk, and remembers the rows that are asked for most.
pub trait CacheReader {
    /// Calls `read`, and returns whether it has got all that it asked for. Rows that were read at another `frozen_end` are forgotten.
    fn read(&self, frozen_end: Position, read: &mut dyn FnMut(&dyn FrozenState)) -> bool;
}

/// The state of one replica. Cheap to clone.
#[derive(Clone)]
pub struct StateStore {
    database: Database,
    /// It is replaced together with the database's content. Work that is under way keeps the old one.
    buffer: Rc<RefCell<Arc<WriteBuffer>>>,
}

#[derive(Clone)]
enum Database {
    Disk(Rc<dyn DiskStore>),
    Memory(MemoryStore),
}

impl StateStore {
    pub fn on_disk(store: impl DiskStore + 'static) -> StateStore {
        StateStore { database: Database::Disk(Rc::new(store)), buffer: Rc::default() }
    }

    /// For the simulator. Changes that are still in the write buffer are lost with the returned value.
    pub fn in_memory(store: MemoryStore) -> StateStore {
        // A database that is opened again has met no damage yet.
        store.damage().clear();
        StateStore { database: Database::Memory(store), buffer: Rc::default() }
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        if let Some(value) = self.buffer.borrow().get(key) {
            return Ok(value.map(Vec::from));
        }
        match &self.database {
            Database::Disk(store) => store.get(key),
            Database::Memory(store) => {
                store.count_read();
                FrozenState::get(store, key)
            }
        }
    }

    /// Visits keys in `start..end` (`None` = to the end) in byte order until `visit` returns `false`.
    pub fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let buffer = self.buffer.borrow().view();
        buffer.scan_over(start, end, visit, &|visit| match &self.database {
            Database::Disk(store) => store.scan(start, end, visit),
            Database::Memory(store) => FrozenState::scan(store, start, end, &mut |key, value| {
                store.count_read();
                visit(key, value)
            }),
        })
    }

    /// Writes a batch on this thread. It survives a crash once a later `flush` has returned. Fails if the store is damaged or full.
    pub fn write(&self, batch: &Batch) -> Result<(), StoreFault> {
        self.store_buffer_here()?;
        match &self.database {
            Database::Disk(store) => store.write(batch),
            Database::Memory(store) => store.check().map(|()| store.write(batch)),
        }
    }

    /// Makes the changes of `entry_count` log entries visible. The caller sees to it that [`StateStore::store_buffer`] runs.
    pub(crate) fn add_to_buffer(&self, changes: &Changes, entry_count: u64) -> Result<Fill, StoreFault> {
        if let Database::Disk(store) = &self.database {
            store.note_changes(changes);
        }
        let fill = self.buffer.borrow().add(changes, entry_count);
        if fill.bytes > BUFFER_BYTES_MAX {
            self.store_buffer_here()?;
        }
        Ok(fill)
    }

    pub(crate) fn buffer_fill(&self) -> Fill {
        self.buffer.borrow().fill()
    }

    /// Moves what is in the write buffer into the database, on another thread. Fails if the store is damaged or full.
    pub(crate) async fn store_buffer(&self, platform: &Platform) -> Result<(), StoreFault> {
        match &self.database {
            Database::Disk(store) => platform.lookup_pool().run(self.buffer_storer(&**store)?).await,
            Database::Memory(_) => {
                self.buffer.borrow().freeze();
                platform.simulate_database_work().await;
                self.store_buffer_here()
            }
        }
    }

    /// Makes everything written before this call durable. The flush itself runs in the blocking pool. Fails if the
    /// store is damaged or full.
    pub async fn flush(&self, platform: &Platform) -> Result<(), StoreFault> {
        if !platform.injected(InjectedBug::FlushSkipsBuffer) {
            self.store_buffer(platform).await?;
        }
        match &self.database {
            Database::Disk(store) => platform.blocking_pool().run(store.flusher()).await,
            Database::Memory(store) => store.check().map(|()| store.flush()),
        }
    }

    /// What reads and compactions have found in the database in use. A state that takes its place has a record of its own.
    pub(crate) fn damage(&self) -> DamageRecord {
        match &self.database {
            Database::Disk(store) => store.damage(),
            Database::Memory(store) => store.damage(),
        }
    }

    /// Rows that `get` and `scan` have returned or looked for in the database. Reads of frozen views do not count.
    pub fn rows_read(&self) -> u64 {
        match &self.database {
            Database::Disk(store) => store.rows_read(),
            Database::Memory(store) => store.rows_read(),
        }
    }

    /// Bytes of changes at which the store flushes by itself.
    pub fn memtable_bytes(&self) -> usize {
        match &self.database {
            Database::Disk(store) => store.memtable_bytes(),
            Database::Memory(_) => MEMTABLE_BYTES_MIN,
        }
    }

    /// Starts compacting the ranges in which tombstones have slowed a scan. Fails if no thread can be started.
    pub fn tidy(&self, platform: &Platform) -> Result<(), StoreFault> {
        match &self.database {
            Database::Disk(store) => store.tidy(platform),
            Database::Memory(_) => Ok(()),
        }
    }

    /// Starts `job` on the state as it is now, so it does not see later writes. On disk it gets a thread of its own.
    /// Fails if that thread cannot be started.
    pub fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault> {
        self.store_buffer_here()?;
        match &self.database {
            Database::Disk(store) => store.read_frozen(platform, job),
            Database::Memory(store) => {
                job(store);
                Ok(())
            }
        }
    }

    /// Hashes all replicated rows on this thread, so it is for tools and tests. Fails if the store is damaged.
    pub fn hash(&self) -> Result<u64, StoreFault> {
        let mut hash = row_hash::RowHash::default();
        self.scan(&[], Some(row_hash::OWN_ROWS), &mut |key, value| {
            hash.add(key, value);
            true
        })?;
        Ok(hash.finish())
    }

    /// About the bytes that a copy of the state takes on a disk.
    pub fn size_bytes(&self) -> u64 {
        match &self.database {
            Database::Disk(store) => store.size_bytes(),
            Database::Memory(store) => store.size_bytes(),
        }
    }

    /// Removes, in the background, the other states that lay in the directory when the store was opened. Call it only
    /// once the state in use is known to be the right one, or the group can replace it.
    pub fn remove_leftovers(&self, platform: &Platform) {
        if let Database::Disk(store) = &self.database {
            store.remove_leftovers(platform);
        }
    }

    /// Empties the store, durably and atomically. The old files are removed in the background. Fails if the store is
    /// damaged or full.
    pub fn clear(&self, platform: &Platform) -> Result<(), StoreFault> {
        // A damaged state may be needed yet, so only the one that refills it takes its place.
        if let Some(why) = self.damage().get() {
            return Err(StoreFault(why));
        }
        match &self.database {
            Database::Disk(store) => store.clear(platform).map(|()| self.discard_buffer()),
            Database::Memory(_) => self.replace(&[]),
        }
    }

    /// Closes the files in the background; all other calls fail from now on. Call it until it returns `true`: only
    /// then may the files be opened again or deleted.
    #[must_use]
    pub fn close(&self, platform: &Platform) -> bool {
        // The log has whatever cannot be stored.
        _ = self.store_buffer_here();
        self.discard_buffer();
        let Database::Disk(store) = &self.database else { return true };
        store.close(platform)
    }

    /// Replaces the whole content, durably and atomically: a crash in the middle leaves the old content. It blocks
    /// until all is written, so it is for tools and tests. Fails if the store is damaged or full.
    pub fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) -> Result<(), StoreFault> {
        match &self.database {
            Database::Disk(store) => store.replace(pages)?,
            Database::Memory(store) => store.replace(pages),
        }
        self.discard_buffer();
        Ok(())
    }

    /// Returns work for any thread, which ends when the database has all changes so far.
    fn buffer_storer(
        &self,
        store: &dyn DiskStore,
    ) -> Result<impl FnOnce() -> Result<(), StoreFault> + Send + use<>, StoreFault> {
        let buffer = Arc::clone(&self.buffer.borrow());
        let end = buffer.end();
        let write = store.writer()?;
        Ok(move || buffer.store_up_to(end, &write))
    }

    fn store_buffer_here(&self) -> Result<(), StoreFault> {
        match &self.database {
            Database::Disk(store) => self.buffer_storer(&**store)?(),
            Database::Memory(store) => {
                let buffer = self.buffer.borrow();
                buffer.store_up_to(buffer.end(), &|map| store.check().map(|()| store.write(&map.clone().into_batch())))
            }
        }
    }

    fn discard_buffer(&self) {
        self.buffer.take().discard();
    }
}

#[cfg(all(test, feature = "rocksdb"))]
mod tests;
