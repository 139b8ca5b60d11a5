//! A sorted collection that takes hardly more memory than its items.
//!
//! Shards arrive in the order of their keys, and then the nodes of a `BTreeMap` stay half empty. Here the items lie in
//! sorted pages without much spare capacity, and only the pages are in such a map.

use std::collections::BTreeMap;

/// An insertion moves at most this many items.
const PAGE_ITEMS_MAX: usize = 128;
/// A page grows by this many items, and shrinks when it has room for twice as many.
const GROWTH_ITEMS: usize = 8;

pub(super) trait Keyed {
    type Key: Ord + Copy;

    fn key(&self) -> Self::Key;
}

pub(super) struct DenseSet<T: Keyed> {
    /// Each page is listed under a key that is not above its first item, and is above all items of earlier pages. None is empty.
    pages: BTreeMap<T::Key, Vec<T>>,
    count: usize,
}

impl<T: Keyed> Default for DenseSet<T> {
    fn default() -> DenseSet<T> {
        DenseSet { pages: BTreeMap::new(), count: 0 }
    }
}

impl<T: Keyed> DenseSet<T> {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn get(&self, key: T::Key) -> Option<&T> {
        let (_, page) = self.pages.range(..=key).next_back()?;
        page.binary_search_by_key(&key, T::key).ok().map(|index| &page[index])
    }

    /// The caller must not change the item's key.
    pub(super) fn get_mut(&mut self, key: T::Key) -> Option<&mut T> {
        let (_, page) = self.pages.range_mut(..=key).next_back()?;
        page.binary_search_by_key(&key, T::key).ok().map(|index| &mut page[index])
    }

    /// The items whose keys are not below `first`, in order.
    pub(super) fn starting_at(&self, first: T::Key) -> impl Iterator<Item = &T> {
        let first_page = self.pages.range(..=first).next_back().map_or(first, |(key, _)| *key);
        self.pages
            .range(first_page..)
            .flat_map(move |(_, page)| &page[page.partition_point(|item| item.key() < first)..])
    }

    /// Adds an item, in place of any other with its key.
    pub(super) fn insert(&mut self, item: T) {
        let key = item.key();
        if self.pages.first_key_value().is_none_or(|(first, _)| key < *first) {
            let first_page = self.pages.pop_first().map(|(_, page)| page).unwrap_or_default();
            self.pages.insert(key, first_page);
        }
        let (_, page) = self.pages.range_mut(..=key).next_back().expect("the first page is not above the key");
        match page.binary_search_by_key(&key, T::key) {
            Ok(index) => page[index] = item,
            Err(index) => {
                if page.len() == page.capacity() {
                    page.reserve_exact(GROWTH_ITEMS);
                }
                page.insert(index, item);
                self.count += 1;
            }
        }
        if page.len() == PAGE_ITEMS_MAX {
            let upper_half = page.split_off(PAGE_ITEMS_MAX / 2);
            page.shrink_to_fit();
            self.pages.insert(upper_half[0].key(), upper_half);
        }
    }

    pub(super) fn remove(&mut self, key: T::Key) -> Option<T> {
        let (&page_key, page) = self.pages.range_mut(..=key).next_back()?;
        let item = page.remove(page.binary_search_by_key(&key, T::key).ok()?);
        self.count -= 1;
        if page.is_empty() {
            self.pages.remove(&page_key);
        } else if page.capacity() - page.len() >= 2 * GROWTH_ITEMS {
            page.shrink_to_fit();
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{DenseSet, Keyed};

    impl Keyed for u64 {
        type Key = u64;

        fn key(&self) -> u64 {
            *self
        }
    }

    #[test]
    fn it_agrees_with_an_ordinary_set_and_stays_dense_in_any_order_of_arrival() {
        const COUNT: u64 = 5003;
        for step in [1, COUNT - 1, 1237] {
            let mut dense = DenseSet::default();
            let mut model = BTreeSet::new();
            for key in (1..2 * COUNT).map(|index| index * step % COUNT) {
                dense.insert(key);
                model.insert(key);
            }
            assert!(dense.pages.values().map(Vec::capacity).sum::<usize>() < model.len() * 9 / 8);
            for key in (0..COUNT).filter(|key| key % 3 == 0 || (1000..2000).contains(key)).chain([3]) {
                assert_eq!(dense.remove(key), model.take(&key));
            }
            assert_eq!(dense.count(), model.len());
            for key in 0..=COUNT {
                assert_eq!(dense.get(key), model.get(&key));
                assert!(dense.starting_at(key).take(3).eq(model.range(key..).take(3)));
            }
        }
    }
}
