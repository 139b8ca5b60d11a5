//! Caches of buckets and access keys. An entry is good for a few seconds, or until this process changes any of them.
//!
//! Each reactor has its own entries. A shared count of changes lets a client see its change on every connection.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use platform::clock::{Clock, Instant};
use platform::shared::Shared;

/// Counts the changes that the reactors of a process have made to buckets, keys and accounts.
#[derive(Clone, Default)]
pub(crate) struct ChangeCount(Shared<u64>);

impl ChangeCount {
    pub(crate) fn get(&self) -> u64 {
        self.0.get()
    }

    /// Invalidates all cache entries. Call it after a command, whatever its outcome, and before the client is answered.
    pub(crate) fn raise(&self) {
        *self.0.lock() += 1;
    }
}

/// Taken before a lookup asks the leader, so that a change during the query outdates its answer.
#[derive(Clone, Copy)]
pub(crate) struct LookupStamp {
    at: Instant,
    changes: u64,
}

/// Values by name.
pub(crate) struct LookupCache<T> {
    entries: RefCell<LruCache<String, (LookupStamp, T)>>,
    lifetime: Duration,
    clock: Clock,
    changes: ChangeCount,
}

impl<T: Clone> LookupCache<T> {
    pub fn new(capacity: NonZeroUsize, lifetime: Duration, clock: &Clock, changes: &ChangeCount) -> LookupCache<T> {
        LookupCache {
            entries: RefCell::new(LruCache::new(capacity)),
            lifetime,
            clock: clock.clone(),
            changes: changes.clone(),
        }
    }

    pub fn stamp(&self) -> LookupStamp {
        LookupStamp { at: self.clock.now(), changes: self.changes.get() }
    }

    /// Looks at an entry that is still good.
    pub fn fresh<R>(&self, name: &str, look: impl FnOnce(&T) -> R) -> Option<R> {
        let now = self.stamp();
        let mut entries = self.entries.borrow_mut();
        let (stamp, value) = entries.get(name)?;
        (stamp.changes == now.changes && now.at.saturating_since(stamp.at) < self.lifetime).then(|| look(value))
    }

    /// Looks at an entry however old it is.
    pub fn last_seen<R>(&self, name: &str, look: impl FnOnce(&T) -> R) -> Option<R> {
        self.entries.borrow().peek(name).map(|(_, value)| look(value))
    }

    pub fn put(&self, name: &str, stamp: LookupStamp, value: &T) {
        self.entries.borrow_mut().put(name.to_owned(), (stamp, value.clone()));
    }

    pub fn forget(&self, name: &str) {
        self.entries.borrow_mut().pop(name);
    }
}
