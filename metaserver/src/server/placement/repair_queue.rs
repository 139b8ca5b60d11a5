//! Which chunk is repaired next: the one with the fewest good shards to spare.
//!
//! The queue is refilled from a walk over the chunks with missing shards when it is old or invalidated. It holds a bounded
//! number of chunks of each urgency, and counts the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::rows::{ChunkRow, ChunkState};

use super::moves::missing_indexes;

/// The queue is rebuilt after this long.
const AGE: Duration = Duration::from_secs(10);
/// The most chunks of one urgency that a refill queues.
const QUEUED_MAX: usize = 16_384;
/// The shortest and longest back-off after a failed repair.
const BACKOFF_MIN: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The pause of a repair that waits for room which is being freed, and how many chunks may be backing off beside it.
const ROOM_PAUSE: Duration = Duration::from_millis(400);
const ROOM_WAITERS_MAX: usize = 256;
/// Over how long the speed of repairs is measured.
const SPEED_OVER: Duration = Duration::from_secs(60);

/// A chunk's place in the order of repairs: good shards to spare (negative: fewer than a read needs), and the chunk.
pub(crate) type QueueKey = (i64, u64);

/// Chunks to repair, most urgent first. Kept in memory only.
#[derive(Default)]
pub(crate) struct RepairQueue {
    order: BTreeSet<QueueKey>,
    /// When the last refill began.
    made: Option<Instant>,
    /// Chunks that were queued since then, which that refill may have missed.
    added: BTreeSet<QueueKey>,
    /// Chunks for which the last refill had no room.
    unqueued: u64,
    /// Where the next refill begins in each urgency. Chunks that cannot be repaired must not take all the room for ever.
    starts: BTreeMap<i64, u64>,
    /// Chunks whose repair failed or cannot be planned: until when they wait, and how long.
    backoff: BTreeMap<u64, (Instant, Duration)>,
    /// The bytes of new shards that were still to be written when the queue was last refilled.
    bytes_left: u64,
    done: Speed,
}

/// The next content of a [`RepairQueue`].
pub(crate) struct Refill {
    /// For each urgency, the chunks to queue. Each is stored as its distance from the chunk number at which this refill
    /// starts for that urgency.
    next: BTreeMap<i64, BTreeSet<u64>>,
    starts: BTreeMap<i64, u64>,
    queued_max: usize,
    unqueued: u64,
    bytes_left: u64,
}

impl Refill {
    pub(crate) fn add(&mut self, chunk: u64, row: &ChunkRow, live: impl Fn(u64) -> bool) {
        let lacking = missing_indexes(row).len() as u64;
        if let Some(pending) = row.pending_move.as_ref().filter(|_| lacking > 0) {
            // A repair in progress still counts.
            self.bytes_left += row.sealed_len * pending.shards.len() as u64;
        }
        // A chunk is also listed for a loss that matters, with all its shards.
        let Some(spare) = spare(row, live).filter(|_| lacking > 0 || row.loss.is_none()) else { return };
        self.bytes_left += row.sealed_len * lacking;
        let next = self.next.entry(spare).or_default();
        next.insert(chunk.wrapping_sub(self.starts.get(&spare).copied().unwrap_or(0)));
        if next.len() > self.queued_max {
            next.pop_last();
            self.unqueued += 1;
        }
    }
}

/// Recent moves: start, end, and bytes written.
#[derive(Default)]
pub(crate) struct Speed(Vec<(Instant, Instant, u64)>);

impl Speed {
    pub(crate) fn note(&mut self, bytes: u64, began: Instant, now: Instant) {
        self.0.retain(|(_, ended, _)| now.saturating_since(*ended) < SPEED_OVER);
        self.0.push((began, now, bytes));
    }

    /// Bytes a second over the last minute, or since the first of these moves began.
    pub(crate) fn bytes_per_s(&self, now: Instant) -> u64 {
        let recent = || self.0.iter().filter(|(_, ended, _)| now.saturating_since(*ended) < SPEED_OVER);
        let Some(first) = recent().map(|(began, ..)| *began).min() else { return 0 };
        let over = now.saturating_since(first).clamp(Duration::from_secs(1), SPEED_OVER);
        let bytes: u64 = recent().map(|(.., bytes)| bytes).sum();
        u64::try_from(u128::from(bytes) * 1000 / over.as_millis()).unwrap_or(u64::MAX)
    }
}

