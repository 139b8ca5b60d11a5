//! Deletion: a shard stops serving at once, and is gone when its tombstone is durable.
//!
//! ```text
//! delete -> pending (refuses everything) -> writes in flight complete -> tombstone -> flush -> journal -> answer
//! ```
//!
//! A repeated request, even after a failure, succeeds only once the tombstone is durable, because the metaserver
//! forgets the shard when it gets the reply. A crash before that brings the shard back, and the metaserver retries.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::disk::DiskError;
use platform::injected::InjectedBug;
use proto::disk::record::{RecordHeader, RecordKind};
use types::ids::{PlacementId, RequestId};

use super::payload::Payload;
use super::shard::{PendingDeletion, Shard};
use super::{ShardTable, Store, StoreError};

/// The next step of a delete request.
enum DeletionStep {
    /// All the requested shards are durably deleted.
    Gone,
    /// Other requests are writing the remaining tombstones, or appends are still in flight.
    Wait,
    /// The caller must write the tombstones of these placements.
    WriteTombstones(Vec<PlacementId>),
}

impl ShardTable {
    /// Deleted, or about to be.
    pub(super) fn is_deleted(&self, placement: PlacementId) -> bool {
        self.deleted.contains(placement) || self.deleting.contains_key(&placement)
    }

    fn next_step(&mut self, placements: &[PlacementId]) -> DeletionStep {
        let mut mine = Vec::new();
        let mut waits = false;
        for placement in placements {
            let Some(deleting) = self.deleting.get_mut(placement) else { continue };
            // A write that lands after the tombstone would undo it.
            if deleting.taken || deleting.shard.writing > 0 {
                waits = true;
            } else {
                deleting.taken = true;
                mine.push(*placement);
            }
        }
        match (mine.is_empty(), waits) {
            (false, _) => DeletionStep::WriteTombstones(mine),
            (true, true) => DeletionStep::Wait,
            (true, false) => DeletionStep::Gone,
        }
    }
}

impl Store {
    /// Durably deletes shards at the metaserver's request. Unknown placements are not an error.
    ///
    /// # Errors
    /// The disk failed: the shards are no longer served, but a restart may bring them back.
    #[boxed(?Send)]
    pub async fn delete(&self, placements: &[PlacementId]) -> Result<(), StoreError> {
        let more = self.injected_deletes(placements);
        let placements: &[PlacementId] = if more.is_empty() { placements } else { &more };
        {
            let mut state = self.0.state.borrow_mut();
            for placement in placements {
                state.deleted.insert(*placement);
                state.damaged.remove(placement);
                state.lists.remove(*placement);
                if let Some(shard) = state.shards.delete(*placement) {
                    state.deleting.insert(*placement, PendingDeletion { shard, taken: false });
                }
            }
        }
        self.0.changed.notify_waiters();
        loop {
            let changed = self.0.changed.notified();
            let step = self.0.state.borrow_mut().next_step(placements);
            match step {
                DeletionStep::Gone => return self.journal_deletions().await,
                DeletionStep::Wait => changed.await,
                DeletionStep::WriteTombstones(mine) => {
                    let tombstoned = self.write_tombstones(&mine).await;
                    self.finish_deletion(&mine, tombstoned.is_ok());
                    tombstoned?;
                }
            }
        }
    }

    /// Injected bug: also deletes the other placements of the same chunks.
    fn injected_deletes(&self, placements: &[PlacementId]) -> Vec<PlacementId> {
        if !self.0.platform.injected(InjectedBug::DeleteByChunk) {
            return Vec::new();
        }
        let state = self.0.state.borrow();
        let keys = placements.iter().filter_map(|placement| state.shards.view(*placement)).map(|shard| shard.key);
        let others = keys.flat_map(|key| {
            let of_chunk = state.shards.of_chunks_from(key.chunk).take_while(move |other| other.key.chunk == key.chunk);
            of_chunk.map(|other| other.key.placement)
        });
        placements.iter().copied().chain(others).collect()
    }

    async fn write_tombstones(&self, placements: &[PlacementId]) -> Result<(), StoreError> {
        let tombstones: Vec<(u64, RecordHeader)> = {
            let state = self.0.state.borrow();
            let deleting = placements.iter().filter_map(|placement| state.deleting.get(placement));
            deleting.filter_map(|deleting| self.tombstone(&deleting.shard)).collect()
        };
        for (position, header) in &tombstones {
            let block = Payload::default().record(self.0.id, header);
            match self.0.data.write_at(*position, block).await {
                // If the block lies beyond the file size limit, no record of the shard can be there either, so no
                // tombstone is needed.
                Ok(()) | Err(DiskError::TooLarge { .. }) => {}
                Err(error) => return Err(Rc::new(error).into()),
            }
        }
        if !tombstones.is_empty() {
            self.0.flusher.flush(&self.0.data).await.inspect_err(|error| self.0.fail(error))?;
        }
        Ok(())
    }

