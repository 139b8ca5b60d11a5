//! Stored counters, such as the live bytes of a chunk or the legal holds in a bucket.
//!
//! A counter that would fall below zero, or rise beyond its type, shows a bug or a damaged row. A panic would stop every replica at the
//! same log entry, and a wrapped value would block deletions for good. So the counter stays at its bound, and the cluster's row records
//! it for a finding. `cargo xtask tidy` refuses code that changes a counter in another way.
//!
//! Numbers that only rise by one, such as epochs and generations, are no counters in this sense.

use std::cell::Cell;

use proto::bucket::Usage;
use proto::counter::{Direction, StoredCounter};
use proto::remote::tiering::Amount;

/// The counters of the command that is being applied.
#[derive(Default)]
pub(crate) struct Counters {
    feature_level: u64,
    saturated: Cell<Option<StoredCounter>>,
}

impl Counters {
    pub fn at_level(feature_level: u64) -> Counters {
        Counters { feature_level, saturated: Cell::new(None) }
    }

    /// Returns `value + amount`, or the largest value of the counter.
    pub fn raised(&self, counter: StoredCounter, value: u64, amount: u64) -> u64 {
        self.checked(counter, Direction::Up, value, amount)
    }

    /// Returns `value - amount`, or zero.
    pub fn lowered(&self, counter: StoredCounter, value: u64, amount: u64) -> u64 {
        self.checked(counter, Direction::Down, value, amount)
    }

    /// Returns a sum after one of its parts has changed from `before` to `after`.
    pub fn replaced(&self, counter: StoredCounter, sum: u64, before: u64, after: u64) -> u64 {
        self.lowered(counter, self.raised(counter, sum, after), before)
    }

    /// Does [`Counters::replaced`] for each of the four counters of a usage.
    pub fn replaced_usage(&self, counter: StoredCounter, sum: Usage, before: Usage, after: Usage) -> Usage {
        let replaced = |of: fn(Usage) -> u64| self.replaced(counter, of(sum), of(before), of(after));
        Usage {
            bytes: replaced(|usage| usage.bytes),
            objects: replaced(|usage| usage.objects),
            old_versions: replaced(|usage| usage.old_versions),
            delete_markers: replaced(|usage| usage.delete_markers),
        }
    }

    /// Counts one more blob of cold data, which has `len_bytes`.
    pub fn add_blob(&self, amount: &mut Amount, len_bytes: u64) {
        amount.count = self.raised(StoredCounter::ColdData, amount.count, 1);
        amount.bytes = self.raised(StoredCounter::ColdData, amount.bytes, len_bytes);
    }

    /// Takes back what [`Counters::add_blob`] has counted.
    pub fn remove_blob(&self, amount: &mut Amount, len_bytes: u64) {
        amount.count = self.lowered(StoredCounter::ColdData, amount.count, 1);
        amount.bytes = self.lowered(StoredCounter::ColdData, amount.bytes, len_bytes);
    }

    /// The last counter that has saturated, if the feature level lets the cluster's row record it.
    pub fn saturated(&self) -> Option<StoredCounter> {
        self.saturated.get()
    }

    /// All replicas must store the same values, so a counter behaves as in earlier releases until their upgrade is finalized.
    pub fn checked(&self, counter: StoredCounter, direction: Direction, value: u64, amount: u64) -> u64 {
        let result = counter.step(direction, value, amount, self.feature_level);
        if result.is_reported {
            self.saturated.set(Some(counter));
        }
        result.value
    }
}
