//! Finds the slots that were taken since the checkpoint, by their first records.
//!
//! A slot whose first block is damaged is known by a later record. Damage can also make that block look unused, as zeros or as the
//! header of an earlier use do, or can make it claim to be another slot. Reading every slot to its end would take too long, so the
//! slots' sequence numbers, which are given out without gaps, say where to search.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::stream::{self, StreamExt};
use platform::disk::DiskError;
use proto::disk::packed::RecordRef;
use proto::disk::record::{BLOCK, RecordHeader};
use types::ids::{Epoch, PlacementId};

use super::tail::{self, SlotReader};
use crate::store::shard::ShardKey;
use crate::store::slots::Written;

/// First records of slots read at once.
const SLOTS_AT_ONCE: usize = 32;
/// So many slots with a damaged first record are searched for a later one. The data file of another store has no other slots,
/// and a start must not read all of it.
const SEARCHES_MAX: usize = 256;
/// No gap in the numbers shows the slot that was taken last. Slots are taken in ascending order, so it is among the first of those
/// that look unused: so many of each kind are searched.
const SEARCHED_ANYWAY: usize = 2;

/// A slot that was taken after the checkpoint, and what its records say.
pub(super) struct Adopted {
    pub slot: u64,
    pub sequence: u64,
    /// Which slot of its shard.
    pub index: u32,
}

/// The slots that one shard has taken after the checkpoint.
pub(super) struct AdoptedSlots {
    pub key: ShardKey,
    /// The epoch in the first record of one of these slots.
    pub epoch: Epoch,
    pub slots: Vec<Adopted>,
}

#[derive(Default)]
pub(super) struct FirstRecords {
    pub adopted: BTreeMap<PlacementId, AdoptedSlots>,
    pub fillers: Fillers,
    /// Slots whose first record is too damaged to name its shard.
    pub orphans: Vec<u64>,
    /// Slots whose first record is damaged, and which a later record has given to a shard.
    pub damaged: BTreeSet<u64>,
}

/// Free slots that can stand for slots of which no record is left.
#[derive(Default)]
pub(super) struct Fillers {
    slots: Vec<u64>,
    pub next_sequence: u64,
}

impl Fillers {
    /// Returns `count` slots with their sequence numbers, or none.
    pub(super) fn take(&mut self, count: usize) -> Vec<(u64, u64)> {
        let Some(first) = self.slots.len().checked_sub(count) else { return Vec::new() };
        let taken = self.slots.drain(first..).zip(self.next_sequence..).collect();
        self.next_sequence += count as u64;
        taken
    }
}

/// What the first blocks say, before anything is believed.
#[derive(Default)]
struct FirstBlocks {
    /// The slots that begin with a record from after the checkpoint, by its sequence.
    claims: BTreeMap<u64, Vec<(u64, RecordHeader)>>,
    zeroed: Vec<u64>,
    /// These begin with a record of the shard that last used them.
    stale: Vec<u64>,
}

impl FirstRecords {
    /// For a store without a usable journal, in which any slot may have been taken. Leftovers of deleted shards have gaps too, so
    /// none is filled.
    pub(super) async fn of_all(
        reader: &SlotReader<'_>,
        slots: impl Iterator<Item = u64>,
        sequence_min: u64,
    ) -> Result<FirstRecords, DiskError> {
        let mut found = FirstRecords::after(sequence_min);
        let add = |found: &mut FirstRecords, slot, header: Option<RecordHeader>| {
            header.filter(|header| header.slot_sequence >= sequence_min).inspect(|header| found.add(slot, header));
        };
        found.read_first_blocks(reader, slots, sequence_min, add).await?;
        Ok(found)
    }

    /// For the slots that a journal names, which were all free at its last record.
    pub(super) async fn of_named(
        reader: &SlotReader<'_>,
        slots: impl Iterator<Item = u64>,
        sequence_min: u64,
        written: &[Range<u64>],
    ) -> Result<FirstRecords, DiskError> {
        let mut found = FirstRecords::after(sequence_min);
        let mut blocks = FirstBlocks::default();
        let sort = |_: &mut FirstRecords, slot, header: Option<RecordHeader>| match header {
            Some(header) if header.slot_sequence >= sequence_min => {
                blocks.claims.entry(header.slot_sequence).or_default().push((slot, header));
            }
            Some(_) => blocks.stale.push(slot),
            None => blocks.zeroed.push(slot),
        };
        found.read_first_blocks(reader, slots, sequence_min, sort).await?;
        for claims in blocks.claims.into_values() {
            match &claims[..] {
                [(slot, header)] => found.add(*slot, header),
                _ => found.add_rivals(reader, claims, sequence_min).await?,
            }
        }
        let taken_count = found.adopted.values().map(|shard| shard.slots.len() as u64).sum::<u64>();
        let has_gap = found.fillers.next_sequence - sequence_min > taken_count;
        let written = |slot: u64| Written::of(written, reader.data.slot_start(slot), (slot + 1) * reader.slot_size);
        let mut unused = Vec::new();
        for (mut slots, is_zeroed) in [(blocks.zeroed, true), (blocks.stale, false)] {
            slots.sort_unstable();
            for kind in [Written::Whole, Written::Part, Written::Nothing] {
                // Written ahead, only a few slots are zeros. So all of those can be searched.
                let mut misses_left = if has_gap || is_zeroed { usize::MAX } else { SEARCHED_ANYWAY };
                for slot in slots.iter().copied().filter(|slot| written(*slot) == kind) {
                    let is_searched = kind != Written::Nothing && misses_left > 0;
                    if !is_searched || !found.add_by_later_record(reader, slot, sequence_min).await? {
                        misses_left = misses_left.saturating_sub(1);
                        unused.push(slot);
                    }
                }
            }
        }
        unused.reverse();
        unused.extend(found.orphans.iter().filter(|slot| !found.damaged.contains(slot)));
        found.fillers.slots = unused;
        Ok(found)
    }

