//! Which slots of the data files are free. Pure.
//!
//! Recovery relies on two rules. A freed slot may be taken again only after a checkpoint that no longer has its old
//! shard is durable. With a journal, a slot may be taken only while its last record names it.

mod names;
pub mod set;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use self::names::NamedSlots;
use self::set::SlotSet;

/// The slot allocator. Fully written slots are fast to overwrite, because flushing them needs no file system metadata.
#[derive(Debug, Default)]
pub struct Slots {
    free: SlotSet,
    /// Free and at most partially written.
    partial: SlotSet,
    /// In use, and not fully written when they were taken.
    unwritten: SlotSet,
    /// The unwritten slots that shards still append to, and the bytes written to each.
    filling: BTreeMap<u64, u64>,
    /// Free, but their space was given back to the file system: taken after the others, like new ones.
    punched: SlotSet,
    /// Freed since the last durable checkpoint.
    pending_free: Vec<u64>,
    /// Slots so far; the next new one has this number.
    count: u64,
    next_sequence: u64,
    named: NamedSlots,
    /// `next_sequence` when the current batch of named slots began.
    batch_began: u64,
    /// Slots beyond the largest file that the file system allows. They are never free.
    unwritable: Range<u64>,
    /// The slot whose unused end is being punched out. Its next shard would lose what it wrote there meanwhile.
    trimming: Option<Trimming>,
}

#[derive(Debug)]
struct Trimming {
    slot: u64,
    /// Its shard is gone, so it is free when the trim has ended.
    is_freed: bool,
}

/// The slots that a record of the journal names.
pub struct SlotNaming {
    pub all: Vec<u64>,
    /// The newly named slots, which may be taken only once the record is durable. Pass them to [`Slots::add_named`] at
    /// that point.
    pub new: Vec<u64>,
}

/// How much of a slot takes space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Written {
    Whole,
    Part,
    /// Nothing: it was never written, or its space was given back.
    Nothing,
}

impl Written {
    /// Classifies `start..end` of a file, given the file's sorted allocated ranges.
    pub fn of(ranges: &[Range<u64>], start: u64, end: u64) -> Written {
        let first = ranges.partition_point(|range| range.end <= start);
        match ranges.get(first) {
            Some(range) if range.start <= start && range.end >= end => Written::Whole,
            Some(range) if range.start < end => Written::Part,
            _ => Written::Nothing,
        }
    }
}

impl Slots {
    /// After recovery: `count` slots, those in `used` taken; `written` returns how much of each takes space.
    pub fn recovered(count: u64, used: &SlotSet, next_sequence: u64, written: impl Fn(u64) -> Written) -> Slots {
        // A power cut may have undone the file's growth while a checkpoint already names slots there: they must not be
        // given out a second time.
        let count = count.max(used.iter().next_back().map_or(0, |last| last + 1));
        let mut slots = Slots { count, next_sequence, ..Slots::default() };
        for slot in 0..count {
            let set = match (used.contains(slot), written(slot)) {
                (true, Written::Whole) => continue,
                (true, _) => &mut slots.unwritten,
                (false, Written::Whole) => &mut slots.free,
                (false, Written::Part) => &mut slots.partial,
                (false, Written::Nothing) => &mut slots.punched,
            };
            set.insert(slot);
        }
        slots
    }

    /// Takes a slot: a fully written one, else a partial or new one if `count_max` allows. Returns (slot, sequence).
    pub fn take(&mut self, count_max: u64) -> Option<(u64, u64)> {
        let slot = self.next_to_take(count_max)?;
        if !self.free.remove(slot) {
            if !self.partial.remove(slot) && !self.punched.remove(slot) {
                self.count += 1;
            }
            self.unwritten.insert(slot);
            self.filling.insert(slot, 0);
        }
        self.named.remove(slot);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        Some((slot, sequence))
    }

    fn next_to_take(&self, count_max: u64) -> Option<u64> {
        let unwritten = || {
            let at_the_end = || self.new_slots().next().filter(|slot| self.named.allows(*slot));
            self.named.first_of(&self.partial).or_else(|| self.named.first_of(&self.punched)).or_else(at_the_end)
        };
        self.named.first_of(&self.free).or_else(|| if self.count() < count_max { unwritten() } else { None })
    }

