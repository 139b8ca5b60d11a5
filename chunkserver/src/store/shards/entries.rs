//! A shard as the two kinds of checkpoint describe it.

use proto::disk::checkpoint::{ShardEntry, SlotEntry};
use proto::disk::packed::{RecordRef, SlotList};
use proto::disk::record::BLOCK;
use proto::disk::store_journal::ShardSummary;
use proto::error::CodecError;
use types::ids::Epoch;

use crate::store::shard::{Shard, ShardKey};

impl Shard {
    /// Describes the shard as an entry of the single-file checkpoint.
    pub(in crate::store) fn entry(&self) -> ShardEntry {
        let (tail_slot, tail) = self.durable_tail;
        let triple = |record: &RecordRef| [record.offset, record.position, u64::from(record.len)];
        ShardEntry {
            name: self.key().name(),
            epoch: self.epoch.0,
            len: self.durable_len(),
            sealed: self.sealed,
            cut: self.cut,
            slots: self.slot_entries().collect(),
            records: self.records.iter().flat_map(triple).collect(),
            tail,
            tail_slot,
            broken: self.broken,
        }
    }

    pub(in crate::store) fn from_entry(entry: &ShardEntry) -> Shard {
        let key = ShardKey::of(entry.name);
        let mut shard = Shard::new(key.chunk, key.placement, key.index, Epoch(entry.epoch));
        (shard.sealed, shard.cut, shard.broken) = (entry.sealed, entry.cut, entry.broken);
        shard.slots = entry.slots.iter().map(|slot| (slot.slot, slot.sequence)).collect();
        let record = |&[offset, position, len]: &[u64; 3]| RecordRef { offset, position, len: len as u32 };
        shard.records = entry.records.as_chunks().0.iter().map(record).collect();
        shard.durable_tail = (entry.tail_slot, entry.tail);
        shard.set_recovered_len(entry.len);
        shard
    }

    /// Describes the shard as a summary for the journal.
    pub(in crate::store) fn summary(&self) -> ShardSummary {
        let (tail_slot, tail) = self.durable_tail;
        ShardSummary {
            name: self.key().name(),
            epoch: self.epoch.0,
            len: self.durable_len(),
            sealed: self.sealed,
            cut: self.cut,
            slots: self.slot_list().bytes().to_vec(),
            tail,
            tail_slot,
            broken: self.broken,
        }
    }

    /// Rebuilds a shard from its summary in the journal. The result has no records yet.
    pub(in crate::store) fn from_summary(summary: &ShardSummary) -> Result<Shard, CodecError> {
        let ShardSummary { name, epoch, len, sealed, cut, tail, tail_slot, broken, .. } = *summary;
        if !tail.is_multiple_of(BLOCK as u64) {
            return Err(CodecError::Bounds { what: "shard", field: "tail", value: tail });
        }
        let slots = SlotList::decode(&summary.slots)?.iter().collect();
        let records = Vec::new();
        Ok(Shard::from_entry(&ShardEntry { name, epoch, len, sealed, cut, slots, records, tail, tail_slot, broken }))
    }

    pub(super) fn slot_list(&self) -> SlotList {
        SlotList::pack(self.slot_entries())
    }

    fn slot_entries(&self) -> impl Iterator<Item = SlotEntry> {
        self.slots.iter().map(|&(slot, sequence)| SlotEntry { slot, sequence })
    }
}
