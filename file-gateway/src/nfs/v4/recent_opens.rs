//! What a gateway remembers about opens. It may forget any of it, and another gateway knows none of it.
//!
//! Linux waits for five seconds unless a second open of a file gets either the next sequence number or a new stateid. An open that is
//! forgotten stays valid, and its next one gets a new stateid. Its locks then end only when the client releases them.

use std::cell::{Cell, RefCell};

use platform::fair_budget::Holder;
use platform::fair_cache::FairCache;
use proto::nfs_opens::{NfsOpen, NfsOpenKey, Shares};

use super::stateid::{StateOwner, Stateid};
use super::status::{Result, Status, require};

const REMEMBERED_MAX: usize = 1 << 16;
const CLOSED_MAX: usize = 1 << 12;
const LOCK_OWNERS_OF_OPEN_MAX: usize = 16;

type ByOwner<T> = RefCell<FairCache<(OpenScope, StateOwner), T>>;

/// What is remembered holds only until the client has used another gateway, or its lease has expired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OpenScope {
    pub client: u64,
    /// The session generation with which the client came to this gateway.
    pub arrival: u64,
    pub expiry_count: u64,
}

pub(super) struct RecentOpens {
    opens: ByOwner<RememberedOpen>,
    /// For each owner that holds locks: the owner of the open under which it took the first one.
    lock_holders: ByOwner<StateOwner>,
    /// By client and stateid.
    closed: RefCell<FairCache<(u64, [u8; 12]), ()>>,
    epoch: Cell<u16>,
}

#[derive(Clone, Copy)]
pub(super) struct KnownOpen {
    pub last: Stateid,
    pub key: NfsOpenKey,
    pub shares: Shares,
    /// The owner may have got further shares, of which only the stored row knows.
    pub is_partial: bool,
}

struct RememberedOpen {
    known: KnownOpen,
    lock_owners: Vec<StateOwner>,
}

impl KnownOpen {
    /// Fails if another open has overtaken the operation that names this stateid, or if its sequence number was never given out.
    pub fn require_last(&self, stateid: Stateid) -> Result<()> {
        if self.last.other != stateid.other || stateid.sequence == 0 {
            return Ok(());
        }
        require(stateid.sequence >= self.last.sequence, Status::OLD_STATEID)?;
        require(stateid.sequence == self.last.sequence || self.is_partial, Status::BAD_STATEID)
    }

    pub fn lacks(&self, access: u32) -> bool {
        self.shares.access & access == 0 && !self.is_partial
    }
}

impl RecentOpens {
    pub fn new(first_epoch: u16) -> RecentOpens {
        RecentOpens {
            opens: RefCell::new(FairCache::new(REMEMBERED_MAX)),
            lock_holders: RefCell::new(FairCache::new(REMEMBERED_MAX)),
            closed: RefCell::new(FairCache::new(CLOSED_MAX)),
            epoch: Cell::new(first_epoch),
        }
    }

    pub fn get(&self, scope: OpenScope, owner: StateOwner) -> Option<KnownOpen> {
        self.opens.borrow_mut().get_mut(&(scope, owner)).map(|open| open.known)
    }

    pub fn set(&self, holder: Holder, scope: OpenScope, known: KnownOpen) {
        let mut opens = self.opens.borrow_mut();
        let place = (scope, known.last.owner());
        match opens.get_mut(&place) {
            Some(open) => open.known = known,
            None => opens.insert(holder, place, RememberedOpen { known, lock_owners: Vec::new() }),
        }
    }

    /// Adds shares to the open of an owner, or makes one.
    pub fn open(
        &self,
        holder: Holder,
        scope: OpenScope,
        NfsOpen { key, shares, .. }: NfsOpen,
        is_partial: bool,
    ) -> Stateid {
        let owner = StateOwner(key.owner);
        let new_stateid = || {
            self.epoch.update(|epoch| epoch.wrapping_add(1));
            Stateid::of_open(scope.client, owner, self.epoch.get())
        };
        let known = match self.get(scope, owner) {
            Some(known) => {
                // Reads and writes name the sequence number 0, so an open that was learnt from one has no next number.
                let last = if known.last.sequence == 0 { new_stateid() } else { known.last.next() };
                KnownOpen { last, shares: known.shares.with(shares), ..known }
            }
            None => KnownOpen { last: new_stateid(), key, shares, is_partial },
        };
        self.closed.borrow_mut().remove(&(scope.client, known.last.other));
        self.set(holder, scope, known);
        known.last
    }

