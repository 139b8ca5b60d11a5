//! A table of limited size in which no account can push out the entries of a smaller one.
//!
//! When it is full, the account with the most entries loses the one that it has not used for the longest time.

use std::collections::BTreeMap;

use crate::fair_budget::Holder;

pub struct FairCache<K, V> {
    capacity: usize,
    entries: BTreeMap<K, Entry<V>>,
    /// Each holder's keys, by the number of their last use.
    uses: BTreeMap<Holder, BTreeMap<u64, K>>,
    use_count: u64,
}

struct Entry<V> {
    holder: Holder,
    last_use: u64,
    value: V,
}

impl<K: Ord + Copy, V> FairCache<K, V> {
    pub fn new(capacity: usize) -> FairCache<K, V> {
        FairCache { capacity, entries: BTreeMap::new(), uses: BTreeMap::new(), use_count: 0 }
    }

    /// Unlike [`FairCache::get_mut`], this does not count as a use.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let entry = self.entries.get_mut(key)?;
        let own = self.uses.entry(entry.holder).or_default();
        own.remove(&entry.last_use);
        self.use_count += 1;
        entry.last_use = self.use_count;
        own.insert(entry.last_use, *key);
        Some(&mut entry.value)
    }

    /// Adds an entry, or replaces the one with this key.
    pub fn insert(&mut self, holder: Holder, key: K, value: V) {
        if self.remove(&key).is_none() && self.entries.len() >= self.capacity {
            let largest = self.uses.iter().max_by_key(|(other, own)| (own.len(), **other == holder));
            if let Some(oldest) = largest.and_then(|(_, own)| own.values().next().copied()) {
                self.remove(&oldest);
            }
        }
        self.use_count += 1;
        self.uses.entry(holder).or_default().insert(self.use_count, key);
        self.entries.insert(key, Entry { holder, last_use: self.use_count, value });
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let Entry { holder, last_use, value } = self.entries.remove(key)?;
        let own = self.uses.entry(holder).or_default();
        own.remove(&last_use);
        if own.is_empty() {
            self.uses.remove(&holder);
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::{FairCache, Holder};

    #[test]
    fn the_largest_holder_loses_what_it_has_not_used_for_the_longest_time() {
        let mut cache = FairCache::new(4);
        cache.insert(Holder::Tenant(1), 0, ());
        for key in 1..100 {
            cache.insert(Holder::Tenant(2), key, ());
            assert!(cache.get_mut(&1).is_some());
        }
        assert_eq!(Vec::from_iter(cache.entries.keys().copied()), [0, 1, 98, 99]);
        (100..200).for_each(|key| cache.insert(Holder::Tenant(1), key, ()));
        assert_eq!(Vec::from_iter(cache.entries.keys().copied()), [1, 99, 198, 199]);
        [1, 99, 198, 199].iter().for_each(|key| cache.remove(key).expect("it is there"));
        assert!(cache.uses.is_empty());
    }
}
