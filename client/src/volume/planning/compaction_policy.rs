//! Which chunk is worth compacting, and how long writers wait when compaction is behind. No IO, no clock.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;

/// Delay of a write when the volume exceeds its space allowance by one chunk. It scales with the square of the excess.
const SLOWED: Duration = Duration::from_millis(10);
/// The write size for which that delay holds. A smaller write waits proportionally less, and no longer than its usual
/// latency.
const SLOWED_LEN: u64 = 64 << 10;
/// Excess, in chunks, above which small writes wait longer than that; otherwise they could fill any disk.
const FAR_BEHIND: f64 = 16.0;
/// The longest wait of a write.
const SLOWED_MAX: Duration = Duration::from_millis(500);
/// Writers are throttled only while compaction makes progress, that is, if it emptied a chunk this recently.
const PROGRESS_WINDOW: Duration = Duration::from_secs(2);
/// For how long the disks count as full after they were found so.
const NO_ROOM_WINDOW: Duration = Duration::from_secs(30);
/// For how long a compressed chunk is left alone whose compaction would take room.
const POSTPONED_FOR: Duration = Duration::from_secs(300);
/// So many chunks that have taken compressed data are remembered. The rows of older ones say so themselves.
const EXPANDED_MAX: usize = 16;

/// What [`crate::volume::maintenance::compaction`] remembers between its rounds.
pub(crate) struct CompactionPolicy {
    chunk_len: u64,
    /// (revision, order): as of that revision, snapshots may need the chunks below that order.
    kept: Cell<Option<(u64, u64)>>,
    /// Bytes above the space allowance when compaction last made progress, and when that was.
    debt: Cell<(u64, Instant)>,
    /// Average latency of a small write.
    small_write: Cell<Duration>,
    /// Chunks known to be striped; they stay so.
    striped: RefCell<BTreeSet<u64>>,
    /// When the disks last had no room for moves that free nothing.
    no_room: Cell<Option<Instant>>,
    /// Since when the leader has admitted no compaction, and when it last refused one.
    refused: Cell<Option<(Instant, Instant)>>,
    /// The last chunks that were reported for having taken compressed data.
    expanded: RefCell<BTreeSet<u64>>,
    /// For compressed chunks: the live bytes from which on they are not worth emptying.
    dense_from: RefCell<BTreeMap<u64, u64>>,
    /// Until when chunks are left alone.
    postponed: RefCell<BTreeMap<u64, Instant>>,
}

impl CompactionPolicy {
    pub(crate) fn new(chunk_len: u64, now: Instant) -> CompactionPolicy {
        CompactionPolicy {
            chunk_len,
            kept: Cell::new(None),
            debt: Cell::new((0, now)),
            small_write: Cell::default(),
            striped: RefCell::default(),
            no_room: Cell::new(None),
            refused: Cell::default(),
            expanded: RefCell::default(),
            dense_from: RefCell::default(),
            postponed: RefCell::default(),
        }
    }

    pub(crate) fn is_expanded(&self, chunk: u64) -> bool {
        self.expanded.borrow().contains(&chunk)
    }

    pub(crate) fn note_expanded(&self, chunk: u64) {
        let mut expanded = self.expanded.borrow_mut();
        if expanded.len() == EXPANDED_MAX {
            expanded.pop_first();
        }
        expanded.insert(chunk);
    }

    /// Records the logical length of a compressed chunk. The padding that a copy would have again does not count as dead.
    pub(crate) fn note_compressed(&self, chunk: u64, len: u64, stripe: u64) {
        let dead_max = (len / 8).max(2 * stripe).max(self.chunk_len / 64);
        self.dense_from.borrow_mut().insert(chunk, len.saturating_sub(dead_max));
    }

    /// Whether a compressed chunk has too little dead data to be emptied.
    pub(crate) fn is_dense(&self, chunk: u64, live_bytes: u64) -> bool {
        self.dense_from.borrow().get(&chunk).is_some_and(|from| live_bytes >= *from)
    }

    pub(crate) fn postpone(&self, chunk: u64, now: Instant) {
        let mut postponed = self.postponed.borrow_mut();
        postponed.retain(|_, until| now < *until);
        postponed.insert(chunk, now + POSTPONED_FOR);
    }

