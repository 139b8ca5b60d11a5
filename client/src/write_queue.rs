//! The changes that a mount has completed under write delegations and that are not committed yet, oldest first.
//!
//! They are committed in order. If one is refused, all behind it leave the queue too and are saved aside, so what is applied
//! is a prefix. The rules and their reasons are in `docs/decisions/delegations.md`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use platform::clock::Instant;
use proto::tree::change::Change;
use proto::tree::delegation::QueuedChange;
use proto::tree::errno::Errno;
use tokio::sync::{Notify, OwnedSemaphorePermit};

/// Callers wait while this many changes are queued. Writes, which cannot wait, may add as many again.
const CHANGES_MAX: usize = 2048;
/// One command has at most this many changes, bytes of its own, and bytes of files. Its first change may have more.
pub(crate) const BATCH_CHANGES: usize = 256;
const BATCH_COMMAND_BYTES: usize = 512 << 10;
const BATCH_CONTENT_BYTES: usize = 16 << 20;
/// The most bytes of one run of written data that may be sent inline in the command.
const INLINE_BYTES_MAX: usize = 8 << 10;
/// Files whose loss is remembered.
const LOSSES_MAX: usize = 100_000;

/// The bytes of a queued write.
pub(crate) struct Content {
    /// The parts of each run.
    pub runs: Vec<Vec<Bytes>>,
    pub budget: OwnedSemaphorePermit,
}

pub(crate) struct Entry {
    pub change: QueuedChange,
    pub content: Option<Content>,
    /// The session that holds the file lock under which the change was made.
    pub lock_session: Option<u64>,
    /// The inodes whose attributes the change affects.
    pub inodes: Vec<u64>,
    pub queued_at: Instant,
}

/// Queued changes of an inode were discarded.
#[derive(Clone, Copy)]
struct Loss {
    /// The value of [`WriteQueue::discard_count`] after that discard.
    discard_count: u64,
    errno: Errno,
    is_reported: bool,
    /// The inode is a directory that had been committed earlier, so what was lost are changes inside it.
    is_old_directory: bool,
}

#[derive(Default)]
struct Pending {
    entries: VecDeque<Rc<Entry>>,
    /// Changes that were committed or discarded. The entries have the positions after it.
    finished_count: u64,
    /// By inode, the position of its last change.
    last_of_inode: BTreeMap<u64, u64>,
    /// By unit, its counter after its last change.
    counters: BTreeMap<u64, u64>,
    content_bytes: usize,
}

#[derive(Default)]
pub struct WriteQueue {
    pending: RefCell<Pending>,
    /// A call such as `fsync`, or a revocation, waits for the changes up to this position, so they are sent without gathering.
    awaited: Cell<u64>,
    /// Wakes the queue's sender when there is a new change or a new waiter.
    stirred: Notify,
    finished: Notify,
    reserved_inodes: RefCell<VecDeque<Range<u64>>>,
    /// The session that the tree knows as a mount with write-back.
    marked_session: Cell<u64>,
    is_paused: Cell<bool>,
    discard_count: Cell<u64>,
    losses: RefCell<BTreeMap<u64, Loss>>,
}

impl WriteQueue {
    pub fn len(&self) -> usize {
        self.pending.borrow().entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How often the queue was discarded.
    pub fn discard_count(&self) -> u64 {
        self.discard_count.get()
    }

    /// Whether a change may be added in this session.
    pub(crate) fn accepts(&self, session: u64) -> bool {
        !self.is_paused.get() && self.is_marked(session) && self.len() < 2 * CHANGES_MAX
    }

    pub(crate) fn is_marked(&self, session: u64) -> bool {
        session != 0 && session == self.marked_session.get()
    }

    /// While a snapshot waits or the pool is nearly full, every change is synchronous.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
    }

    pub(crate) fn add_inodes(&self, session: u64, numbers: Range<u64>) {
        self.marked_session.set(session);
        self.reserved_inodes.borrow_mut().push_back(numbers);
    }

    pub(crate) fn inodes_left(&self) -> u64 {
        self.reserved_inodes.borrow().iter().map(|numbers| numbers.end - numbers.start).sum()
    }

    pub(crate) fn take_inode(&self) -> Option<u64> {
        let mut reserved = self.reserved_inodes.borrow_mut();
        let number = reserved.front_mut()?.next();
        reserved.pop_front_if(|numbers| numbers.is_empty());
        number
    }

    pub(crate) fn push(&self, entry: Entry) {
        let position = self.end() + 1;
        let mut pending = self.pending.borrow_mut();
        pending.last_of_inode.extend(entry.inodes.iter().map(|inode| (*inode, position)));
        pending.counters.extend(entry.change.counters.iter().map(|counter| (counter.unit, counter.changes + 1)));
        pending.content_bytes += entry.content_bytes();
        pending.entries.push_back(Rc::new(entry));
        self.stirred.notify_waiters();
    }

    /// By unit, the counter below which the leader's facts lack queued changes.
    pub(crate) fn counters(&self) -> BTreeMap<u64, u64> {
        self.pending.borrow().counters.clone()
    }

    /// The position of the last change.
    pub(crate) fn end(&self) -> u64 {
        let pending = self.pending.borrow();
        pending.finished_count + pending.entries.len() as u64
    }

    /// The position of an inode's last change; 0 if none is queued.
    pub(crate) fn end_of(&self, inode: u64) -> u64 {
        self.pending.borrow().last_of_inode.get(&inode).copied().unwrap_or(0)
    }

