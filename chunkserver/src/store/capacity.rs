//! How much room a store has, and which writes may use its reserve.

use platform::disk::Space;
use proto::plans::ReserveRoom;

use super::{OpenStore, ShardTable, Store};

/// The number of slots above the configured capacity that compaction may take. Fences and seals may take as many again.
const RESERVE_SLOTS: u64 = 8;
/// An append from the reserve of at most this many bytes is a trim or an index, not moved data.
pub(super) const RELEASE_LEN_MAX: usize = 64 << 10;

/// What a slot is wanted for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Client data. Never uses the reserve.
    Data,
    /// Data that is moved to free more space. May use half of the directory's reserve.
    Compaction,
    /// A small record that allows space to be freed, such as a trim or the index of moved data. It may use reserved
    /// space that compaction may not.
    Release,
    /// Fences and seals: without them a full store could never give space back. What is left then serves checkpoints,
    /// the log and other users of the disk.
    Control,
}

impl Purpose {
    /// Whether the write may use the directory's reserve when the file system is full.
    pub(super) fn may_use_reserve(self) -> bool {
        self != Purpose::Data
    }

    /// How many bytes of a reserve of `kept` bytes must be left for writes with a more important purpose.
    fn leaves(self, kept: u64) -> u64 {
        match self {
            Purpose::Data => kept,
            Purpose::Compaction => kept / 2,
            Purpose::Release => kept * 2 / 5,
            Purpose::Control => kept / 3,
        }
    }
}

impl Store {
    /// Bytes of slots that could be taken without growing the file.
    pub fn free_bytes(&self) -> u64 {
        self.0.state.borrow().slots.free_count() * self.0.config.slot_size
    }

    /// Total bytes, and those that are available to new data. Fully written free slots count as available.
    pub fn space(&self) -> Space {
        let state = self.0.state.borrow();
        let cap = self.0.config.capacity_bytes;
        let growth = self.0.unallocated(&state).saturating_sub(self.reserve_bytes());
        let growth = growth.min(state.slots.growth_max().saturating_mul(self.0.config.slot_size));
        let growth = if cap == 0 {
            growth
        } else {
            growth.min(cap.saturating_sub(state.slots.count() * self.0.config.slot_size))
        };
        Space { total: if cap == 0 { state.space.total } else { cap }, available: self.free_slot_bytes() + growth }
    }

    /// The bytes of the fully written free slots.
    pub(super) fn free_slot_bytes(&self) -> u64 {
        self.0.state.borrow().slots.written_count() * self.0.config.slot_size
    }

    /// The bytes that new data leaves free.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.0.config.reserve_on(self.0.state.borrow().space.total)
    }

    /// What a compaction can write beyond the available bytes.
    pub(super) fn reserve_room(&self) -> ReserveRoom {
        let state = self.0.state.borrow();
        let left = Purpose::Compaction.leaves(self.0.config.kept_bytes(state.space.total));
        let bytes = self.0.unallocated(&state).min(self.reserve_bytes()).saturating_sub(left);
        let own_bytes = self.0.disk.reserve().saturating_sub(left).min(bytes);
        ReserveRoom { shared_bytes: bytes - own_bytes, own_bytes }
    }
}

impl OpenStore {
    /// The bytes by which the data files could still grow, with the reserve.
    fn unallocated(&self, state: &ShardTable) -> u64 {
        let grown = state.slots.count().saturating_sub(state.slots_at_refresh) * self.config.slot_size;
        state.space.available.saturating_sub(grown)
    }

    /// Whether so much of the reserve is in use that even the free slots would not fill it up. New data then gets neither these
    /// nor the rest of a slot that a compaction has taken, or each compaction would leave less room for the next.
    pub(super) fn owes_reserve(&self, state: &ShardTable) -> bool {
        let reserve = self.config.reserve_on(state.space.total);
        let left = self.unallocated(state) + state.slots.written_count() * self.config.slot_size;
        state.space.total > 0 && left < reserve - reserve / 32
    }

    /// How many slots the file may have now for `purpose`.
    pub(super) fn slots_max(&self, state: &ShardTable, purpose: Purpose) -> u64 {
        let (by_space, extra) = match purpose {
            Purpose::Data => {
                let room = state.space.available.saturating_sub(self.config.reserve_on(state.space.total));
                (state.slots_at_refresh + room / self.config.slot_size, 0)
            }
            Purpose::Compaction | Purpose::Release => (self.slots_by_room(state, purpose), RESERVE_SLOTS),
            Purpose::Control => (self.slots_by_room(state, purpose), 2 * RESERVE_SLOTS),
        };
        if self.config.capacity_bytes == 0 {
            return by_space;
        }
        by_space.min((self.config.capacity_bytes / self.config.slot_size).max(1) + extra)
    }

    /// The slot limit for writes that must succeed on a full disk: a few more slots, as long as there is room. Such slots
    /// usually stay almost empty, so neither their full size nor the space promised to data counts.
    fn slots_by_room(&self, state: &ShardTable, purpose: Purpose) -> u64 {
        state.slots.count() + if self.has_room(state, purpose) { self.config.append_slots() + 1 } else { 0 }
    }

    /// Whether the file system and the reserve together have more than a write for `purpose` must leave.
    pub(super) fn has_room(&self, state: &ShardTable, purpose: Purpose) -> bool {
        let available = self.disk.space().map_or(0, |space| space.available);
        let left = purpose.leaves(self.config.kept_bytes(state.space.total));
        available + self.disk.reserve() > left + self.writing_from_reserve.get()
    }
}
