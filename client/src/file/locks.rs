//! Which owners on this mount hold locks on one file, so that closing releases them and a lost session is noticed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use proto::tree::change::{Change, SetLock};
use proto::tree::rows::{Lock, LockKind};

use crate::trees::{Result, SendError, TreeClient};

/// The kernel's id of a lock owner, and whether its locks are those of `flock`.
pub(super) type Owner = (u64, bool);

#[derive(Default)]
pub(super) struct LockOwners {
    /// The session in which the locks were taken.
    session: Cell<u64>,
    /// Each owner with the handle through which it last locked.
    owners: RefCell<BTreeMap<Owner, u64>>,
    /// Counts the times that locks were lost.
    loss_count: Cell<u64>,
    /// Changes of locks go one at a time in the order of their calls, so a lock does not overtake the release before it.
    pub turn: tokio::sync::Mutex<()>,
}

impl LockOwners {
    /// How often locks on the file were lost, given the process's present session.
    pub fn loss_count(&self, session: u64) -> u64 {
        if self.session.replace(session) != session && !self.owners.take().is_empty() {
            tracing::warn!("locks have ended with their session; descriptors that were open on the file give EIO");
            self.loss_count.update(|count| count + 1);
        }
        self.loss_count.get()
    }

    /// The session that holds locks on the file.
    pub fn session(&self) -> Option<u64> {
        (!self.owners.borrow().is_empty()).then(|| self.session.get())
    }

    pub fn holds(&self, owner: Owner) -> bool {
        self.owners.borrow().contains_key(&owner)
    }

    /// The owners that last locked through a handle.
    pub fn of_handle(&self, handle: u64) -> BTreeSet<Owner> {
        self.owners.borrow().iter().filter(|(_, used)| **used == handle).map(|(owner, _)| *owner).collect()
    }

    /// Changes a lock in `session`. The caller holds the turn.
    pub async fn set(
        &self,
        tree: &TreeClient,
        session: u64,
        handle: u64,
        set: SetLock,
    ) -> std::result::Result<(), SendError> {
        let owner = (set.lock.owner, set.lock.is_flock);
        let result = tree.change_in(session, Change::SetLock(set)).await;
        match result {
            Ok(changed) if !changed.holds_locks => drop(self.owners.borrow_mut().remove(&owner)),
            // A lock that may have been taken must be released on close too.
            Ok(_) | Err(SendError::Unknown) => {
                self.session.set(session);
                self.owners.borrow_mut().insert(owner, handle);
            }
            Err(SendError::Refused(_) | SendError::NotApplied) => {}
        }
        result.map(drop)
    }

    /// Releases all locks of an owner. The caller holds the turn.
    pub async fn release(&self, tree: &TreeClient, inode: u64, (owner, is_flock): Owner) -> Result<()> {
        let Some(handle) = self.owners.borrow().get(&(owner, is_flock)).copied() else { return Ok(()) };
        let lock = Lock { owner, is_flock, kind: LockKind::Unlocked.into(), last: u64::MAX, ..Lock::default() };
        Ok(self.set(tree, self.session.get(), handle, SetLock { inode, lock }).await?)
    }
}
