//! A memory budget: payload bytes that a process holds for requests in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the bytes of all reactors; cheap to clone.
#[derive(Clone)]
pub struct Budget {
    used: Arc<AtomicUsize>,
    max: usize,
}

/// Bytes taken from a budget; given back on drop.
pub struct Share {
    used: Arc<AtomicUsize>,
    bytes: usize,
}

impl Budget {
    /// A budget of `max` bytes.
    pub fn new(max: usize) -> Budget {
        Budget { used: Arc::default(), max }
    }

    /// Takes `bytes` if they fit.
    #[allow(deprecated, reason = "the older Rust that deploy/cross-arm64.sh may install lacks `try_update`")]
    pub fn take(&self, bytes: usize) -> Option<Share> {
        let fitting = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.max);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fitting).ok()?;
        Some(Share { used: Arc::clone(&self.used), bytes })
    }

    /// Bytes in use.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    #[test]
    fn bytes_beyond_the_budget_are_refused_until_given_back() {
        let budget = Budget::new(10);
        let share = budget.take(8).expect("fits");
        assert!(budget.take(3).is_none());
        drop(share);
        assert!(budget.take(10).is_some());
    }
}