    /// The tombstone that overwrites a shard's first record, and its position; `None` for a shard without slots.
    fn tombstone(&self, shard: &Shard) -> Option<(u64, RecordHeader)> {
        let (slot, sequence) = shard.slots.first()?;
        let header = RecordHeader {
            kind: RecordKind::Tombstone,
            shard: shard.index,
            chunk: shard.chunk,
            placement: shard.placement,
            epoch: shard.epoch,
            offset: 0,
            payload_len: 0,
            cut: false,
            durable_len: shard.durable_len(),
            slot_sequence: *sequence,
            slot_index: 0,
            request: RequestId(0),
        };
        Some((self.0.data.slot_start(*slot), header))
    }

    fn finish_deletion(&self, placements: &[PlacementId], done: bool) {
        {
            let mut state = self.0.state.borrow_mut();
            let state = &mut *state;
            for placement in placements {
                if !done {
                    if let Some(deleting) = state.deleting.get_mut(placement) {
                        deleting.taken = false;
                    }
                    continue;
                }
                let Some(PendingDeletion { shard, .. }) = state.deleting.remove(placement) else { continue };
                state.fresh_records += 1;
                let (last, position) = shard.durable_tail;
                for (index, (slot, _)) in (0u32..).zip(&shard.slots) {
                    // A mostly written slot counts as written: the rest costs only one or two slow flushes.
                    let enough = self.0.data.slot_start(*slot) + self.0.config.slot_size / 4 * 3;
                    if index < last || index == last && position >= enough {
                        state.slots.written(*slot);
                    }
                }
                state.slots.give_back(shard.slots.iter().map(|(slot, _)| *slot));
                state.slots.give_back(shard.abandoned);
            }
        }
        self.0.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use platform::fault::DiskFault;
    use types::ids::PlacementId;

    use crate::store::StoreError;
    use crate::store::tests::{append, open, pattern, simulated, target};

    #[test]
    fn delete_sent_again_is_answered_by_the_durable_tombstone() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
            store.checkpoint().await.expect("checkpoint");
            sim.fault(DiskFault::SlowBy(1000));
            let first = store.clone();
            platform.tasks().spawn(async move { first.delete(&[PlacementId(1)]).await }).detach();
            while store.shard_count() > 0 {
                platform::tasks::yield_now().await;
            }
            store.delete(&[PlacementId(1)]).await.expect("the retry");
            sim.fault(DiskFault::Healthy);
            sim.crash();
            let platform = sim.node();
            let store = open(&platform).await;
            assert!(matches!(store.read(target(1), 0, 10).await, Err(StoreError::NoShard)));
        });
    }

    #[test]
    fn delete_whose_tombstone_failed_is_refused_until_it_is_durable() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 9000)).await.expect("append");
            store.checkpoint().await.expect("checkpoint");
            sim.fault(DiskFault::WriteFails);
            for _ in 0..2 {
                assert!(matches!(store.delete(&[PlacementId(1)]).await, Err(StoreError::Disk(_))));
            }
            assert!(matches!(append(&platform, &store, 1, 1, 0, b"late").await, Err(StoreError::NoShard)));
            sim.fault(DiskFault::Healthy);
            store.delete(&[PlacementId(1)]).await.expect("delete");
            sim.crash();
            let platform = sim.node();
            let store = open(&platform).await;
            assert!(matches!(store.read(target(1), 0, 10).await, Err(StoreError::NoShard)));
        });
    }

    #[test]
    fn shard_deleted_under_an_append_stays_deleted_and_gives_its_slots_back() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            sim.fault(DiskFault::SlowBy(1000));
            let writer = store.clone();
            let machine = platform.clone();
            let append =
                platform.tasks().spawn(async move { append(&machine, &writer, 1, 1, 0, &pattern(1, 9000)).await });
            platform.clock().sleep(std::time::Duration::from_millis(1)).await;
            store.delete(&[PlacementId(1)]).await.expect("delete");
            assert!(append.await.expect("task").is_err());
            sim.fault(DiskFault::Healthy);
            store.checkpoint().await.expect("checkpoint");
            assert_eq!(store.free_bytes(), 1 << 20);
            sim.crash();
            let store = open(&sim.node()).await;
            assert_eq!(store.shard_count(), 0);
        });
    }
}
