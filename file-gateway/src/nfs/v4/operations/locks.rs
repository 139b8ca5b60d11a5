//! LOCK, LOCKT and LOCKU. Locks are the tree's rows, which FUSE mounts use too, and they are held by the client's row.

use std::time::Duration;

use proto::nfs_opens::SHARE_WRITE;
use proto::tree::change::{Change, SetLock};
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use proto::tree::rows::{Lock, LockKind};
use tree::access;

use super::Execution;
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::arguments::LockRange;
use crate::nfs::v4::stateid::{StateKind, StateOwner, Stateid};
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

/// A client that is denied a lock sleeps for seconds before it asks again, and would starve beside mounts that wait in the
/// leader's queue. So its call waits in that queue for this long.
const QUEUED_FOR: Duration = Duration::from_secs(3);
/// Linux's last offset, with which a lock of a FUSE mount reaches to the end of any file.
const OFFSET_MAX: u64 = i64::MAX.cast_unsigned();

impl Execution<'_> {
    pub(super) async fn lock(
        &mut self,
        range: LockRange,
        stateid: Stateid,
        new_owner: Option<&[u8]>,
        out: &mut Writer,
    ) -> Result<()> {
        let file = self.file()?;
        let open = new_owner.map(|_| self.resolved(stateid).owner());
        let next = match new_owner {
            Some(name) => self
                .checked(stateid, StateKind::Open)
                .and(self.state_owner(name))
                .map(|owner| Stateid::of_locks(&self.row, owner))?,
            None => self.checked(stateid, StateKind::Lock)?.next(),
        };
        let wanted = self.wanted_lock(&file, range, next.owner())?;
        if range.kind != LockKind::Unlocked {
            let needed = if range.kind == LockKind::Exclusive { access::WRITE } else { access::READ };
            require(needed == access::READ || !file.is_read_only(), Status::OPENMODE)?;
            file.require_any(&self.attributes().await?, &[needed]).await?;
            let is_only_read = self.open_behind(self.resolved(stateid)).is_some_and(|known| known.lacks(SHARE_WRITE));
            require(needed == access::READ || !is_only_read, Status::OPENMODE)?;
        }
        if !(self.try_lock(&file, wanted).await? || range.waits && self.wait_for_lock(&file, wanted).await?) {
            return deny(&file.ask(Question::TestLock(wanted)).await?.conflict.unwrap_or(wanted.lock), out);
        }
        if let Some(open) = open {
            self.server.opens.note_first_lock(self.metered.holder(), self.scope(), open, next.owner());
        }
        self.note_attributes(None);
        self.return_stateid(next, out);
        Ok(())
    }

    pub(super) async fn release_all(&self, owner: StateOwner) -> Result<()> {
        let file = self.file()?;
        let whole_file = LockRange { kind: LockKind::Unlocked, waits: false, offset: 0, len: u64::MAX };
        self.try_lock(&file, self.wanted_lock(&file, whole_file, owner)?).await.map(drop)
    }

    pub(super) async fn test_lock(&mut self, range: LockRange, owner: &[u8], out: &mut Writer) -> Result<()> {
        let file = self.file()?;
        let wanted = self.wanted_lock(&file, range, self.state_owner(owner)?)?;
        file.require_any(&self.attributes().await?, &[access::READ, access::WRITE]).await?;
        file.ask(Question::TestLock(wanted)).await?.conflict.map_or(Ok(()), |held| deny(&held, out))
    }

    /// If the client's holder has changed since the call began, so has its generation, and the leader refuses the lock.
    fn wanted_lock(&self, file: &ServedFile, range: LockRange, owner: StateOwner) -> Result<SetLock> {
        let last = match range.len {
            0 => return Err(Status::INVAL),
            u64::MAX => u64::MAX,
            len => range.offset.checked_add(len).ok_or(Status::INVAL)? - 1,
        };
        require(range.offset <= OFFSET_MAX, Status::INVAL)?;
        let lock = Lock {
            session: self.client.row().holder,
            export: file.caller.export,
            owner: owner.0,
            kind: range.kind.into(),
            first: range.offset,
            last: last.min(OFFSET_MAX),
            ..Lock::default()
        };
        Ok(SetLock { inode: file.id.inode, lock })
    }

    async fn wait_for_lock(&self, file: &ServedFile, mut wanted: SetLock) -> Result<bool> {
        let Some(_waiter) = self.session.lock_waiter().zip(self.server.lock_waiters.try_take(self.metered.holder(), 1))
        else {
            return Ok(false);
        };
        let deadline = self.server.clock.now() + QUEUED_FOR;
        while self.server.clock.now() < deadline {
            match file.ask(Question::AwaitLock(wanted)).await {
                Ok(_) if self.try_lock(file, wanted).await? => return Ok(true),
                Ok(_) | Err(Errno::WouldBlock) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        wanted.lock.set_kind(LockKind::Unlocked);
        file.ask(Question::AwaitLock(wanted)).await?;
        Ok(false)
    }

    async fn try_lock(&self, file: &ServedFile, wanted: SetLock) -> Result<bool> {
        match file.change(Change::SetLock(wanted)).await {
            Ok(changed) if !changed.holds_locks => {
                self.server.opens.note_last_release(self.scope(), StateOwner(wanted.lock.owner))
            }
            Ok(_) => {}
            Err(Errno::WouldBlock) => return Ok(false),
            // The outcome is unknown. A client that got an error would never release what it may hold.
            Err(Errno::Io) => return Err(Status::DELAY),
            Err(errno) => return Err(errno.into()),
        }
        Ok(true)
    }
}

/// The client and the owner that hold the lock are not told.
fn deny(held: &Lock, out: &mut Writer) -> Result<()> {
    let len = if held.last >= OFFSET_MAX { u64::MAX } else { held.last - held.first + 1 };
    out.hyper(held.first).hyper(len).word(held.kind() as u32).hyper(0).opaque(&[]);
    Err(Status::DENIED)
}
