//! Compaction: copies live data out of mostly dead chunks, so that a checkpoint can drop them.
//!
//! ```text
//! the chunk with the least in use -> what the index still names there -> consecutive records, whole stripes
//! ```
//!
//! Copied data goes straight into stripes if the volume's policy has them, and no acknowledgement waits for it: its
//! records have no sequence number and are never replayed. That is safe because the source chunk stays until an index
//! that no longer references it is stored; an owner that takes over earlier reads the source and ignores the copies.
//! Writers are throttled when compaction falls behind, so a volume's space is bounded by its policy and not by its
//! clients' speed.
//!
//! Chunks that a snapshot may need stay until it is deleted. They are still compacted, at lower priority: otherwise a
//! volume with a rolling nightly snapshot would keep every chunk that has one live byte.

use std::time::Duration;

use bytes::Bytes;
use platform::buffer::Buffer;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::tasks::TaskHandle;
use proto::journal::{ENTRIES_MAX, ENTRY_LEN, Entry, EntryKind, HEAD_LEN, record_kind};
use types::ids::ChunkId;

use super::admin::snapshots;
use super::convert::read_error;
use super::device::{Pin, Volume, apply_record};
use super::error::VolumeError;
use super::index::MappedRange;
use super::journal::{MoveLayout, Record};
use super::records::Records;

/// Between checkpoints, one chunk is emptied per this many bytes in use, up to `EMPTIED_MAX`. Batching spreads the cost
/// of storing a large index.
const USED_FOR_ONE: u64 = 2 << 30;
const EMPTIED_MAX: u64 = 16;
/// Data is split to fill an append only in multiples of this size.
const CUT: u64 = 4 << 10;
/// Delay of a write when the volume exceeds its space allowance by one chunk. It scales with the square of the excess.
const SLOWED: Duration = Duration::from_millis(10);
/// The write size for which that delay holds. A smaller write waits proportionally less, and no longer than its usual
/// latency.
const SLOWED_LEN: u64 = 64 << 10;
/// Excess, in chunks, above which small writes wait longer than that; otherwise they could fill any disk.
const FAR_BEHIND: f64 = 16.0;
/// The longest wait of a write.
const SLOWED_MAX: Duration = Duration::from_millis(500);
/// A volume counts as idle after this many times [`MaintenanceConfig::idle`](super::config::MaintenanceConfig) without
/// a change.
const IDLE_FACTOR: u32 = 4;
/// Writers are throttled only while compaction makes progress, that is, if it emptied a chunk this recently.
const PROGRESS_WINDOW: Duration = Duration::from_secs(2);

