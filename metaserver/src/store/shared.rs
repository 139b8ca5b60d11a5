//! Reads of a replica's state from any reactor, while the replica goes on applying entries.
//!
//! ```text
//! one frozen view = a view of the write buffer, over the database
//! ```
//!
//! The database changes only when the write buffer freezes a map. So a read on the reactor needs no snapshot of the database: it checks
//! afterwards that no map was frozen meanwhile. A read that misses the cache or fails that check is repeated in the lookup pool, on a
//! snapshot.

use std::cell::RefCell;
use std::rc::{self, Rc};
use std::sync::{self, Arc};
use std::time::Duration;

use platform::Platform;
use platform::injected::InjectedBug;

use super::buffer::{BufferView, WriteBuffer};
use super::memory::MemoryStore;
use super::reads::{LOOKUP_ROWS_MAX, SIMULATED_MISS_ODDS};
use super::{CacheReader, Database, FrozenState, SharedDatabase, StateStore, StoreFault, Visit, row_limit};

/// A reactor drops its cached rows this long after it began to keep them, so that an idle one has none.
const CACHE_LIFE: Duration = Duration::from_secs(10);
/// How often the lookup pool tries to take a snapshot between two freezes.
const SNAPSHOT_ATTEMPTS: usize = 8;

/// The state that a store has in use, for any thread. Its reads fail once that state is replaced or closed.
#[derive(Clone)]
pub(crate) struct SharedState {
    buffer: Arc<WriteBuffer>,
    database: Below,
}

#[derive(Clone)]
enum Below {
    Disk(Arc<dyn SharedDatabase>),
    Memory(MemoryStore),
}

/// What one reactor keeps between its reads of a replica's state.
#[derive(Default)]
pub(crate) struct StateReader {
    cache: RefCell<Option<CacheOfState>>,
}

struct CacheOfState {
    buffer: sync::Weak<WriteBuffer>,
    reader: rc::Weak<dyn CacheReader>,
}

impl StateStore {
    /// `None` if the store is closed.
    pub(crate) fn share(&self) -> Option<SharedState> {
        let database = match &self.database {
            Database::Disk(store) => Below::Disk(store.share().ok()?),
            Database::Memory(store) => Below::Memory(store.clone()),
        };
        Some(SharedState { buffer: Arc::clone(&self.buffer.borrow()), database })
    }

    /// Whether `shared` is the state that is in use now.
    pub(crate) fn has_in_use(&self, shared: &SharedState) -> bool {
        Arc::ptr_eq(&shared.buffer, &self.buffer.borrow())
    }
}

impl StateReader {
    /// Like [`StateStore::look_up`], on any reactor. `read` sees one state, which has every entry that was applied before this call.
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        platform: &Platform,
        state: SharedState,
        read: impl Fn(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        let mut found = None;
        if self.try_on_reactor(platform, &state, &mut |view| found = Some(read(view)))
            && let Some(found) = found
        {
            return found;
        }
        if let Below::Memory(_) = state.database {
            platform.simulate_database_work().await;
            return state.read_snapshot(&read);
        }
        Box::pin(platform.lookup_pool().run(move || state.read_snapshot(&read))).await
    }

    /// Returns whether `read` has got all that it asked for, and all of one state.
    fn try_on_reactor(&self, platform: &Platform, state: &SharedState, read: &mut dyn FnMut(&dyn FrozenState)) -> bool {
        let mut top = state.buffer.view();
        if platform.injected(InjectedBug::ReplicaReadSkipsBuffer) {
            top.forget_changes();
        }
        let mut is_within = false;
        let mut read_below = |below: &dyn FrozenState| {
            is_within = row_limit::within(LOOKUP_ROWS_MAX, &Layered { top: &top, below }, &mut *read).is_some();
        };
        let is_cached = match &state.database {
            Below::Disk(database) => {
                self.cache_reader(platform, &state.buffer, &**database).read(top.frozen_end, &mut read_below)
            }
            Below::Memory(store) => {
                read_below(store);
                platform.random().below(SIMULATED_MISS_ODDS) != 0
            }
        };
        is_cached && is_within && state.buffer.still_covers(&top)
    }

