//! Which owners on this mount hold locks on one file, so that closing releases them and a lost session is noticed.
//!
//! Under a write delegation the first lock reserves all of the file's locks by a command, and later ones are decided here. The
//! reservation is a row that ends with the session, so a mount that stalls for a second keeps its locks. Without a delegation,
//! `lock_use` says when to reserve, and the reservation is used only while the leader keeps confirming that nobody wants it back.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::{Clock, Instant};
use platform::injected::InjectedBug;
use proto::level;
use proto::tree::change::{Change, ReserveLocks, ReturnLocks, SetLock};
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind};
use tokio::sync::Notify;

use super::lock_use::LockUse;
use crate::trees::{Result, SendError, TreeClient};

/// The kernel's id of a lock owner, and whether its locks are those of `flock`.
pub(super) type Owner = (u64, bool);

struct Reservation {
    locks: Vec<Lock>,
    /// False while it is unknown whether the leader has recorded the reservation.
    is_certain: bool,
    used_at: Instant,
    /// `None` if the reservation belongs to a delegation.
    confirmation: Option<Confirmation>,
}

/// When a request began whose answer has shown the session to be alive. A mount that is cut off must stop granting locks long
/// before its session ends. Only the wall clock runs while a machine is suspended.
#[derive(Clone, Copy)]
pub(super) struct Confirmation {
    at: Instant,
    unix_ms: u64,
}

impl Confirmation {
    const LIFE: Duration = Duration::from_secs(1);

    pub fn begin(clock: &Clock) -> Confirmation {
        Confirmation { at: clock.now(), unix_ms: clock.unix_ms() }
    }

    fn holds(self, clock: &Clock) -> bool {
        clock.now() < self.at + Self::LIFE && Duration::from_millis(clock.unix_ms().abs_diff(self.unix_ms)) < Self::LIFE
    }
}

#[derive(Default)]
pub(super) struct LockOwners {
    /// The session in which the locks were taken.
    session: Cell<u64>,
    /// Each owner with the handle through which it last locked.
    owners: RefCell<BTreeMap<Owner, u64>>,
    reservation: RefCell<Option<Reservation>>,
    lock_use: RefCell<LockUse>,
    is_answering_recall: Cell<bool>,
    /// Wakes the worker that listens for recalls.
    reserved: Rc<Notify>,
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
    pub fn new(reserved: &Rc<Notify>) -> LockOwners {
        LockOwners { reserved: Rc::clone(reserved), ..LockOwners::default() }
    }

    /// How often locks on the file were lost, given the process's present session.
    pub fn loss_count(&self, session: u64) -> u64 {
        if self.session.replace(session) == session {
            return self.loss_count.get();
        }
        self.reservation.take();
        self.lock_use.take();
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
            None => self.commit(tree, session, set).await,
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

    /// Whether there is a reservation that belongs to no delegation.
    pub fn is_recallable(&self) -> bool {
        self.reservation.borrow().as_ref().is_some_and(|reservation| reservation.confirmation.is_some())
    }

    /// The leader has answered a question for the recalls of `session`.
    pub fn confirm(&self, session: u64, confirmation: Confirmation) {
        if let Some(Reservation { confirmation: Some(last), .. }) = &mut *self.reservation.borrow_mut()
            && session == self.session.get()
        {
            *last = confirmation;
        }
    }

    /// Gives the locks back, because another client wants them. They are not reserved again while the file is open.
    pub async fn answer_recall(&self, tree: &TreeClient, inode: u64) {
        self.lock_use.borrow_mut().rule_out();
        // The leader repeats a recall until the locks are back, also after a failure here.
        if !self.is_answering_recall.replace(true) {
            let _turn = self.turn.lock().await;
            _ = self.return_reservation(tree, inode).await;
            self.is_answering_recall.set(false);
        }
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
        self.lock_use.borrow_mut().note_returned(locks.clone());
        let result = tree.change_in(self.session.get(), Change::ReturnLocks(ReturnLocks { inode, locks })).await;
        if matches!(result, Ok(_) | Err(SendError::NotApplied | SendError::Refused(Errno::Stale))) {
            self.reservation.take();
        } else {
            // The command may still arrive, and would then end a later reservation.
            self.lock_use.borrow_mut().rule_out();
        }
        result.map(drop)
    }

    async fn return_unless_usable(&self, tree: &TreeClient, inode: u64) -> std::result::Result<(), SendError> {
        let is_usable = self.reservation.borrow().as_ref().is_some_and(|reservation| match reservation.confirmation {
            _ if !reservation.is_certain => false,
            Some(last) => last.holds(tree.meta().platform().clock()) && !self.lock_use.borrow().is_ruled_out(),
            None => is_delegated(tree, inode),
        });
        if is_usable { Ok(()) } else { self.return_reservation(tree, inode).await }
    }

    /// Has the leader change a lock, and returns whether its owner has any left.
    async fn commit(&self, tree: &TreeClient, session: u64, set: SetLock) -> std::result::Result<bool, SendError> {
        let result = tree.change_in(session, Change::SetLock(set)).await;
        let mut lock_use = self.lock_use.borrow_mut();
        match result {
            Ok(_) if session == self.session.get() => {
                lock_use.note_committed(Lock { session, ..set.lock }, tree.meta().platform().clock().now());
            }
            Err(SendError::Refused(Errno::WouldBlock) | SendError::NotApplied) => {}
            _ => lock_use.rule_out(),
        }
        result.map(|changed| changed.holds_locks)
    }

    /// Reserves the file's locks if that is due. Fails only if it is unknown whether they are reserved.
    async fn reserve_if_due(&self, tree: &TreeClient, session: u64, inode: u64) -> std::result::Result<(), SendError> {
        let clock = tree.meta().platform().clock();
        let is_recallable = !(self.owners.borrow().is_empty() && is_delegated(tree, inode));
        let locks = if is_recallable { self.lock_use.borrow().to_reserve(clock.now()) } else { Some(Vec::new()) };
        let Some(locks) = locks else { return Ok(()) };
        if is_recallable && (!tree.has_seen_level(level::RECALLABLE_LOCKS).await || session != self.session.get()) {
            return Ok(());
        }
        let confirmation = is_recallable.then(|| Confirmation::begin(clock));
        self.session.set(session);
        self.reservation.replace(Some(Reservation { locks, is_certain: false, used_at: clock.now(), confirmation }));
        self.reserved.notify_one();
        let reserved = tree.change_in(session, Change::ReserveLocks(ReserveLocks { inode, is_recallable })).await;
        match reserved.inspect_err(|_| self.lock_use.borrow_mut().rule_out()) {
            Ok(_) => {}
            Err(SendError::Unknown) => return Err(SendError::Unknown),
            Err(SendError::Refused(_) | SendError::NotApplied) => drop(self.reservation.take()),
        }
        Ok(())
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
        if self.reserved_at().is_none() && !self.has_waiters() && lock.kind() != LockKind::Unlocked {
            self.reserve_if_due(tree, session, inode).await?;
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
