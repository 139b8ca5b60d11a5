//! restic's locks. They keep restic's own commands and ours apart; the metadata does that for our workers.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use restic::files::{FileKind, LockFile};
use restic::id::Id;
use restic::key::MasterKey;
use s3_client::dates::parse_rfc3339;

use super::files::Files;
use crate::error::{RemoteError, Result};

/// restic takes a lock of this age for one whose process has died.
const STALE_MS: u64 = 30 * 60_000;
const REFRESH: Duration = Duration::from_secs(5 * 60);
/// Only the remote's owner writes locks under this name, and only one of its workers counts.
const USER: &str = "bixi-server";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockKind {
    Shared,
    Exclusive,
}

/// One lock at a time.
pub(crate) struct Locker {
    files: Files,
    key: MasterKey,
    held: Cell<Option<(Id, LockKind)>>,
}

impl Locker {
    pub fn new(files: &Files, key: &MasterKey) -> Locker {
        Locker { files: files.clone(), key: key.clone(), held: Cell::new(None) }
    }

    /// Tries to take the lock. If that fails, returns a description of the program that holds a conflicting lock. Locks
    /// that an earlier worker has left are removed.
    pub async fn try_take(&self, kind: LockKind) -> Result<Option<String>> {
        self.write(kind).await?;
        let mut left = Vec::new();
        let mut obstacle = None;
        let now_ms = self.files.platform().clock().unix_ms();
        for id in self.files.list(FileKind::Lock).await?.into_keys().filter(|id| Some((*id, kind)) != self.held.get()) {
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
            if lock.username == USER {
                left.push(id);
            } else if !is_stale && (lock.exclusive || kind == LockKind::Exclusive) {
                obstacle = Some(format!("{:.60} on {:.60}", lock.username, lock.hostname));
            }
        }
        self.files.delete(FileKind::Lock, &left).await?;
        if obstacle.is_some() {
            self.release().await?;
        }
        Ok(obstacle)
    }

    /// Ends only with an error, before the lock can have become stale.
    pub async fn keep_fresh(&self) -> Result<Infallible> {
        loop {
            self.files.platform().clock().sleep(REFRESH).await;
            if let Some((id, kind)) = self.held.get() {
                let fresh = self.save(kind).await?;
                // It may have been released or changed meanwhile.
                let is_same = self.held.get() == Some((id, kind));
                self.held.update(|held| if is_same { Some((fresh, kind)) } else { held });
                self.files.delete(FileKind::Lock, &[if is_same { id } else { fresh }]).await?;
            }
        }
    }

    pub async fn release(&self) -> Result<()> {
        self.files.delete(FileKind::Lock, self.held.take().map(|(id, _)| id).as_slice()).await
    }

    async fn write(&self, kind: LockKind) -> Result<()> {
        let before = self.held.replace(Some((self.save(kind).await?, kind)));
        self.files.delete(FileKind::Lock, before.map(|(id, _)| id).as_slice()).await
    }

    async fn save(&self, kind: LockKind) -> Result<Id> {
        let time = restic::times::format_ms(self.files.platform().clock().unix_ms());
        let lock = LockFile {
            time,
            exclusive: kind == LockKind::Exclusive,
            hostname: "bixi".into(),
            username: USER.into(),
            pid: 1,
        };
        self.files.save(&self.key, FileKind::Lock, lock).await
    }
}