    pub fn note_closed(&self, holder: Holder, client: u64, stateid: Stateid) {
        self.closed.borrow_mut().insert(holder, (client, stateid.other), ());
    }

    pub fn forget(&self, scope: OpenScope, owner: StateOwner) {
        self.opens.borrow_mut().remove(&(scope, owner));
    }

    pub fn is_closed(&self, client: u64, stateid: Stateid) -> bool {
        self.closed.borrow().peek(&(client, stateid.other)).is_some()
    }

    /// The owners that still hold locks under an open.
    pub fn lock_owners(&self, scope: OpenScope, open: StateOwner) -> Vec<StateOwner> {
        let opens = self.opens.borrow();
        let owners = opens.peek(&(scope, open)).into_iter().flat_map(|open| &open.lock_owners).copied();
        owners.filter(|owner| self.open_of(scope, *owner) == Some(open)).collect()
    }

    pub fn note_first_lock(&self, holder: Holder, scope: OpenScope, open: StateOwner, owner: StateOwner) {
        self.lock_holders.borrow_mut().insert(holder, (scope, owner), open);
        if let Some(RememberedOpen { lock_owners, .. }) = self.opens.borrow_mut().get_mut(&(scope, open)) {
            lock_owners.retain(|other| *other != owner && self.open_of(scope, *other) == Some(open));
            lock_owners.truncate(LOCK_OWNERS_OF_OPEN_MAX - 1);
            lock_owners.push(owner);
        }
    }

    pub fn note_last_release(&self, scope: OpenScope, owner: StateOwner) {
        self.lock_holders.borrow_mut().remove(&(scope, owner));
    }

    /// The open under which an owner is known to hold locks.
    pub fn open_of(&self, scope: OpenScope, owner: StateOwner) -> Option<StateOwner> {
        self.lock_holders.borrow().peek(&(scope, owner)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::{Holder, NfsOpen, NfsOpenKey, OpenScope, REMEMBERED_MAX, RecentOpens, StateOwner};

    #[test]
    fn an_open_that_was_learnt_from_a_read_is_followed_by_a_new_stateid() {
        let opens = RecentOpens::new(0);
        let scope = OpenScope { client: 1, arrival: 1, expiry_count: 0 };
        let first = opens.open(Holder::Operator, scope, NfsOpen::default(), false);
        let mut known = opens.get(scope, first.owner()).unwrap();
        known.last.sequence = 0;
        opens.set(Holder::Operator, scope, known);
        assert_ne!(opens.open(Holder::Operator, scope, NfsOpen::default(), false).other, first.other);
    }

    #[test]
    fn a_busy_account_pushes_out_only_its_own_opens() {
        let opens = RecentOpens::new(0);
        let open_and_lock = |tenant: u64, owner: u64| {
            let scope = OpenScope { client: tenant, arrival: 1, expiry_count: 0 };
            let open = NfsOpen { key: NfsOpenKey { owner, ..NfsOpenKey::default() }, ..NfsOpen::default() };
            let stateid = opens.open(Holder::Tenant(tenant), scope, open, false);
            opens.note_first_lock(Holder::Tenant(tenant), scope, stateid.owner(), StateOwner(owner));
            (scope, stateid)
        };
        let first = [1, 2].map(|tenant| open_and_lock(tenant, 0));
        (1..REMEMBERED_MAX as u64).for_each(|owner| _ = open_and_lock(2, owner));
        assert_eq!(first.map(|(scope, stateid)| opens.lock_owners(scope, stateid.owner()).len()), [1, 0]);
    }
}
