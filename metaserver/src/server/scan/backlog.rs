//! Chunks that seemed to need a job that is not urgent. An entry is a hint: the job is planned when it is leased.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proto::members::why;
use proto::rows::ChunkRow;

/// The limit on queued chunks for each kind of job. Chunks that do not fit are found again by a later scan.
const CHUNKS_MAX: usize = 16_384;

/// Chunks by the reason of their job.
#[derive(Default)]
pub(crate) struct Backlog(RefCell<BTreeMap<u32, Waiting>>);

/// A place in a queue. Compactions go by the share of live bytes, the emptiest first, and other jobs by the chunk's number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Queued {
    live_thousandths: u64,
    chunk: u64,
}

impl Queued {
    pub(crate) fn new(reason: u32, chunk: u64, row: &ChunkRow) -> Queued {
        let live = if reason == why::COMPACT { row.live_bytes.saturating_mul(1000) } else { 0 };
        Queued { live_thousandths: live / row.logical_len().max(1), chunk }
    }
}

#[derive(Default)]
struct Waiting {
    queue: BTreeSet<Queued>,
    places: BTreeMap<u64, Queued>,
    /// The next turn through the later chunks begins behind this one.
    turn: Option<Queued>,
}

impl Backlog {
    pub(crate) fn push(&self, reason: u32, queued: Queued) {
        self.remove(reason, queued.chunk);
        let mut all = self.0.borrow_mut();
        let Waiting { queue, places, .. } = all.entry(reason).or_default();
        queue.insert(queued);
        places.insert(queued.chunk, queued);
        if queue.len() > CHUNKS_MAX
            && let Some(last) = queue.pop_last()
        {
            places.remove(&last.chunk);
        }
    }

    /// Returns the first `count` chunks of the queue, plus as many from further back, taken round-robin. The head of
    /// the queue fills up with chunks that wait for the busiest disks, so other disks would otherwise sit idle.
    pub(crate) fn next(&self, reason: u32, count: usize) -> Vec<u64> {
        let mut all = self.0.borrow_mut();
        let Waiting { queue, turn, .. } = all.entry(reason).or_default();
        let first: Vec<Queued> = queue.iter().copied().take(count).collect();
        let after = first.last().copied().max(*turn).map_or(Bound::Unbounded, Bound::Excluded);
        let later: Vec<Queued> = queue.range((after, Bound::Unbounded)).copied().take(count).collect();
        *turn = later.get(count - 1).copied();
        first.iter().chain(&later).map(|queued| queued.chunk).collect()
    }

    pub(crate) fn remove(&self, reason: u32, chunk: u64) {
        let mut all = self.0.borrow_mut();
        let Waiting { queue, places, .. } = all.entry(reason).or_default();
        places.remove(&chunk).inspect(|queued| _ = queue.remove(queued));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_emptiest_chunks_are_compacted_first_and_stay_when_the_queue_overflows() {
        let backlog = Backlog::default();
        let push = |chunk, live_bytes| {
            let row = ChunkRow { sealed_len: 1000, live_bytes, ..ChunkRow::default() };
            backlog.push(why::COMPACT, Queued::new(why::COMPACT, chunk, &row));
        };
        (0..CHUNKS_MAX as u64).for_each(|chunk| push(chunk, 400));
        [(90_000, 300), (7, 200), (90_000, 100)].into_iter().for_each(|(chunk, live_bytes)| push(chunk, live_bytes));
        assert_eq!(backlog.next(why::COMPACT, 2), [90_000, 7, 0, 1]);
        assert_eq!(backlog.next(why::COMPACT, 2), [90_000, 7, 2, 3]);
    }
}