    fn after(sequence_min: u64) -> FirstRecords {
        FirstRecords { fillers: Fillers { slots: Vec::new(), next_sequence: sequence_min }, ..FirstRecords::default() }
    }

    /// Tells `take` the header in the first block of each slot, or `None` for zeros. Any other block is damaged, and is handled here.
    async fn read_first_blocks(
        &mut self,
        reader: &SlotReader<'_>,
        slots: impl Iterator<Item = u64>,
        sequence_min: u64,
        mut take: impl FnMut(&mut FirstRecords, u64, Option<RecordHeader>),
    ) -> Result<(), DiskError> {
        let read =
            |slot| async move { reader.read(reader.data.slot_start(slot), BLOCK).await.map(|block| (slot, block)) };
        let mut blocks = stream::iter(slots.map(read)).buffer_unordered(SLOTS_AT_ONCE);
        let mut searches = 0;
        while let Some(read) = blocks.next().await {
            let (slot, block) = read?;
            match RecordHeader::decode_name(&block, reader.store) {
                Ok(header) => take(self, slot, Some(header)),
                Err(_) if block.iter().all(|byte| *byte == 0) => take(self, slot, None),
                Err(_) if searches == SEARCHES_MAX => self.orphans.push(slot),
                Err(_) => {
                    searches += 1;
                    let later = tail::newest_header(reader, slot).await?;
                    self.add_damaged(slot, &block, later.filter(|header| header.slot_sequence >= sequence_min));
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, slot: u64, header: &RecordHeader) {
        self.fillers.next_sequence = self.fillers.next_sequence.max(header.slot_sequence + 1);
        let key = ShardKey { chunk: header.chunk, placement: header.placement, index: header.shard };
        let of_shard = AdoptedSlots { key, epoch: header.epoch, slots: Vec::new() };
        let adopted = Adopted { slot, sequence: header.slot_sequence, index: header.slot_index };
        self.adopted.entry(header.placement).or_insert(of_shard).slots.push(adopted);
    }

    /// Gives a slot whose `first` block is damaged to the shard of a `later` record. Unless the two agree, the first record may
    /// have been the only one of another shard, which had taken the slot since.
    fn add_damaged(&mut self, slot: u64, first: &[u8], later: Option<RecordHeader>) {
        if !later.as_ref().is_some_and(|later| RecordHeader::resembles(first, later.placement, later.slot_sequence)) {
            self.orphans.push(slot);
        }
        if let Some(later) = later {
            self.add(slot, &later);
            self.damaged.insert(slot);
        }
    }

    /// Returns whether the slot has a record from after the checkpoint behind its first block.
    async fn add_by_later_record(
        &mut self,
        reader: &SlotReader<'_>,
        slot: u64,
        sequence_min: u64,
    ) -> Result<bool, DiskError> {
        let later = tail::newest_header(reader, slot).await?.filter(|header| header.slot_sequence >= sequence_min);
        let Some(later) = later else { return Ok(false) };
        self.add(slot, &later);
        self.damaged.insert(slot);
        Ok(true)
    }

    /// Several slots claim one sequence number, so all but one begin with a stray copy of a header.
    async fn add_rivals(
        &mut self,
        reader: &SlotReader<'_>,
        rivals: Vec<(u64, RecordHeader)>,
        sequence_min: u64,
    ) -> Result<(), DiskError> {
        let mut undecided = Vec::new();
        for (slot, header) in rivals {
            match tail::newest_header(reader, slot).await?.filter(|later| later.slot_sequence >= sequence_min) {
                Some(later) => self.add(slot, &later),
                None => undecided.push((slot, header)),
            }
        }
        for (slot, header) in undecided {
            let known = self.adopted.get(&header.placement).into_iter().flat_map(|shard| &shard.slots);
            let is_taken = known.into_iter().any(|known| known.sequence == header.slot_sequence);
            let position = reader.data.slot_start(slot);
            let record = RecordRef { offset: header.offset, position, len: header.payload_len };
            if !is_taken && tail::payload_is_good(reader, record).await? {
                self.add(slot, &header);
            } else {
                self.orphans.push(slot);
            }
        }
        Ok(())
    }
}
