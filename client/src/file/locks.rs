//! Which owners on this mount hold locks on one file, so that closing releases them and a lost session is noticed.
//!
//! Under a write delegation the first lock reserves all of the file's locks by a command, and later ones are decided here. The
//! reservation is a row that ends with the session, so a mount that stalls for a second keeps its locks.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::tree::change::{Change, ReserveLocks, ReturnLocks, SetLock};
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind};

use crate::trees::{Result, SendError, TreeClient};

/// The kernel's id of a lock owner, and whether its locks are those of `flock`.
pub(super) type Owner = (u64, bool);

struct Reservation {
    locks: Vec<Lock>,
    /// False while it is unknown whether the leader has recorded the reservation.
    is_certain: bool,
    used_at: Instant,
}

#[derive(Default)]
pub(super) struct LockOwners {
    /// The session in which the locks were taken.
    session: Cell<u64>,
    /// Each owner with the handle through which it last locked.
    owners: RefCell<BTreeMap<Owner, u64>>,
    reservation: RefCell<Option<Reservation>>,
    /// Counts the times that locks were lost.
    loss_count: Cell<u64>,
    /// The open handles through which lost locks were taken.
    handles_with_loss: RefCell<BTreeSet<u64>>,
    /// Changes of locks go one at a time in the order of their calls, so a lock does not overtake the release before it.
    pub turn: tokio::sync::Mutex<()>,
    /// Each call that waits for a lock holds a clone. Waiters queue at the leader, so no locks are reserved meanwhile.
    pub waiters: Rc<()>,
}

impl LockOwners {
    /// How often locks on the file were lost, given the process's present session.
    pub fn loss_count(&self, session: u64) -> u64 {
        if self.session.replace(session) == session {
            return self.loss_count.get();
        }
        self.reservation.take();
        let lost = self.owners.take();
        if !lost.is_empty() {
            self.handles_with_loss.borrow_mut().extend(lost.into_values());
            tracing::warn!("locks have ended with their session; descriptors that were open on the file give EIO");
            self.loss_count.update(|count| count + 1);
        }
        self.loss_count.get()
    }

    /// The session that holds locks on the file.
    pub fn session(&self) -> Option<u64> {
        (!self.owners.borrow().is_empty()).then(|| self.session.get())
    }

    /// Like [`LockOwners::session`], for a change of this database's journal. Fails with EIO from a loss of the locks until
    /// their descriptors are closed or new locks are taken.
    pub fn session_for_journal(&self, present: u64) -> Result<Option<u64>> {
        self.loss_count(present);
        match self.session() {
            None if !self.handles_with_loss.borrow().is_empty() => Err(Errno::Io),
            session => Ok(session),
        }
    }

    pub fn note_closed(&self, handle: u64) {
        self.handles_with_loss.borrow_mut().remove(&handle);
    }

    pub fn has_waiters(&self) -> bool {
        Rc::strong_count(&self.waiters) > 1
    }

    pub fn holds(&self, owner: Owner) -> bool {
        self.owners.borrow().contains_key(&owner)
    }

    /// The owners that last locked through a handle.
    pub fn of_handle(&self, handle: u64) -> BTreeSet<Owner> {
        self.owners.borrow().iter().filter(|(_, used)| **used == handle).map(|(owner, _)| *owner).collect()
    }

    /// Changes a lock in `session`. The caller must hold the `turn` mutex.
    pub async fn set(
        &self,
        tree: &TreeClient,
        session: u64,
        handle: u64,
        set: SetLock,
    ) -> std::result::Result<(), SendError> {
        let owner = (set.lock.owner, set.lock.is_flock);
        let result = match self.set_if_reserved(tree, session, set).await? {
            Some(holds_locks) => Ok(holds_locks),
            None => tree.change_in(session, Change::SetLock(set)).await.map(|changed| changed.holds_locks),
        };
        match result {
            Ok(false) => drop(self.owners.borrow_mut().remove(&owner)),
            // A lock that may have been taken must be released on close too.
            Ok(true) | Err(SendError::Unknown) => {
                self.session.set(session);
                self.owners.borrow_mut().insert(owner, handle);
            }
            Err(SendError::Refused(_) | SendError::NotApplied) => {}
        }
        result.map(drop)
    }

