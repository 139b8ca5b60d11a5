//! Write-behind of one file: writes gather into batches, which are stored side by side and committed in order.
//!
//! A batch keeps its bytes until it is committed, so it can store them again if its session ends. Two kinds are never sent again:
//! appends whose fate is unknown, and writes made under a lock that ended with the session. A batch that fails takes all that
//! were written before the failure was known with it, so that the file does not go on behind a gap.
//! Under a write delegation a batch goes into the mount's queue instead, and counts as finished at once. With write-back,
//! apply decides on writes whose session has ended, and a batch that fails after its writes were confirmed is saved aside.
//! A mount that watches for [stalls](super::stalls) also abandons the batches that were begun before one, unless the
//! generation of their NFS client fences them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use platform::tasks::{TaskHandle, yield_now};
use proto::nfs::NfsCaller;
use proto::tree::change::{AfterWrite, Caller, Change, Changed, Run, Transition, Write};
use proto::tree::delegation::QueuedChange;
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, Question};
use proto::tree::rows::Attributes;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

use super::context::{Context, DIRTY_BYTES_MAX};
use super::dirty::{Dirty, DirtyRun, Position};
use super::stalls::{StallCount, Stalls};
use crate::chunk::writer::Pin;
use crate::error::ObjectError;
use crate::trees::{Result, SendError};
use crate::write_queue::{Content, Entry};

/// A batch is sent when it has this many bytes or runs, or is this old.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_RUNS: usize = 256;
const BATCH_AGE: Duration = Duration::from_millis(500);
/// A batch above this size must wait for one of the mount's limited upload permits before it is stored.
const LARGE_BYTES: usize = 1 << 20;
/// With less room than this nothing is buffered, so that EDQUOT comes from the write itself.
const QUOTA_MARGIN: u64 = 4 * DIRTY_BYTES_MAX as u64;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The newest committed state of a file that this mount has seen.
#[derive(Clone, Copy, Default)]
pub(super) struct Committed {
    pub version: u64,
    pub size: u64,
    pub mode: u32,
    /// How often the mount's queue had been discarded when this state was seen. After a discard, version numbers that
    /// were already shown stand for other content.
    pub discard_count: u64,
}

/// Failed batches of a file: how many, and why the last one did.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    pub count: u64,
    pub last: Errno,
}

/// The batch that writes are added to.
struct Gathering {
    dirty: Dirty,
    terms: Terms,
    timer: TaskHandle<()>,
}

/// What a batch holds and depends on, apart from its bytes.
struct Terms {
    budget: OwnedSemaphorePermit,
    /// The session whose lock protects these writes.
    lock_session: Option<u64>,
    failures_before: u64,
    discards_before: u64,
    write_count: usize,
    stalls_before: StallCount,
    /// The user that the batch is committed as. It is root only if all of the writes are root's, since a write by any
    /// other user clears the file's set-id bits.
    uid: u32,
    /// The export through which all of the writes came; 0 if there is none.
    export: u64,
    nfs: Option<NfsCaller>,
    /// The process's session when the batch was begun.
    session: u64,
    /// A change that goes with the first attempt to commit the batch, and the call that waits for its outcome.
    after_write: Cell<Option<(Box<AfterWrite>, oneshot::Sender<Changed>)>>,
}

impl Terms {
    fn caller(&self) -> Caller {
        Caller { uid: self.uid, is_checked: self.uid != 0, export: self.export, nfs: self.nfs, ..Caller::default() }
    }
}

pub(super) struct WriteBehind {
    context: Rc<Context>,
    inode: u64,
    gathering: RefCell<Option<Gathering>>,
    sent_count: Cell<u64>,
    finished_count: Cell<u64>,
    finished: Notify,
    failures: Cell<Failures>,
    /// Why a batch failed, until some call has returned that error.
    unreported: Cell<Option<Errno>>,
    /// A batch has failed and was saved aside. Later writes wait for their outcome, so that not each of them is saved too.
    was_saved_aside: Cell<bool>,
    /// The writers of all batches after this many wait for their outcome.
    confirmed_count: Cell<u64>,
    /// The version of the file on top of which the oldest unfinished batch was written.
    base_version: Cell<u64>,
    committed: Cell<Committed>,
    foreign_version: Cell<u64>,
    quota_left: Cell<Option<u64>>,
    /// The number of the last batch, and the file's attributes before and after it.
    transition: Cell<Option<(u64, Transition)>>,
}