    pub(crate) fn is_postponed(&self, chunk: u64, now: Instant) -> bool {
        self.postponed.borrow().get(&chunk).is_some_and(|until| now < *until)
    }

    pub(crate) fn lacks_room(&self, now: Instant) -> bool {
        self.no_room.get().is_some_and(|found| now.saturating_since(found) < NO_ROOM_WINDOW)
    }

    pub(crate) fn note_admission(&self, is_admitted: bool, now: Instant) {
        let since = self.refused.get().map_or(now, |(since, _)| since);
        self.refused.set((!is_admitted).then_some((since, now)));
    }

    /// Whether the leader has just refused a compaction, and has not done so for long.
    pub(crate) fn awaits_admission(&self, now: Instant) -> bool {
        self.refused.get().is_some_and(|(since, last)| now < since + NO_ROOM_WINDOW && now < last + PROGRESS_WINDOW)
    }

    /// Whether the refusals have only just begun. The room that the last compaction has freed may not be known yet.
    pub(crate) fn is_newly_refused(&self, now: Instant) -> bool {
        self.refused.get().is_some_and(|(since, _)| now < since + PROGRESS_WINDOW)
    }

    pub(crate) fn note_no_room(&self, now: Instant) {
        self.no_room.set(Some(now));
    }

    /// The order below which snapshots may need chunks, if it is known for this revision of the volume's row.
    /// Revision 0 means that the row has not been seen yet.
    pub(crate) fn kept_below(&self, revision: u64) -> Option<u64> {
        let (known, order) = self.kept.get()?;
        (known == revision && revision != 0).then_some(order)
    }

    pub(crate) fn note_kept_below(&self, revision: u64, order: u64) {
        self.kept.set(Some((revision, order)));
    }

    pub(crate) fn is_striped(&self, chunk: u64) -> bool {
        self.striped.borrow().contains(&chunk)
    }

    pub(crate) fn note_striped(&self, chunk: u64) {
        self.striped.borrow_mut().insert(chunk);
    }

    /// Records that a chunk was emptied while the volume held `debt` bytes above its allowance.
    pub(crate) fn note_progress(&self, debt: u64, now: Instant) {
        self.debt.set((debt, now));
    }

    /// How long a write of `len` bytes waits for compaction to catch up.
    pub(crate) fn write_delay(&self, len: u64, now: Instant) -> Duration {
        let (debt, noted) = self.debt.get();
        if debt == 0 || now.saturating_since(noted) > PROGRESS_WINDOW {
            return Duration::ZERO;
        }
        share_of_wait(debt as f64 / self.chunk_len as f64, len, self.small_write.get())
    }

    /// Updates the average latency of small writes.
    pub(crate) fn note_write(&self, len: u64, took: Duration) {
        if len < SLOWED_LEN {
            let known = self.small_write.get();
            self.small_write.set(if known.is_zero() { took } else { (known * 7 + took) / 8 });
        }
    }
}

/// The delay of a write of `len` bytes when the allowance is exceeded by `chunks`. `small_write` is the usual latency
/// of a small write.
fn share_of_wait(chunks: f64, len: u64, small_write: Duration) -> Duration {
    let share = len as f64 / SLOWED_LEN as f64;
    let wait = SLOWED.mul_f64((chunks * chunks * share).min(1000.0)).min(SLOWED_MAX);
    if len < SLOWED_LEN { wait.min(small_write.mul_f64((chunks / FAR_BEHIND).max(1.0))) } else { wait }
}

/// The allowance for dead data, relative to live data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Waste {
    /// As much dead data as live data. This applies to copies with active writers, where moving data costs as much as
    /// writing it and is therefore done seldom.
    Copies,
    /// An eighth of the live data. This applies to copies of an idle volume, so that trimmed space is returned, and to
    /// all volumes while the pool is short of room.
    Idle,
    /// Half of the live data. This applies to chunks that snapshots may need, because data copied out of them is stored
    /// twice until the snapshots are deleted.
    Kept,
    /// For erasure-coded chunks: a fifth of the live data, minus the space that the journal takes before it is
    /// converted to stripes.
    Stripes,
}

