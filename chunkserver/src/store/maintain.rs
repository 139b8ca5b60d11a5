//! What a store does behind the requests: checkpoints, and slots written ahead.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::join;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{DiskError, Space};
use platform::injected::InjectedBug;
use proto::checkpoint::{Checkpoint, ShardEntry, SlotEntry};
use proto::chunk::ShardName;

use super::shard::Shard;
use super::{Need, Store, StoreError};

/// The file that recovery starts from.
pub(super) const CHECKPOINT: &str = "checkpoint";
/// Bytes written ahead in one step: a flush that comes meanwhile waits for them.
const STEP: usize = 128 << 10;
/// Between two steps where nearly as many slots are written as should be; less where fewer are.
const STEP_PAUSE: Duration = Duration::from_millis(16);
/// With less than this available freed slots do not wait for their checkpoint, bytes.
const SPACE_LOW: u64 = 256 << 20;
/// Bytes that the growing reserve leaves on the file system.
pub(super) const LEFT_TO_OTHERS: u64 = 16 << 20;
/// Pause between two looks.
const PERIOD: Duration = Duration::from_millis(250);
/// Looks during which slots must have been free before their space goes back to the file system: what is
/// written and deleted in turns keeps its slots, which are fast to write.
const IDLE_LOOKS: u64 = 40;
/// Slots whose space is given back in one look.
const PUNCHED_MAX: usize = 32;

impl Store {
    /// Runs until the store fails; spawn it beside the store.
    #[boxed(?Send)]
    pub async fn maintain(self) {
        join(self.look_after(), self.keep_ahead()).await;
    }

    async fn look_after(&self) {
        let mut turns = 0u64;
        // Slots that were free all the time since, and that are to be punched now.
        let (mut least, mut idle) = (u64::MAX, 0);
        loop {
            self.0.platform.clock().sleep(PERIOD).await;
            if self.is_failed() {
                return;
            }
            if turns.is_multiple_of(4) {
                if let Err(error) = self.0.disk.fill_reserve(self.0.config.own_reserve(), LEFT_TO_OTHERS).await {
                    tracing::debug!(store = %self.0.id, %error, "the reserve does not grow");
                }
                self.look_at_space();
            }
            turns += 1;
            let (fresh, resting) = {
                let state = self.0.state.borrow();
                (state.fresh_records, state.slots.resting())
            };
            // Freed slots come back soon, at once if there are no others; records alone may wait.
            let wanted = self.space().available < SPACE_LOW || turns.is_multiple_of(8);
            let due = fresh >= self.0.config.checkpoint_records || (resting > 0 && wanted);
            if due && let Err(error) = self.checkpoint().await {
                self.note_failure(&error, "checkpoint failed");
            }
            least = least.min(self.0.state.borrow().slots.free_count());
            if turns.is_multiple_of(IDLE_LOOKS) {
                (idle, least) = (least.saturating_sub(self.worth_keeping()), u64::MAX);
            }
            let some = idle.min(PUNCHED_MAX as u64);
            idle -= some;
            if some > 0
                && let Err(error) = self.punch(some as usize).await
            {
                tracing::warn!(store = %self.0.id, %error, "giving space back failed");
            }
        }
    }

    /// Free slots that stay written: fewer where the metadata and the reserve lack room on the same file system.
    fn worth_keeping(&self) -> u64 {
        let available = self.0.disk.space().map_or(0, |space| space.available);
        let lacking = (2 * LEFT_TO_OTHERS).min(self.0.config.reserve_bytes).saturating_sub(available);
        // Of slots that are not written none is worth keeping.
        let kept = (self.0.config.prewritten_slots * 5 / 4).min(self.0.state.borrow().slots.written_count());
        kept.saturating_sub(lacking.div_ceil(self.0.config.slot_size))
    }

    fn look_at_space(&self) {
        let Ok(space) = self.0.disk.space() else { return };
        let mut state = self.0.state.borrow_mut();
        let was_full = state.space.available <= self.0.config.reserve_bytes;
        if !(was_full && self.0.platform.injected(InjectedBug::FullForEver)) {
            let available =
                (space.available + self.0.disk.reserve()).saturating_sub(state.slots.promised(self.0.config.slot_size));
            state.space = Space { available, ..space };
            state.slots_then = state.slots.count();
        }
    }

    /// Keeps some slots written, until the store fails.
    async fn keep_ahead(&self) {
        let mut then = self.0.state.borrow().slots.next_sequence();
        while !self.is_failed() {
            self.0.platform.clock().sleep(PERIOD).await;
            let now = self.0.state.borrow().slots.next_sequence();
            // No more than one: where bytes come faster, they would all be written twice.
            if let Err(error) = self.write_ahead(then).await {
                self.note_failure(&error, "writing slots ahead failed");
            }
            then = now;
        }
    }

    /// A disk that takes no more writes counts as failed, whosever flush it was that failed: a metadata replica may
    /// live there too.
    fn note_failure(&self, error: &StoreError, what: &str) {
        tracing::warn!(store = %self.0.id, %error, "{what}");
        if let StoreError::Disk(cause) = error
            && matches!(**cause, DiskError::Poisoned { .. })
        {
            self.0.fail(cause);
        }
    }