impl WriteBehind {
    pub fn new(context: Rc<Context>, inode: u64) -> WriteBehind {
        WriteBehind {
            context,
            inode,
            gathering: RefCell::default(),
            sent_count: Cell::default(),
            finished_count: Cell::default(),
            finished: Notify::new(),
            failures: Cell::default(),
            unreported: Cell::default(),
            was_saved_aside: Cell::default(),
            confirmed_count: Cell::default(),
            base_version: Cell::default(),
            committed: Cell::default(),
            foreign_version: Cell::default(),
            quota_left: Cell::default(),
            transition: Cell::default(),
        }
    }

    pub fn committed(&self) -> Committed {
        self.committed.get()
    }

    /// The last version that is not known to come from a batch of this file.
    pub fn foreign_version(&self) -> u64 {
        self.foreign_version.get()
    }

    pub fn failures(&self) -> Failures {
        self.failures.get()
    }

    pub fn has_unreported_failure(&self) -> bool {
        self.unreported.get().is_some()
    }

    /// Returns a failure that no call has returned yet.
    pub fn take_unreported_failure(&self) -> Option<Errno> {
        self.unreported.take()
    }

    /// Notes attributes that came from the leader.
    pub fn observe(&self, attributes: &Attributes) {
        self.observe_after(0, attributes);
    }

    /// Like `observe`, for the attributes in the outcome of a command that itself created the last `own_count`
    /// versions.
    fn observe_after(&self, own_count: u64, attributes: &Attributes) {
        let Attributes { version, size, mode, .. } = *attributes;
        let discard_count = self.context.tree.discard_count();
        if version > self.committed().version + own_count {
            self.foreign_version.set(version - own_count);
        }
        if version >= self.committed().version || discard_count != self.committed().discard_count {
            self.committed.set(Committed { version, size, mode, discard_count });
        }
    }

    pub fn observe_quota(&self, quota_left: Option<u64>) {
        self.quota_left.set(quota_left);
    }

    pub fn is_dirty(&self) -> bool {
        self.gathering.borrow().is_some() || self.finished_count.get() < self.sent_count.get()
    }

    /// Whether a write that ends here may be acknowledged before it is committed.
    pub fn may_buffer(&self, end: u64) -> bool {
        let growth = end.saturating_sub(self.committed().size);
        self.quota_left.get().is_none_or(|left| left >= growth + QUOTA_MARGIN)
            && self.context.may_buffer()
            && !self.was_saved_aside.get()
    }

    /// The last write is acknowledged before it is committed.
    pub fn note_confirmed(&self) {
        self.confirmed_count.set(self.batch_count());
    }

    fn batch_count(&self) -> u64 {
        self.sent_count.get() + u64::from(self.gathering.borrow().is_some())
    }

