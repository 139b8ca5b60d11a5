//! restic's locks. They keep restic's own commands and other clusters apart from ours; the metadata does that for our workers.
//!
//! As in restic, a program looks for conflicting locks, writes its own, and looks again. It renews its lock every five minutes,
//! and stops if the lock is gone or could have counted as stale.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use restic::files::{FileKind, LockFile};
use restic::id::Id;
use restic::key::MasterKey;
use s3_client::dates::parse_rfc3339;

use super::files::Files;
use crate::error::{RemoteError, Result};
use crate::remote::owner::RemoteOwner;

/// restic takes a lock of this age for one whose process has died.
const STALE_MS: u64 = 30 * 60_000;
/// The age beyond which our own lock is no longer relied on. The rest of `STALE_MS` allows for clock differences.
const TRUSTED_MS: u64 = 22 * 60_000;
const REFRESH: Duration = Duration::from_secs(5 * 60);
/// The user in the locks of earlier releases, which only the remote's owner wrote.
const FORMER_USER: &str = "bixi-server";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockKind {
    Shared,
    Exclusive,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct HeldLock {
    id: Id,
    kind: LockKind,
    written_ms: u64,
}

/// One lock at a time.
pub(crate) struct Locker {
    files: Files,
    key: MasterKey,
    /// The user in our locks. It names the cluster and its remote, of whose workers only one counts.
    user: String,
    is_owner: bool,
    held: Cell<Option<HeldLock>>,
}

impl Locker {
    pub fn new(files: &Files, key: &MasterKey, own: RemoteOwner, is_owner: bool) -> Locker {
        let user = format!("bixi-{:016x}-{:016x}", own.cluster, own.remote);
        Locker { files: files.clone(), key: key.clone(), user, is_owner, held: Cell::new(None) }
    }

    /// Tries to take the lock. If that fails, returns a description of the program that holds a conflicting lock, and no
    /// lock is held any more.
    pub async fn try_take(&self, kind: LockKind) -> Result<Option<String>> {
        let mut obstacle = self.obstacle(kind).await?;
        if obstacle.is_none() {
            let before = self.held.replace(Some(self.save(kind).await?));
            self.files.delete(FileKind::Lock, before.map(|lock| lock.id).as_slice()).await?;
            obstacle = self.obstacle(kind).await?;
        }
        if obstacle.is_some() {
            self.release().await?;
        }
        Ok(obstacle)
    }

    /// Describes the program that holds a conflicting lock. The remote's owner removes the conflicting locks that are stale:
    /// a program that was only suspended goes on if it still finds its lock.
    pub async fn obstacle(&self, kind: LockKind) -> Result<Option<String>> {
        let mut needless = Vec::new();
        let mut obstacle = None;
        let now_ms = self.files.platform().clock().unix_ms();
        let is_other = |id: &Id| self.held.get().is_none_or(|own| own.id != *id);
        for id in self.files.list(FileKind::Lock).await?.into_keys().filter(is_other) {
            let lock: LockFile = match self.files.open(&self.key, FileKind::Lock, id).await {
                Ok(Some(lock)) => lock,
                // The lock file is gone, but restic may have renewed it under a name that the listing does not have
                // yet.
                Ok(None) => {
                    obstacle = Some("a program that is just renewing it".into());
                    continue;
                }
                Err(RemoteError::Damaged(_)) => continue,
                Err(error) => return Err(error),
            };
            let is_stale = parse_rfc3339(&lock.time).is_some_and(|at_ms| now_ms > at_ms.saturating_add(STALE_MS));
            let is_of_earlier_worker = lock.username == self.user || lock.username == FORMER_USER && self.is_owner;
            let conflicts = lock.exclusive || kind == LockKind::Exclusive;
            if is_of_earlier_worker || conflicts && is_stale && self.is_owner {
                needless.push(id);
            } else if conflicts && !is_stale {
                obstacle = Some(format!("{:.60} on {:.60}", lock.username, lock.hostname));
            }
        }
        match self.files.delete(FileKind::Lock, &needless).await {
            // The key of a read-only remote need not be able to delete.
            Err(RemoteError::Denied(_)) if !self.is_owner => Ok(obstacle),
            deleted => deleted.map(|()| obstacle),
        }
    }

    /// Fails if another program may have taken the repository since our lock was written. Call it before each step that
    /// commits or deletes.
    pub async fn require_held(&self) -> Result<()> {
        let Some(lock) = self.held.get() else { return Ok(()) };
        let is_trusted = self.files.platform().clock().unix_ms().saturating_sub(lock.written_ms) < TRUSTED_MS;
        let is_present = self.files.get(&FileKind::Lock.path(lock.id), None).await?.is_some();
        // The lock may have been renewed meanwhile.
        if is_trusted && is_present || self.held.get() != Some(lock) {
            return Ok(());
        }
        Err(RemoteError::Unreachable("the job's lock in the repository was removed, or has become stale".into()))
    }

    /// Ends only with an error, before the lock can have become stale.
    pub async fn keep_fresh(&self) -> Result<Infallible> {
        loop {
            self.files.platform().clock().sleep(REFRESH).await;
            self.require_held().await?;
            if let Some(lock) = self.held.get() {
                let fresh = self.save(lock.kind).await?;
                // It may have been released or changed meanwhile.
                let is_same = self.held.get() == Some(lock);
                self.held.update(|held| if is_same { Some(fresh) } else { held });
                self.files.delete(FileKind::Lock, &[if is_same { lock.id } else { fresh.id }]).await?;
            }
        }
    }

    pub async fn release(&self) -> Result<()> {
        self.files.delete(FileKind::Lock, self.held.take().map(|lock| lock.id).as_slice()).await
    }

    async fn save(&self, kind: LockKind) -> Result<HeldLock> {
        let written_ms = self.files.platform().clock().unix_ms();
        let (hostname, pid) = self.files.platform().host_and_process_id();
        let lock = LockFile {
            time: restic::times::format_ms(written_ms),
            exclusive: kind == LockKind::Exclusive,
            hostname,
            username: self.user.clone(),
            pid: pid.into(),
        };
        Ok(HeldLock { id: self.files.save(&self.key, FileKind::Lock, lock).await?, kind, written_ms })
    }
}
