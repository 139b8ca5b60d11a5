//! The attached volume: queues client requests and applies them in journal order.
//!
//! A change is acknowledged when its record is durable on all shards, and in record order. So at each acknowledgement
//! all earlier changes are in the index, and the index equals a replay of the journal up to that record.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::journal::{ENTRIES_MAX, Entry, EntryKind, record_kind};
use tokio::sync::oneshot;

use super::checkpointer::Checkpointer;
use super::cipher::Cipher;
use super::compaction_policy::CompactionPolicy;
use super::config::MaintenanceConfig;
use super::counts::Counts;
use super::error::{StopReason, VolumeError};
use super::ids::Ownership;
use super::index::{Index, MappedRange};
use super::journal::{ChunkOrders, Journal, Record};
use super::mapped::Mapped;
use super::qos::Limiter;
use super::range_locks::{RangeGuard, RangeLocks};
use super::size_guard::SizeGuard;
use crate::chunk::reader::ChunkReader;
use crate::meta::MetaClient;

/// Records in flight at once.
const DEPTH: usize = 4;
/// With so many bytes waiting, the next record begins although others are in flight.
const MERGE: usize = 128 << 10;
/// The most bytes queued for a record; further writes wait.
const WAITING_MAX: usize = 16 << 20;
/// Read lease: for this long after sending a record that its shards accepted, an owner serves reads without confirming
/// its ownership.
pub(super) const LEASE: Duration = Duration::from_secs(1);
/// How long a new owner waits after sealing: the lease plus a margin for clock drift.
pub(super) const LEASE_OVER: Duration = Duration::from_millis(1250);
/// Smaller changes are refused in an index page that is already too fragmented.
const TINY_WRITE: u32 = 512;
/// Bytes that one entry clears at most.
pub(super) const CLEAR_MAX: u64 = 1 << 30;
/// The most changes in an atomic group, which shares one record.
const TOGETHER_MAX: usize = 3;
/// The most entries that one clear has queued at once.
pub(super) const CLEARS_MAX: usize = 64;

/// Receives the result of a change.
pub(super) type Wait = oneshot::Receiver<Result<(), VolumeError>>;

/// A change that waits for its record.
struct Change {
    entry: Entry,
    data: Bytes,
    done: oneshot::Sender<Result<(), VolumeError>>,
    /// The next change goes into the same record, which makes the two atomic.
    with_next: bool,
    /// This field and the next are dropped when the change is applied or has failed.
    _pin: Pin,
    _lock: Option<Rc<RangeGuard>>,
}

/// Keeps the index pages of a range in memory. The reference is weak because the volume's own queue holds pins.
pub(super) struct Pin {
    volume: Weak<VolumeState>,
    start: u64,
    len: u64,
}

impl Drop for Pin {
    fn drop(&mut self) {
        if let Some(volume) = self.volume.upgrade() {
            volume.map.index.borrow_mut().unpin(self.start, self.len);
        }
    }
}

/// A record whose append has succeeded or failed.
struct CompletedRecord {
    changes: Vec<Change>,
    /// When the append started; the shards accepted it at some later time.
    begun: Instant,
    result: Result<(u64, u64), VolumeError>,
}

pub(super) struct VolumeState {
    pub platform: Platform,
    pub config: MaintenanceConfig,
    pub meta: MetaClient,
    pub map: Mapped,
    pub journal: Journal,
    pub name: String,
    pub id: u64,
    pub epoch: u64,
    /// Attached only for maintenance: there are no clients.
    pub for_maintenance: bool,
    pub size_guard: SizeGuard,
    pub limiter: RefCell<Limiter>,
    /// Wakes throttled requests when the limits change.
    pub limits_changed: tokio::sync::Notify,
    pub orders: ChunkOrders,
    pub stop_reason: StopReason,
    queue: RefCell<VecDeque<Change>>,
    waiting: Cell<usize>,
    room: tokio::sync::Notify,
    running: Cell<usize>,
    /// A task is about to begin records.
    pumping: Cell<bool>,
    /// The sequence number given out last, and the last one whose record is in the index.
    sequence: Cell<u64>,
    pub applied: Cell<u64>,
    /// The last record that failed. A replay may still find it.
    pub failed: Cell<u64>,
    /// The place in the journal of the chunk that holds the last record in the index.
    pub applied_order: Cell<u64>,
    completed: RefCell<BTreeMap<u64, CompletedRecord>>,
    /// Start of the read lease: when the latest acknowledged record was sent. The time of the replies would be unsafe,
    /// since they may have been queued while this process was paused and another took over.
    confirmed: Cell<Instant>,
    pub changed: Cell<Instant>,
    pub checkpointer: Checkpointer,
    /// The row's revision as it was seen last.
    pub revision: Cell<u64>,
    pub compaction: CompactionPolicy,
    pub flattening: Flattening,
    /// Used by encrypted volumes only.
    pub range_locks: Rc<RangeLocks>,
}