    pub fn add(
        self: &Rc<Self>,
        &Caller { uid, export, nfs, .. }: &Caller,
        position: Position,
        data: Bytes,
        budget: OwnedSemaphorePermit,
        lock_session: Option<u64>,
    ) {
        self.context.free_bytes.update(|free| free.saturating_sub(data.len() as u64));
        if !self.is_dirty() {
            self.base_version.set(self.committed().version);
        }
        let failures_before = self.failures().count;
        let discards_before = self.context.tree.discard_count();
        let stalls_before = self.context.stalls.as_ref().map(Stalls::count).unwrap_or_default();
        let fits = |batch: &Gathering| {
            batch.dirty.accepts(position)
                && (batch.terms.export, batch.terms.nfs) == (export, nfs)
                && (batch.terms.lock_session, batch.terms.failures_before) == (lock_session, failures_before)
                && (batch.terms.stalls_before, batch.terms.discards_before) == (stalls_before, discards_before)
        };
        if !self.gathering.borrow().as_ref().is_none_or(fits) {
            self.send();
        }
        let mut batch = match self.gathering.take() {
            Some(mut batch) => {
                batch.terms.budget.merge(budget);
                batch.terms.write_count += 1;
                batch.terms.uid = batch.terms.uid.max(uid);
                batch
            }
            None => Gathering {
                dirty: Dirty::default(),
                terms: Terms {
                    budget,
                    lock_session,
                    failures_before,
                    discards_before,
                    write_count: 1,
                    stalls_before,
                    uid,
                    export,
                    nfs,
                    session: self.context.tree.meta().session(),
                    after_write: Cell::new(None),
                },
                timer: self.send_later(),
            },
        };
        batch.dirty.add(position, data);
        let is_full = batch.terms.budget.num_permits() >= BATCH_BYTES || batch.dirty.seek_count() >= BATCH_RUNS;
        self.gathering.replace(Some(batch));
        if is_full {
            self.send();
        }
    }

    /// Starts to store and commit what has gathered.
    pub fn send(self: &Rc<Self>) {
        let Some(Gathering { dirty, terms, timer }) = self.gathering.take() else { return };
        timer.abort();
        let runs = dirty.into_runs();
        let Some(terms) = self.enqueue(&runs, terms) else { return };
        let this = Rc::clone(self);
        let earlier = self.sent_count.replace(self.sent_count.get() + 1);
        self.context.platform().tasks().spawn(async move {
            let committing = this.commit(&runs, &terms, earlier);
            let result = match this.context.stalls.as_ref().filter(|_| terms.nfs.is_none()) {
                Some(stalls) => stalls.unless_stalled(terms.stalls_before, committing).await,
                None => Some(committing.await),
            };
            this.wait_for(earlier).await;
            // An abandoned batch does not count as a failure, because its writers are abandoned too and were never
            // acknowledged.
            if let Some(result) = result {
                let transition = result.as_ref().ok().and_then(|changed| changed.transitions.first().copied());
                let alone =
                    |own: Transition| Transition { before: own.before.filter(|_| terms.write_count == 1), ..own };
                this.transition.set(transition.map(|transition| (earlier + 1, alone(transition))));
                if let Err(errno) = result
                    && this.is_owed(earlier)
                {
                    this.save_aside(&runs, terms, errno);
                }
                let is_conflict = matches!(result, Err(Errno::NoLocks | Errno::WouldBlock));
                this.record(&runs, if is_conflict { Err(Errno::Io) } else { result });
            }
            this.finished_count.update(|count| count + 1);
            this.finished.notify_waiters();
        });
    }

    /// Waits until everything written so far is committed or has failed. After a timeout it is still being tried.
    pub async fn drain(self: &Rc<Self>) -> Result<()> {
        if !self.is_dirty() {
            return Ok(());
        }
        self.send();
        let waiting = self.wait_for(self.sent_count.get());
        self.context.tree.wait_behind_writes(waiting).await
    }

    pub fn is_gathering(&self) -> bool {
        self.gathering.borrow().is_some()
    }

    /// Like [`WriteBehind::drain`], but lets a change of attributes share the last batch's command. Returns its outcome, or
    /// `None` if the caller still has to make that change.
    pub async fn drain_with(self: &Rc<Self>, change: AfterWrite) -> Result<Option<Changed>> {
        let (sender, mut outcome) = oneshot::channel();
        if let Some(batch) = &*self.gathering.borrow() {
            batch.terms.after_write.set(Some((Box::new(change), sender)));
        }
        self.drain().await?;
        Ok(outcome.try_recv().ok())
    }

