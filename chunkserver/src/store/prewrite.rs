//! Keeps some free slots filled with zeros, because overwriting allocated blocks makes flushes faster.

use std::rc::Rc;
use std::time::Duration;

use platform::buffer::{BLOCK, Buffer};
use platform::worker::{Next, Worker};

use super::{Purpose, Store, StoreError};

/// Pause between two slots. With a shorter one, every byte of a fast writer would be written twice.
const PERIOD: Duration = Duration::from_millis(250);
/// Bytes written ahead in one step: a flush that comes meanwhile waits for them.
const STEP: usize = 128 << 10;
/// Between two steps where nearly as many slots are written as should be; less where fewer are.
const STEP_PAUSE: Duration = Duration::from_millis(16);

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

    async fn step(&mut self) -> Next {
        if self.store.is_failed() {
            return Next::Done;
        }
        let sequence = self.store.0.state.borrow().slots.next_sequence();
        if let Some(last_sequence) = self.last_sequence.replace(sequence)
            && let Err(error) = self.store.write_ahead(last_sequence).await
        {
            self.store.note_failure(&error, "writing slots ahead failed");
        }
        Next::After(PERIOD)
    }
}

impl Store {
    /// Writes a slot in small steps if too few are written: flushing a block that was written before is
    /// twice as fast as one that was not. `last_sequence` = the sequence that the next slot had a while ago.
    async fn write_ahead(&self, last_sequence: u64) -> Result<(), StoreError> {
        let wanted = self.0.config.prewritten_slots;
        let (slot, from) = {
            let mut state = self.0.state.borrow_mut();
            let max = self.0.slots_max(&state, Purpose::Data);
            // The last free ones are not taken away from those who append.
            if state.slots.written_count() >= wanted || state.slots.count() >= max {
                return Ok(());
            }
            if let Some(slot) = state.slots.take_partial() {
                // An old record may begin there. Torn by a power cut it would pass for a damaged one, of any shard.
                (slot, self.0.slot_start(slot) + BLOCK as u64)
            } else if let Some(slot) = state.slots.grow(max) {
                (slot, self.0.slot_start(slot))
            } else {
                return Ok(());
            }
        };
        let written = self.write_zeros(from, (slot + 1) * self.0.config.slot_size, last_sequence).await;
        let mut state = self.0.state.borrow_mut();
        match written {
            Ok(()) => state.slots.add_prewritten(slot),
            Err(_) => state.slots.add_partial(slot),
        }
        written
    }

    async fn write_zeros(&self, from: u64, end: u64, last_sequence: u64) -> Result<(), StoreError> {
        let (zeros, mut at) = (Buffer::zeros(STEP), from);
        while at < end {
            let len = zeros.len().min((end - at) as usize);
            self.0.file.write_at(at, vec![zeros.slice(..len)]).await.map_err(Rc::new)?;
            at += len as u64;
            self.0.platform.clock().sleep(self.pause_between_steps(last_sequence)).await;
        }
        Ok(())
    }

    /// Where slots are being taken, the shorter the fewer written ones are left.
    fn pause_between_steps(&self, last_sequence: u64) -> Duration {
        let state = self.0.state.borrow();
        let wanted = self.0.config.prewritten_slots.max(1);
        let is_taken = state.slots.next_sequence() != last_sequence;
        let left = if is_taken { state.slots.written_count().min(wanted) } else { wanted };
        STEP_PAUSE.mul_f64(left as f64 / wanted as f64)
    }
}
