//! Brings a checkpoint up to date: finds the slots that were taken since by their first records, and has the tail of
//! each unsealed shard read. A slot whose first record is damaged is known by a later one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use platform::disk::DiskError;
use platform::tasks::yield_now;
use proto::disk::record::{BLOCK, RecordHeader};
use types::ids::{Epoch, PlacementId};

use super::tail::{self, SlotReader};
use crate::store::checkpoint::load::{Source, StartingPoint};
use crate::store::shard::{Shard, ShardKey};
use crate::store::shards::Shards;
use crate::store::slots::set::SlotSet;

/// Shards whose tails are read at once.
const SHARDS_AT_ONCE: usize = 8;
/// First records of slots read at once.
const SLOTS_AT_ONCE: usize = 32;
/// So many slots with a damaged first record are searched for a later one. The data file of another store has no other slots,
/// and a start must not read all of it.
const SEARCHES_MAX: usize = 256;
/// Shards handled before other tasks get their turn.
const STEP: usize = 256;

pub(super) struct Recovered {
    pub(super) shards: Shards,
    /// The slots of these shards.
    pub(super) used: SlotSet,
    pub(super) next_sequence: u64,
    /// Slots whose first record is too damaged to identify its shard. Any open shard may then have lost its tail, and
    /// an unknown shard may have been lost entirely. Such a slot is among `used` if a later record has named a shard.
    pub(super) orphans: Vec<u64>,
    /// Shards that have lost records below their durable length, or before their seal.
    pub(super) with_holes: Vec<PlacementId>,
}

/// A slot that was taken after the checkpoint, and what its records say.
struct Adopted {
    slot: u64,
    sequence: u64,
    /// Which slot of its shard.
    index: u32,
}

/// The slots that one shard has taken after the checkpoint.
struct AdoptedSlots {
    key: ShardKey,
    /// The epoch in the first record of one of these slots.
    epoch: Epoch,
    slots: Vec<Adopted>,
}

/// What recovery has found in the first record of each slot that it read.
#[derive(Default)]
struct FirstRecords {
    adopted: BTreeMap<PlacementId, AdoptedSlots>,
    next_sequence: u64,
    orphans: Vec<u64>,
    /// Slots whose first record is damaged, and which a later record has given to a shard.
    damaged: BTreeSet<u64>,
}

/// Takes the shards out of `start`, and adds the tombstones that it finds to its deletions. The data files have
/// `slot_count` slots.
pub(super) async fn recover(
    reader: &SlotReader<'_>,
    start: &mut StartingPoint,
    slot_count: u64,
) -> Result<Recovered, DiskError> {
    let FirstRecords { mut adopted, next_sequence, orphans, damaged } = match &start.source {
        Source::Journal { named_slots, .. } => {
            let slots = named_slots.iter().copied().filter(|slot| *slot < slot_count);
            first_records(reader, slots, start.next_slot_sequence).await?
        }
        Source::SingleFile | Source::DamagedJournal => {
            let unknown = slots_outside(&start.unverified, slot_count).await;
            first_records(reader, unknown.iter(), start.next_slot_sequence).await?
        }
    };
    let mut shards = std::mem::take(&mut start.sealed);
    let mut known = std::mem::take(&mut start.unverified).into_values();
    let mut recovering = FuturesUnordered::new();
    let mut with_holes = Vec::new();
    loop {
        while recovering.len() < SHARDS_AT_ONCE
            && let Some((mut shard, gap)) = next_to_read(&mut known, &mut adopted, &shards)
        {
            recovering.push(async move { tail::recover(reader, &mut shard, gap).await.map(|alive| (alive, shard)) });
        }
        let Some(recovered) = recovering.next().await else { break };
        let (alive, shard) = recovered?;
        if alive {
            // In an open shard such a record may be a torn write. Before a seal it has rotted, even if it held no data.
            let has_rotted = shard.sealed && shard.slots.iter().any(|(slot, _)| damaged.contains(slot));
            with_holes.extend((shard.has_holes || has_rotted).then_some(shard.placement));
            shards.insert(shard);
        } else {
            shards.delete(shard.placement);
            start.deleted.insert(shard.placement);
        }
    }
    Ok(Recovered { used: slots_of(&shards).await, shards, next_sequence, orphans, with_holes })
}

