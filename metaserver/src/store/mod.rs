//! The store of the applied state: RocksDB with its own WAL off, or a map in the simulator.
//!
//! Both promise the same: a batch is atomic; after a crash the store reopens at some prefix of the
//! batches that contains every batch before the last `flush`. The applied index rides in every
//! batch, so the Raft log replays what is missing.

#[cfg(all(test, feature = "rocksdb"))]
mod flips;
#[cfg(feature = "rocksdb")]
mod hot;
#[cfg(feature = "rocksdb")]
mod manifest;
pub mod memory;
#[cfg(feature = "rocksdb")]
pub mod rocks;
pub(crate) mod row_hash;

use std::rc::Rc;

use platform::Platform;
use thiserror::Error;
use tokio::sync::oneshot;

use self::memory::MemoryStore;
use self::row_hash::{OWN_ROWS, RowHash};

pub const MEMTABLE_BYTES_MIN: usize = 16 << 20;

/// The state can no longer be read or written: the replica stops rather than guess.
#[derive(Debug, Error, Clone)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

/// Puts (Some) and deletes (None), applied together.
pub type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Visits keys and values until it returns `false`.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// A hash that is being taken.
pub type Hashing = oneshot::Receiver<Result<u64, StoreFault>>;

/// The state at one instant. Reads may be nested, and fail only on damage.
pub trait FrozenState {
    /// See [`StateStore::get`].
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// See [`StateStore::scan`].
    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault>;
}

/// A long read of the state.
pub type FrozenJob = Box<dyn FnOnce(&dyn FrozenState) + Send>;

/// A persistent store. The contract of each method is documented on [`StateStore`].
pub trait DiskStore {
    /// See [`StateStore::get`].
    ///
    /// # Errors
    /// Damage.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// See [`StateStore::scan`].
    ///
    /// # Errors
    /// Damage.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault>;

    /// See [`StateStore::write`].
    ///
    /// # Errors
    /// Damage, or no room.
    fn write(&self, batch: &Batch) -> Result<(), StoreFault>;

    /// See [`StateStore::rows_read`].
    fn rows_read(&self) -> u64;

    /// See [`StateStore::memtable_bytes`].
    fn memtable_bytes(&self) -> usize;

    /// Returns a job for the blocking pool that makes everything written before this call durable.
    fn flusher(&self) -> Box<dyn FnOnce() -> Result<(), StoreFault> + Send>;

    /// See [`StateStore::tidy`].
    ///
    /// # Errors
    /// No thread could be started.
    fn tidy(&self, platform: &Platform) -> Result<(), StoreFault>;

    /// See [`StateStore::read_frozen`].
    ///
    /// # Errors
    /// No thread could be started.
    fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault>;

    /// See [`StateStore::close`].
    fn close(&self, platform: &Platform) -> bool;

    /// See [`StateStore::replace`].
    ///
    /// # Errors
    /// Damage, or no room.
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

    /// Writes a batch; it survives a crash once a later `flush` has returned.
    ///
    /// # Errors
    /// The store is damaged or full.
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

    /// Makes everything written before this call durable. The flush itself runs in the blocking pool.
    ///
    /// # Errors
    /// The store is damaged or full.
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

    /// Starts compacting the ranges in which tombstones have slowed a scan.
    ///
    /// # Errors
    /// No thread could be started.
    pub fn tidy(&self, platform: &Platform) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.tidy(platform),
            StateStore::Memory(_) => Ok(()),
        }
    }

    /// Hashes a snapshot of the replicated rows; later writes do not count. Since it reads everything, it also finds
    /// latent corruption.
    ///
    /// # Errors
    /// No thread could be started.
    pub fn hash(&self, platform: &Platform) -> Result<Hashing, StoreFault> {
        let (done, hashing) = oneshot::channel();
        let job = move |state: &dyn FrozenState| {
            let mut hash = RowHash::default();
            let scanned = state.scan(&[], Some(OWN_ROWS), &mut |key, value| {
                hash.add(key, value);
                true
            });
            // The replica waits for it, unless it has stopped.
            let _ = done.send(scanned.map(|()| hash.finish()));
        };
        self.read_frozen(platform, Box::new(job)).map(|()| hashing)
    }

    /// Starts `job` on the state as it is now; it does not see later writes. On disk it gets a thread of its own.
    ///
    /// # Errors
    /// No thread could be started.
    pub fn read_frozen(&self, platform: &Platform, job: FrozenJob) -> Result<(), StoreFault> {
        match self {
            StateStore::Disk(store) => store.read_frozen(platform, job),
            StateStore::Memory(store) => {
                job(store);
                Ok(())
            }
        }
    }

    /// Closes the files in the background; all other calls fail from now on. Call it until it returns `true`: only
    /// then may the files be opened again or deleted.
    #[must_use]
    pub fn close(&self, platform: &Platform) -> bool {
        let StateStore::Disk(store) = self else { return true };
        store.close(platform)
    }

    /// Replaces the whole content, durably and atomically: a crash in the middle leaves the old.
    ///
    /// # Errors
    /// The store is damaged or full.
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
mod tests {
    use super::memory::MemoryStore;
    use super::rocks::RocksStore;
    use super::{DiskStore, StateStore};
    use std::rc::Rc;