/// Progress of flattening a clone.
#[derive(Default)]
pub(super) struct Flattening {
    /// The row asks for it.
    pub is_wanted: Cell<bool>,
    /// Index pages below this one reference only the volume's own chunks.
    pub upto: Cell<u64>,
}

/// What recovery found.
pub(super) struct RecoveredState {
    /// When the attach command was sent: the start of the first read lease.
    pub since: Instant,
    pub index: Index,
    pub sequence: u64,
    pub order: u64,
    /// `None` if the volume is not encrypted.
    pub cipher: Option<Cipher>,
}

/// A volume that this process owns. Cheap to clone.
#[derive(Clone)]
pub struct Volume(pub(super) Rc<VolumeState>);

impl Volume {
    #[expect(clippy::too_many_arguments, reason = "its parts, made one after the other by take-over alone")]
    pub(super) fn new(
        meta: MetaClient,
        reader: ChunkReader,
        journal: Journal,
        row: &proto::volume::VolumeRow,
        orders: ChunkOrders,
        stop_reason: StopReason,
        found: RecoveredState,
        config: MaintenanceConfig,
    ) -> Volume {
        let platform = meta.platform().clone();
        let now = platform.clock().now();
        let checkpointer = Checkpointer::new(row, orders.borrow().len());
        Volume(Rc::new(VolumeState {
            platform,
            config,
            meta,
            map: Mapped::new(reader, found.index, config.extents_max, found.cipher),
            journal,
            name: row.name.clone(),
            id: row.id,
            epoch: row.epoch,
            for_maintenance: row.is_maintained,
            size_guard: SizeGuard::new(row),
            limiter: RefCell::new(Limiter::of(row.qos.unwrap_or_default())),
            limits_changed: tokio::sync::Notify::new(),
            orders,
            stop_reason,
            queue: RefCell::default(),
            waiting: Cell::new(0),
            room: tokio::sync::Notify::new(),
            running: Cell::new(0),
            pumping: Cell::new(false),
            sequence: Cell::new(found.sequence),
            applied: Cell::new(found.sequence),
            failed: Cell::new(0),
            applied_order: Cell::new(found.order),
            completed: RefCell::default(),
            confirmed: Cell::new(found.since),
            changed: Cell::new(now),
            checkpointer,
            revision: Cell::new(0),
            compaction: CompactionPolicy::new(config.chunk_len, now),
            range_locks: Rc::default(),
            flattening: Flattening::default(),
        }))
    }