impl Volume {
    /// Compacts mostly dead chunks until none is worth it.
    pub(super) async fn compact(&self) -> Result<(), VolumeError> {
        while self.ended().is_none() && (self.0.journal.is_striped() || self.worth_compacting(0, &[]).is_some()) {
            let kept_below = self.kept_below().await?;
            let mut backlog = self.restripe_backlog(kept_below).await;
            let has_work = !backlog.is_empty() || self.worth_compacting(kept_below, &[]).is_some();
            if !has_work || !self.empty_some(kept_below, &mut backlog).await? {
                break;
            }
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Whether compaction would have work to do if the volume were idle.
    pub(super) async fn is_untidy(&self) -> Result<bool, VolumeError> {
        let kept_below = self.kept_below().await?;
        let waste = if self.0.journal.is_striped() { Waste::Stripes } else { Waste::Idle };
        Ok(self.worth_compacting_for(waste, kept_below, &[]).is_some())
    }

    /// Empties as many chunks as one checkpoint should drop, the restripe backlog first. Returns whether it emptied
    /// any.
    async fn empty_some(&self, kept_below: u64, backlog: &mut Vec<u64>) -> Result<bool, VolumeError> {
        let most = (self.0.map.index.borrow().used() / USED_FOR_ONE).clamp(1, EMPTIED_MAX) as usize;
        let (mut moving, mut emptied, mut passed) = (None, Vec::new(), Vec::new());
        while emptied.len() < most
            && self.ended().is_none()
            && self.0.journal.appended() < self.0.config.due_bytes
            && let Some((chunk, over)) = self.next_to_empty(kept_below, backlog, &passed)
        {
            passed.push(chunk);
            // Otherwise the chunk holds only index pages.
            if self.0.map.index.borrow().mapped_in(chunk) > 0 {
                let moving = match &mut moving {
                    Some(moving) => moving,
                    None => moving.insert(MovePipeline::new(self).await?),
                };
                if !self.empty(chunk, moving).await? {
                    continue;
                }
            }
            emptied.push(chunk);
            if self.0.journal.is_striped() {
                self.0.debt.set((over, self.0.platform.clock().now()));
            }
        }
        if let Some(moving) = moving {
            moving.finish().await?;
        }
        for chunk in &emptied {
            // The next checkpoint rewrites the index pages that are in this chunk.
            let pages = self.0.map.index.borrow().pages_in(*chunk);
            self.0.map.fetch_pages(&pages).await?;
            pages.iter().for_each(|row| self.0.map.index.borrow_mut().touch(row.page));
            if self.0.map.index.borrow().mapped_in(*chunk) > 0 {
                // The chunk's records disagree with the index. Stop, to avoid retrying in a loop.
                tracing::warn!(volume = %self.0.name, chunk = %ChunkId(*chunk), "a chunk cannot be emptied");
                return Ok(false);
            }
            tracing::info!(volume = %self.0.name, chunk = %ChunkId(*chunk), "a chunk of the journal was compacted");
            self.0.platform.cover("volume chunk is compacted");
        }
        Ok(!emptied.is_empty())
    }

    /// Copies the live data out of a chunk. Returns `false` if it is not sealed yet or unreadable, so that the caller
    /// tries another.
    async fn empty(&self, chunk: u64, moving: &mut MovePipeline) -> Result<bool, VolumeError> {
        let reader = &self.0.map.reader;
        let sealed = match reader.sealed(ChunkId(chunk)).await {
            Ok(Some(sealed)) => sealed,
            Ok(None) => return Ok(false),
            Err(error) => return Err(read_error(error)),
        };
        let mut records = Records::new(reader, chunk, sealed, self.0.id);
        let unreadable = |error: &VolumeError| {
            tracing::warn!(volume = %self.0.name, chunk = %ChunkId(chunk), %error, "a chunk cannot be compacted now");
        };
        loop {
            let record = match records.next().await {
                Ok(Some(record)) if record.head.kind == record_kind::INDEX => continue,
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) => {
                    unreadable(&error);
                    return Ok(false);
                }
            };
            let mut at = record.data_at;
            for entry in record.entries.iter().filter(|entry| entry.kind == EntryKind::Write) {
                let (start, len) = (entry.start, u64::from(entry.len));
                // Data is live if the index still points exactly here.
                let is_live = |piece: &MappedRange| piece.at == Some((chunk, at + (piece.start - start)));
                for piece in self.0.map.lookup(start, len).await?.into_iter().filter(is_live) {
                    match records.data(at + (piece.start - start), piece.len).await {
                        Ok(data) => moving.add(chunk, piece.start, data).await?,
                        Err(error) => {
                            unreadable(&error);
                            return Ok(false);
                        }
                    }
                }
                at += len;
            }
        }
        self.0.platform.cover("volume chunk is copied out");
        Ok(true)
    }

    /// Chunks of a lower order may be kept for snapshots: copying out of them frees nothing before those are deleted.
    async fn kept_below(&self) -> Result<u64, VolumeError> {
        let revision = self.0.revision.get();
        if self.0.kept.get().0 != revision || revision == 0 {
            let all = snapshots(&self.0.meta, self.0.id).await?;
            let below = all.iter().map(|snapshot| snapshot.upto_order).max().unwrap_or(0);
            self.0.kept.set((revision, below));
        }
        Ok(self.0.kept.get().1)
    }

    /// (live bytes, chunk) of the full chunks except `passed`: first those of order `kept_below` and above, then the
    /// older ones.
    fn full(&self, kept_below: u64, passed: &[u64]) -> [Vec<(u64, u64)>; 2] {
        let (index, orders) = (self.0.map.index.borrow(), self.0.orders.borrow());
        let is_past = self.0.journal.is_past(self.replay_order());
        let mut full = [Vec::new(), Vec::new()];
        for (chunk, order) in
            orders.iter().filter(|(chunk, order)| is_past(**chunk, **order) && !passed.contains(*chunk))
        {
            let live = index.live_of(*chunk);
            if live > 0 {
                full[usize::from(*order < kept_below)].push((live, *chunk));
            }
        }
        full
    }

    fn next_to_empty(&self, kept_below: u64, backlog: &mut Vec<u64>, passed: &[u64]) -> Option<(u64, u64)> {
        let over = backlog.len() as u64 * self.0.config.chunk_len;
        backlog.pop().map(|chunk| (chunk, over)).or_else(|| self.worth_compacting(kept_below, passed))
    }

    /// (order, chunk) of the full chunks with live data, from order `kept_below` on.
    pub(super) fn full_since(&self, kept_below: u64) -> Vec<(u64, u64)> {
        let [full, _] = self.full(kept_below, &[]);
        let orders = self.0.orders.borrow();
        full.iter().filter_map(|(_, chunk)| Some((*orders.get(chunk)?, *chunk))).collect()
    }

    /// The chunk to empty next, and the bytes held above the allowance. Chunks below `kept_below` come last and have an
    /// allowance of their own, because data copied out of them is stored twice until the snapshots are deleted.
    fn worth_compacting(&self, kept_below: u64, passed: &[u64]) -> Option<(u64, u64)> {
        self.worth_compacting_for(self.waste(), kept_below, passed)
    }

    fn worth_compacting_for(&self, waste: Waste, kept_below: u64, passed: &[u64]) -> Option<(u64, u64)> {
        let chunk_len = self.0.config.chunk_len;
        let [free, kept] = self.full(kept_below, passed);
        least_alive(free, chunk_len, waste).or_else(|| least_alive(kept, chunk_len, Waste::Kept))
    }

    fn waste(&self) -> Waste {
        let idle_for = self.0.platform.clock().now().saturating_since(self.0.changed.get());
        match self.0.journal.is_striped() {
            true => Waste::Stripes,
            false if self.0.for_maintenance => Waste::Idle,
            false if idle_for >= self.0.config.idle * IDLE_FACTOR => Waste::Idle,
            false => Waste::Copies,
        }
    }

    /// Throttles a write when compaction is behind, gently at first.
    pub(super) async fn let_compaction_follow(&self, len: u64) {
        let (debt, noted) = self.0.debt.get();
        let clock = self.0.platform.clock();
        if debt == 0 || clock.now().saturating_since(noted) > PROGRESS_WINDOW {
            return;
        }
        let wait = share_of_wait(debt as f64 / self.0.config.chunk_len as f64, len, self.0.small_write.get());
        if !wait.is_zero() {
            clock.sleep(wait).await;
        }
    }

    /// Updates the average latency of small writes.
    pub(super) fn note_write(&self, len: u64, began: Instant) {
        if len < SLOWED_LEN {
            let took = self.0.platform.clock().now().saturating_since(began);
            let known = self.0.small_write.get();
            self.0.small_write.set(if known.is_zero() { took } else { (known * 7 + took) / 8 });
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
enum Waste {
    /// 100 %, for copies with active writers: moving data costs as much as writing it, so it is done seldom.
    Copies,
    /// An eighth, for copies of an idle volume, so that trimmed space is returned.
    Idle,
    /// Half, for chunks that snapshots may need: data copied out of them is stored twice until the snapshots are
    /// deleted.
    Kept,
    /// A fifth, less what the journal takes until it becomes stripes.
    Stripes,
}

/// The chunk with the least live data and the bytes above the allowance; `None` if there is no excess or that chunk is
/// too full to be worth moving.
fn least_alive(full: Vec<(u64, u64)>, chunk_len: u64, waste: Waste) -> Option<(u64, u64)> {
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

/// A record of moved data that is being assembled.
struct Copies {
    from: u64,
    entries: Vec<Entry>,
    data: Vec<Bytes>,
    /// Keeps the ranges' index pages in memory until the index points to the copies.
    pins: Vec<Pin>,
}

/// Pipeline for moved data: one batch is assembled while the previous one is appended.
pub(super) struct MovePipeline {
    volume: Volume,
    layout: MoveLayout,
    /// Bytes that the records have so far.
    len: u64,
    records: Vec<Copies>,
    running: Option<TaskHandle<Result<(), VolumeError>>>,
}

impl MovePipeline {
    pub(super) async fn new(volume: &Volume) -> Result<MovePipeline, VolumeError> {
        let layout = volume.0.journal.moving().await?;
        Ok(MovePipeline { volume: volume.clone(), layout, len: 0, records: Vec::new(), running: None })
    }

    /// Adds volume data that was read from chunk `from`.
    pub(super) async fn add(&mut self, from: u64, mut start: u64, mut data: Bytes) -> Result<(), VolumeError> {
        while !data.is_empty() {
            let goes_on = |last: &Copies| last.from == from && last.entries.len() < ENTRIES_MAX;
            let is_new = !self.records.last().is_some_and(goes_on);
            let head = ENTRY_LEN as u64 + if is_new { HEAD_LEN as u64 } else { 0 };
            let room = self.layout.room.saturating_sub(self.len + head);
            let len = if data.len() as u64 <= room { data.len() as u64 } else { room / CUT * CUT };
            if len == 0 {
                assert!(!self.records.is_empty(), "an append takes one piece at least");
                self.flush().await?;
                continue;
            }
            let entry = Entry { kind: EntryKind::Write, start, len: len as u32 };
            let pin = self.volume.pinned(entry).await?;
            if is_new {
                self.records.push(Copies { from, entries: Vec::new(), data: Vec::new(), pins: Vec::new() });
            }
            if let Some(record) = self.records.last_mut() {
                record.entries.push(entry);
                record.data.push(data.split_to(len as usize));
                record.pins.push(pin);
            }
            self.len += head + len;
            start += len;
        }
        Ok(())
    }

    /// Waits for the previous append, then starts appending the assembled batch.
    async fn flush(&mut self) -> Result<(), VolumeError> {
        self.settle().await?;
        let (records, len) = (std::mem::take(&mut self.records), std::mem::take(&mut self.len));
        if !records.is_empty() {
            let (volume, layout) = (self.volume.clone(), self.layout);
            let copied = async move { volume.copy_out(layout, records, len).await };
            self.running = Some(self.volume.0.platform.tasks().spawn(copied));
        }
        Ok(())
    }

    /// Waits for what is being appended.
    async fn settle(&mut self) -> Result<(), VolumeError> {
        let Some(running) = self.running.take() else { return Ok(()) };
        running.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("the process is stopping".into())))
    }

    /// Appends what is left and waits until it is in the index.
    pub(super) async fn finish(mut self) -> Result<(), VolumeError> {
        self.flush().await?;
        self.settle().await
    }
}

impl Volume {
    /// Appends moved data and points the index at it, except where the range was overwritten meanwhile.
    async fn copy_out(&self, layout: MoveLayout, records: Vec<Copies>, len: u64) -> Result<(), VolumeError> {
        let mut bytes = Buffer::with_capacity(len as usize);
        let mut starts = Vec::with_capacity(records.len());
        let mut pins = Vec::new();
        let mut moved = Vec::with_capacity(records.len());
        for Copies { from, entries, data, pins: more } in records {
            let record = Record { kind: record_kind::MOVED, sequence: 0, moved_from: from, entries, data };
            starts.push(self.0.journal.encode(&record, &mut bytes));
            moved.push((from, record.entries));
            pins.extend(more);
        }
        let (chunk, offset, _open) = self.0.journal.append_moved(layout, bytes).await?;
        // The chunk counts as open until the index names it: otherwise a checkpoint might drop it.
        let mut index = self.0.map.index.borrow_mut();
        for ((from, entries), start) in moved.into_iter().zip(starts) {
            let from = if self.0.platform.injected(InjectedBug::VolumeMoveUnchecked) { 0 } else { from };
            if apply_record(&mut index, &entries, from, chunk, offset + start) > 0 {
                self.0.platform.cover("volume write wins over a move");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{SLOWED, SLOWED_MAX, Waste, least_alive, over, share_of_wait};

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
}
