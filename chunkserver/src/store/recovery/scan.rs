//! Brings a checkpoint up to date: gives its shards the slots that were taken since, and has the tail of each unsealed shard read.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::stream::{FuturesUnordered, StreamExt};
use platform::disk::DiskError;
use platform::tasks::yield_now;
use types::ids::PlacementId;

use super::first_records::{Adopted, AdoptedSlots, Fillers, FirstRecords};
use super::tail::{self, SlotReader};
use crate::store::checkpoint::load::{Source, StartingPoint};
use crate::store::shard::Shard;
use crate::store::shards::Shards;
use crate::store::slots::set::SlotSet;

/// Shards whose tails are read at once.
const SHARDS_AT_ONCE: usize = 8;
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

/// Takes the shards out of `start`, and adds the tombstones that it finds to its deletions. The data files have
/// `slot_count` slots, and take space in the `written` ranges.
pub(super) async fn recover(
    reader: &SlotReader<'_>,
    start: &mut StartingPoint,
    slot_count: u64,
    written: &[Range<u64>],
) -> Result<Recovered, DiskError> {
    let sequence_min = start.next_slot_sequence;
    let FirstRecords { mut adopted, mut fillers, orphans, damaged } = match &start.source {
        Source::Journal { named_slots, .. } => {
            let slots = named_slots.iter().copied().filter(|slot| *slot < slot_count);
            FirstRecords::of_named(reader, slots, sequence_min, written).await?
        }
        Source::SingleFile | Source::DamagedJournal => {
            let unknown = slots_outside(&start.unverified, slot_count).await;
            FirstRecords::of_all(reader, unknown.iter(), sequence_min).await?
        }
    };
    let mut shards = std::mem::take(&mut start.sealed);
    let mut known = std::mem::take(&mut start.unverified).into_values();
    let mut recovering = FuturesUnordered::new();
    let mut with_holes = Vec::new();
    loop {
        while recovering.len() < SHARDS_AT_ONCE
            && let Some((mut shard, gap)) = next_to_read(&mut known, &mut adopted, &mut fillers, &shards)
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
    // A slot that was not searched may hold a later record of a torn write. Its number must lose against any that is given out now.
    let named_count = if let Source::Journal { named_slots, .. } = &start.source { named_slots.len() } else { 0 };
    let next_sequence = fillers.next_sequence.max(sequence_min + named_count as u64);
    Ok(Recovered { used: slots_of(&shards).await, shards, next_sequence, orphans, with_holes })
}

/// The next shard whose tail is to be read, with its new slots, and whether one of them is missing. The shards of the
/// checkpoint come first.
fn next_to_read(
    known: &mut impl Iterator<Item = Shard>,
    adopted: &mut BTreeMap<PlacementId, AdoptedSlots>,
    fillers: &mut Fillers,
    shards: &Shards,
) -> Option<(Shard, bool)> {
    if let Some(mut shard) = known.next() {
        let slots = adopted.remove(&shard.placement).map(|found| found.slots).unwrap_or_default();
        let gap = adopt(&mut shard, slots, fillers);
        return Some((shard, gap));
    }
    while let Some((placement, AdoptedSlots { key, epoch, slots })) = adopted.pop_first() {
        let mut shard = Shard::new(key.chunk, placement, key.index, epoch);
        let gap = adopt(&mut shard, slots, fillers);
        // Ignore leftover slots of a deleted shard whose first slot was reused.
        if !shard.slots.is_empty() && shards.sealed(placement).is_none() {
            return Some((shard, gap));
        }
    }
    None
}

/// Adds slots found on the disk to a shard, in order. Of two with the same index the later one counts: the earlier was
/// abandoned when its first write failed. A free slot takes the place of one that is missing, because a record behind it may show
/// that the gap is rot. Returns `true` if there is none, so that the shard is cut there.
fn adopt(shard: &mut Shard, mut found: Vec<Adopted>, fillers: &mut Fillers) -> bool {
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
        shard.slots.extend(fillers.take(index.saturating_sub(shard.slots.len())));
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