    fn contract(store: &StateStore) {
        rows_of_tables(store, b"");
        // Rows of these tables are cached.
        rows_of_tables(store, &[proto::keys::table::SESSION]);
    }

    fn rows_of_tables(store: &StateStore, table: &[u8]) {
        let row = |name: &str| [table, name.as_bytes()].concat();
        let put = |name: &str, value: &str| (row(name), Some(value.as_bytes().to_vec()));
        let get = |name: &str| store.get(&row(name)).expect("get").map(|value| String::from_utf8(value).expect("text"));
        store.replace(&[]).expect("empty");
        assert_eq!(get("a"), None);
        store.write(&vec![put("a", "1"), put("c", "3")]).expect("write");
        assert_eq!(get("a").as_deref(), Some("1"));
        store.write(&vec![put("b", "2"), (row("a"), None)]).expect("write");
        assert_eq!(get("a"), None);
        assert_eq!(get("b").as_deref(), Some("2"));
        let seen = |start: &str, end: Option<&str>| {
            let mut seen = Vec::new();
            store
                .scan(&row(start), end.map(row).as_deref(), &mut |key, value| {
                    seen.push((key.to_vec(), Some(value.to_vec())));
                    true
                })
                .expect("scan");
            seen
        };
        assert_eq!(seen("", None), [put("b", "2"), put("c", "3")]);
        assert_eq!(seen("b", Some("c")), [put("b", "2")]);
        store.replace(&[vec![(row("x"), b"9".to_vec())]]).expect("replace");
        assert_eq!(get("b"), None);
        assert_eq!(get("x").as_deref(), Some("9"));
    }

    #[test]
    fn hash_is_of_its_moment_in_both_stores_and_a_closed_one_can_be_opened_again() {
        let dir = std::env::temp_dir().join(format!("bixi-hash-{}", std::process::id()));
        let (opened, again) = (dir.clone(), dir.clone());
        platform::run(|platform| async move {
            let rocks = StateStore::Disk(Rc::new(RocksStore::open(&opened).expect("open")));
            let memory = StateStore::Memory(MemoryStore::default());
            let row = |key: &[u8], value: &[u8]| (key.to_vec(), Some(value.to_vec()));
            let mut hashes = Vec::new();
            for store in [&rocks, &memory] {
                store.write(&vec![row(b"a", b"1"), row(b"b", b"2"), row(&[0xff, 1], b"own")]).expect("write");
                let first = store.hash(&platform).expect("hash");
                store.write(&vec![row(b"a", b"3")]).expect("write");
                let second = store.hash(&platform).expect("hash");
                hashes.push((first.await.expect("hash").expect("read"), second.await.expect("hash").expect("read")));
            }
            assert_eq!(hashes[0], hashes[1]);
            assert_ne!(hashes[0].0, hashes[0].1);
            while !rocks.close(&platform) {
                platform.clock().sleep(std::time::Duration::from_millis(5)).await;
            }
            assert!(rocks.get(b"a").is_err() && rocks.write(&Vec::new()).is_err() && rocks.hash(&platform).is_err());
            let store = RocksStore::open(&again).expect("the directory is released");
            assert_eq!(store.get(b"a").expect("get").as_deref(), Some(b"3".as_slice()));
        });
        #[expect(clippy::disallowed_methods, reason = "a test cleans up behind itself")]
        std::fs::remove_dir_all(&dir).expect("clean up");
    }

    #[test]
    fn both_stores_keep_the_contract() {
        contract(&StateStore::Memory(MemoryStore::default()));
        let dir = std::env::temp_dir().join(format!("bixi-state-{}", std::process::id()));
        contract(&StateStore::Disk(Rc::new(RocksStore::open(&dir).expect("open"))));
        let again = RocksStore::open(&dir).expect("open again");
        let row = [&[proto::keys::table::SESSION], b"x".as_slice()].concat();
        assert_eq!(again.get(&row).expect("get"), Some(b"9".to_vec()), "replace is durable");
        drop(again);
        #[expect(clippy::disallowed_methods, reason = "a test cleans up behind itself")]
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