    /// Writes a checkpoint. A crash in the middle leaves the old one.
    ///
    /// # Errors
    /// The disk failed; the old checkpoint stays valid.
    #[boxed(?Send)]
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        if self.0.checkpointing.replace(true) {
            return Ok(());
        }
        let (checkpoint, resting, fresh) = {
            let mut state = self.0.state.borrow_mut();
            let checkpoint = Checkpoint {
                next_slot_sequence: state.slots.next_sequence(),
                scrubbed: self.0.scrubbed.get().0.0,
                scrub_began_ms: self.0.scrubbed.get().1,
                orphans_ms: self.0.orphans_ms,
                deleted: state.deleted.steps(),
                forgotten: state.deleted.forgotten(),
                // A shard that lost its first record is empty and yet must not pass for a whole one.
                shards: state.shards.values().filter(|shard| !shard.slots.is_empty() || shard.cut).map(entry).collect(),
            };
            let fresh = std::mem::take(&mut state.fresh_records);
            (checkpoint, state.slots.resting(), fresh)
        };
        let written = self.0.disk.write_file(CHECKPOINT, &checkpoint.encode_file()).await;
        self.0.checkpointing.set(false);
        let mut state = self.0.state.borrow_mut();
        match written {
            Ok(()) => {
                state.slots.checkpointed(resting);
                Ok(())
            }
            Err(error) => {
                state.fresh_records += fresh;
                Err(StoreError::Disk(Rc::new(error)))
            }
        }
    }

    /// Gives the space of some free slots back to the file system.
    async fn punch(&self, most: usize) -> Result<(), StoreError> {
        let slots = self.0.state.borrow_mut().slots.take_last(most);
        let mut outcome = Ok(());
        for slot in slots {
            let (from, end) = (self.0.slot_start(slot), (slot + 1) * self.0.config.slot_size);
            match self.0.file.punch(from, end - from).await {
                Ok(()) => self.0.state.borrow_mut().slots.add_bare(slot),
                Err(error) => {
                    self.0.state.borrow_mut().slots.untake([slot]);
                    outcome = Err(StoreError::Disk(Rc::new(error)));
                }
            }
        }
        outcome
    }

    /// Writes a slot in small steps if too few are written: flushing a block that was written before is
    /// twice as fast as one that was not. `then` = the sequence that the next slot had a while ago.
    async fn write_ahead(&self, then: u64) -> Result<(), StoreError> {
        let wanted = self.0.config.prewritten_slots;
        let (slot, from) = {
            let mut state = self.0.state.borrow_mut();
            let max = self.0.slots_max(&state, Need::Data);
            // The last free ones are not taken away from those who append.
            if state.slots.written_count() >= wanted || state.slots.count() >= max {
                return Ok(());
            }
            if let Some(slot) = state.slots.take_ragged() {
                // An old record may begin there. Torn by a power cut it would pass for a damaged one, of any shard.
                (slot, self.0.slot_start(slot) + BLOCK as u64)
            } else if let Some(slot) = state.slots.grow(max) {
                (slot, self.0.slot_start(slot))
            } else {
                return Ok(());
            }
        };
        let written = self.write_zeros(from, (slot + 1) * self.0.config.slot_size, then).await;
        let mut state = self.0.state.borrow_mut();
        match written {
            Ok(()) => state.slots.add_prewritten(slot),
            Err(_) => state.slots.add_ragged(slot),
        }
        written
    }

    async fn write_zeros(&self, from: u64, end: u64, then: u64) -> Result<(), StoreError> {
        let (zeros, mut at) = (Buffer::zeros(STEP), from);
        while at < end {
            let len = zeros.len().min((end - at) as usize);
            self.0.file.write_at(at, vec![zeros.slice(..len)]).await.map_err(Rc::new)?;
            at += len as u64;
            self.0.platform.clock().sleep(self.pause_between_steps(then)).await;
        }
        Ok(())
    }

    /// Where slots are being taken, the shorter the fewer written ones are left.
    fn pause_between_steps(&self, then: u64) -> Duration {
        let state = self.0.state.borrow();
        let wanted = self.0.config.prewritten_slots.max(1);
        let is_taken = state.slots.next_sequence() != then;
        let left = if is_taken { state.slots.written_count().min(wanted) } else { wanted };
        STEP_PAUSE.mul_f64(left as f64 / wanted as f64)
    }
}

fn entry(shard: &Shard) -> ShardEntry {
    ShardEntry {
        name: ShardName { placement: shard.placement.0, chunk: shard.chunk.0, index: u32::from(shard.index.0) },
        epoch: shard.epoch.0,
        len: shard.durable_len(),
        sealed: shard.sealed,
        cut: shard.cut,
        slots: shard.slots.iter().map(|(slot, sequence)| SlotEntry { slot: *slot, sequence: *sequence }).collect(),
        records: shard
            .records
            .iter()
            .flat_map(|record| [record.offset, record.position, u64::from(record.len)])
            .collect(),
        tail: shard.durable_tail.1,
        tail_slot: shard.durable_tail.0,
        broken: shard.broken,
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
    fn disk_whose_flush_failed_for_somebody_else_counts_as_failed() {
        simulated(|sim| async move {
            let platform = sim.node();
            let disk = platform.open_disk(Path::new("/d")).expect("disk");
            let log = disk.open("log", Open::CreateNew).await.expect("another's file");
            let store = Store::open(platform.clone(), disk, StoreId(7), StoreConfig::default()).await.expect("open");
            sim.fault(DiskFault::FlushFails);
            assert!(log.flush().await.is_err());
            assert!(!store.is_failed(), "nothing of its own has failed");
            platform.tasks().spawn(store.clone().maintain()).detach();
            platform.clock().sleep(Duration::from_secs(2)).await;
            assert!(store.is_failed());
        });
    }
}
