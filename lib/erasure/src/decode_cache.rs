//! The matrices of recent reconstructions.
//!
//! A lost disk makes the same shards missing in thousands of chunks, so the inversion is worth
//! keeping. The cache changes how long a reconstruction takes, never what it gives.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lru::LruCache;

use crate::kernel::Plan;

/// Which shards are read and which are made: sets of shard indexes as bit masks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Erasure {
    /// The shards that the reconstruction reads.
    pub used: u32,
    /// The shards that the reconstruction computes.
    pub missing: u32,
}

/// A least-recently-used cache of plans, shared between threads.
#[derive(Debug)]
pub struct DecodeCache {
    plans: Mutex<LruCache<Erasure, Arc<Plan>>>,
}

impl DecodeCache {
    /// An empty cache of at most `entries_max` plans (at least one).
    pub fn new(entries_max: usize) -> DecodeCache {
        let capacity = NonZeroUsize::new(entries_max).unwrap_or(NonZeroUsize::MIN);
        DecodeCache { plans: Mutex::new(LruCache::new(capacity)) }
    }

    /// The plan for `erasure`, made by `make` if it is not kept.
    pub fn get_or_make(&self, erasure: Erasure, make: impl FnOnce() -> Plan) -> Arc<Plan> {
        if let Some(plan) = self.plans().get(&erasure).cloned() {
            return plan;
        }
        // Made outside the lock: two threads may both make it, which wastes a few microseconds.
        let plan = Arc::new(make());
        self.plans().put(erasure, plan.clone());
        plan
    }

    fn plans(&self) -> MutexGuard<'_, LruCache<Erasure, Arc<Plan>>> {
        self.plans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{DecodeCache, Erasure};
    use crate::kernel::Plan;
    use crate::matrix::Matrix;

    #[test]
    fn the_plan_unused_for_longest_is_forgotten_first() {
        let cache = DecodeCache::new(2);
        let made = |missing: u32| {
            let mut made = false;
            cache.get_or_make(Erasure { used: 1, missing }, || {
                made = true;
                Plan::new(&Matrix::from_cells(1, 1, |_, _| 1))
            });
            made
        };
        assert!(made(1));
        assert!(made(2));
        assert!(!made(1));
        assert!(made(3), "2 is forgotten now");
        assert!(!made(1));
        assert!(made(2));
    }
}
