//! The index pages that [`crate::volume::maintenance::defrag`] has yet to examine. No IO, no clock.
//!
//! Moves never add a page, so defragmentation ends after one pass.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use proto::disk::journal::{Entry, EntryKind};

use crate::volume::index::{Index, PAGE_SPAN};

#[derive(Default)]
pub(crate) struct DefragQueue {
    pages: RefCell<BTreeSet<u64>>,
    /// The order below which chunks were last skipped because snapshots may need them.
    kept_below: Cell<u64>,
}

impl DefragQueue {
    /// Adds the pages that a client has written to.
    pub(crate) fn note_applied(&self, entries: &[Entry]) {
        let mut pages = self.pages.borrow_mut();
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Write) {
            pages.extend(entry.start / PAGE_SPAN..(entry.start + u64::from(entry.len)).div_ceil(PAGE_SPAN));
        }
    }

    /// Adds all pages if deleting a snapshot has made more data movable.
    pub(crate) fn note_kept_below(&self, order: u64, index: &Index) {
        if order < self.kept_below.replace(order) {
            self.add(index.page_numbers());
        }
    }

    pub(crate) fn add(&self, pages: impl IntoIterator<Item = u64>) {
        self.pages.borrow_mut().extend(pages);
    }

    /// Takes the page with the lowest address.
    pub(crate) fn pop(&self) -> Option<u64> {
        self.pages.borrow_mut().pop_first()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pages.borrow().is_empty()
    }

    /// Whether at least `count` of the pages satisfy `test`.
    pub(crate) fn has(&self, count: usize, test: impl Fn(u64) -> bool) -> bool {
        self.pages.borrow().iter().filter(|page| test(**page)).take(count).count() == count
    }
}
