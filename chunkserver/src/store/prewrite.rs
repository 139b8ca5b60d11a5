//! Keeps some free slots filled with zeros, because overwriting allocated blocks makes flushes faster.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::buffer::{BLOCK, Buffer};
use platform::worker::{Next, Problem, StepResult, Worker};

use super::{Purpose, Store, StoreError};

/// Pause between two slots. With a shorter one, every byte of a fast writer would be written twice.
const PERIOD: Duration = Duration::from_millis(250);
/// Bytes per write. Small, because a concurrent flush has to wait for them.
const STEP: usize = 128 << 10;
/// The longest pause between two writes; see `pause_between_steps`.
const STEP_PAUSE: Duration = Duration::from_millis(16);
/// An append of this many bytes waits for the disk's bandwidth rather than for its flush.
const LARGE_APPEND: usize = 256 << 10;
/// If large appends write this many bytes between two prewrite steps, the workload counts as streaming.
const STREAM_BYTES: usize = 1 << 20;

/// Counts the bytes of large appends. A streaming workload gains nothing from slots prewritten with zeros, and loses
/// the bandwidth that prewriting takes.
#[derive(Default)]
pub(super) struct RecentWrites {
    large_bytes: Cell<usize>,
}

impl RecentWrites {
    pub(super) fn note(&self, len: usize) {
        if len >= LARGE_APPEND {
            self.large_bytes.update(|bytes| bytes.saturating_add(len));
        }
    }

    /// Whether the workload has been streaming large appends since the last call.
    fn take_stream(&self) -> bool {
        self.large_bytes.take() >= STREAM_BYTES
    }
}

pub(super) struct SlotPrewriter {
    store: Store,
    /// The next slot sequence as of the previous step. It changes while writers are taking slots.
    last_sequence: Option<u64>,
}

impl SlotPrewriter {
    pub(super) fn new(store: Store) -> SlotPrewriter {
        SlotPrewriter { store, last_sequence: None }
    }
}

impl Worker for SlotPrewriter {
    fn name(&self) -> String {
        "slot-prewrite".to_owned()
    }

    fn state(&self) -> String {
        format!("store {}: {} slots ready", self.store.id(), self.store.0.state.borrow().slots.written_count())
    }

    async fn step(&mut self) -> StepResult {
        if self.store.is_failed() {
            return Ok(Next::Done);
        }
        let sequence = self.store.0.state.borrow().slots.next_sequence();
        if let Some(last_sequence) = self.last_sequence.replace(sequence)
            && !self.store.0.recent_writes.take_stream()
            // A rebuild is a stream with pauses. Its bytes would be written twice, and outside its share.
            && !self.store.is_repairing()
            && let Err(error) = self.store.write_ahead(last_sequence).await
        {
            self.store.note_failure(&error, "writing slots ahead failed");
            return Err(Problem::new("no slots are written ahead", error, PERIOD).without_backoff());
        }
        Ok(Next::After(PERIOD))
    }
}

impl Store {
    /// Prewrites one slot, in small steps, if too few are ready: an allocated block flushes twice as fast as a new one.
    /// `last_sequence` is the next slot sequence as of a moment ago.
    async fn write_ahead(&self, last_sequence: u64) -> Result<(), StoreError> {
        let wanted = self.0.config.prewritten_slots;
        let (slot, from) = {
            let mut state = self.0.state.borrow_mut();
            let max = self.0.slots_max(&state, Purpose::Data);
            // The last available slots are left to appends. On a full disk, so are those that were just freed.
            let is_full = state.space.available < self.0.config.reserve_on(state.space.total) + self.0.config.slot_size;
            if state.slots.written_count() >= wanted || state.slots.count() >= max || is_full {
                return Ok(());
            }
            if let Some(slot) = state.slots.take_partial() {
                // Skip the first block, which may hold an old record header. If a power cut tore it, recovery would
                // take it for a damaged record of an unknown shard.
                (slot, self.0.data.slot_start(slot) + BLOCK as u64)
            } else if let Some(slot) = state.slots.grow(max) {
                (slot, self.0.data.slot_start(slot))
            } else {
                return Ok(());
            }
        };
        let written = self.write_zeros(from, (slot + 1) * self.0.config.slot_size, last_sequence).await;
        let mut state = self.0.state.borrow_mut();
        match written {
            Ok(()) => state.slots.add_written(slot),
            Err(_) => state.slots.add_partial(slot),
        }
        written
    }

