//! Chunks that seemed to need a job that is not urgent. An entry is a hint: the job is planned when it is leased.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Chunks for each reason. The scan finds again what has no room here.
const CHUNKS_MAX: usize = 16_384;

/// Chunks by the reason of their job.
#[derive(Default)]
pub(crate) struct Backlog(RefCell<BTreeMap<u32, BTreeSet<u64>>>);

impl Backlog {
    pub(crate) fn push(&self, reason: u32, chunk: u64) {
        let mut all = self.0.borrow_mut();
        let chunks = all.entry(reason).or_default();
        if chunks.len() < CHUNKS_MAX {
            chunks.insert(chunk);
        }
    }

    pub(crate) fn first(&self, reason: u32, most: usize) -> Vec<u64> {
        self.0.borrow().get(&reason).into_iter().flatten().copied().take(most).collect()
    }

    pub(crate) fn remove(&self, reason: u32, chunk: u64) {
        self.0.borrow_mut().entry(reason).or_default().remove(&chunk);
    }
}