/// The chunk with the least live data and the bytes above the allowance; `None` if there is no excess or that chunk is
/// too full to be worth moving.
pub(crate) fn least_alive(full: Vec<(u64, u64)>, chunk_len: u64, waste: Waste) -> Option<(u64, u64)> {
    let over = over(&full, chunk_len, waste);
    let live_max = match waste {
        Waste::Copies | Waste::Kept => chunk_len / 2,
        Waste::Idle | Waste::Stripes => chunk_len - chunk_len / 8,
    };
    let (live, chunk) = full.into_iter().min()?;
    (over > 0 && live < live_max).then_some((chunk, over))
}

/// Bytes above the allowance, given (live bytes, chunk) of the full chunks.
fn over(full: &[(u64, u64)], chunk_len: u64, waste: Waste) -> u64 {
    let alive: u64 = full.iter().map(|(live, _)| live).sum();
    let held = full.len() as u64 * chunk_len;
    let spare = match waste {
        Waste::Copies => alive,
        Waste::Kept => (alive / 2).max(chunk_len),
        Waste::Idle => (alive / 8).max(chunk_len),
        Waste::Stripes => (alive / 5).saturating_sub(2 * chunk_len).max(alive / 10).max(chunk_len),
    };
    held.saturating_sub(alive + spare)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{CompactionPolicy, Instant, SLOWED, SLOWED_MAX, Waste, least_alive, over, share_of_wait};

    const CHUNK: u64 = 63 << 20;

    #[test]
    fn a_write_waits_for_its_share_and_a_small_one_no_longer_than_the_disk_takes() {
        let disk = Duration::from_micros(250);
        let wait = |chunks: f64, len: u64| share_of_wait(chunks, len, disk);
        assert_eq!(wait(1.0, 64 << 10), SLOWED);
        assert_eq!(wait(1.0, 1 << 20), SLOWED * 16);
        assert_eq!(wait(8.0, 1 << 20), SLOWED_MAX);
        assert_eq!(wait(0.5, 4 << 10), SLOWED / 64);
        assert_eq!(wait(8.0, 4 << 10), disk);
        assert_eq!(wait(32.0, 4 << 10), disk * 2, "it must not fill the disk either");
        assert_eq!(share_of_wait(1.0, 4 << 10, Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn stripes_hold_a_fifth_beside_what_is_alive_and_copies_as_much_again() {
        let chunks = |count: u64, tenths: u64| (0..count).map(|at| (CHUNK * tenths / 10, at)).collect::<Vec<_>>();
        assert_eq!(over(&chunks(100, 10), CHUNK, Waste::Stripes), 0, "nothing is dead");
        assert_eq!(over(&chunks(100, 9), CHUNK, Waste::Stripes), 0);
        assert!(over(&chunks(100, 7), CHUNK, Waste::Stripes) > 10 * CHUNK);
        assert_eq!(over(&chunks(100, 5), CHUNK, Waste::Copies), 0);
        assert!(over(&chunks(100, 4), CHUNK, Waste::Copies) > 0);
        assert_eq!(over(&chunks(1, 1), CHUNK, Waste::Stripes), 0, "one chunk is not worth it");
        assert!(over(&chunks(100, 5), CHUNK, Waste::Idle) > 40 * CHUNK, "half was trimmed, here and there");
        assert!(least_alive(chunks(100, 4), CHUNK, Waste::Copies).is_some_and(|(chunk, _)| chunk == 0));
        assert_eq!(least_alive(chunks(100, 6), CHUNK, Waste::Copies), None);
        assert_eq!(least_alive(chunks(100, 6), CHUNK, Waste::Kept), None, "it would be there twice");
        let some_dead: Vec<_> = chunks(50, 10).into_iter().chain(chunks(50, 2)).collect();
        assert!(least_alive(some_dead, CHUNK, Waste::Kept).is_some());
        assert_eq!(over(&chunks(100, 9), CHUNK, Waste::Idle) + over(&chunks(1, 1), CHUNK, Waste::Idle), 0);
    }

    #[test]
    fn a_short_compressed_chunk_is_emptied_only_for_its_dead_data() {
        let policy = CompactionPolicy::new(CHUNK, Instant(0));
        policy.note_compressed(7, 20 << 20, 256 << 10);
        assert_eq!([19, 17].map(|mib| policy.is_dense(7, mib << 20)), [true, false]);
        assert!(!policy.is_dense(8, CHUNK), "plain chunks are merged");
    }
}
