//! The bytes that a move has found in no shard. Its new shards get holes there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use types::range_set::RangeSet;

#[derive(Default)]
pub(super) struct Holes {
    /// The shard bytes of each index in the chunk's current layout.
    by_index: RefCell<BTreeMap<u32, RangeSet>>,
    stored: RefCell<RangeSet>,
}

impl Holes {
    pub(super) fn add_to_shard(&self, index: u32, range: Range<u64>) {
        self.by_index.borrow_mut().entry(index).or_default().insert(range);
    }

    pub(super) fn add_stored(&self, ranges: impl IntoIterator<Item = Range<u64>>) {
        self.stored.borrow_mut().extend(ranges);
    }

    pub(super) fn of_shard(&self, index: u32) -> RangeSet {
        self.by_index.borrow().get(&index).cloned().unwrap_or_default()
    }

    /// Among the chunk's stored bytes, which are also those of each copy.
    pub(super) fn stored(&self) -> RangeSet {
        self.stored.borrow().clone()
    }
}