    /// Whether [`Slots::take`] would fail only because the journal first has to name (announce for use) more slots.
    pub fn lacks_names(&self, count_max: u64) -> bool {
        let has_unwritten = self.count() < count_max && self.growth_max() > 0;
        (self.free.count() > 0 || has_unwritten) && self.next_to_take(count_max).is_none()
    }

    /// Takes back slots that [`Slots::take`] has given just now.
    pub fn untake(&mut self, slots: impl IntoIterator<Item = u64>) {
        for slot in slots {
            self.mark_free(slot);
            self.named.extend([slot]);
        }
    }

    /// Keeps a slot in use from being taken again until [`Slots::end_trim`].
    pub fn begin_trim(&mut self, slot: u64) {
        assert!(self.trimming.is_none(), "one slot is trimmed at a time");
        self.trimming = Some(Trimming { slot, is_freed: false });
    }

    pub fn end_trim(&mut self) {
        let Some(Trimming { slot, is_freed }) = self.trimming.take() else { return };
        self.unwritten.insert(slot);
        if is_freed {
            self.mark_free(slot);
        }
    }

    fn mark_free(&mut self, slot: u64) {
        if let Some(trimming) = self.trimming.as_mut().filter(|trimming| trimming.slot == slot) {
            trimming.is_freed = true;
            return;
        }
        self.filling.remove(&slot);
        if self.unwritten.remove(slot) { self.add_partial(slot) } else { self.add_written(slot) }
    }

    /// Chooses the slots for the journal's next record: up to `most` of each kind, and of those that the record frees.
    /// Named slots stay named if they can, because only those may be taken while the record is written.
    pub fn name_next(&mut self, most: u64) -> SlotNaming {
        let named = &self.named;
        let most = most as usize;
        let mut all: BTreeSet<u64> = named.prefer(&self.free).take(most).collect();
        all.extend(named.prefer(&self.partial).take(most));
        all.extend(named.prefer(&self.punched).chain(self.new_slots()).take(most));
        all.extend(self.pending_free.iter().take(most));
        let is_listed = |slot: u64| [&self.free, &self.partial, &self.punched].iter().any(|set| set.contains(slot));
        // Also keep the named slots that are in no free list at the moment because they are being prewritten or
        // punched.
        all.extend(named.iter().filter(|slot| *slot < self.count && !is_listed(*slot)));
        all.retain(|slot| !self.unwritable.contains(slot));
        self.batch_began = self.next_sequence;
        SlotNaming { new: self.named.narrow_to(&all), all: all.into_iter().collect() }
    }

    pub fn add_named(&mut self, slots: Vec<u64>) {
        self.named.extend(slots);
    }

    /// No journal is in force: any slot may be taken.
    pub fn allow_all(&mut self) {
        self.named = NamedSlots::default();
    }

    /// Begins the next batch of named slots if `batch_slots` slots were taken in the current one. Returns whether it
    /// did.
    pub fn finish_batch(&mut self, batch_slots: u64) -> bool {
        let is_taken = self.next_sequence - self.batch_began >= batch_slots;
        if is_taken {
            self.batch_began = self.next_sequence;
        }
        is_taken
    }

    /// The file system refuses to write these slots.
    pub fn set_unwritable(&mut self, slots: Range<u64>) {
        for set in [&mut self.free, &mut self.partial, &mut self.punched] {
            set.remove_range(slots.start, slots.end);
        }
        self.unwritable = slots;
    }

    pub fn is_unwritable(&self, slot: u64) -> bool {
        self.unwritable.contains(&slot)
    }

    pub fn first_unwritable(&self) -> Option<u64> {
        self.unwritable.clone().next()
    }

    /// The most additional slots that could come to occupy space, regardless of how much the file system has free.
    pub fn growth_max(&self) -> u64 {
        let Range { start, end } = self.new_slots();
        (end - start).saturating_add(self.partial.count() + self.punched.count())
    }

    fn new_slots(&self) -> Range<u64> {
        self.count..if self.unwritable.contains(&self.count) { self.count } else { u64::MAX }
    }

    /// One more than the number of the last slot.
    pub fn end(&self) -> u64 {
        self.count
    }

