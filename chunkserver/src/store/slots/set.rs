//! A set of slots, one bit each: 600 KiB for a disk of 20 TB, however many slots are in it.

const WORD_BITS: u64 = u64::BITS as u64;

#[derive(Debug, Default)]
pub struct SlotSet {
    words: Vec<u64>,
    count: u64,
}

impl SlotSet {
    /// All slots below `end`.
    pub fn below(end: u64) -> SlotSet {
        let mut words = vec![u64::MAX; word_of(end)];
        words.push(bit_of(end) - 1);
        SlotSet { words, count: end }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn contains(&self, slot: u64) -> bool {
        self.words.get(word_of(slot)).is_some_and(|word| word & bit_of(slot) != 0)
    }

    pub fn insert(&mut self, slot: u64) {
        if self.words.len() <= word_of(slot) {
            self.words.resize(word_of(slot) + 1, 0);
        }
        self.count += u64::from(!self.contains(slot));
        self.words[word_of(slot)] |= bit_of(slot);
    }

    /// Returns whether the slot was in the set.
    pub fn remove(&mut self, slot: u64) -> bool {
        let was_in = self.contains(slot);
        if was_in {
            self.words[word_of(slot)] &= !bit_of(slot);
            self.count -= 1;
        }
        was_in
    }

    /// Removes all slots of `start..end`.
    pub fn remove_range(&mut self, start: u64, end: u64) {
        for slot in start..end.min(self.words.len() as u64 * WORD_BITS) {
            self.remove(slot);
        }
    }

    /// In ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = u64> {
        let words = if self.count == 0 { &[][..] } else { &self.words };
        words.iter().enumerate().filter(|(_, word)| **word != 0).flat_map(|(index, word)| {
            let first = index as u64 * WORD_BITS;
            (first..first + WORD_BITS).filter(move |slot| word & bit_of(*slot) != 0)
        })
    }
}

impl FromIterator<u64> for SlotSet {
    fn from_iter<I: IntoIterator<Item = u64>>(slots: I) -> SlotSet {
        let mut set = SlotSet::default();
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

fn word_of(slot: u64) -> usize {
    (slot / WORD_BITS) as usize
}

fn bit_of(slot: u64) -> u64 {
    1 << (slot % WORD_BITS)
}

#[cfg(test)]
mod tests {
    use super::SlotSet;

    #[test]
    fn set_counts_each_slot_once_and_lists_them_in_order() {
        let mut set = SlotSet::from_iter([700, 63, 0, 64, 63]);
        assert_eq!((set.count(), set.iter().collect::<Vec<_>>()), (4, vec![0, 63, 64, 700]));
        assert!(set.remove(0) && !set.remove(0) && !set.remove(9000));
        set.remove_range(64, u64::MAX);
        assert_eq!((set.count(), set.iter().next_back()), (1, Some(63)));
        assert!(SlotSet::below(130).iter().eq(0..130));
    }
}