/// What `bixi status` shows about repairs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    pub chunks_left: u64,
    pub bytes_left: u64,
    pub bytes_per_s: u64,
    /// Seconds until all is done at this speed; 0 = nothing is left or nothing is known.
    pub eta_s: u64,
}

impl RepairQueue {
    /// Whether the queue must be rebuilt before it is used.
    pub(crate) fn is_old(&self, now: Instant) -> bool {
        self.made.is_none_or(|made| now.saturating_since(made) > AGE)
    }

    pub(crate) fn is_invalid(&self) -> bool {
        self.made.is_none()
    }

    /// Forces a rebuild before the next use.
    pub(crate) fn invalidate(&mut self) {
        self.made = None;
    }

    /// Starts a refill. The old content of the queue stays in use until `end_refill`.
    pub(crate) fn begin_refill(&mut self, now: Instant) -> Refill {
        self.made = Some(now);
        self.added.clear();
        self.backoff.retain(|_, (until, _)| now < *until + BACKOFF_MAX);
        Refill {
            next: BTreeMap::new(),
            starts: self.starts.clone(),
            queued_max: QUEUED_MAX,
            unqueued: 0,
            bytes_left: 0,
        }
    }

    pub(crate) fn end_refill(&mut self, refill: Refill) {
        (self.order, self.unqueued, self.bytes_left) = (self.added.clone(), refill.unqueued, refill.bytes_left);
        self.starts.clear();
        for (spare, distances) in refill.next {
            let start = refill.starts.get(&spare).copied().unwrap_or(0);
            self.order.extend(distances.iter().map(|distance| (spare, start.wrapping_add(*distance))));
            if let Some(last) = distances.last().filter(|_| distances.len() == refill.queued_max) {
                self.starts.insert(spare, start.wrapping_add(*last).wrapping_add(1));
            }
        }
    }

    /// Refills the queue with all of these chunks, however many they are.
    pub(crate) fn set_order<'a>(
        &mut self,
        lacking: impl Iterator<Item = (u64, &'a ChunkRow)>,
        live: impl Fn(u64) -> bool,
        now: Instant,
    ) {
        let mut refill = Refill { queued_max: usize::MAX, ..self.begin_refill(now) };
        lacking.for_each(|(chunk, row)| refill.add(chunk, row, &live));
        self.end_refill(refill);
    }

    /// Adds a chunk that has just lost a shard.
    pub(crate) fn add(&mut self, chunk: u64, row: &ChunkRow, live: impl Fn(u64) -> bool) {
        if let Some(spare) = spare(row, live)
            && self.order.insert((spare, chunk))
        {
            self.added.insert((spare, chunk));
            self.bytes_left += row.sealed_len * missing_indexes(row).len() as u64;
        }
    }

    /// Puts back a chunk whose repair was aborted. Its bytes are still counted in `bytes_left`.
    pub(crate) fn requeue(&mut self, chunk: u64, row: &ChunkRow, live: impl Fn(u64) -> bool) {
        if let Some(spare) = spare(row, live) {
            self.order.insert((spare, chunk));
            self.added.insert((spare, chunk));
        }
    }

    /// Up to `most` chunks that are not backing off: the most urgent one, and others that are as urgent.
    pub(crate) fn next(&self, most: usize, now: Instant) -> Vec<QueueKey> {
        let mut ready = self.order.iter().filter(|(_, chunk)| !self.is_backing_off(*chunk, now)).peekable();
        let Some(urgency) = ready.peek().map(|(spare, _)| *spare) else { return Vec::new() };
        ready.take_while(|(spare, _)| *spare == urgency).take(most).copied().collect()
    }

    /// Removes a chunk whose repair has started, is not needed, or is impossible for now.
    pub(crate) fn remove(&mut self, key: QueueKey) {
        self.order.remove(&key);
        self.added.remove(&key);
    }

    /// Removes and returns the most urgent chunk.
    pub(crate) fn take(&mut self, now: Instant) -> Option<u64> {
        let key = self.next(1, now).pop()?;
        self.remove(key);
        Some(key.1)
    }

    /// Whether an attempt on this chunk failed a moment ago.
    pub(crate) fn is_backing_off(&self, chunk: u64, now: Instant) -> bool {
        self.backoff.get(&chunk).is_some_and(|(until, _)| *until > now)
    }

    /// Ends a chunk's back-off after a successful move.
    pub(crate) fn clear_backoff(&mut self, chunk: u64) {
        self.backoff.remove(&chunk);
    }

