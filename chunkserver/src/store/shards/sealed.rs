//! What stays in memory of a sealed shard: about 100 bytes, whatever its number of records.

use std::rc::Rc;

use platform::disk::File;
use proto::chunk::ShardState;
use proto::disk::packed::{RecordList, SlotList, SlotsWithNumbers};
use proto::disk::store_journal::{FileRange, ShardSummary};
use proto::error::CodecError;
use types::ids::{Epoch, PlacementId};

use super::dense::Keyed;
use crate::store::shard::{Shard, ShardKey};

#[derive(Clone)]
pub struct SealedShard {
    pub key: ShardKey,
    pub list: ListLocation,
    packed: Packed,
}

const _: () = assert!(size_of::<SealedShard>() <= 64, "a disk of compressed chunks has 1.5 million of these");

type Packed = SlotsWithNumbers<6>;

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

/// The numbers that a sealed shard keeps in packed form.
struct Seal {
    epoch: Epoch,
    len: u64,
    cut: bool,
    from_disk: bool,
    /// See [`Shard::durable_tail`].
    durable_tail: (u32, u64),
}

impl SealedShard {
    pub fn of(shard: &Shard) -> SealedShard {
        assert!(shard.sealed, "an open shard is put among the sealed ones");
        let Shard { epoch, cut, from_disk, durable_tail, .. } = *shard;
        let seal = Seal { epoch, len: shard.durable_len(), cut, from_disk, durable_tail };
        let list = ListLocation::Memory(RecordList::pack(&shard.records));
        SealedShard { key: shard.key(), list, packed: seal.pack(&shard.slot_list()) }
    }

    /// Rebuilds a sealed shard from its summary in a checkpoint. Fails if the summary's list of slots is malformed.
    pub fn from_summary(summary: &ShardSummary, list: ListLocation) -> Result<SealedShard, CodecError> {
        let ShardSummary { name, epoch, len, cut, tail, tail_slot, .. } = *summary;
        let seal = Seal { epoch: Epoch(epoch), len, cut, from_disk: true, durable_tail: (tail_slot, tail) };
        Ok(SealedShard { key: ShardKey::of(name), list, packed: seal.pack(&SlotList::decode(&summary.slots)?) })
    }

    pub fn summary(&self) -> ShardSummary {
        let Seal { epoch, len, cut, durable_tail: (tail_slot, tail), .. } = Seal::unpack(&self.packed);
        let name = self.key.name();
        let slots = self.slots().bytes().to_vec();
        ShardSummary { name, epoch: epoch.0, len, sealed: true, cut, slots, tail, tail_slot, broken: false }
    }

    pub fn state(&self) -> ShardState {
        let Seal { epoch, len, cut, from_disk, .. } = Seal::unpack(&self.packed);
        ShardState { len, epoch: epoch.0, cut, sealed: true, from_disk, is_never_written: false }
    }

    pub fn slots(&self) -> SlotList {
        self.packed.slots()
    }

    /// Its last slot, and the position at which the seal ends there.
    pub fn end(&self) -> Option<(u64, u64)> {
        let (index, position) = Seal::unpack(&self.packed).durable_tail;
        let (last_index, last) = (0u32..).zip(self.slots().iter()).last()?;
        (last_index == index).then_some((last.slot, position))
    }

    /// The shard as it was before it was put among the sealed ones, but without its records.
    pub fn unpack(&self) -> Shard {
        let seal = Seal::unpack(&self.packed);
        let mut shard = Shard::new(self.key.chunk, self.key.placement, self.key.index, seal.epoch);
        shard.slots = self.slots().iter().map(|entry| (entry.slot, entry.sequence)).collect();
        shard.set_recovered_len(seal.len);
        (shard.sealed, shard.cut, shard.durable_tail) = (true, seal.cut, seal.durable_tail);
        shard
    }
}

impl Keyed for SealedShard {
    type Key = PlacementId;

    fn key(&self) -> PlacementId {
        self.key.placement
    }
}

impl Seal {
    fn pack(self, slots: &SlotList) -> Packed {
        let Seal { epoch, len, cut, from_disk, durable_tail: (tail_slot, tail) } = self;
        Packed::pack(slots, [epoch.0, len, cut.into(), from_disk.into(), tail_slot.into(), tail])
    }

    fn unpack(packed: &Packed) -> Seal {
        let [epoch, len, cut, from_disk, tail_slot, tail] = packed.numbers();
        Seal {
            epoch: Epoch(epoch),
            len,
            cut: cut != 0,
            from_disk: from_disk != 0,
            durable_tail: (tail_slot as u32, tail),
        }
    }
}
