//! Tests of the slot allocator's guarantees.

use super::{SlotSet, Slots, Written};

#[test]
fn slot_beyond_a_file_that_lost_its_growth_is_not_given_twice() {
    let mut slots = Slots::recovered(1, &SlotSet::from_iter([0, 3]), 7, |_| Written::Whole);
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
    slots.add_written(ahead);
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
    slots.add_written(ahead);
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
    let mut slots = Slots::recovered(6, &SlotSet::from_iter([2]), 1, written);
    assert_eq!((slots.free_count(), slots.written_count(), slots.count()), (3, 2, 3));
    // The file system has space for one more slot than is in use.
    let taken: Vec<u64> = std::iter::from_fn(|| slots.take(4)).map(|(slot, _)| slot).collect();
    assert_eq!(taken, [0, 4, 3]);
    slots.give_back([2]);
    slots.checkpointed(1);
    assert_eq!((slots.written_count(), slots.free_count()), (0, 1), "it was never written to its end");
}

#[test]
fn slots_whose_space_was_given_back_are_like_new_ones() {
    let mut slots = Slots::recovered(6, &SlotSet::from_iter([1]), 1, |_| Written::Whole);
    assert_eq!(slots.take_last(2), [5, 4]);
    assert_eq!((slots.free_count(), slots.count()), (3, 6), "they are unavailable meanwhile");
    slots.add_punched(4);
    slots.add_punched(5);
    assert_eq!((slots.free_count(), slots.count()), (3, 4));
    let taken: Vec<u64> = std::iter::from_fn(|| slots.take(6)).map(|(slot, _)| slot).collect();
    assert_eq!(taken, [0, 2, 3, 4, 5], "the written ones first, and no more than the space allows");
    assert_eq!(slots.take(7).map(|(slot, _)| slot), Some(6));
}

#[test]
fn slot_is_taken_only_while_every_record_that_may_be_the_last_names_it() {
    let mut slots = Slots::default();
    assert_eq!(slots.name_next(2).all, [0, 1]);
    let take_all = |slots: &mut Slots| std::iter::from_fn(|| slots.take(9)).map(|(slot, _)| slot).collect::<Vec<_>>();
    assert_eq!(slots.take(9), Some((0, 0)));
    slots.give_back([0]);
    let naming = slots.name_next(2);
    assert_eq!((&naming.all, &naming.new), (&vec![0, 1, 2], &vec![0, 2]));
    assert_eq!(take_all(&mut slots), [1]);
    assert!(slots.lacks_names(9) && !slots.lacks_names(2), "names do not help a full store");
    slots.checkpointed(1);
    slots.add_named(naming.new);
    assert_eq!(take_all(&mut slots), [0, 2]);
}

#[test]
fn unwritable_slots_are_never_given_out() {
    let mut slots = Slots::default();
    (0..3).for_each(|_| _ = slots.take(9));
    slots.set_unwritable(1..u64::MAX);
    slots.untake([0, 1, 2]);
    assert_eq!(slots.growth_max(), 1);
    assert_eq!((slots.take(9), slots.take(9), slots.grow(9)), (Some((0, 3)), None, None));
    // A further file begins with slot 3.
    slots.set_unwritable(1..3);
    assert_eq!(slots.take(9), Some((3, 4)));
}
