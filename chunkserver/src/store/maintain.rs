//! Background maintenance of a store: checkpoints, the space reserve, and hole punching.

use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use platform::disk::{DiskError, Space};
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};

use super::checkpoint::rewrite::BaseRewriter;
use super::prewrite::SlotPrewriter;
use super::trim::Trimmer;
use super::{Store, StoreError};

/// A record of the journal is cheap, so it is written this many times as often as a single checkpoint file.
const JOURNAL_FACTOR: u64 = 10;
/// Below this many available bytes, they are counted in every round, and a checkpoint is taken at once to make freed slots reusable.
const SPACE_LOW: u64 = 256 << 20;
/// Bytes that are left free on the file system when the reserve grows.
const LEFT_TO_OTHERS: u64 = 16 << 20;
const PERIOD: Duration = Duration::from_millis(250);
/// Rounds for which slots must stay free before they are punched. A workload that alternates writing and deleting thus
/// keeps its slots, which are fast to overwrite.
const IDLE_ROUNDS: u64 = 40;
/// The most slots punched in one round.
const PUNCHED_MAX: usize = 32;

/// Takes checkpoints, watches free space, and returns the space of idle slots to the file system.
struct Maintenance {
    store: Store,
    rounds: u64,
    /// The fewest free slots seen in the current window of `IDLE_ROUNDS`.
    free_min: u64,
    /// Slots that stayed free for the whole last window and are still to be punched.
    to_punch: u64,
    /// The next slot sequence at the start of the current window. It stays the same while no slot is taken.
    window_sequence: u64,
}

impl Worker for Maintenance {
    fn name(&self) -> String {
        "store-maintenance".to_owned()
    }

    fn state(&self) -> String {
        let records = self.store.0.state.borrow().fresh_records;
        format!("store {}: {records} records since the last checkpoint", self.store.id())
    }

    async fn step(&mut self) -> StepResult {
        let store = &self.store;
        if store.is_failed() {
            return Ok(Next::Done);
        }
        let problem = |what, error: &dyn Display| Err(Problem::new(what, error, PERIOD).without_backoff());
        let mut result = Ok(Next::After(PERIOD));
        if self.rounds.is_multiple_of(4)
            && let Err(error) = store.fill_reserve().await
        {
            result = problem("the reserve does not grow", &error);
        }
        if self.rounds.is_multiple_of(4) || store.space().available < SPACE_LOW {
            store.refresh_space();
        }
        self.rounds += 1;
        let (fresh, pending_free) = {
            let state = store.0.state.borrow();
            (state.fresh_records, state.slots.pending_free())
        };
        // Freed slots need a checkpoint soon, or at once if space is low. New records alone can wait.
        let wanted = store.space().available < SPACE_LOW || self.rounds.is_multiple_of(8);
        let factor = if store.0.checkpoints.journal().is_some() { JOURNAL_FACTOR } else { 1 };
        let due = fresh * factor >= store.0.config.checkpoint_records || (pending_free > 0 && wanted);
        if due && let Err(error) = store.checkpoint().await {
            store.note_failure(&error, "checkpoint failed");
            result = problem("no checkpoint is written", &error);
        }
        self.free_min = self.free_min.min(store.0.state.borrow().slots.free_count());
        if self.rounds.is_multiple_of(IDLE_ROUNDS) {
            let sequence = store.0.state.borrow().slots.next_sequence();
            let is_idle = std::mem::replace(&mut self.window_sequence, sequence) == sequence;
            self.to_punch = self.free_min.saturating_sub(store.free_slots_to_keep(is_idle));
            self.free_min = u64::MAX;
        }
        if store.0.is_reclaim_asked.take() {
            self.to_punch = store.0.state.borrow().slots.free_count().saturating_sub(store.free_slots_to_keep(true));
        }
        let some = self.to_punch.max(store.slots_owed()).min(PUNCHED_MAX as u64);
        self.to_punch = self.to_punch.saturating_sub(some);
        if some > 0
            && let Err(error) = store.punch(some as usize).await
        {
            tracing::warn!(store = %store.0.id, %error, "giving space back failed");
            result = problem("free space is not given back", &error);
        }
        result
    }
}

impl Store {
    /// Starts the workers for checkpoints, free space and prewritten slots. They end when the store fails or is
    /// retired.
    pub fn start_maintenance(&self) {
        self.0.platform.spawn_worker(Trimmer::new(self.clone()));
        self.0.platform.spawn_worker(Maintenance {
            store: self.clone(),
            rounds: 0,
            free_min: u64::MAX,
            to_punch: 0,
            window_sequence: 0,
        });
        if self.0.disk.gains_from_prewriting() {
            self.0.platform.spawn_worker(SlotPrewriter::new(self.clone()));
        }
        self.0.platform.spawn_worker(BaseRewriter(self.clone()));
    }