    /// The repair priority of a chunk; the lowest value comes first.
    pub(crate) fn urgency(row: &ChunkRow, live: impl Fn(u64) -> bool) -> i64 {
        spare(row, live).unwrap_or(i64::MAX)
    }

    /// Backs off a chunk whose repair failed or cannot be planned, so that it does not block others.
    pub(crate) fn failed(&mut self, chunk: u64, now: Instant) {
        let pause = self.backoff.get(&chunk).map_or(BACKOFF_MIN, |(_, pause)| (*pause * 2).min(BACKOFF_MAX));
        self.backoff.insert(chunk, (now + pause, pause));
    }

    /// Pauses a chunk for a moment only. Returns false if so many wait that planning them this often would keep the leader busy.
    pub(crate) fn await_room(&mut self, chunk: u64, now: Instant) -> bool {
        let is_among_few = self.backoff.len() < ROOM_WAITERS_MAX;
        if is_among_few {
            self.backoff.insert(chunk, (now + ROOM_PAUSE, BACKOFF_MIN / 2));
        }
        is_among_few
    }

    /// A repair that wrote `bytes` since `began` is committed.
    pub(crate) fn finished(&mut self, chunk: u64, bytes: u64, began: Instant, now: Instant) {
        self.backoff.remove(&chunk);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.done.note(bytes, began, now);
    }

    /// Ends all back-offs and invalidates the queue, after the disks have changed.
    pub(crate) fn retry_all(&mut self) {
        self.backoff.clear();
        self.made = None;
    }

    pub(crate) fn progress(&self, under_way: u64, now: Instant) -> Progress {
        let chunks_left = self.order.len() as u64 + self.unqueued + under_way;
        if chunks_left == 0 {
            return Progress::default();
        }
        let bytes_per_s = self.done.bytes_per_s(now);
        let eta_s = self.bytes_left.checked_div(bytes_per_s).unwrap_or(0);
        Progress { chunks_left, bytes_left: self.bytes_left, bytes_per_s, eta_s }
    }
}