    /// Whether a queued change makes, changes or removes this unit.
    pub(crate) fn changes_unit(&self, unit: u64) -> bool {
        self.end_of(unit) != 0 || self.pending.borrow().counters.contains_key(&unit)
    }

    /// The position up to which a caller must wait before it adds a change.
    pub(crate) fn end_of_excess(&self) -> u64 {
        (self.end() + 1).saturating_sub(CHANGES_MAX as u64)
    }

    pub(crate) fn is_finished(&self, position: u64) -> bool {
        position <= self.pending.borrow().finished_count
    }

    /// Returns when the changes up to a position are committed or discarded.
    pub(crate) async fn wait_for(&self, position: u64) {
        while !self.is_finished(position) {
            self.awaited.update(|awaited| awaited.max(position));
            self.stirred.notify_waiters();
            self.finished.notified().await;
        }
    }

    /// Returns when there is a change, with the time at which the oldest was queued.
    pub(crate) async fn wait_for_change(&self) -> Instant {
        loop {
            if let Some(oldest) = self.pending.borrow().entries.front() {
                return oldest.queued_at;
            }
            self.stirred.notified().await;
        }
    }

    /// Returns when a caller waits for the queue, or a batch is full.
    pub(crate) async fn wait_until_urgent(&self) {
        let is_full = || self.len() >= BATCH_CHANGES || self.pending.borrow().content_bytes >= BATCH_CONTENT_BYTES / 2;
        while self.is_finished(self.awaited.get()) && !is_full() {
            self.stirred.notified().await;
        }
    }

    /// The oldest changes that fit into one command, and at most `count_max`.
    pub(crate) fn batch(&self, count_max: usize) -> Vec<Rc<Entry>> {
        let mut batch = Vec::new();
        let mut command_bytes = 0;
        let mut content_bytes = 0;
        for entry in self.pending.borrow().entries.iter().take(count_max) {
            command_bytes += entry.command_bytes();
            content_bytes += entry.content_bytes();
            if !batch.is_empty() && (command_bytes > BATCH_COMMAND_BYTES || content_bytes > BATCH_CONTENT_BYTES) {
                break;
            }
            batch.push(Rc::clone(entry));
        }
        batch
    }

    /// Takes the oldest changes out, once they are committed.
    pub(crate) fn finish(&self, count: usize) {
        let Pending { entries, finished_count, last_of_inode, counters, content_bytes } =
            &mut *self.pending.borrow_mut();
        for entry in entries.drain(..count) {
            *finished_count += 1;
            *content_bytes -= entry.content_bytes();
            for inode in &entry.inodes {
                last_of_inode.extract_if(inode..=inode, |_, last| last == finished_count).for_each(drop);
            }
            for counter in &entry.change.counters {
                counters.extract_if(counter.unit..=counter.unit, |_, last| *last == counter.changes + 1).for_each(drop);
            }
        }
        self.finished.notify_waiters();
    }

    /// Takes the oldest changes out, because the first of them was refused. The caller saves them.
    pub(crate) fn discard(&self, count: usize, errno: Errno) -> Vec<Rc<Entry>> {
        self.discard_count.update(|count| count + 1);
        let errno = if errno == Errno::NoSpace { errno } else { Errno::Io };
        let loss = Loss { discard_count: self.discard_count(), errno, is_reported: false, is_old_directory: false };
        let mut made = BTreeSet::new();
        let mut lost = Vec::new();
        let mut losses = self.losses.borrow_mut();
        for entry in self.pending.borrow().entries.iter().take(count) {
            made.insert(entry.change.new_inode);
            for inode in &entry.inodes {
                let is_unit = entry.change.counters.iter().any(|counter| counter.unit == *inode);
                losses.insert(*inode, Loss { is_old_directory: is_unit && !made.contains(inode), ..loss });
            }
            lost.push(Rc::clone(entry));
        }
        while losses.len() > LOSSES_MAX {
            losses.pop_first();
        }
        self.finish(count);
        lost
    }

    pub(crate) fn has_losses(&self) -> bool {
        self.losses.borrow().values().any(|loss| !loss.is_reported)
    }

    /// The directories in which changes were discarded, and on which no call has reported that loss yet.
    pub(crate) fn directories_with_losses(&self) -> Vec<u64> {
        let losses = self.losses.borrow();
        losses.iter().filter(|(_, loss)| loss.is_old_directory && !loss.is_reported).map(|(inode, _)| *inode).collect()
    }

    /// Why changes of an inode were discarded after the queue had been discarded `known_count` times.
    pub(crate) fn loss_after(&self, inode: u64, known_count: u64) -> Option<Errno> {
        self.losses.borrow().get(&inode).filter(|loss| loss.discard_count > known_count).map(|loss| loss.errno)
    }

    /// Returns a loss of an inode's changes that no call has returned yet.
    pub(crate) fn take_unreported_loss(&self, inode: u64) -> Option<Errno> {
        let mut losses = self.losses.borrow_mut();
        let loss = losses.get_mut(&inode).filter(|loss| !loss.is_reported)?;
        loss.is_reported = true;
        Some(loss.errno)
    }
}

impl Entry {
    fn content_bytes(&self) -> usize {
        self.content.as_ref().map_or(0, |content| content.budget.num_permits())
    }

    fn command_bytes(&self) -> usize {
        match &self.change.change {
            Some(Change::Write(write)) => {
                write.runs.iter().map(|run| (run.body.size as usize).min(INLINE_BYTES_MAX)).sum()
            }
            Some(Change::SetXattr(set)) => set.value.as_ref().map_or(0, Bytes::len),
            Some(Change::Create(create)) => create.target.len(),
            _ => 0,
        }
    }
}
