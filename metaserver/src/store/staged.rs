//! A staged state: one that is filled beside the state in use, and then takes its place in one step.
//!
//! It begins empty. Until `activate`, neither a crash nor an error here affects the state in use.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::Platform;
use platform::tasks::yield_now;
use tokio::sync::oneshot;

use super::page::rows_of;
use super::row_hash::RowHash;
use super::{Database, NewState, Staging, StateStore, StoreFault};

/// The longest flush in the simulator: long enough for an election, as on a busy disk.
const SIMULATED_FLUSH_MAX_MS: u64 = 1500;

/// Dropping it discards what was written.
pub(crate) struct StagedState {
    staging: Box<dyn Staging>,
    hash: u64,
    /// The store whose state it replaces.
    store: StateStore,
}

impl StagedState {
    pub(crate) fn beside(store: &StateStore, platform: &Platform) -> Result<StagedState, StoreFault> {
        let staging = match &store.database {
            Database::Disk(store) => Rc::clone(store).stage(platform)?,
            Database::Memory(store) => store.stage(platform),
        };
        Ok(StagedState { staging, hash: RowHash::default().finish(), store: store.clone() })
    }

    /// Adds the rows of a page, off the reactor.
    pub(crate) async fn write(&mut self, page: Bytes) -> Result<(), StoreFault> {
        let mut hash = RowHash::after(self.hash);
        let job = move |state: &mut dyn NewState| {
            let rows = rows_of(&page).ok_or_else(|| StoreFault("a page of the snapshot is malformed".into()))?;
            rows.iter().for_each(|(key, value)| hash.add(key, value));
            state.put(&rows).map(|()| hash.finish())
        };
        self.hash = self.run(job).await?;
        Ok(())
    }

    /// The hash over the rows of all pages so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) async fn flush(&self, platform: &Platform) -> Result<(), StoreFault> {
        if matches!(self.store.database, Database::Memory(_)) {
            platform.clock().sleep(Duration::from_millis(platform.random().below(SIMULATED_FLUSH_MAX_MS))).await;
        }
        self.run(|state| state.flush()).await
    }

    /// Makes it the state in use. It must have been flushed: a crash leaves the old state or what was flushed of this.
    pub(crate) fn activate(self, platform: &Platform) -> Result<(), StoreFault> {
        self.staging.activate(platform).map(|()| self.store.discard_buffer())
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut dyn NewState) -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<T, StoreFault> {
        // The simulator's store runs jobs at once; this lets it cut the power between two of them.
        yield_now().await;
        let (done, result) = oneshot::channel();
        // The caller may have stopped waiting.
        self.staging.submit(Box::new(move |state| _ = done.send(job(state))));
        result.await.map_err(|error| StoreFault::of("write", error))?
    }
}
