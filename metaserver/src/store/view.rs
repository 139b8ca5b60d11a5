//! A frozen view: the state at one instant, read piece by piece while the store goes on changing.
//!
//! On disk it is a RocksDB snapshot with a thread of its own, in the simulator a copy of the map. It keeps overwritten
//! rows on the disk and the store from closing, so drop it when the work is over.

use std::sync::mpsc;

use platform::Platform;
use platform::injected::InjectedBug;
use platform::tasks::yield_now;
use tokio::sync::oneshot;

use super::memory::MemoryStore;
use super::{Database, FrozenJob, FrozenState, StateStore, StoreFault};

pub struct FrozenView(Source);

enum Source {
    Thread(mpsc::Sender<FrozenJob>),
    Copy(MemoryStore),
}

impl FrozenView {
    /// Freezes the state as it is now. Fails if the store is closed or no thread can be started.
    pub fn of(store: &StateStore, platform: &Platform) -> Result<FrozenView, StoreFault> {
        if !platform.injected(InjectedBug::ViewSkipsBuffer) {
            store.store_buffer_here()?;
        }
        match &store.database {
            Database::Memory(store) => Ok(FrozenView(Source::Copy(store.copy()))),
            Database::Disk(store) => {
                let (sender, jobs) = mpsc::channel::<FrozenJob>();
                store.read_frozen(platform, Box::new(move |state| jobs.iter().for_each(|job| job(state))))?;
                Ok(FrozenView(Source::Thread(sender)))
            }
        }
    }

    /// Runs `job` on the view, off the reactor and after the earlier jobs. Fails if `job` fails.
    pub async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn FrozenState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        match &self.0 {
            Source::Copy(copy) => {
                yield_now().await;
                job(copy)
            }
            Source::Thread(jobs) => {
                let (done, result) = oneshot::channel();
                // The caller may have stopped waiting. If the thread is gone, `done` is dropped with the job.
                _ = jobs.send(Box::new(move |state| _ = done.send(job(state))));
                result.await.map_err(|error| StoreFault::of("read", error))?
            }
        }
    }
}
