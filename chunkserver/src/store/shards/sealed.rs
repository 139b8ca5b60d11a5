//! What stays in memory of a sealed shard: about 200 bytes, whatever its number of records.

use std::rc::Rc;

use platform::disk::File;
use proto::chunk::ShardState;
use proto::disk::packed::{RecordList, SlotList};
use proto::disk::store_journal::{FileRange, ShardSummary};
use proto::error::CodecError;
use types::ids::Epoch;

use crate::store::shard::{Shard, ShardKey};

#[derive(Clone)]
pub struct SealedShard {
    pub key: ShardKey,
    pub list: ListLocation,
    slots: SlotList,
    epoch: Epoch,
    len: u64,
    cut: bool,
    from_disk: bool,
    /// See [`Shard::durable_tail`].
    durable_tail: (u32, u64),
}

/// Where the record list of a sealed shard is.
#[derive(Clone)]
pub enum ListLocation {
    /// The list is in memory, because no base includes it yet.
    Memory(RecordList),
    Base {
        file: Rc<File>,
        range: FileRange,
    },
}

impl SealedShard {
    pub fn of(shard: &Shard) -> SealedShard {
        assert!(shard.sealed, "an open shard is put among the sealed ones");
        SealedShard {
            key: shard.key(),
            list: ListLocation::Memory(RecordList::pack(&shard.records)),
            slots: shard.slot_list(),
            epoch: shard.epoch,
            len: shard.durable_len(),
            cut: shard.cut,
            from_disk: shard.from_disk,
            durable_tail: shard.durable_tail,
        }
    }

    /// Rebuilds a sealed shard from its summary in a checkpoint. Fails if the summary's list of slots is malformed.
    pub fn from_summary(summary: &ShardSummary, list: ListLocation) -> Result<SealedShard, CodecError> {
        Ok(SealedShard {
            key: ShardKey::of(summary.name),
            list,
            slots: SlotList::decode(&summary.slots)?,
            epoch: Epoch(summary.epoch),
            len: summary.len,
            cut: summary.cut,
            from_disk: true,
            durable_tail: (summary.tail_slot, summary.tail),
        })
    }

    pub fn summary(&self) -> ShardSummary {
        let (tail_slot, tail) = self.durable_tail;
        ShardSummary {
            name: self.key.name(),
            epoch: self.epoch.0,
            len: self.len,
            sealed: true,
            cut: self.cut,
            slots: self.slots.bytes().to_vec(),
            tail,
            tail_slot,
            broken: false,
        }
    }

    pub fn state(&self) -> ShardState {
        ShardState {
            len: self.len,
            epoch: self.epoch.0,
            cut: self.cut,
            sealed: true,
            from_disk: self.from_disk,
            is_never_written: false,
        }
    }

    pub fn slots(&self) -> &SlotList {
        &self.slots
    }

    /// Its last slot, and the position at which the seal ends there.
    pub fn end(&self) -> Option<(u64, u64)> {
        let (index, position) = self.durable_tail;
        let (last_index, last) = (0u32..).zip(self.slots.iter()).last()?;
        (last_index == index).then_some((last.slot, position))
    }

    /// The shard as it was before it was put among the sealed ones, but without its records.
    pub fn unpack(&self) -> Shard {
        let mut shard = Shard::new(self.key.chunk, self.key.placement, self.key.index, self.epoch);
        shard.slots = self.slots.iter().map(|entry| (entry.slot, entry.sequence)).collect();
        shard.set_recovered_len(self.len);
        (shard.sealed, shard.cut, shard.durable_tail) = (true, self.cut, self.durable_tail);
        shard
    }
}
