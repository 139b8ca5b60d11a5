//! An open file: reads, writes and locks. Permissions are the gateway's to check.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::tree::change::{Allocate, Caller, Change, CopyRange, SetLock, Transition};
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use proto::tree::rows::{Lock, LockKind};
use tokio::sync::OwnedSemaphorePermit;
use tree::content::{FILE_SIZE_MAX, end_of};
use tree::mode;

use super::context::Context;
use super::dirty::Position;
use super::open_files::{OpenFile, OpenFiles};
use super::read_ahead::{ReadAhead, Streak};
use crate::blob::file_content;
use crate::trees::{Result, SendError};

/// The most bytes of one read or write.
pub const IO_LEN_MAX: usize = 16 << 20;
/// The least that a write is charged against the budget of dirty bytes, to cover its bookkeeping.
const WRITE_COST_MIN: usize = 128;

/// An open file or directory. While it exists the file is not purged. If it is dropped, its writes are still committed.
pub struct Handle {
    pub(super) context: Rc<Context>,
    files: Rc<OpenFiles>,
    read_ahead: Rc<ReadAhead>,
    pub(super) file: Rc<OpenFile>,
    /// Present if the file is a [journal](super::journals).
    pub(super) database: Option<Rc<OpenFile>>,
    id: u64,
    streak: Cell<Streak>,
    /// The number of the file's failed write batches that this handle need not report, because they failed before the
    /// open or have been reported already.
    known_failures: Cell<u64>,
    /// Like `known_failures`, but counts the times that the mount's write queue was discarded.
    known_discards: Cell<u64>,
    lock_losses_at_open: u64,
    pub(super) is_released: Cell<bool>,
}

impl Handle {
    pub(super) fn new(
        context: &Rc<Context>,
        files: &Rc<OpenFiles>,
        read_ahead: &Rc<ReadAhead>,
        inode: u64,
        id: u64,
    ) -> Handle {
        let file = files.open(context, inode);
        Handle {
            context: Rc::clone(context),
            files: Rc::clone(files),
            read_ahead: Rc::clone(read_ahead),
            database: None,
            id,
            streak: Cell::default(),
            is_released: Cell::new(false),
            known_failures: Cell::new(file.writes.failures().count),
            known_discards: Cell::new(context.tree.discard_count()),
            lock_losses_at_open: file.locks.loss_count(context.tree.meta().session()),
            file,
        }
    }