    async fn write_zeros(&self, from: u64, end: u64, last_sequence: u64) -> Result<(), StoreError> {
        let zeros = Buffer::zeros(STEP);
        let mut at = from;
        while at < end {
            let len = zeros.len().min((end - at) as usize);
            let written = self.0.data.write_at(at, vec![zeros.slice(..len)]).await;
            written.inspect_err(|error| self.0.note_size_limit(at, error)).map_err(Rc::new)?;
            at += len as u64;
            self.0.platform.clock().sleep(self.pause_between_steps(last_sequence)).await;
        }
        Ok(())
    }

    /// While writers are taking slots, the pause shrinks with the number of prewritten slots left.
    fn pause_between_steps(&self, last_sequence: u64) -> Duration {
        let state = self.0.state.borrow();
        let wanted = self.0.config.prewritten_slots.max(1);
        let is_taken = state.slots.next_sequence() != last_sequence;
        let left = if is_taken { state.slots.written_count().min(wanted) } else { wanted };
        STEP_PAUSE.mul_f64(left as f64 / wanted as f64)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use platform::fault::DiskFault;
    use types::ids::{PlacementId, StoreId};

    use super::super::config::StoreConfig;
    use super::super::tests::{append, config, simulated};
    use super::Store;

    #[test]
    fn no_slot_is_prewritten_beside_a_stream_of_large_appends() {
        simulated(|sim| async move {
            let platform = sim.node();
            let disk = platform.open_disk(Path::new("/d")).expect("disk");
            let config = StoreConfig { prewritten_slots: 4, ..config() };
            let store = Store::open(platform.clone(), disk, StoreId(7), config).await.expect("open");
            store.start_maintenance();
            let ready = || store.0.state.borrow().slots.written_count();
            for (placement, len, most_ready) in [(1, 512 << 10, 0), (2, 4 << 10, 4)] {
                let bytes = vec![7; len];
                let mut seen = 0;
                for number in 0..60 {
                    append(&platform, &store, placement, 1, (number * len) as u64, &bytes).await.expect("append");
                    platform.clock().sleep(Duration::from_millis(50)).await;
                    seen = seen.max(ready());
                }
                assert_eq!(seen, most_ready, "appends of {len} bytes");
            }
        });
    }

    #[test]
    fn slots_freed_on_a_full_disk_are_not_prewritten() {
        simulated(|sim| async move {
            let platform = sim.node();
            let disk = platform.open_disk(Path::new("/d")).expect("disk");
            let config = StoreConfig { prewritten_slots: 4, reserve_bytes: 24 << 20, ..config() };
            let store = Store::open(platform.clone(), disk, StoreId(7), config).await.expect("open");
            for placement in 1..=8 {
                append(&platform, &store, placement, 1, 0, b"a slot each").await.expect("append");
            }
            sim.fault(DiskFault::RoomFor(8 << 20));
            store.start_maintenance();
            let ready = || store.0.state.borrow().slots.written_count();
            for placement in 1..=8 {
                platform.clock().sleep(Duration::from_millis(1100)).await;
                store.delete(&[PlacementId(placement)]).await.expect("delete");
                assert_eq!(ready(), 0);
            }
            sim.fault(DiskFault::Healthy);
            platform.clock().sleep(Duration::from_secs(30)).await;
            assert_eq!(ready(), 4);
        });
    }
}
