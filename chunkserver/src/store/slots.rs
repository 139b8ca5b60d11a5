//! Which slots of the data file are free. Pure.
//!
//! A freed slot may be taken again only after a checkpoint that no longer names its old shard is
//! durable: recovery relies on it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The allocator. Slots that have been written from end to end are fast to write: a flush has nothing to tell the
/// file system about them.
#[derive(Debug, Default)]
pub struct Slots {
    free: BTreeSet<u64>,
    /// Free, and written in part at most.
    partial: BTreeSet<u64>,
    /// Taken before they had been written.
    unwritten: BTreeSet<u64>,
    /// Those of them that shards still write to, and the bytes that they have in each.
    filling: BTreeMap<u64, u64>,
    /// Free, but their space was given back to the file system: taken after the others, like new ones.
    punched: BTreeSet<u64>,
    /// Freed since the last durable checkpoint.
    pending_free: Vec<u64>,
    /// Slots in the file so far; the next new one has this number.
    count: u64,
    next_sequence: u64,
}

/// How much of a slot takes space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Written {
    /// All of it.
    Whole,
    /// A part.
    Part,
    /// Nothing: it was never written, or its space was given back.
    Nothing,
}

impl Written {
    /// Of the bytes from `start` to `end` of a file that takes space in these ranges, which are sorted.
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
    /// After recovery: `count` slots, those in `used` taken; `written` tells how much of each takes space.
    pub fn recovered(count: u64, used: &BTreeSet<u64>, next_sequence: u64, written: impl Fn(u64) -> Written) -> Slots {
        // A power cut may have taken the file's growth back while a checkpoint already names slots
        // there: they must not be given out a second time.
        let count = count.max(used.last().map_or(0, |last| last + 1));
        let mut slots = Slots { count, next_sequence, ..Slots::default() };
        for slot in 0..count {
            let set = match (used.contains(&slot), written(slot)) {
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

    /// Takes a slot: one that has been written, else another one, else a new one if `count_max` allows.
    /// Answers (slot, sequence).
    pub fn take(&mut self, count_max: u64) -> Option<(u64, u64)> {
        let slot = match self.free.pop_first() {
            Some(slot) => slot,
            None => {
                let is_room = self.count() < count_max;
                let partial = if is_room { self.take_partial() } else { None };
                let slot = partial.or_else(|| self.grow(count_max))?;
                self.unwritten.insert(slot);
                self.filling.insert(slot, 0);
                slot
            }
        };
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        Some((slot, sequence))
    }

    /// Takes back slots that were taken and never written.
    pub fn untake(&mut self, slots: impl IntoIterator<Item = u64>) {
        for slot in slots {
            self.mark_free(slot);
        }
    }

    fn mark_free(&mut self, slot: u64) {
        self.filling.remove(&slot);
        let free = if self.unwritten.remove(&slot) { &mut self.partial } else { &mut self.free };
        free.insert(slot);
    }

    /// A shard writes so many bytes more to a slot.
    pub fn fill(&mut self, slot: u64, bytes: u64) {
        if let Some(filled) = self.filling.get_mut(&slot) {
            *filled += bytes;
        }
    }

    /// Nothing more is written to a slot that is taken.
    pub fn filled(&mut self, slot: u64) {
        self.filling.remove(&slot);
    }

    /// Bytes that slots which are taken will still take from the file system.
    pub fn promised(&self, slot_size: u64) -> u64 {
        self.filling.values().map(|filled| slot_size.saturating_sub(*filled)).sum()
    }

    /// A slot that is taken has been written to its end.
    pub fn written(&mut self, slot: u64) {
        self.unwritten.remove(&slot);
    }

    /// Gives slots back; they rest until [`Slots::checkpointed`].
    pub fn give_back(&mut self, slots: impl IntoIterator<Item = u64>) {
        self.pending_free.extend(slots);
    }

    /// How many slots rest now; pass it to [`Slots::checkpointed`] when the checkpoint taken at
    /// this moment is durable.
    pub fn pending_free(&self) -> usize {
        self.pending_free.len()
    }

    /// The checkpoint taken when `resting` slots rested is durable: they are free.
    pub fn checkpointed(&mut self, pending_free: usize) {
        let free: Vec<u64> = self.pending_free.drain(..pending_free).collect();
        self.untake(free);
    }

    /// The sequence the next taken slot will have.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Slots that are free, whether they take space or not.
    pub fn free_count(&self) -> u64 {
        (self.free.len() + self.partial.len()) as u64
    }

    /// Those of them that have been written: they can be taken without taking space from the file system.
    pub fn written_count(&self) -> u64 {
        self.free.len() as u64
    }

    /// Slots that take space of the file system, or will. Of those that were written in part nobody knows how much they
    /// have: as long as they are free they count as if it were nothing.
    pub fn count(&self) -> u64 {
        self.count - (self.punched.len() + self.partial.len()) as u64
    }

    /// Free slots whose space is to be given back, at most `most`: those that are not written, then those at the end
    /// of the file. Nobody can take them until [`Slots::add_punched`].
    pub fn take_last(&mut self, most: usize) -> Vec<u64> {
        let last = self.partial.iter().rev().chain(self.free.iter().rev()).take(most).copied();
        let last: Vec<u64> = last.collect();
        for slot in &last {
            let _ = self.partial.remove(slot) || self.free.remove(slot);
        }
        last
    }

    /// The space of a slot from [`Slots::take_last`] was given back.
    pub fn add_punched(&mut self, slot: u64) {
        self.punched.insert(slot);
    }

    /// A free slot that was written in part at most: to be written ahead by the caller, but for its first block, and then
    /// added with [`Slots::add_prewritten`], or given back with [`Slots::add_partial`].
    pub fn take_partial(&mut self) -> Option<u64> {
        self.partial.pop_first()
    }

    /// A slot from [`Slots::take_partial`] or [`Slots::grow`] could not be written.
    pub fn add_partial(&mut self, slot: u64) {
        self.partial.insert(slot);
    }

    /// A slot that takes no space yet, a new one at the end of the file if there is none within: to be written ahead as
    /// one from [`Slots::take_partial`], from its first block on.
    pub fn grow(&mut self, count_max: u64) -> Option<u64> {
        if self.count() >= count_max {
            return None;
        }
        if let Some(slot) = self.punched.pop_first() {
            return Some(slot);
        }
        self.count += 1;
        Some(self.count - 1)
    }

    /// A slot is written and may be taken.
    pub fn add_prewritten(&mut self, slot: u64) {
        self.free.insert(slot);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Slots, Written};

    #[test]
    fn slot_beyond_a_file_that_lost_its_growth_is_not_given_twice() {
        let mut slots = Slots::recovered(1, &[0, 3].into(), 7, |_| Written::Whole);
        assert_eq!(slots.take(9), Some((1, 7)));
        assert_eq!(slots.take(9), Some((2, 8)));
        assert_eq!(slots.take(9), Some((4, 9)));
    }

    #[test]
    fn freed_slot_rests_until_the_checkpoint_is_durable() {
        let mut slots = Slots::default();
        assert_eq!(slots.take(2), Some((0, 0)));
        assert_eq!(slots.take(2), Some((1, 1)));
        assert_eq!(slots.take(2), None);
        slots.give_back([0]);
        assert_eq!(slots.take(2), None);
        let pending_free = slots.pending_free();
        slots.give_back([1]);
        slots.checkpointed(pending_free);
        assert_eq!(slots.take(2), Some((0, 2)));
        assert_eq!(slots.take(2), None);
    }

    #[test]
    fn slot_that_was_taken_unwritten_comes_after_the_written_ones_until_it_is() {
        let mut slots = Slots::default();
        let ahead = slots.grow(9).expect("a new one");
        slots.add_prewritten(ahead);
        let taken: Vec<u64> = (0..4).filter_map(|_| slots.take(9)).map(|(slot, _)| slot).collect();
        assert_eq!(taken, [0, 1, 2, 3]);
        slots.written(3);
        slots.give_back([1, 3, 0]);
        slots.checkpointed(3);
        slots.untake([2]);
        assert_eq!((slots.free_count(), slots.written_count()), (4, 2));
        assert_eq!(slots.take(9).map(|(slot, _)| slot), Some(0));
        assert_eq!(slots.take(9).map(|(slot, _)| slot), Some(3));
        assert_eq!(slots.take_last(1), [2]);
        assert_eq!(slots.take_partial(), Some(1));
    }

    #[test]
    fn slots_that_were_hardly_written_take_the_space_that_there_is() {
        let mut slots = Slots::default();
        let taken: Vec<u64> = (0..6).filter_map(|_| slots.take(6)).map(|(slot, _)| slot).collect();
        slots.written(0);
        slots.give_back(taken);
        slots.checkpointed(6);
        assert_eq!((slots.free_count(), slots.written_count(), slots.count()), (6, 1, 1));
        // The disk has filled up meanwhile: there is room for two.
        let again: Vec<u64> = (0..6).filter_map(|_| slots.take(2)).map(|(slot, _)| slot).collect();
        assert_eq!((again, slots.count()), (vec![0, 1], 2));
    }

    #[test]
    fn what_slots_will_still_take_is_known_until_nobody_writes_to_them() {
        let mut slots = Slots::default();
        let ahead = slots.grow(9).expect("a new one");
        slots.add_prewritten(ahead);
        let taken: Vec<u64> = (0..4).filter_map(|_| slots.take(9)).map(|(slot, _)| slot).collect();
        assert_eq!((taken, slots.promised(10)), (vec![0, 1, 2, 3], 30), "the first one has its space");
        slots.fill(0, 7);
        slots.fill(1, 4);
        slots.fill(2, 10);
        assert_eq!(slots.promised(10), 16);
        slots.filled(1);
        slots.untake([3]);
        assert_eq!(slots.promised(10), 0);
    }

    #[test]
    fn what_takes_no_space_is_known_after_a_restart() {
        // Slots of 10 bytes: written, a hole, taken and written in part, written in part, written, beyond the end.
        let ranges = [0..10, 20..23, 35..50];
        let written = |slot: u64| Written::of(&ranges, slot * 10, (slot + 1) * 10);
        let mut slots = Slots::recovered(6, &BTreeSet::from([2]), 1, written);
        assert_eq!((slots.free_count(), slots.written_count(), slots.count()), (3, 2, 3));
        // There is space for one more than is taken.
        let taken: Vec<u64> = std::iter::from_fn(|| slots.take(4)).map(|(slot, _)| slot).collect();
        assert_eq!(taken, [0, 4, 3]);
        slots.give_back([2]);
        slots.checkpointed(1);
        assert_eq!((slots.written_count(), slots.free_count()), (0, 1), "it was never written to its end");
    }

    #[test]
    fn slots_whose_space_was_given_back_are_like_new_ones() {
        let mut slots = Slots::recovered(6, &BTreeSet::from([1]), 1, |_| Written::Whole);
        assert_eq!(slots.take_last(2), [5, 4]);
        assert_eq!((slots.free_count(), slots.count()), (3, 6), "nobody can take them meanwhile");
        slots.add_punched(4);
        slots.add_punched(5);
        assert_eq!((slots.free_count(), slots.count()), (3, 4));
        let taken: Vec<u64> = std::iter::from_fn(|| slots.take(6)).map(|(slot, _)| slot).collect();
        assert_eq!(taken, [0, 2, 3, 4, 5], "the written ones first, and no more than the space allows");
        assert_eq!(slots.take(7).map(|(slot, _)| slot), Some(6));
    }
}