    /// Has the free slots given back to the file system without the usual wait.
    pub(crate) fn ask_to_reclaim(&self) {
        self.0.is_reclaim_asked.set(true);
    }

    /// How many free slots must be punched at once. They fill up the reserve after a compaction has used it, or new data
    /// would take them and leave the next compaction no room.
    fn slots_owed(&self) -> u64 {
        let state = self.0.state.borrow();
        let is_near_reserve = state.space.available < self.reserve_bytes() + self.0.config.reserve_bytes;
        if state.slots.free_count() == 0 || !is_near_reserve {
            return 0;
        }
        let left = self.0.disk.space().map_or(u64::MAX, |space| space.available + self.0.disk.reserve());
        let lacking = self.reserve_bytes().saturating_sub(left).div_ceil(self.0.config.slot_size);
        lacking.max(state.slots.partial_count()).min(state.slots.free_count())
    }

    /// How many free slots are not punched. Fewer if the metadata and the reserve need space on the same file system.
    fn free_slots_to_keep(&self, is_idle: bool) -> u64 {
        let available = self.0.disk.space().map_or(0, |space| space.available);
        let lacking = (2 * LEFT_TO_OTHERS).min(self.0.config.reserve_bytes).saturating_sub(available);
        let wanted = self.0.config.prewritten_slots * if is_idle { 4 } else { 5 } / 4;
        // Only fully written slots are worth keeping.
        let kept = wanted.min(self.0.state.borrow().slots.written_count());
        kept.saturating_sub(lacking.div_ceil(self.0.config.slot_size))
    }

    pub(super) async fn fill_reserve(&self) -> Result<(), DiskError> {
        self.0.disk.fill_reserve(self.0.config.own_reserve(), LEFT_TO_OTHERS).await
    }

    pub(super) fn refresh_space(&self) {
        let Ok(space) = self.0.disk.space() else { return };
        let next_base_bytes = self.next_base_bytes();
        let mut state = self.0.state.borrow_mut();
        let was_full = state.space.total > 0 && state.space.available <= self.0.config.reserve_on(space.total);
        if !(was_full && self.0.platform.injected(InjectedBug::FullForEver)) {
            let promised = state.slots.promised(self.0.config.slot_size) + next_base_bytes;
            let available = (space.available + self.0.disk.reserve()).saturating_sub(promised);
            state.space = Space { available, ..space };
            state.slots_at_refresh = state.slots.count();
        }
    }

    /// Logs a background error. A poisoned disk fails the store even if the store did not issue the failed flush, which
    /// can happen because a metadata replica may share the disk.
    pub(super) fn note_failure(&self, error: &StoreError, what: &str) {
        tracing::warn!(store = %self.0.id, %error, "{what}");
        if let StoreError::Disk(cause) = error
            && matches!(**cause, DiskError::Poisoned { .. })
        {
            self.0.fail(cause);
        }
    }

    /// Gives the space of some free slots back to the file system.
    async fn punch(&self, most: usize) -> Result<(), StoreError> {
        let slots = self.0.state.borrow_mut().slots.take_last(most);
        let mut outcome = Ok(());
        for slot in slots {
            let from = self.0.data.slot_start(slot);
            let end = (slot + 1) * self.0.config.slot_size;
            match self.0.data.punch(from, end - from).await {
                Ok(()) => self.0.state.borrow_mut().slots.add_punched(slot),
                Err(error) => {
                    self.0.state.borrow_mut().slots.add_written(slot);
                    outcome = Err(StoreError::Disk(Rc::new(error)));
                }
            }
        }
        self.refresh_space();
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use platform::disk::Open;
    use platform::fault::DiskFault;
    use types::ids::StoreId;

    use super::super::config::StoreConfig;
    use super::super::tests::simulated;
    use super::Store;

    #[test]
    fn failed_flush_of_another_file_fails_the_store() {
        simulated(|sim| async move {
            let platform = sim.node();
            let disk = platform.open_disk(Path::new("/d")).expect("disk");
            let log = disk.open("log", Open::CreateNew).await.expect("another's file");
            let store = Store::open(platform.clone(), disk, StoreId(7), StoreConfig::default()).await.expect("open");
            sim.fault(DiskFault::FlushFails);
            assert!(log.flush().await.is_err());
            assert!(!store.is_failed(), "nothing of its own has failed");
            store.start_maintenance();
            platform.clock().sleep(Duration::from_secs(2)).await;
            assert!(store.is_failed());
        });
    }
}
