//! What a gateway remembers about opens. It may forget any of it, and another gateway knows none of it.
//!
//! Linux waits for five seconds unless a second open of a file gets either the next sequence number or a new stateid. An open that is
//! forgotten stays valid, and its next one gets a new stateid. Its locks then end only when the client releases them.

use std::cell::{Cell, RefCell};
use std::num::NonZeroUsize;

use lru::LruCache;

use super::session::SessionId;
use super::stateid::{StateOwner, Stateid};
use super::status::{Result, Status};

const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(1 << 16).unwrap();
const LOCK_OWNERS_OF_OPEN_MAX: usize = 16;

type ByOwner<T> = RefCell<LruCache<(SessionId, StateOwner), T>>;

pub(super) struct RecentOpens {
    opens: ByOwner<KnownOpen>,
    /// For each owner that holds locks: the owner of the open under which it took the first one.
    lock_holders: ByOwner<StateOwner>,
    epoch: Cell<u16>,
}

struct KnownOpen {
    last: Stateid,
    lock_owners: Vec<StateOwner>,
}

impl RecentOpens {
    pub fn new(first_epoch: u16) -> RecentOpens {
        RecentOpens {
            opens: RefCell::new(LruCache::new(REMEMBERED_MAX)),
            lock_holders: RefCell::new(LruCache::new(REMEMBERED_MAX)),
            epoch: Cell::new(first_epoch),
        }
    }

    pub fn open(&self, session: SessionId, owner: StateOwner) -> Stateid {
        let mut opens = self.opens.borrow_mut();
        if let Some(known) = opens.get_mut(&(session, owner)) {
            known.last = known.last.next();
            return known.last;
        }
        self.epoch.update(|epoch| epoch.wrapping_add(1));
        let last = Stateid::of_open(session.client, owner, self.epoch.get());
        opens.put((session, owner), KnownOpen { last, lock_owners: Vec::new() });
        last
    }

    pub fn downgrade(&self, session: SessionId, stateid: Stateid) -> Result<Stateid> {
        Ok(if self.is_last(session, stateid)? { self.open(session, stateid.owner()) } else { stateid.next() })
    }

    /// Returns the owners that still hold locks under this open.
    pub fn close(&self, session: SessionId, stateid: Stateid) -> Result<Vec<StateOwner>> {
        let closed =
            self.is_last(session, stateid)?.then(|| self.opens.borrow_mut().pop(&(session, stateid.owner()))).flatten();
        let owners = closed.into_iter().flat_map(|open| open.lock_owners);
        Ok(owners.filter(|owner| self.open_of(session, *owner) == Some(stateid.owner())).collect())
    }

    pub fn note_first_lock(&self, session: SessionId, open: StateOwner, owner: StateOwner) {
        self.lock_holders.borrow_mut().put((session, owner), open);
        if let Some(KnownOpen { lock_owners, .. }) = self.opens.borrow_mut().get_mut(&(session, open)) {
            lock_owners.retain(|other| *other != owner && self.open_of(session, *other) == Some(open));
            lock_owners.truncate(LOCK_OWNERS_OF_OPEN_MAX - 1);
            lock_owners.push(owner);
        }
    }

    pub fn note_last_release(&self, session: SessionId, owner: StateOwner) {
        self.lock_holders.borrow_mut().pop(&(session, owner));
    }

    /// The open under which an owner is known to hold locks.
    pub fn open_of(&self, session: SessionId, owner: StateOwner) -> Option<StateOwner> {
        self.lock_holders.borrow().peek(&(session, owner)).copied()
    }

    /// Fails if another open has overtaken the operation that names this stateid.
    fn is_last(&self, session: SessionId, stateid: Stateid) -> Result<bool> {
        match self.opens.borrow().peek(&(session, stateid.owner())).filter(|known| known.last.other == stateid.other) {
            Some(known) if (1..known.last.sequence).contains(&stateid.sequence) => Err(Status::OLD_STATEID),
            known => Ok(known.is_some()),
        }
    }
}
