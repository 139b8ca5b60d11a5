//! What a gateway remembers about opens. It may forget any of it, and another gateway knows none of it.
//!
//! Linux waits for five seconds unless a second open of a file gets either the next sequence number or a new stateid. An open that is
//! forgotten stays valid, and its next one gets a new stateid. Its locks then end only when the client releases them.

use std::cell::{Cell, RefCell};

use platform::fair_budget::Holder;
use platform::fair_cache::FairCache;

use super::session::SessionId;
use super::stateid::{StateOwner, Stateid};
use super::status::{Result, Status};

const REMEMBERED_MAX: usize = 1 << 16;
const LOCK_OWNERS_OF_OPEN_MAX: usize = 16;

type ByOwner<T> = RefCell<FairCache<(SessionId, StateOwner), T>>;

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
            opens: RefCell::new(FairCache::new(REMEMBERED_MAX)),
            lock_holders: RefCell::new(FairCache::new(REMEMBERED_MAX)),
            epoch: Cell::new(first_epoch),
        }
    }

    pub fn open(&self, holder: Holder, session: SessionId, owner: StateOwner) -> Stateid {
        let mut opens = self.opens.borrow_mut();
        if let Some(known) = opens.get_mut(&(session, owner)) {
            known.last = known.last.next();
            return known.last;
        }
        self.epoch.update(|epoch| epoch.wrapping_add(1));
        let last = Stateid::of_open(session.client, owner, self.epoch.get());
        opens.insert(holder, (session, owner), KnownOpen { last, lock_owners: Vec::new() });
        last
    }

    pub fn downgrade(&self, holder: Holder, session: SessionId, stateid: Stateid) -> Result<Stateid> {
        Ok(if self.is_last(session, stateid)? { self.open(holder, session, stateid.owner()) } else { stateid.next() })
    }

    /// Returns the owners that still hold locks under this open.
    pub fn close(&self, session: SessionId, stateid: Stateid) -> Result<Vec<StateOwner>> {
        let closed = self
            .is_last(session, stateid)?
            .then(|| self.opens.borrow_mut().remove(&(session, stateid.owner())))
            .flatten();
        let owners = closed.into_iter().flat_map(|open| open.lock_owners);
        Ok(owners.filter(|owner| self.open_of(session, *owner) == Some(stateid.owner())).collect())
    }

    pub fn note_first_lock(&self, holder: Holder, session: SessionId, open: StateOwner, owner: StateOwner) {
        self.lock_holders.borrow_mut().insert(holder, (session, owner), open);
        if let Some(KnownOpen { lock_owners, .. }) = self.opens.borrow_mut().get_mut(&(session, open)) {
            lock_owners.retain(|other| *other != owner && self.open_of(session, *other) == Some(open));
            lock_owners.truncate(LOCK_OWNERS_OF_OPEN_MAX - 1);
            lock_owners.push(owner);
        }
    }

    pub fn note_last_release(&self, session: SessionId, owner: StateOwner) {
        self.lock_holders.borrow_mut().remove(&(session, owner));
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

#[cfg(test)]
mod tests {
    use super::{Holder, REMEMBERED_MAX, RecentOpens, SessionId, StateOwner};

    #[test]
    fn a_busy_account_pushes_out_only_its_own_opens() {
        let opens = RecentOpens::new(0);
        let open_and_lock = |tenant: u64, owner: u64| {
            let session = SessionId { client: tenant, nonce: 0 };
            let stateid = opens.open(Holder::Tenant(tenant), session, StateOwner(owner));
            opens.note_first_lock(Holder::Tenant(tenant), session, stateid.owner(), StateOwner(owner));
            (session, stateid)
        };
        let first = [1, 2].map(|tenant| open_and_lock(tenant, 0));
        (1..REMEMBERED_MAX as u64).for_each(|owner| _ = open_and_lock(2, owner));
        let released = first.map(|(session, stateid)| opens.close(session, stateid).ok().map(|owners| owners.len()));
        assert_eq!(released, [Some(1), Some(0)]);
    }
}