    fn cache_reader(
        &self,
        platform: &Platform,
        buffer: &Arc<WriteBuffer>,
        database: &dyn SharedDatabase,
    ) -> Rc<dyn CacheReader> {
        let mut cache = self.cache.borrow_mut();
        let of_this_state = cache.as_ref().filter(|cache| cache.buffer.as_ptr() == Arc::as_ptr(buffer));
        if let Some(reader) = of_this_state.and_then(|cache| cache.reader.upgrade()) {
            return reader;
        }
        let reader = database.cache_reader();
        *cache = Some(CacheOfState { buffer: Arc::downgrade(buffer), reader: Rc::downgrade(&reader) });
        let kept = Rc::clone(&reader);
        let clock = platform.clock().clone();
        platform.tasks().spawn(async move {
            clock.sleep(CACHE_LIFE).await;
            drop(kept);
        });
        reader
    }
}

impl SharedState {
    /// May wait for the disk.
    fn read_snapshot<T>(&self, read: &dyn Fn(&dyn FrozenState) -> Result<T, StoreFault>) -> Result<T, StoreFault> {
        for _ in 0..SNAPSHOT_ATTEMPTS {
            let top = self.buffer.view();
            let mut found = None;
            let mut read_below = |below: &dyn FrozenState| {
                found = self.buffer.still_covers(&top).then(|| read(&Layered { top: &top, below }));
            };
            match &self.database {
                Below::Disk(database) => database.read(&mut read_below)?,
                Below::Memory(store) => read_below(store),
            }
            if let Some(found) = found {
                return found;
            }
        }
        Err(StoreFault::of("read", "the state was replaced, or keeps changing"))
    }
}

struct Layered<'a> {
    top: &'a BufferView,
    below: &'a dyn FrozenState,
}

impl FrozenState for Layered<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        match self.top.get(key) {
            Some(value) => Ok(value.map(Vec::from)),
            None => self.below.get(key),
        }
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        self.top.scan_over(start, end, visit, &|visit| self.below.scan(start, end, visit))
    }
}

#[cfg(all(test, feature = "rocksdb"))]
#[expect(clippy::disallowed_methods, reason = "the test removes RocksDB's directory")]
mod tests {
    use proto::keys::table;

    use super::*;
    use crate::store::changes::Changes;
    use crate::store::rocks::RocksStore;

    const ROUNDS: u64 = 4000;

    /// The state after a round: an object that names the only blob, as after an overwrite.
    fn overwrite(round: u64) -> Changes {
        let blob = |round: u64| [&[table::BLOB][..], &round.to_be_bytes()].concat();
        let object = (vec![table::OBJECT], Some(blob(round)));
        Changes::from(&vec![object, (blob(round), Some(vec![1])), (blob(round - 1), None)])
    }

    /// The round that a state shows. Fails if it is torn.
    fn round_of(state: &dyn FrozenState) -> Result<u64, StoreFault> {
        let named = state.get(&[table::OBJECT])?.unwrap_or_default();
        let mut blobs = Vec::new();
        state.scan(&[table::BLOB], None, &mut |key, _| {
            blobs.push(key.to_vec());
            true
        })?;
        let is_whole = blobs == [named.clone()] && state.get(&named)?.is_some();
        is_whole.then(|| proto::keys::last_u64(&named)).flatten().ok_or_else(|| StoreFault("torn".into()))
    }

    #[test]
    fn another_reactor_sees_whole_states_in_order_while_the_buffer_is_stored_and_none_after_the_close() {
        let dir = std::env::temp_dir().join(format!("bixi-shared-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = StateStore::on_disk(RocksStore::open(&path).expect("open"));
            store.add_to_buffer(&overwrite(1), 1).expect("added");
            let other = platform.start_reactor("reader").expect("a thread");
            let state = store.share().expect("open");
            let reading = platform.run_on(&other, move |platform| {
                let platform = platform.clone();
                async move {
                    let reader = StateReader::default();
                    let mut seen = 0;
                    while seen < ROUNDS {
                        let round = reader.look_up(&platform, state.clone(), round_of).await;
                        let Err(fault) = round.map(|round| assert!(std::mem::replace(&mut seen, round) <= round))
                        else {
                            continue;
                        };
                        assert!(fault.0.contains("keeps changing"), "{fault}");
                    }
                }
            });
            for round in 2..=ROUNDS {
                store.add_to_buffer(&overwrite(round), 1).expect("added");
                if round % 7 == 0 {
                    store.store_buffer(&platform).await.expect("stored");
                }
            }
            reading.await.expect("the reactor runs");
            let state = store.share().expect("open");
            while !store.close(&platform) {
                platform.clock().sleep(Duration::from_millis(1)).await;
            }
            assert!(StateReader::default().look_up(&platform, state, round_of).await.is_err());
            other.end();
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