/// Good shards on live disks beyond those a read needs; `None` if the chunk cannot be repaired now.
fn spare(row: &ChunkRow, live: impl Fn(u64) -> bool) -> Option<i64> {
    let policy = row.redundancy.policy()?;
    // Bad shards count as sources, because their intact parts may cover what others lack.
    if row.state() != ChunkState::Sealed || row.pending_move.is_some() || row.shards.len() < policy.needed() {
        return None;
    }
    let good = row.shards.iter().filter(|shard| !shard.bad && live(shard.disk)).count();
    Some(good as i64 - policy.needed() as i64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::rows::ShardRow;

    use super::{Instant, Refill, RepairQueue};
    use crate::server::placement::moves::tests::{EC, chunk};

    const NOW: Instant = Instant(1);

    #[test]
    fn equally_urgent_chunks_are_returned_together() {
        let two = [(0, 1, false), (1, 2, false)];
        let three = [(0, 1, false), (1, 2, false), (2, 3, false)];
        let lacking = [(1, chunk(EC, &two)), (2, chunk(EC, &three)), (3, chunk(EC, &two)), (4, chunk(EC, &two))];
        let mut repairs = RepairQueue::default();
        repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |_| true, NOW);
        let reported =
            |repairs: &RepairQueue, most| repairs.next(most, NOW).iter().map(|(_, chunk)| *chunk).collect::<Vec<_>>();
        assert_eq!((reported(&repairs, 9), reported(&repairs, 2)), (vec![1, 3, 4], vec![1, 3]));
        repairs.failed(1, NOW);
        assert_eq!(reported(&repairs, 9), [3, 4]);
        let first = repairs.next(1, NOW)[0];
        repairs.remove(first);
        assert_eq!(reported(&repairs, 9), [4]);
        repairs.requeue(first.1, &chunk(EC, &two), |_| true);
        assert_eq!(reported(&repairs, 9), [3, 4], "it is to be done again");
    }

    #[test]
    fn chunk_with_the_least_redundancy_left_is_repaired_first() {
        let lacking = [
            (1, chunk(EC, &[(0, 1, false), (1, 2, false), (2, 3, false)])),
            (2, chunk(EC, &[(0, 1, false), (1, 2, false)])),
            (3, chunk(EC, &[(0, 1, false), (1, 2, false), (2, 3, true)])),
            (4, chunk(EC, &[(0, 1, false), (1, 9, false), (2, 3, false)])),
            (5, chunk(EC, &[(0, 1, false), (1, 9, false), (2, 3, true)])),
            (6, chunk(EC, &[(0, 1, false)])),
        ];
        let mut repairs = RepairQueue::default();
        // Disk 9 is silent.
        repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |disk| disk != 9, NOW);
        let order: Vec<u64> = std::iter::from_fn(|| repairs.take(NOW)).collect();
        assert_eq!(order, [5, 2, 3, 4, 1], "6 cannot be rebuilt from one shard");
    }

    #[test]
    fn chunk_that_has_just_lost_a_shard_has_its_place_in_the_order() {
        let mut repairs = RepairQueue::default();
        let lacking = [(1, chunk(EC, &[(0, 1, false), (1, 2, false), (2, 3, false)]))];
        repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |_| true, NOW);
        let worse = chunk(EC, &[(0, 1, false), (1, 2, false)]);
        repairs.add(2, &worse, |_| true);
        repairs.add(2, &worse, |_| true);
        assert_eq!(repairs.progress(0, NOW).bytes_left, 3000, "counted once");
        assert_eq!([(); 3].map(|()| repairs.take(NOW)), [Some(2), Some(1), None]);
    }

    #[test]
    fn bounded_queue_counts_the_rest_and_comes_round_to_every_chunk() {
        let two = [(0, 1, false), (1, 2, false)];
        let three = [(0, 1, false), (1, 2, false), (2, 3, false)];
        let mut repairs = RepairQueue::default();
        let mut refill_and_take = || {
            let mut refill = Refill { queued_max: 2, ..repairs.begin_refill(NOW) };
            (1..=5).for_each(|number| refill.add(number, &chunk(EC, &two), |_| true));
            refill.add(9, &chunk(EC, &three), |_| true);
            repairs.end_refill(refill);
            assert_eq!(repairs.progress(0, NOW).chunks_left, 6);
            std::iter::from_fn(|| repairs.take(NOW)).collect::<Vec<u64>>()
        };
        assert_eq!([(); 3].map(|()| refill_and_take()), [[1, 2, 9], [3, 4, 9], [1, 5, 9]]);
    }

    #[test]
    fn failed_repair_backs_off_and_blocks_no_other() {
        let lacking = [
            (1, chunk(EC, &[(0, 1, false), (1, 2, false)])),
            (2, chunk(EC, &[(0, 1, false), (1, 2, false), (2, 3, false)])),
        ];
        let mut repairs = RepairQueue::default();
        let mut now = NOW;
        let mut tries = 0;
        for _ in 0..1000 {
            repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |_| true, now);
            let next = repairs.take(now).expect("one is always free");
            if next == 1 {
                tries += 1;
                repairs.failed(1, now);
            }
            now = now + Duration::from_secs(1);
        }
        assert!((15..=25).contains(&tries), "{tries}");
        repairs.retry_all();
        repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |_| true, now);
        assert_eq!(repairs.take(now), Some(1));
    }

    #[test]
    fn progress_reports_what_is_left_and_when_it_is_done() {
        let lacking = [
            (1, chunk(EC, &[(0, 1, false), (1, 2, false)])),
            (2, chunk(EC, &[(0, 1, false), (1, 2, false), (2, 3, false)])),
        ];
        let mut repairs = RepairQueue::default();
        repairs.set_order(lacking.iter().map(|(chunk, row)| (*chunk, row)), |_| true, NOW);
        assert_eq!(repairs.progress(0, NOW).bytes_left, 3000);
        repairs.take(NOW);
        let reported = |repairs: &RepairQueue, now| {
            let progress = repairs.progress(0, now);
            (progress.chunks_left, progress.bytes_left, progress.bytes_per_s, progress.eta_s)
        };
        assert_eq!(reported(&repairs, NOW), (1, 3000, 0, 0), "the speed is not known yet");
        let later = |seconds| NOW + Duration::from_secs(seconds);
        repairs.finished(1, 600, NOW, later(2));
        assert_eq!(reported(&repairs, later(2)), (1, 2400, 300, 8), "as fast as it went, however short that was");
        assert_eq!(reported(&repairs, later(60)), (1, 2400, 10, 240));

        let mut under_way = chunk(EC, &[(0, 1, false), (1, 2, false)]);
        let moved = ShardRow { index: 2, disk: 5, ..ShardRow::default() };
        under_way.pending_move = Some(proto::rows::MoveRow { shards: vec![moved], ..Default::default() });
        repairs.set_order([(1, &under_way)].into_iter(), |_| true, NOW);
        assert_eq!(repairs.progress(1, NOW).bytes_left, 1000, "what is under way is not done");
    }
}
