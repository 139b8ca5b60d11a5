//! The store of the applied state: RocksDB with its own WAL off, or a map in the simulator.
//!
//! Both promise the same: a batch is atomic; after a crash the store reopens at some prefix of the
//! batches that contains every batch before the last `flush`. The applied index rides in every
//! batch, so the Raft log replays what is missing.
//!
//! A snapshot leaves one store through a `view`, in the form of `page`, and enters another as a `staged` state.

#[cfg(all(test, feature = "rocksdb"))]
mod flips;
#[cfg(feature = "rocksdb")]
mod hot;
#[cfg(feature = "rocksdb")]
mod manifest;
pub mod memory;
pub(crate) mod paced_hash;
pub(crate) mod page;
#[cfg(feature = "rocksdb")]
pub mod rocks;
pub(crate) mod row_hash;
pub(crate) mod staged;
pub mod view;

use std::rc::Rc;

use platform::Platform;
use thiserror::Error;
use tokio::sync::oneshot;

use self::memory::MemoryStore;

pub const MEMTABLE_BYTES_MIN: usize = 16 << 20;

/// The state can no longer be read or written: the replica stops rather than guess.
#[derive(Debug, Error, Clone)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

impl StoreFault {
    pub(crate) fn of(what: &str, error: impl std::fmt::Display) -> StoreFault {
        StoreFault(format!("{what}: {error}"))
    }
}

/// Puts (Some) and deletes (None), applied together.
pub type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A key and its value.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// Visits keys and values until it returns `false`.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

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

    /// See [`StateStore::write`]. Fails if the store is damaged or its disk is full.
    fn write(&self, batch: &Batch) -> Result<(), StoreFault>;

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

/// The state of one replica. Cheap to clone.
#[derive(Clone)]
pub enum StateStore {
    Disk(Rc<dyn DiskStore>),
    /// In the simulator.
    Memory(MemoryStore),
}

impl StateStore {
    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        match self {
            StateStore::Disk(store) => store.get(key),
            StateStore::Memory(store) => {
                store.count_read();
                store.check().map(|()| store.get(key))
            }
        }
    }

    /// Visits keys in `start..end` (`None` = to the end) in byte order until `visit` returns `false`.
    pub fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.scan(start, end, visit),
            StateStore::Memory(store) => {
                store.check()?;
                store.scan(start, end, &mut |key, value| {
                    store.count_read();
                    visit(key, value)
                });
                Ok(())
            }
        }
    }

    /// Writes a batch, which survives a crash once a later `flush` has returned. Fails if the store is damaged or full.
    pub fn write(&self, batch: &Batch) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.write(batch),
            StateStore::Memory(store) => {
                store.check()?;
                store.write(batch);
                Ok(())
            }
        }
    }

    /// Makes everything written before this call durable. The flush itself runs in the blocking pool. Fails if the
    /// store is damaged or full.
    pub async fn flush(&self, platform: &Platform) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => {
                let work = store.flusher();
                platform.blocking_pool().run(work).await
            }
            StateStore::Memory(store) => {
                store.check()?;
                store.flush();
                Ok(())
            }
        }
    }

    /// Rows that `get` and `scan` have returned or looked for. Reads of frozen views do not count.
    pub fn rows_read(&self) -> u64 {
        match self {
            StateStore::Disk(store) => store.rows_read(),
            StateStore::Memory(store) => store.rows_read(),
        }
    }

    /// Bytes of changes at which the store flushes by itself.
    pub fn memtable_bytes(&self) -> usize {
        match self {
            StateStore::Disk(store) => store.memtable_bytes(),
            StateStore::Memory(_) => MEMTABLE_BYTES_MIN,
        }
    }

    /// Starts compacting the ranges in which tombstones have slowed a scan. Fails if no thread can be started.
    pub fn tidy(&self, platform: &Platform) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.tidy(platform),
            StateStore::Memory(_) => Ok(()),
        }
    }

    /// Starts `job` on the state as it is now, so it does not see later writes. On disk it gets a thread of its own.
    /// Fails if that thread cannot be started.
    pub fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.read_frozen(platform, job),
            StateStore::Memory(store) => {
                job(store);
                Ok(())
            }
        }
    }

    /// Runs a short read on the reactor if all it needs is cached and few deleted rows are in its way, and otherwise
    /// again in the lookup pool. Either way it sees one consistent state that is no older than the current one. Fails
    /// if `read` fails.
    pub async fn look_up<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl Fn(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        let StateStore::Disk(store) = self else { return read(self) };
        if let Some(found) = self.read_cached(&read) {
            return found;
        }
        let (done, result) = oneshot::channel();
        // The caller may have stopped waiting.
        let reader = store.reader(Box::new(move |state| _ = done.send(read(state))), ReadKind::Lookup)?;
        platform.lookup_pool().run(reader).await;
        result.await.map_err(|error| StoreFault::of("read", error))?
    }

    /// Runs a read on the reactor. `None` if it would need the disk, or step over many deleted rows.
    pub fn read_cached<T>(&self, read: impl Fn(&dyn FrozenState) -> T) -> Option<T> {
        let StateStore::Disk(store) = self else { return Some(read(self)) };
        let mut found = None;
        let is_cached = store.read_cached(&mut || found = Some(read(self)));
        found.filter(|_| is_cached)
    }

    /// Reads a page of a long scan, from one consistent state that is no older than the current one. On disk it gets a
    /// thread of its own, so that lookups need not wait for it. Fails if `read` fails or no thread can be started.
    pub async fn read_page<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        let store = match self {
            StateStore::Disk(store) => store,
            StateStore::Memory(store) => return read(store),
        };
        let (done, result) = oneshot::channel();
        // The caller may have stopped waiting.
        let reader = store.reader(Box::new(move |state| _ = done.send(read(state))), ReadKind::Page)?;
        platform.blocking_pool().start_thread("state-page", reader).map_err(|error| StoreFault::of("read", error))?;
        result.await.map_err(|error| StoreFault::of("read", error))?
    }

    /// About the bytes that a copy of the state takes on a disk.
    pub fn size_bytes(&self) -> u64 {
        match self {
            StateStore::Disk(store) => store.size_bytes(),
            StateStore::Memory(store) => store.size_bytes(),
        }
    }

    /// Removes, in the background, the other states that lay in the directory when the store was opened. Call it only
    /// once the state in use is known to be the right one, or the group can replace it.
    pub fn remove_leftovers(&self, platform: &Platform) {
        if let StateStore::Disk(store) = self {
            store.remove_leftovers(platform);
        }
    }

    /// Empties the store, durably and atomically. The old files are removed in the background. Fails if the store is
    /// damaged or full.
    pub fn clear(&self, platform: &Platform) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.clear(platform),
            StateStore::Memory(_) => self.replace(&[]),
        }
    }

    /// Closes the files in the background; all other calls fail from now on. Call it until it returns `true`: only
    /// then may the files be opened again or deleted.
    #[must_use]
    pub fn close(&self, platform: &Platform) -> bool {
        let StateStore::Disk(store) = self else { return true };
        store.close(platform)
    }

    /// Replaces the whole content, durably and atomically: a crash in the middle leaves the old content. It blocks
    /// until all is written, so it is for tools and tests. Fails if the store is damaged or full.
    pub fn replace(&self, pages: &[Vec<(Vec<u8>, Vec<u8>)>]) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.replace(pages),
            StateStore::Memory(store) => {
                store.replace(pages);
                Ok(())
            }
        }
    }
}

#[cfg(all(test, feature = "rocksdb"))]
mod tests;