    /// Group commit: waits until everything written so far is committed or has failed, but leaves the batch open for other
    /// writers while an earlier one is under way. Returns the file's attributes around that batch, if they were asked for.
    pub async fn drain_together(self: &Rc<Self>) -> Option<Transition> {
        let batch_count = self.batch_count();
        yield_now().await;
        self.wait_for(batch_count.saturating_sub(1)).await;
        if self.sent_count.get() < batch_count {
            self.send();
        }
        self.wait_for(batch_count).await;
        self.transition.get().filter(|(number, _)| *number == batch_count).map(|(_, transition)| transition)
    }

    /// Completes a batch locally under a write delegation by queueing it. If it has to be committed directly instead,
    /// returns its `terms`.
    fn enqueue(&self, runs: &[DirtyRun], terms: Terms) -> Option<Terms> {
        let is_next = self.finished_count.get() == self.sent_count.get() && self.failure_since(&terms).is_none();
        let cache =
            self.context.tree.cache().filter(|cache| cache.queue().is_some() && is_next && self.context.may_buffer());
        let Some(view) = cache.and_then(|cache| cache.answer(&Question::Stat(AskInode { inode: self.inode }))) else {
            return Some(terms);
        };
        let mut size = view.attributes.size;
        let mut write = Write { inode: self.inode, runs: Vec::new() };
        for run in runs {
            let offset = if let Position::At(offset) = run.position { offset } else { size };
            size = size.max(offset + run.len);
            write.runs.push(Run { offset: Some(offset), body: tree::local::unstored_body(run.len) });
        }
        let Some(local) = self.context.tree.decide(terms.lock_session, &terms.caller(), &Change::Write(write)) else {
            return Some(terms);
        };
        let content = Content { runs: runs.iter().map(|run| run.parts.clone()).collect(), budget: terms.budget };
        self.record(runs, Ok(local.enqueue(terms.lock_session, Some(content))));
        None
    }

    /// Whether the batch after `earlier` others may hold writes that a mount with write-back has confirmed.
    fn is_owed(&self, earlier: u64) -> bool {
        self.context.tree.queue().is_some() && earlier < self.confirmed_count.get()
    }

    /// Hands a failed batch to the rescue.
    fn save_aside(&self, runs: &[DirtyRun], terms: Terms, errno: Errno) {
        self.was_saved_aside.set(true);
        let run_of = |run: &DirtyRun| Run {
            offset: if let Position::At(offset) = run.position { Some(offset) } else { None },
            body: tree::local::unstored_body(run.len),
        };
        let write = Write { inode: self.inode, runs: runs.iter().map(run_of).collect() };
        let entry = Entry {
            change: QueuedChange {
                caller: terms.caller(),
                change: Some(Change::Write(write)),
                ..QueuedChange::default()
            },
            content: Some(Content { runs: runs.iter().map(|run| run.parts.clone()).collect(), budget: terms.budget }),
            lock_session: terms.lock_session,
            inodes: Vec::new(),
            queued_at: self.context.platform().clock().now(),
        };
        self.context.refused.add(vec![Rc::new(entry)], errno);
    }

    /// Why earlier writes to the file were dropped since a batch began.
    fn failure_since(&self, terms: &Terms) -> Option<Errno> {
        let lost = self.context.tree.queue().and_then(|queue| queue.loss_after(self.inode, terms.discards_before));
        lost.or((self.failures().count != terms.failures_before).then_some(self.failures().last))
    }

    fn is_fenced_at_gateway(&self, errno: Errno) -> bool {
        errno == Errno::Stale && self.context.stalls.is_some()
    }

    fn send_later(self: &Rc<Self>) -> TaskHandle<()> {
        let this = Rc::clone(self);
        self.context.platform().tasks().spawn(async move {
            this.context.platform().clock().sleep(BATCH_AGE).await;
            this.send();
        })
    }

    async fn wait_for(&self, batch_count: u64) {
        while self.finished_count.get() < batch_count {
            self.finished.notified().await;
        }
    }