    /// Records that `bytes` more are written to a slot.
    pub fn fill(&mut self, slot: u64, bytes: u64) {
        if let Some(filled) = self.filling.get_mut(&slot) {
            *filled += bytes;
        }
    }

    /// Records that nothing more will be written to a slot that is in use.
    pub fn filled(&mut self, slot: u64) {
        self.filling.remove(&slot);
    }

    /// Bytes that slots in use will still consume from the file system.
    pub fn promised(&self, slot_size: u64) -> u64 {
        self.filling.values().map(|filled| slot_size.saturating_sub(*filled)).sum()
    }

    /// Whether a slot in use was not fully written when it was taken.
    pub fn is_unwritten(&self, slot: u64) -> bool {
        self.unwritten.contains(slot)
    }

    /// A slot that is taken has been written to its end.
    pub fn written(&mut self, slot: u64) {
        self.unwritten.remove(slot);
    }

    /// Releases slots. They are pending free until [`Slots::checkpointed`].
    pub fn give_back(&mut self, slots: impl IntoIterator<Item = u64>) {
        self.pending_free.extend(slots);
    }

    /// How many slots are pending free; pass it to [`Slots::checkpointed`] when the checkpoint taken at this moment is
    /// durable.
    pub fn pending_free(&self) -> usize {
        self.pending_free.len()
    }

    /// Frees the first `pending_free` pending slots, once the checkpoint that no longer references them is durable.
    pub fn checkpointed(&mut self, pending_free: usize) {
        let free: Vec<u64> = self.pending_free.drain(..pending_free).collect();
        free.into_iter().for_each(|slot| self.mark_free(slot));
    }

    /// The sequence the next taken slot will have.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Free slots that are fully or partially written.
    pub fn free_count(&self) -> u64 {
        self.free.count() + self.partial.count()
    }

    /// Free slots that are partially written. They take space, and yet do not count as available.
    pub fn partial_count(&self) -> u64 {
        self.partial.count()
    }

    /// Fully written free slots. Using them consumes no more space from the file system.
    pub fn written_count(&self) -> u64 {
        self.free.count()
    }

    /// Slots that occupy file system space, or will. Partially written free slots count as empty, because their size is
    /// unknown.
    pub fn count(&self) -> u64 {
        self.count - (self.punched.count() + self.partial.count())
    }

    /// Removes up to `most` free slots for punching: partial ones first, then those at the end of the file. They are
    /// unavailable until [`Slots::add_punched`].
    pub fn take_last(&mut self, most: usize) -> Vec<u64> {
        let last = self.partial.iter().rev().chain(self.free.iter().rev()).take(most);
        let last: Vec<u64> = last.collect();
        for slot in &last {
            let _ = self.partial.remove(*slot) || self.free.remove(*slot);
        }
        last
    }

    /// The space of a slot from [`Slots::take_last`] was given back.
    pub fn add_punched(&mut self, slot: u64) {
        if !self.is_unwritable(slot) {
            self.punched.insert(slot);
        }
    }

    /// Takes a partially written free slot. The caller prewrites it, except for its first block, and returns it with
    /// [`Slots::add_written`], or with [`Slots::add_partial`] on failure.
    pub fn take_partial(&mut self) -> Option<u64> {
        let slot = self.named.prefer(&self.partial).next()?;
        self.partial.remove(slot);
        Some(slot)
    }

    /// A slot from [`Slots::take_partial`] or [`Slots::grow`] could not be written.
    pub fn add_partial(&mut self, slot: u64) {
        if !self.is_unwritable(slot) {
            self.partial.insert(slot);
        }
    }

    /// Takes a slot that occupies no space: a punched one, else a new one at the end. Unlike a slot from
    /// [`Slots::take_partial`], it is prewritten including its first block.
    pub fn grow(&mut self, count_max: u64) -> Option<u64> {
        if self.count() >= count_max {
            return None;
        }
        let slot = self.named.prefer(&self.punched).chain(self.new_slots()).next()?;
        if !self.punched.remove(slot) {
            self.count += 1;
        }
        Some(slot)
    }

    /// A slot is written and free.
    pub fn add_written(&mut self, slot: u64) {
        if !self.is_unwritable(slot) {
            self.free.insert(slot);
        }
    }
}

#[cfg(test)]
mod tests;
