//! Chunks that seemed to need a job that is not urgent. An entry is a hint: the job is planned when it is leased.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The limit on queued chunks for each kind of job. Chunks that do not fit are found again by a later scan.
const CHUNKS_MAX: usize = 16_384;

/// Chunks by the reason of their job.
#[derive(Default)]
pub(crate) struct Backlog(RefCell<BTreeMap<u32, Waiting>>);

#[derive(Default)]
struct Waiting {
    chunks: BTreeSet<u64>,
    /// Where the next turn through the later chunks begins.
    turn: u64,
}

impl Backlog {
    pub(crate) fn push(&self, reason: u32, chunk: u64) {
        let mut all = self.0.borrow_mut();
        let chunks = &mut all.entry(reason).or_default().chunks;
        if chunks.len() < CHUNKS_MAX {
            chunks.insert(chunk);
        }
    }

    /// Returns the first `count` chunks of the queue, plus as many from further back, taken round-robin. The head of
    /// the queue fills up with chunks that wait for the busiest disks, so other disks would otherwise sit idle.
    pub(crate) fn next(&self, reason: u32, count: usize) -> Vec<u64> {
        let mut all = self.0.borrow_mut();
        let Waiting { chunks, turn } = all.entry(reason).or_default();
        let first: Vec<u64> = chunks.iter().copied().take(count).collect();
        let from = first.last().map_or(0, |last| last + 1).max(*turn);
        let later: Vec<u64> = chunks.range(from..).copied().take(count).collect();
        *turn = later.get(count - 1).map_or(0, |last| last + 1);
        [first, later].concat()
    }

    pub(crate) fn remove(&self, reason: u32, chunk: u64) {
        self.0.borrow_mut().entry(reason).or_default().chunks.remove(&chunk);
    }
}
