//! Which slots of the data file are free. Pure.
//!
//! A freed slot may be taken again only after a checkpoint that no longer names its old shard is
//! durable: recovery relies on it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The slot allocator. Fully written slots are fast to overwrite, because flushing them needs no file system metadata.
#[derive(Debug, Default)]
pub struct Slots {
    free: BTreeSet<u64>,
    /// Free and at most partially written.
    partial: BTreeSet<u64>,
    /// In use, and not fully written when they were taken.
    unwritten: BTreeSet<u64>,
    /// The unwritten slots that shards still append to, and the bytes written to each.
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
    pub fn recovered(count: u64, used: &BTreeSet<u64>, next_sequence: u64, written: impl Fn(u64) -> Written) -> Slots {
        // A power cut may have undone the file's growth while a checkpoint already names slots there: they must not be
        // given out a second time.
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

    /// Takes a slot: a fully written one, else a partial or new one if `count_max` allows. Returns (slot, sequence).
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

    /// Records that `bytes` more are written to a slot.
    pub fn fill(&mut self, slot: u64, bytes: u64) {
        if let Some(filled) = self.filling.get_mut(&slot) {
            *filled += bytes;
        }
    }

    /// Nothing more is written to a slot that is taken.
    pub fn filled(&mut self, slot: u64) {
        self.filling.remove(&slot);
    }

    /// Bytes that slots in use will still consume from the file system.
    pub fn promised(&self, slot_size: u64) -> u64 {
        self.filling.values().map(|filled| slot_size.saturating_sub(*filled)).sum()
    }

    /// A slot that is taken has been written to its end.
    pub fn written(&mut self, slot: u64) {
        self.unwritten.remove(&slot);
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
        self.untake(free);
    }

    /// The sequence the next taken slot will have.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Free slots that are fully or partially written.
    pub fn free_count(&self) -> u64 {
        (self.free.len() + self.partial.len()) as u64
    }

    /// Fully written free slots. Using them consumes no more space from the file system.
    pub fn written_count(&self) -> u64 {
        self.free.len() as u64
    }

    /// Slots that occupy file system space, or will. Partially written free slots count as empty, because their size is
    /// unknown.
    pub fn count(&self) -> u64 {
        self.count - (self.punched.len() + self.partial.len()) as u64
    }

    /// Removes up to `most` free slots for punching: partial ones first, then those at the end of the file. They are
    /// unavailable until [`Slots::add_punched`].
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

    /// Takes a partially written free slot. The caller prewrites it, except for its first block, and returns it with
    /// [`Slots::add_prewritten`], or with [`Slots::add_partial`] on failure.
    pub fn take_partial(&mut self) -> Option<u64> {
        self.partial.pop_first()
    }

    /// A slot from [`Slots::take_partial`] or [`Slots::grow`] could not be written.
    pub fn add_partial(&mut self, slot: u64) {
        self.partial.insert(slot);
    }

    /// Takes a slot that occupies no space: a punched one, else a new one at the end of the file. Unlike a slot from
    /// [`Slots::take_partial`], it is prewritten including its first block.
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
    fn freed_slot_is_pending_until_the_checkpoint_is_durable() {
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
    fn space_is_promised_to_slots_until_they_are_closed() {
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
        assert_eq!((slots.free_count(), slots.count()), (3, 6), "they are unavailable meanwhile");
        slots.add_punched(4);
        slots.add_punched(5);
        assert_eq!((slots.free_count(), slots.count()), (3, 4));
        let taken: Vec<u64> = std::iter::from_fn(|| slots.take(6)).map(|(slot, _)| slot).collect();
        assert_eq!(taken, [0, 2, 3, 4, 5], "the written ones first, and no more than the space allows");
        assert_eq!(slots.take(7).map(|(slot, _)| slot), Some(6));
    }
}
