//! Finds room for a record in its shard's slots. It is limited by the disk's free space, and takes only slots that the
//! journal has named (announced) in advance.

use proto::disk::record::record_len;
use types::ids::PlacementId;

use super::shard::RecordPlace;
use super::{Purpose, ShardTable, Store, StoreError};

pub(super) enum Placed {
    At(Vec<RecordPlace>),
    /// The disk has room, but all slots that the journal has named for use are taken. Nothing was changed.
    NeedsNamedSlots,
}

impl Store {
    /// Finds room for `len` payload bytes behind a shard's tail.
    pub(super) fn place(&self, placement: PlacementId, len: usize, purpose: Purpose) -> Result<Placed, StoreError> {
        let pieces = {
            let state = &mut *self.0.state.borrow_mut();
            // The slots for compacted or moved data were taken without reserving space, so each append to such a slot
            // has to check for space.
            let is_moved = matches!(purpose, Purpose::Compaction | Purpose::Release);
            if is_moved && ends_in_unwritten_slot(state, placement) && !self.0.has_room(state, purpose) {
                return Err(StoreError::Full);
            }
            if purpose == Purpose::Data && self.0.owes_reserve(state) {
                return Err(StoreError::Full);
            }
            let count_max = self.0.slots_max(state, purpose);
            state.fresh_records += 1;
            let slots = &mut state.slots;
            let shard = state.shards.open_mut(placement).ok_or(StoreError::NoShard)?;
            let pieces = match shard.place(len, self.0.config.slot_size, || slots.take(count_max)) {
                Ok(pieces) => pieces,
                Err(unused) => {
                    let lacks_names = slots.lacks_names(count_max);
                    slots.untake(unused);
                    return if lacks_names { Ok(Placed::NeedsNamedSlots) } else { Err(StoreError::Full) };
                }
            };
            for piece in &pieces {
                slots.fill(piece.position / self.0.config.slot_size, record_len(piece.len) as u64);
            }
            pieces
        };
        self.name_slots_if_due();
        Ok(Placed::At(pieces))
    }

    /// Waits until the journal has named more slots for use. This is rarely needed, because it names slots two batches
    /// ahead.
    pub(super) async fn name_more_slots(&self) -> Result<(), StoreError> {
        self.0.platform.cover("write waits for named slots");
        self.checkpoint().await
    }

    /// Returns when a fence or seal record can be placed without waiting. A fence or seal must not wait after it has
    /// changed the shard's state, because a repeated request would then take it for complete.
    pub(super) async fn wait_for_named_slot(&self) -> Result<(), StoreError> {
        while self.lacks_names(Purpose::Control) {
            self.name_more_slots().await?;
        }
        Ok(())
    }

    fn lacks_names(&self, purpose: Purpose) -> bool {
        let state = self.0.state.borrow();
        state.slots.lacks_names(self.0.slots_max(&state, purpose))
    }
}

/// Whether the next record of a shard begins where the file system has yet to allocate blocks.
fn ends_in_unwritten_slot(state: &ShardTable, placement: PlacementId) -> bool {
    let shard = state.shards.open(placement).filter(|shard| shard.tail != 0);
    shard.and_then(|shard| shard.slots.last()).is_some_and(|(slot, _)| state.slots.is_unwritten(*slot))
}
