//! A state that fails once too many rows were read from it, so that a long read can be repeated off the reactor.

use std::cell::Cell;

use super::{FrozenState, StoreFault, Visit};

struct LimitedState<'a> {
    state: &'a dyn FrozenState,
    /// `None` once the limit is exceeded.
    rows_left: Cell<Option<usize>>,
}

/// The result of `read`, or `None` if it needs more than `rows_max` rows. The start of a scan counts as one.
pub(super) fn within<T>(
    rows_max: usize,
    state: &dyn FrozenState,
    read: impl FnOnce(&dyn FrozenState) -> T,
) -> Option<T> {
    let limited = LimitedState { state, rows_left: Cell::new(Some(rows_max)) };
    let found = read(&limited);
    limited.rows_left.get().map(|_| found)
}

impl LimitedState<'_> {
    fn count(&self, rows: usize) -> Result<(), StoreFault> {
        self.rows_left.update(|left| left?.checked_sub(rows));
        self.rows_left.get().map(drop).ok_or_else(|| StoreFault("too many rows for the reactor".into()))
    }
}

impl FrozenState for LimitedState<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.count(1).and_then(|()| self.state.get(key))
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        self.count(1)?;
        self.state.scan(start, end, &mut |key, value| self.count(1).is_ok() && visit(key, value))?;
        self.count(0)
    }
}