    /// Upgrades a worker's reference; `None` once the volume is dropped or this process is no longer its owner.
    pub(super) fn if_owned(state: &Weak<VolumeState>) -> Option<Volume> {
        state.upgrade().map(Volume).filter(|volume| volume.ended().is_none())
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Rises with every owner.
    pub fn epoch(&self) -> u64 {
        self.0.epoch
    }

    /// Identifies this ownership of the volume.
    pub fn ownership(&self) -> Ownership {
        Ownership { volume: self.0.id, epoch: self.0.epoch }
    }

    /// What this owner has done so far.
    pub fn counts(&self) -> Counts {
        self.0.journal.counts.get()
    }

    /// Bytes of its journal by chunk, for those that are not sealed.
    pub fn filled(&self) -> BTreeMap<u64, u64> {
        self.0.journal.filled()
    }

    /// Why this process is no longer the owner; `None` while it is.
    pub fn ended(&self) -> Option<VolumeError> {
        self.0.stop_reason.borrow().clone()
    }

    /// Writes; durable when this returns, at any alignment.
    ///
    /// # Errors See [`VolumeError`]. Each block may or may not have been written.
    #[boxed(?Send)]
    pub async fn write(&self, start: u64, data: Bytes) -> Result<(), VolumeError> {
        let _timer = self.0.platform.meters().volume_writes.start(self.0.platform.clock());
        let _admitted = self.admit(start, data.len() as u64)?;
        self.throttle(data.len() as u64).await;
        let clock = self.0.platform.clock();
        let delay = self.0.compaction.write_delay(data.len() as u64, clock.now());
        if !delay.is_zero() {
            clock.sleep(delay).await;
        }
        self.0.journal.count(|counts| {
            counts.writes += 1;
            counts.written_bytes += data.len() as u64;
        });
        let began = clock.now();
        match &self.0.map.cipher {
            Some(cipher) => Box::pin(self.write_encrypted(cipher, start, &data)).await?,
            None => all(self.put(start, &data, None).await?).await?,
        }
        self.0.compaction.note_write(data.len() as u64, clock.now().saturating_since(began));
        Ok(())
    }

    /// Queues bytes as they are to be stored.
    pub(super) async fn put(
        &self,
        start: u64,
        data: &Bytes,
        lock: Option<&Rc<RangeGuard>>,
    ) -> Result<Vec<Wait>, VolumeError> {
        let mut waits = Vec::new();
        let mut at = 0;
        while at < data.len() {
            let len = (data.len() - at).min(self.0.journal.record_max());
            let entry = Entry { kind: EntryKind::Write, start: start + at as u64, len: len as u32 };
            waits.push(self.enter(entry, data.slice(at..at + len), lock).await?);
            at += len;
        }
        Ok(waits)
    }

    /// Makes a range read as zeroes and gives its space back; durable when this returns.
    ///
    /// # Errors
    /// See [`VolumeError`].
    #[boxed(?Send)]
    pub async fn clear(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        let _admitted = self.admit(start, len)?;
        self.throttle(0).await;
        self.clear_range(start, len).await
    }

    /// [`Volume::clear`] without the bounds check.
    pub(super) async fn clear_range(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        if let Some(cipher) = &self.0.map.cipher {
            return Box::pin(self.clear_encrypted(cipher, start, len)).await;
        }
        let (mut waits, mut at, end) = (Vec::new(), start, start + len);
        while at < end {
            let part = (end - at).min(CLEAR_MAX);
            let entry = Entry { kind: EntryKind::Clear, start: at, len: part as u32 };
            waits.push(self.enter(entry, Bytes::new(), None).await?);
            at += part;
            // Bound the queue: clearing a very large volume would otherwise exhaust memory.
            if waits.len() == CLEARS_MAX {
                all(std::mem::take(&mut waits)).await?;
            }
        }
        all(waits).await
    }

    /// Waits until the volume's limits let a request through.
    async fn throttle(&self, bytes: u64) {
        let clock = self.0.platform.clock();
        loop {
            let changed = self.0.limits_changed.notified();
            let wait = self.0.limiter.borrow_mut().admit(clock.now(), bytes);
            // New limits apply at once, also to requests that are already waiting.
            if wait.is_zero() || clock.timeout(wait, changed).await.is_err() {
                return;
            }
        }
    }

    /// Everything acknowledged is durable already, so this only checks that this process is still the owner.
    ///
    /// # Errors
    /// `Fenced`.
    pub fn flush(&self) -> Result<(), VolumeError> {
        self.ended().map_or(Ok(()), Err)
    }

    /// Reads.
    ///
    /// # Errors
    /// See [`VolumeError`].
    #[boxed(?Send)]
    pub async fn read(&self, start: u64, len: u64) -> Result<Bytes, VolumeError> {
        let _timer = self.0.platform.meters().volume_reads.start(self.0.platform.clock());
        self.check(start, len)?;
        self.confirm().await?;
        if len == 0 {
            return Ok(Bytes::new());
        }
        self.throttle(len).await;
        self.0.journal.count(|counts| {
            counts.reads += 1;
            counts.read_bytes += len;
        });
        self.0.map.read(start, len).await
    }

    /// Which parts of the range are allocated and which read as zeroes. Examines at most `pages` index pages
    /// ([`index::PAGE_SPAN`](super::index::PAGE_SPAN)), so the result may cover only a prefix of the range.
    ///
    /// # Errors
    /// See [`VolumeError`].
    #[boxed(?Send)]
    pub async fn status(&self, start: u64, len: u64, pages: usize) -> Result<Vec<MappedRange>, VolumeError> {
        self.check(start, len)?;
        // Reporting a range as zeroes is a read too, so it needs the lease.
        self.confirm().await?;
        self.0.map.lookup_prefix(start, len, pages).await
    }

    /// Queues a change. The returned receiver gets the result when its record completes.
    pub(super) async fn enter(
        &self,
        entry: Entry,
        data: Bytes,
        lock: Option<&Rc<RangeGuard>>,
    ) -> Result<Wait, VolumeError> {
        let pin = self.pinned_change(entry).await?;
        while self.0.waiting.get() > WAITING_MAX {
            self.0.room.notified().await;
        }
        let wait = self.queued(entry, data, pin, lock.cloned(), false);
        self.pump_soon();
        Ok(wait)
    }

    fn queued(&self, entry: Entry, data: Bytes, pin: Pin, lock: Option<Rc<RangeGuard>>, with_next: bool) -> Wait {
        let (done, wait) = oneshot::channel();
        self.0.waiting.set(self.0.waiting.get() + data.len());
        self.0.queue.borrow_mut().push_back(Change { entry, data, done, with_next, _pin: pin, _lock: lock });
        wait
    }

    /// Queues up to [`TOGETHER_MAX`] small changes that must share one record.
    pub(super) async fn enter_together(
        &self,
        changes: Vec<(Entry, Bytes)>,
        lock: &Rc<RangeGuard>,
    ) -> Result<Vec<Wait>, VolumeError> {
        assert!(changes.len() <= TOGETHER_MAX, "they fit into a record beside others");
        let mut pins = Vec::new();
        for (entry, _) in &changes {
            pins.push(self.pinned_change(*entry).await?);
        }
        while self.0.waiting.get() > WAITING_MAX {
            self.0.room.notified().await;
        }
        let (mut waits, last) = (Vec::new(), changes.len());
        for (number, ((entry, data), pin)) in (1..).zip(changes.into_iter().zip(pins)) {
            waits.push(self.queued(entry, data, pin, Some(Rc::clone(lock)), number < last));
        }
        self.pump_soon();
        Ok(waits)
    }

    /// Starts records after the other ready tasks have run, so that requests that arrived together share one.
    fn pump_soon(&self) {
        if self.0.waiting.get() >= MERGE {
            self.pump();
        } else if self.0.running.get() == 0 && !self.0.pumping.replace(true) {
            let this = self.clone();
            self.0.platform.tasks().spawn(async move {
                this.0.pumping.set(false);
                this.pump();
            });
        }
    }

    /// [`Volume::pinned`] for a client's change. Tiny writes are refused where the index is too fragmented, because an
    /// index page must fit into one record.
    async fn pinned_change(&self, entry: Entry) -> Result<Pin, VolumeError> {
        let pin = self.pinned(entry).await?;
        if entry.len < TINY_WRITE && self.0.map.index.borrow().is_fragmented(entry.start, entry.len.into()) {
            return Err(VolumeError::Refused(format!(
                "what lies around byte {} is in too many small pieces; write {TINY_WRITE} bytes or more at once there",
                entry.start
            )));
        }
        Ok(pin)
    }

    /// Loads the index pages of an entry and keeps them in memory until the pin is dropped.
    pub(super) async fn pinned(&self, entry: Entry) -> Result<Pin, VolumeError> {
        let (start, len) = (entry.start, u64::from(entry.len));
        self.0.map.fetch(start, len).await?;
        self.0.map.index.borrow_mut().pin(start, len);
        Ok(Pin { volume: Rc::downgrade(&self.0), start, len })
    }

    /// Begins records: at once if none is in flight, else when enough waits.
    fn pump(&self) {
        loop {
            let running = self.0.running.get();
            let begins = running == 0 || running < DEPTH && self.0.waiting.get() >= MERGE;
            if !begins || self.0.queue.borrow().is_empty() {
                return;
            }
            let changes = self.next_changes();
            self.begin(changes);
        }
    }

    fn next_changes(&self) -> Vec<Change> {
        let mut queue = self.0.queue.borrow_mut();
        let (mut changes, mut bytes) = (Vec::<Change>::new(), 0);
        while let Some(next) = queue.front() {
            let is_over = bytes + next.data.len() > self.0.journal.record_max();
            let is_full = is_over || changes.len() > ENTRIES_MAX - TOGETHER_MAX;
            if is_full && changes.last().is_some_and(|before| !before.with_next) {
                break;
            }
            bytes += next.data.len();
            changes.extend(queue.pop_front());
        }
        self.0.waiting.set(self.0.waiting.get() - bytes);
        self.0.room.notify_waiters();
        changes
    }

    /// Appends a record in a task of its own, so that it completes even if its clients disconnect.
    fn begin(&self, changes: Vec<Change>) {
        let sequence = self.0.sequence.get() + 1;
        self.0.sequence.set(sequence);
        self.0.running.set(self.0.running.get() + 1);
        let begun = self.0.platform.clock().now();
        let this = self.clone();
        self.0.platform.tasks().spawn(async move {
            let record = Record {
                kind: record_kind::CHANGES,
                sequence,
                moved_from: 0,
                entries: changes.iter().map(|change| change.entry).collect(),
                data: changes.iter().map(|change| change.data.clone()).collect(),
            };
            let result = this.0.journal.append(record).await.map_err(|error| {
                let stop_reason = this.ended();
                let error = stop_reason.unwrap_or_else(|| VolumeError::from(error));
                if matches!(error, VolumeError::Fenced(_)) {
                    this.0.stop_reason.borrow_mut().get_or_insert(error.clone());
                }
                error
            });
            this.0.running.set(this.0.running.get() - 1);
            this.0.completed.borrow_mut().insert(sequence, CompletedRecord { changes, begun, result });
            this.settle();
            this.pump();
        });
    }

    /// Applies completed records to the index, in order, and answers their clients.
    fn settle(&self) {
        loop {
            let next = self.0.applied.get() + 1;
            let Some(completed) = self.0.completed.borrow_mut().remove(&next) else { return };
            self.0.applied.set(next);
            match completed.result {
                Ok((chunk, offset)) => {
                    let now = self.0.platform.clock().now();
                    self.0.confirmed.set(self.0.confirmed.get().max(completed.begun));
                    if let Some(order) = self.0.orders.borrow().get(&chunk) {
                        self.0.applied_order.set(*order);
                    }
                    let entries: Vec<Entry> = completed.changes.iter().map(|change| change.entry).collect();
                    if entries.iter().any(|entry| entry.len > 0) {
                        self.0.changed.set(now);
                    }
                    apply_record(&mut self.0.map.index.borrow_mut(), &entries, 0, chunk, offset);
                    if self.0.map.cipher.is_some() {
                        self.0.range_locks.note_applied(&entries);
                    }
                    for change in completed.changes {
                        // The client may have stopped waiting.
                        let _ = change.done.send(Ok(()));
                    }
                }
                Err(error) => {
                    self.0.failed.set(next);
                    if self.0.map.cipher.is_some() {
                        let changes =
                            completed.changes.iter().map(|change| (&change.entry, &change.data, change.with_next));
                        self.0.range_locks.note_failed(next, changes);
                    }
                    for change in completed.changes {
                        let _ = change.done.send(Err(error.clone()));
                    }
                }
            }
        }
    }

    /// Chunks of a lower order hold no record that is not in the index yet.
    pub(super) fn replay_order(&self) -> u64 {
        if self.0.platform.injected(InjectedBug::VolumeTrimmedEarly) {
            return self.0.orders.borrow().values().max().map_or(0, |order| order + 1);
        }
        // A later record can be in an earlier chunk: completed there if that chunk failed afterwards, or still in
        // flight if one of its disks turned slow and newer appends moved on to later chunks.
        let (completed, orders) = (self.0.completed.borrow(), self.0.orders.borrow());
        let waiting = completed.values().filter_map(|completed| Some(completed.result.as_ref().ok()?.0));
        let unsettled = waiting.chain(self.0.journal.open_for_changes());
        let unsettled = unsettled.filter_map(|chunk| orders.get(&chunk).copied());
        unsettled.chain([self.0.applied_order.get()]).min().unwrap_or(0)
    }

    /// Confirms ownership if the lease has expired, by appending an empty record: a new owner would have sealed the
    /// chunk, and the append would fail.
    pub(super) async fn confirm(&self) -> Result<(), VolumeError> {
        let is_fresh = || self.0.platform.clock().now().saturating_since(self.0.confirmed.get()) < LEASE;
        if is_fresh() || self.0.platform.injected(InjectedBug::VolumeReadUnconfirmed) {
            return Ok(());
        }
        self.barrier().await
    }

    /// Waits for all earlier changes by appending an empty record after them.
    pub(super) async fn barrier(&self) -> Result<(), VolumeError> {
        let entry = Entry { kind: EntryKind::Clear, start: 0, len: 0 };
        let wait = self.enter(entry, Bytes::new(), None).await?;
        all(vec![wait]).await
    }
}

pub(super) async fn all(waits: Vec<Wait>) -> Result<(), VolumeError> {
    let mut outcome = Ok(());
    for wait in waits {
        let one = wait.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("the process is stopping".into())));
        outcome = outcome.and(one);
    }
    outcome
}

/// Applies a record, whose data starts at `offset` of `chunk`, to the index. Returns the number of moved bytes that
/// were skipped because their range has been overwritten.
pub(super) fn apply_record(index: &mut Index, entries: &[Entry], moved_from: u64, chunk: u64, offset: u64) -> u64 {
    let (mut at, mut skipped) = (offset, 0);
    for entry in entries {
        let (start, len) = (entry.start, u64::from(entry.len));
        match entry.kind {
            EntryKind::Clear => index.clear(start, len),
            EntryKind::Write => {
                if moved_from == 0 {
                    index.set(start, len, chunk, at);
                } else {
                    skipped += len - index.set_moved(moved_from, start, len, chunk, at);
                }
                at += len;
            }
        }
    }
    skipped
}