    async fn commit(&self, runs: &[DirtyRun], terms: &Terms, earlier: u64) -> Result<Changed> {
        let tree = self.context.tree.without_timeout();
        let caller = terms.caller();
        let can_repeat = runs.iter().all(|run| run.position != Position::End);
        loop {
            let session = tree.session().await?;
            tree.lost_lock_session(session, terms.lock_session)?;
            match self.store(runs, terms.budget.num_permits()).await {
                // The pins keep the chunks from being released before the command is applied.
                Ok((runs, _pins)) => {
                    self.wait_for(earlier).await;
                    // At a gateway, a batch that was fenced is another client's, and this one does not depend on it.
                    if let Some(errno) = self.failure_since(terms).filter(|errno| !self.is_fenced_at_gateway(*errno)) {
                        return Err(errno);
                    }
                    let is_late = session != terms.session && tree.has_joined(session) && self.is_owed(earlier);
                    let if_version = (is_late && can_repeat).then(|| self.base_version.get());
                    let (after_write, waiter) =
                        terms.after_write.take().filter(|(_, waiter)| !waiter.is_closed()).unzip();
                    let write = Write { inode: self.inode, runs };
                    match (
                        tree.write_in(session, terms.lock_session, if_version, &caller, write, after_write).await,
                        waiter,
                    ) {
                        (Err(SendError::NotApplied), _) => {}
                        (Err(SendError::Unknown), _) if can_repeat => {}
                        // Either of the two changes may have been refused, so they now go separately.
                        (Err(SendError::Refused(errno)), Some(_)) if errno != Errno::Io => continue,
                        (Ok(changed), Some(waiter)) => {
                            _ = waiter.send(changed.clone());
                            return Ok(changed);
                        }
                        (done, _) => return Ok(done?),
                    }
                }
                Err(ObjectError::NoSpace(_)) => return Err(Errno::NoSpace),
                Err(error) => tracing::warn!(inode = self.inode, %error, "written bytes are not stored yet"),
            }
            self.context.platform().clock().sleep(RETRY_PAUSE).await;
        }
    }

    async fn store(
        &self,
        runs: &[DirtyRun],
        len: usize,
    ) -> std::result::Result<(Vec<Run>, Vec<Vec<Pin>>), ObjectError> {
        let context = &self.context;
        let _turn = if len > LARGE_BYTES { context.uploads.acquire().await.ok() } else { None };
        let stored = try_join_all(runs.iter().map(async |run| {
            let offset = if let Position::At(offset) = run.position { Some(offset) } else { None };
            let start = offset.unwrap_or(self.committed().size);
            let (body, pins) = context.blobs.store_run(context.tree.partition(), start, &run.parts).await?;
            Ok::<_, ObjectError>((Run { offset, body }, pins))
        }));
        Ok(stored.await?.into_iter().unzip())
    }

    fn record(&self, runs: &[DirtyRun], result: Result<Changed>) {
        match result {
            Ok(changed) => {
                self.observe_after(1, &changed.attributes);
                self.base_version.set(changed.attributes.version);
                self.was_saved_aside.set(false);
                self.observe_quota(changed.quota_left);
                for run in runs {
                    let offset = if let Position::At(offset) = run.position {
                        offset
                    } else {
                        changed.attributes.size - run.len
                    };
                    self.context.fragments.borrow_mut().note_write(self.inode, offset);
                }
            }
            Err(errno) => {
                match errno {
                    Errno::NoSpace => self.context.free_bytes.set(0),
                    Errno::Quota => self.observe_quota(Some(0)),
                    _ if self.was_saved_aside.get() => {}
                    _ => {
                        tracing::warn!(inode = self.inode, %errno, "buffered writes are dropped; fsync and close report it")
                    }
                }
                self.failures.set(Failures { count: self.failures().count + 1, last: errno });
                if !self.is_fenced_at_gateway(errno) {
                    self.unreported.set(Some(errno));
                }
                self.context.write_verifier.update(|verifier| verifier.wrapping_add(1));
            }
        }
    }
}
