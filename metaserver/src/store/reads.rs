//! Reads that must not block the reactor: they run there only if that is quick, and otherwise on another thread.
//!
//! The public functions erase the types of a read and of its result, so that the rest is compiled once and not for each of a hundred reads.

use std::any::Any;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use platform::Platform;
use tokio::sync::oneshot;

use super::memory::MemoryStore;
use super::{BACKGROUND_NICE, Database, FrozenJob, FrozenState, ReadKind, StateStore, StoreFault, row_limit};

/// The rows that a lookup may read on the reactor. They are enough for a page of a listing.
pub(super) const LOOKUP_ROWS_MAX: usize = 5000;
/// See [`StateStore::look_up_many`].
const SMALL_TABLE_ROWS_MAX: usize = 128;
/// In a simulation, one of this many reads misses the cache.
pub(super) const SIMULATED_MISS_ODDS: u64 = 8;

type AnyResult = Result<Box<dyn Any + Send>, StoreFault>;
type AnyRead = Box<dyn FnOnce(&dyn FrozenState) -> AnyResult + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    OfLookupPool,
    Own,
    OwnInBackground,
}

impl StateStore {
    /// Runs a read on the reactor if all it needs is cached, and it neither needs nor steps over thousands of rows. Otherwise
    /// it runs again in the lookup pool. Either way it sees one consistent state that is no older than the current one. Fails
    /// if `read` fails.
    pub fn look_up<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl Fn(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> impl Future<Output = Result<T, StoreFault>> {
        self.look_up_within(LOOKUP_ROWS_MAX, platform, read)
    }

    /// Like [`StateStore::look_up`], for a read that grows with a table. It gives up on the reactor sooner.
    pub(crate) fn look_up_many<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl Fn(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> impl Future<Output = Result<T, StoreFault>> {
        self.look_up_within(SMALL_TABLE_ROWS_MAX, platform, read)
    }

    /// Runs a read on the reactor. `None` if it would need the disk, or step over many deleted rows.
    pub fn read_cached<T>(&self, read: impl Fn(&dyn FrozenState) -> T) -> Option<T> {
        let mut found = None;
        let is_cached = self.run_cached(&mut |state| found = Some(read(state)));
        found.filter(|_| is_cached)
    }

    /// Like [`StateStore::read_cached`]. The simulator has no cache, so there it draws which reads miss.
    pub(crate) fn try_on_reactor<T>(&self, platform: &Platform, read: impl Fn(&dyn FrozenState) -> T) -> Option<T> {
        if self.draws_miss(platform) { None } else { self.read_cached(read) }
    }

    /// Runs `job` in the lookup pool, so that what it reads enters the cache. It may see an older state, or not run at all.
    pub(crate) async fn warm_cache(&self, platform: &Platform, job: FrozenJob) {
        let Database::Disk(store) = &self.database else { return platform.simulate_database_work().await };
        if let Ok(reader) = store.reader(job, ReadKind::Lookup) {
            platform.lookup_pool().run(reader).await;
        }
    }

    /// Reads a page of a long scan, from one consistent state that is no older than the current one. On disk it gets a
    /// thread of its own, so that lookups need not wait for it. Fails if `read` fails or no thread can be started.
    pub async fn read_page<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        typed(self.read_on(Thread::Own, platform, erased(read)).await)
    }

    /// Like [`StateStore::read_page`], but its thread gives way to the reactors when the cores are all busy.
    pub(crate) async fn read_page_in_background<T: Send + 'static>(
        &self,
        platform: &Platform,
        read: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        typed(self.read_on(Thread::OwnInBackground, platform, erased(read)).await)
    }

    async fn look_up_within<T: Send + 'static>(
        &self,
        rows_max: usize,
        platform: &Platform,
        read: impl Fn(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        {
            let mut found = None;
            let is_whole = self.run_within(rows_max, platform, &mut |state| found = Some(read(state)));
            if is_whole && let Some(found) = found {
                return found;
            }
        }
        typed(self.read_on(Thread::OfLookupPool, platform, erased(read)).await)
    }

    /// Returns whether `read` has got all that it asked for.
    fn run_within(&self, rows_max: usize, platform: &Platform, read: &mut dyn FnMut(&dyn FrozenState)) -> bool {
        let mut is_within = false;
        !self.draws_miss(platform)
            && self.run_cached(&mut |state| is_within = row_limit::within(rows_max, state, &mut *read).is_some())
            && is_within
    }

    fn run_cached(&self, read: &mut dyn FnMut(&dyn FrozenState)) -> bool {
        match &self.database {
            Database::Disk(store) => store.read_cached(&mut || read(self)),
            Database::Memory(_) => {
                read(self);
                true
            }
        }
    }

    fn draws_miss(&self, platform: &Platform) -> bool {
        matches!(self.database, Database::Memory(_)) && platform.random().below(SIMULATED_MISS_ODDS) == 0
    }

    #[inline(never)]
    fn read_on<'a>(&'a self, thread: Thread, platform: &'a Platform, read: AnyRead) -> LocalBoxFuture<'a, AnyResult> {
        Box::pin(async move {
            let store = match &self.database {
                Database::Disk(store) => store,
                Database::Memory(store) => return self.simulate_other_thread(platform, store, read).await,
            };
            let (done, result) = oneshot::channel();
            let job = move |state: &dyn FrozenState| {
                // Only after the write buffer is stored, since other threads may wait for that.
                if thread == Thread::OwnInBackground {
                    platform::thread_priority::lower_for_this_thread(BACKGROUND_NICE);
                }
                // The caller may have stopped waiting.
                _ = done.send(read(state));
            };
            let kind = if thread == Thread::OfLookupPool { ReadKind::Lookup } else { ReadKind::Page };
            let reader = store.reader(Box::new(job), kind)?;
            let store_buffer = self.buffer_storer(&**store)?;
            let work = move || store_buffer().map(|()| reader());
            if thread == Thread::OfLookupPool {
                platform.lookup_pool().run(work).await?;
            } else {
                // After a failed write the reader is dropped, which the caller sees as an error.
                let started = platform.blocking_pool().start_thread("state-page", move || _ = work());
                started.map_err(|error| StoreFault::of("read", error))?;
            }
            result.await.map_err(|error| StoreFault::of("read", error))?
        })
    }

    /// The reactor goes on before such a read begins, and before its result arrives.
    async fn simulate_other_thread(&self, platform: &Platform, store: &MemoryStore, read: AnyRead) -> AnyResult {
        self.store_buffer_here()?;
        let buffer = Arc::clone(&self.buffer.borrow());
        platform.simulate_database_work().await;
        // A real read would go on in the old database, which the map no longer has.
        if !Arc::ptr_eq(&buffer, &self.buffer.borrow()) {
            return Err(StoreFault::of("read", "the state was replaced"));
        }
        let found = read(store);
        platform.simulate_database_work().await;
        found
    }
}

fn erased<T: Send + 'static>(read: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static) -> AnyRead {
    Box::new(move |state| Ok(Box::new(read(state)?)))
}

fn typed<T: 'static>(result: AnyResult) -> Result<T, StoreFault> {
    Ok(*result?.downcast().expect("a read returns the type that its caller has erased"))
}