    /// Unique within its mount.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn inode(&self) -> u64 {
        self.file.inode
    }

    /// Returns fewer bytes only at the end of the file. It sees all writes of this mount, and at least those of other mounts that
    /// were committed before this mount last asked for the file's attributes.
    #[boxed(?Send)]
    pub async fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        self.check_locks()?;
        self.file.writes.drain().await?;
        let start = offset.min(FILE_SIZE_MAX);
        let committed = self.file.writes.committed();
        let range = start..start + len.min(IO_LEN_MAX) as u64;
        self.streak.update(|streak| streak.after(committed.version, &range));
        self.read_ahead.read(&self.context, self.inode(), committed, self.streak.get(), range).await
    }

    /// The file's size when this mount last saw its attributes.
    pub fn known_size(&self) -> u64 {
        self.file.writes.committed().size
    }

    /// Whether the file had a set-uid or set-gid bit when this mount last saw its attributes.
    pub fn has_set_id(&self) -> bool {
        self.file.writes.committed().mode & (mode::SET_UID | mode::SET_GID) != 0
    }

    /// Calls [`Handle::write_as`] with root as the caller.
    #[boxed(?Send)]
    pub async fn write(&self, position: Position, data: Bytes) -> Result<()> {
        self.write_as(&Caller::default(), position, data).await
    }

    /// Buffers a write, or commits it if space is short. Fails while an earlier failure waits to be reported by [`Handle::flush`].
    #[boxed(?Send)]
    pub async fn write_as(&self, caller: &Caller, position: Position, data: Bytes) -> Result<()> {
        let end = self.buffer(caller, position, data).await?;
        if !self.file.writes.may_buffer(end) {
            return self.commit().await;
        }
        self.file.writes.note_confirmed();
        Ok(())
    }

    /// Calls [`Handle::write_through_as`] with root as the caller.
    #[boxed(?Send)]
    pub async fn write_through(&self, position: Position, data: Bytes) -> Result<()> {
        self.write_through_as(&Caller::default(), position, data).await
    }

    /// Writes and commits.
    #[boxed(?Send)]
    pub async fn write_through_as(&self, caller: &Caller, position: Position, data: Bytes) -> Result<()> {
        self.buffer(caller, position, data).await?;
        self.flush().await
    }

    /// Writes and commits, by one command with the writes that wait at the same time. It has no timeout.
    #[boxed(?Send)]
    pub async fn write_together(&self, caller: &Caller, position: Position, data: Bytes) -> Result<Option<Transition>> {
        let is_empty = data.is_empty();
        self.buffer(caller, position, data).await?;
        let known = self.known_failures.get();
        let transition = self.file.writes.drain_together().await;
        self.context.tree.wait_for_queue().await?;
        self.report_failures_after(known).map(|()| transition.filter(|_| !is_empty))
    }

    /// `fsync`: makes the file's writes durable and visible everywhere. Reports, once, that buffered writes were dropped.
    /// Like [`Mount::sync`](super::mount::Mount::sync), it fails for as long as refused changes are not acknowledged.
    #[boxed(?Send)]
    pub async fn flush(&self) -> Result<()> {
        let committed = self.commit().await;
        committed.and(self.context.refused.require_acknowledged(&self.context.tree).await)
    }

    async fn commit(&self) -> Result<()> {
        let known = self.known_failures.get();
        self.file.writes.drain().await?;
        self.context.tree.wait_for_queue().await?;
        self.report_failures_after(known)?;
        self.context.tree.queue().and_then(|queue| queue.take_unreported_loss(self.inode())).map_or(Ok(()), Err)
    }

    /// Implements `close`. It works like [`Handle::flush`], except that under a write delegation the writes are only
    /// queued.
    #[boxed(?Send)]
    pub async fn publish(&self) -> Result<()> {
        let known = self.known_failures.get();
        self.file.writes.drain().await?;
        self.report_failures_after(known)
    }

    /// `fallocate`.
    #[boxed(?Send)]
    pub async fn allocate(&self, caller: &Caller, allocate: Allocate) -> Result<()> {
        self.check_locks()?;
        let fence = self.context.tree.fence(self.file.locks.session());
        self.file.writes.drain().await?;
        let change = Change::Allocate(Allocate { inode: self.inode(), ..allocate });
        let changed = self.context.tree.change_fenced(fence, caller, change).await?;
        self.file.writes.observe(&changed.attributes);
        Ok(())
    }

    /// `copy_file_range` from another open file, without moving bytes. Returns how much of the range it has done.
    #[boxed(?Send)]
    pub async fn copy_from(&self, caller: &Caller, source: &Handle, range: CopyRange) -> Result<u64> {
        let fence = self.context.tree.fence(self.file.locks.session());
        for handle in [source, self] {
            handle.check_locks()?;
            handle.file.writes.drain().await?;
            handle.pending_failure().map_or(Ok(()), Err)?;
        }
        let change = Change::CopyRange(CopyRange { from: source.inode(), to: self.inode(), ..range });
        let changed = self.context.tree.change_fenced(fence, caller, change).await?;
        self.file.writes.observe(&changed.attributes);
        Ok(changed.copied_len)
    }

    #[boxed(?Send)]
    pub async fn seek_data(&self, offset: u64) -> Result<u64> {
        self.file.writes.drain().await?;
        let mut len: u64 = 1 << 16;
        loop {
            let (map, size) = self.map(offset, len).await?;
            match map.spans.first() {
                Some(span) => return Ok(span.piece.start),
                None if map.end >= size => return Err(Errno::PastEnd),
                None => len = len.saturating_mul(32),
            }
        }
    }

    #[boxed(?Send)]
    pub async fn seek_hole(&self, offset: u64) -> Result<u64> {
        self.file.writes.drain().await?;
        let mut at = offset;
        let mut len = 1_u64 << 16;
        loop {
            let (map, size) = self.map(at, len).await?;
            if offset >= size {
                return Err(Errno::PastEnd);
            }
            at = map.spans.iter().fold(at, |at, span| if span.piece.start == at { at + span.piece.len } else { at });
            if at < map.end || at >= size {
                return Ok(at);
            }
            len = len.saturating_mul(32);
        }
    }

    /// Returns a lock that conflicts with `lock`, if there is one. Its `pid` is 0 if another mount holds it.
    #[boxed(?Send)]
    pub async fn test_lock(&self, lock: Lock) -> Result<Option<Lock>> {
        let _turn = self.file.locks.turn.lock().await;
        let session = self.context.tree.session().await?;
        let wanted = SetLock { inode: self.inode(), lock: Lock { session, ..lock } };
        let conflict = match self.file.locks.test_if_reserved(&self.context.tree, &wanted).await? {
            Some(conflict) => conflict,
            None => self.context.tree.ask(Question::TestLock(wanted)).await?.conflict,
        };
        Ok(conflict.map(|held| Lock { pid: if held.session == session { held.pid } else { 0 }, ..held }))
    }

    /// Takes, changes or releases a lock, or fails with EAGAIN. Writes are committed first, so the next holder sees them.
    #[boxed(?Send)]
    pub async fn try_lock(&self, lock: Lock) -> Result<()> {
        let tree = &self.context.tree;
        let locks = &self.file.locks;
        let _turn = locks.turn.lock().await;
        // The request of a killed process may go on after its descriptor is closed.
        if self.is_released.get() {
            return Err(Errno::Interrupted);
        }
        self.file.writes.drain().await?;
        loop {
            let session = tree.session().await?;
            self.check_locks()?;
            if lock.kind() == LockKind::Unlocked && !locks.holds((lock.owner, lock.is_flock)) {
                return Ok(());
            }
            match locks.set(tree, session, self.id, SetLock { inode: self.inode(), lock }).await {
                Err(SendError::NotApplied) => {}
                Err(SendError::Refused(Errno::WouldBlock)) if lock.is_flock => {
                    // As on Linux, a failed conversion gives up the old lock; otherwise two upgrades would wait for each other.
                    locks.release(tree, self.inode(), (lock.owner, true)).await?;
                    return Err(Errno::WouldBlock);
                }
                done => return Ok(done?),
            }
        }
    }

    /// Releases a process's `fcntl` locks on the file, as closing any of its descriptors does.
    #[boxed(?Send)]
    pub async fn release_locks_of(&self, owner: u64) -> Result<()> {
        if !self.file.locks.holds((owner, false)) {
            return Ok(());
        }
        let _turn = self.file.locks.turn.lock().await;
        self.file.writes.drain().await?;
        self.file.locks.release(&self.context.tree, self.inode(), (owner, false)).await
    }

    /// The last close: releases the locks that were taken through this handle, after the writes, however long that takes.
    #[boxed(?Send)]
    pub async fn release(&self) {
        self.is_released.set(true);
        let _turn = self.file.locks.turn.lock().await;
        for owner in self.file.locks.of_handle(self.id) {
            while self.file.writes.drain().await.is_err() {}
            if let Err(errno) = self.file.locks.release(&self.context.tree.without_timeout(), self.inode(), owner).await
            {
                tracing::debug!(%errno, "a lock went with its session or its file");
            }
        }
        self.file.locks.loss_count(self.context.tree.meta().session());
        self.file.locks.note_closed(self.id);
    }

    /// Fails if locks on the file were lost since it was opened: another client may have changed what they protected.
    pub fn check_locks(&self) -> Result<()> {
        let losses = self.file.locks.loss_count(self.context.tree.meta().session());
        if losses == self.lock_losses_at_open { Ok(()) } else { Err(Errno::Io) }
    }

    fn report_failures_after(&self, known: u64) -> Result<()> {
        let failures = self.file.writes.failures();
        self.known_failures.set(failures.count);
        let known_discards = self.known_discards.replace(self.context.tree.discard_count());
        let lost = self.context.tree.queue().and_then(|queue| {
            queue.loss_after(self.inode(), known_discards).inspect(|_| _ = queue.take_unreported_loss(self.inode()))
        });
        if failures.count == known {
            return lost.map_or_else(|| self.check_locks(), Err);
        }
        Err(self.file.writes.take_unreported_failure().unwrap_or(failures.last))
    }

    /// The error for buffered writes that were lost since the open, if this handle has not reported it yet.
    fn pending_failure(&self) -> Option<Errno> {
        let lost =
            self.context.tree.queue().and_then(|queue| queue.loss_after(self.inode(), self.known_discards.get()));
        let failures = self.file.writes.failures();
        lost.or((failures.count != self.known_failures.get()).then_some(failures.last))
    }

    /// Adds a write to the file's batch and returns where it is expected to end.
    async fn buffer(&self, caller: &Caller, position: Position, data: Bytes) -> Result<u64> {
        let writes = &self.file.writes;
        let start = if let Position::At(offset) = position { offset } else { writes.committed().size };
        let end = end_of(start, data.len() as u64)?;
        match data.len() {
            _ if tree::inode::is_in_snapshot(self.inode()) => return Err(Errno::ReadOnly),
            _ if self.context.tree.is_evicted() => return Err(Errno::Io),
            0 => return Ok(0),
            1..=IO_LEN_MAX => {}
            _ => return Err(Errno::Invalid),
        }
        let budget = self.reserve(data.len().max(WRITE_COST_MIN) as u32).await?;
        self.check_locks()?;
        self.pending_failure().map_or(Ok(()), Err)?;
        let journal_session = match &self.database {
            Some(database) => database.locks.session_for_journal(self.context.tree.meta().session())?,
            None => None,
        };
        writes.add(caller, position, data, budget, self.file.locks.session().or(journal_session));
        Ok(end)
    }

    async fn reserve(&self, len: u32) -> Result<OwnedSemaphorePermit> {
        let context = &self.context;
        if let Ok(budget) = Arc::clone(&context.dirty_budget).try_acquire_many_owned(len) {
            return Ok(budget);
        }
        // Batches that are being stored will free some of the budget. If there are none, the whole budget is held by
        // files that are still gathering writes.
        if context.uploads.available_permits() > 0 {
            self.files.send_all();
        }
        let waiting = Arc::clone(&context.dirty_budget).acquire_many_owned(len);
        context.tree.wait_behind_writes(waiting).await?.map_err(|_| Errno::Io)
    }

    pub(super) async fn map(&self, offset: u64, len: u64) -> Result<(proto::tree::query::FileMap, u64)> {
        file_content::map(
            &self.context.tree,
            self.context.blobs.reader(),
            self.inode(),
            offset..offset.saturating_add(len),
        )
        .await
    }
}