    /// Releases all locks of an owner. The caller must hold the `turn` mutex.
    pub async fn release(&self, tree: &TreeClient, inode: u64, (owner, is_flock): Owner) -> Result<()> {
        let Some(handle) = self.owners.borrow().get(&(owner, is_flock)).copied() else { return Ok(()) };
        let lock = Lock { owner, is_flock, kind: LockKind::Unlocked.into(), last: u64::MAX, ..Lock::default() };
        Ok(self.set(tree, self.session.get(), handle, SetLock { inode, lock }).await?)
    }

    /// When the reservation was last used, if there is one.
    pub fn reserved_at(&self) -> Option<Instant> {
        self.reservation.borrow().as_ref().map(|reservation| reservation.used_at)
    }

    /// Tests a lock locally if the file's locks are reserved for this mount, and returns the conflicting lock, if any.
    /// A reservation that cannot be used is given back first. The outer `None` means that there is no reservation.
    pub async fn test_if_reserved(&self, tree: &TreeClient, wanted: &SetLock) -> Result<Option<Option<Lock>>> {
        self.return_unless_usable(tree, wanted.inode).await?;
        Ok(self.reservation.borrow().as_ref().map(|own| tree::locks::conflict_among(&own.locks, &wanted.lock)))
    }

    /// Turns the reservation into ordinary locks, after the queued writes. The caller must hold the `turn` mutex.
    pub async fn return_reservation(&self, tree: &TreeClient, inode: u64) -> std::result::Result<(), SendError> {
        let Some(mut locks) = self.reservation.borrow_mut().as_mut().map(|reservation| {
            reservation.is_certain = false;
            reservation.locks.clone()
        }) else {
            return Ok(());
        };
        if tree.meta().platform().injected(InjectedBug::LocksNotReturned) {
            locks.clear();
        }
        let result = tree.change_in(self.session.get(), Change::ReturnLocks(ReturnLocks { inode, locks })).await;
        if matches!(result, Ok(_) | Err(SendError::NotApplied | SendError::Refused(Errno::Stale))) {
            self.reservation.take();
        }
        result.map(drop)
    }

    async fn return_unless_usable(&self, tree: &TreeClient, inode: u64) -> std::result::Result<(), SendError> {
        let is_certain = self.reservation.borrow().as_ref().is_some_and(|reservation| reservation.is_certain);
        if is_certain && is_delegated(tree, inode) { Ok(()) } else { self.return_reservation(tree, inode).await }
    }

    /// Changes a lock under a reservation, and returns whether its owner has any left. `None` if the leader has to decide.
    async fn set_if_reserved(
        &self,
        tree: &TreeClient,
        session: u64,
        SetLock { inode, lock }: SetLock,
    ) -> std::result::Result<Option<bool>, SendError> {
        self.return_unless_usable(tree, inode).await?;
        let now = tree.meta().platform().clock().now();
        let is_unused = self.reserved_at().is_none() && self.owners.borrow().is_empty() && !self.has_waiters();
        if is_unused && is_delegated(tree, inode) {
            self.session.set(session);
            self.reservation.replace(Some(Reservation { locks: Vec::new(), is_certain: false, used_at: now }));
            match tree.change_in(session, Change::ReserveLocks(ReserveLocks { inode })).await {
                Ok(_) => {}
                Err(SendError::Unknown) => return Err(SendError::Unknown),
                Err(SendError::Refused(_) | SendError::NotApplied) => drop(self.reservation.take()),
            }
        }
        let mut reservation = self.reservation.borrow_mut();
        let Some(reservation) = reservation.as_mut() else { return Ok(None) };
        (reservation.is_certain, reservation.used_at) = (true, now);
        tree.cache().inspect(|cache| cache.note_use(inode));
        tree::locks::set_among(&mut reservation.locks, Lock { session, ..lock }).map(Some).map_err(SendError::Refused)
    }
}

pub(super) fn is_delegated(tree: &TreeClient, inode: u64) -> bool {
    tree.cache().is_some_and(|cache| cache.is_delegated(inode))
}