/// The next shard whose tail is to be read, with its new slots, and whether one of them is missing. The shards of the
/// checkpoint come first.
fn next_to_read(
    known: &mut impl Iterator<Item = Shard>,
    adopted: &mut BTreeMap<PlacementId, AdoptedSlots>,
    shards: &Shards,
) -> Option<(Shard, bool)> {
    if let Some(mut shard) = known.next() {
        let slots = adopted.remove(&shard.placement).map(|found| found.slots).unwrap_or_default();
        let gap = adopt(&mut shard, slots);
        return Some((shard, gap));
    }
    while let Some((placement, AdoptedSlots { key, epoch, slots })) = adopted.pop_first() {
        let mut shard = Shard::new(key.chunk, placement, key.index, epoch);
        let gap = adopt(&mut shard, slots);
        // Ignore leftover slots of a deleted shard whose first slot was reused.
        if !shard.slots.is_empty() && shards.sealed(placement).is_none() {
            return Some((shard, gap));
        }
    }
    None
}

/// Reads the first block of `slots`. Records with a sequence below `sequence_min` are old content.
async fn first_records(
    reader: &SlotReader<'_>,
    slots: impl Iterator<Item = u64>,
    sequence_min: u64,
) -> Result<FirstRecords, DiskError> {
    let mut found = FirstRecords { next_sequence: sequence_min, ..FirstRecords::default() };
    let read = |slot| async move { reader.read(reader.data.slot_start(slot), BLOCK).await.map(|block| (slot, block)) };
    let mut blocks = stream::iter(slots.map(read)).buffer_unordered(SLOTS_AT_ONCE);
    let mut searches = 0;
    while let Some(read) = blocks.next().await {
        let (slot, block) = read?;
        match RecordHeader::decode_name(&block, reader.store) {
            Ok(header) if header.slot_sequence >= sequence_min => found.add(slot, &header),
            // A slot that was freed begins with a record of the shard that last used it, and a slot that was never used
            // begins with zeros.
            Ok(_) => {}
            Err(_) if block.iter().all(|byte| *byte == 0) => {}
            Err(_) if searches == SEARCHES_MAX => found.orphans.push(slot),
            Err(_) => {
                searches += 1;
                // A slot that cannot be read to its end must not keep the store from opening.
                let later = tail::newest_header(reader, slot).await.unwrap_or(None);
                found.add_damaged(slot, &block, later.filter(|header| header.slot_sequence >= sequence_min));
            }
        }
    }
    Ok(found)
}

impl FirstRecords {
    fn add(&mut self, slot: u64, header: &RecordHeader) {
        self.next_sequence = self.next_sequence.max(header.slot_sequence + 1);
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
}

/// Adds slots found on the disk to a shard, in order. Of two with the same index the later one counts: the earlier was
/// abandoned when its first write failed. Returns `true` if the shard is cut at a slot that is missing.
fn adopt(shard: &mut Shard, mut found: Vec<Adopted>) -> bool {
    if shard.sealed {
        return false;
    }
    found.sort_by_key(|adopted| (adopted.index, Reverse(adopted.sequence)));
    let mut last_index = None;
    for Adopted { slot, sequence, index } in found {
        let index = index as usize;
        if last_index.replace(index) == Some(index) {
            continue;
        }
        if index < shard.slots.len() && index >= shard.slots_with_durable_records() {
            shard.slots.truncate(index);
        }
        if index == shard.slots.len() {
            shard.slots.push((slot, sequence));
        } else if index > shard.slots.len() {
            tracing::warn!(
                placement = %shard.placement, slot, index,
                "a slot of the shard is missing, it is cut there"
            );
            return true;
        }
    }
    false
}

/// The slots below `slot_count` that none of `shards` has.
async fn slots_outside(shards: &BTreeMap<PlacementId, Shard>, slot_count: u64) -> SlotSet {
    let mut outside = SlotSet::below(slot_count);
    for (count, shard) in (1usize..).zip(shards.values()) {
        shard.slots.iter().for_each(|(slot, _)| _ = outside.remove(*slot));
        if count.is_multiple_of(STEP) {
            yield_now().await;
        }
    }
    outside
}

async fn slots_of(shards: &Shards) -> SlotSet {
    let mut used: SlotSet = shards.all_open().flat_map(|shard| &shard.slots).map(|(slot, _)| *slot).collect();
    for (count, shard) in (1usize..).zip(shards.sealed_after(PlacementId(0))) {
        shard.slots().iter().for_each(|entry| used.insert(entry.slot));
        if count.is_multiple_of(STEP) {
            yield_now().await;
        }
    }
    used
}
