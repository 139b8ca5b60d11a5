//! Decides whether the reactor looks for an object's rows in RocksDB's cache before it hands the lookup to another thread.
//!
//! A miss costs the reactor nearly as much as a hit. Among many more objects than the cache holds, almost all lookups miss.

use std::cell::Cell;

/// After so many misses in a row, the cache is no longer tried for every lookup.
const STREAK_MAX: u64 = 16;
/// After a streak of misses, only one lookup in this many tries the cache, to notice when it helps again.
const PROBE_INTERVAL: u64 = 8;

/// Counts the lookups of objects that have left the reactor since the cache last answered one.
#[derive(Default)]
pub(super) struct MissStreak {
    length: Cell<u64>,
    /// The present lookup needs a row of an object from RocksDB. Other lookups do not count.
    has_asked: Cell<bool>,
}

impl MissStreak {
    /// Whether the present lookup should try the cache for a row of an object.
    pub(super) fn ask_to_try(&self) -> bool {
        self.has_asked.set(true);
        self.length.get() < STREAK_MAX || self.length.get().is_multiple_of(PROBE_INTERVAL)
    }

    /// A lookup that did not try the cache counts as a miss.
    pub(super) fn end_lookup(&self, is_hit: bool) {
        if self.has_asked.take() {
            self.length.update(|length| if is_hit { 0 } else { length + 1 });
        }
    }
}

#[cfg(test)]
mod tests {

    use proto::keys::{self, table};

    use super::{PROBE_INTERVAL, STREAK_MAX};
    use crate::store::rocks::RocksStore;
    use crate::store::{FrozenState, StateStore};

    #[test]
    fn after_many_misses_objects_leave_the_reactor_untried_until_a_probe_hits() {
        let dir = std::env::temp_dir().join(format!("bixi-misses-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let store = StateStore::on_disk(RocksStore::open(&path).expect("open"));
            let key = |number: u64| [&[table::OBJECT][..], &number.to_be_bytes()].concat();
            // Each row fills a block.
            let value = |number: u64| vec![number as u8; 5000];
            store.write(&(0..100).map(|at| (key(at), Some(value(at)))).collect()).expect("write");
            store.flush(&platform).await.expect("flush");
            store.get(&keys::sealing()).expect("get");
            let reactor = std::thread::current().id();
            let is_read_on_reactor = async |number: u64| {
                let get = move |state: &dyn FrozenState| Ok((state.get(&key(number))?, std::thread::current().id()));
                let (found, thread) = store.look_up(&platform, get).await.expect("get");
                assert_eq!(found, Some(value(number)));
                assert!(store.read_cached(|state| state.get(&keys::sealing())).is_some(), "others read on");
                thread == reactor
            };
            for number in 0..=STREAK_MAX {
                assert!(!is_read_on_reactor(number).await);
            }
            for number in 0..=STREAK_MAX {
                assert_eq!(is_read_on_reactor(number).await, number >= PROBE_INTERVAL - 1, "row {number} is cached");
            }
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
