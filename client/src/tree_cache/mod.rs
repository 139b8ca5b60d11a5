//! What a mount caches of a tree under a read lease: names, attributes, extended attributes and maps.
//!
//! The leader recalls a unit before any other client changes it. The mount's own commands recall nothing from it: their
//! outcomes say what has changed. The rules and their reasons are in `docs/decisions/leases.md`.

mod contents;
mod delegations;
mod inode;
pub(crate) mod local;
mod names;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use lru::LruCache;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::tree::change::{Change, Dentry};
use proto::tree::delegation::WriteBackState;
use proto::tree::lease::{AskFacts, LEASE, RenewLease, Renewal, UnitFacts};
use proto::tree::query::{AskMap, Question, TreeView};
use proto::tree::rows::Attributes;
use tokio::sync::Notify;

use self::contents::Contents;
use self::delegations::Delegations;
use crate::write_queue::WriteQueue;

/// A unit counts as shared for this long after a recall.
const SHARED_FOR: Duration = Duration::from_secs(10);
const SHARED_UNITS_MAX: NonZeroUsize = NonZeroUsize::new(10_000).unwrap();
/// With fewer reserved inode numbers left, a mount with write-back asks for more.
const INODES_LEFT_MIN: u64 = 2048;

/// A cache further downstream that keeps copies of this cache's answers, namely the kernel.
pub trait Downstream {
    /// Completes when the downstream cache holds nothing of these units any more.
    fn recall(self: Rc<Self>, units: Vec<u64>) -> LocalBoxFuture<'static, ()>;

    /// A command of this mount is about to take these inodes out of their units, whose recalls will then not cover them.
    fn leaving(&self, inodes: &[u64]);

    /// Reports the changes that a command of this mount has made. It is called before the command's caller gets the
    /// result.
    fn changed(&self, updates: &[UnitFacts]);
}

/// Permission for the kernel to cache an answer until a deadline, or until its unit is recalled.
#[derive(Clone, Copy)]
pub struct Cover {
    pub unit: u64,
    pub until: Instant,
    /// The unit was recalled lately, so it will probably be recalled again.
    pub is_shared: bool,
}

/// A reading of both clocks. The monotonic one stops while a machine sleeps, and the other one can be set back.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moment {
    instant: Instant,
    unix_ms: u64,
}

#[derive(Clone, Copy, Default)]
struct Lease {
    /// 0 = none.
    id: u64,
    /// The number of the last recall that has arrived.
    received: u64,
    /// When its last renewal was asked for.
    asked: Moment,
}

/// One mount's cache. A [`LeaseRenewer`](crate::lease_renewer::LeaseRenewer) keeps it usable.
pub struct TreeCache {
    platform: Platform,
    lease: Cell<Lease>,
    contents: RefCell<Contents>,
    /// For each question under way, by unit, the lowest counter at which its reply may still be cached.
    floors: RefCell<BTreeMap<u64, BTreeMap<u64, u64>>>,
    /// The last number given to a query or a command in flight.
    last_number: Cell<u64>,
    recalled_at: RefCell<LruCache<u64, Instant>>,
    downstream: RefCell<Option<Weak<dyn Downstream>>>,
    /// Present with write-back.
    queue: Option<WriteQueue>,
    delegations: RefCell<Delegations>,
    demand: Notify,
    /// When the last renewal arrived, and the leader's time in it.
    leader_time: Cell<(Instant, u64)>,
}

/// A question on its way to the leader.
pub(crate) struct PendingQuestion<'a> {
    cache: &'a TreeCache,
    number: u64,
    pub facts: AskFacts,
}

/// A command on its way to the leader. If it is dropped, it may yet change units unnoticed, so the lease is given up.
pub(crate) struct PendingCommand<'a> {
    cache: &'a TreeCache,
    number: u64,
    pub lease: u64,
}

impl TreeCache {
    pub(crate) fn new(platform: Platform, bytes_max: usize, queue: Option<WriteQueue>) -> TreeCache {
        TreeCache {
            platform,
            lease: Cell::default(),
            contents: RefCell::new(Contents::new(bytes_max)),
            floors: RefCell::default(),
            last_number: Cell::new(0),
            recalled_at: RefCell::new(LruCache::sparse(SHARED_UNITS_MAX)),
            downstream: RefCell::default(),
            queue,
            delegations: RefCell::new(Delegations::new()),
            demand: Notify::new(),
            leader_time: Cell::default(),
        }
    }

    /// Present with write-back.
    pub fn queue(&self) -> Option<&WriteQueue> {
        self.queue.as_ref()
    }

    /// The lease, while it holds.
    pub fn valid_lease(&self) -> Option<u64> {
        self.usable().map(|_| self.lease_id()).filter(|id| *id != 0)
    }

    /// 0 = none.
    pub(crate) fn lease_id(&self) -> u64 {
        self.lease.get().id
    }

    pub(crate) fn lacks_inodes(&self) -> bool {
        self.queue().is_some_and(|queue| queue.inodes_left() < INODES_LEFT_MIN)
    }

    pub fn set_downstream(&self, downstream: Weak<dyn Downstream>) {
        self.downstream.replace(Some(downstream));
    }

    /// What the leader would answer to root now, if that is known: without a directory's totals and a map's fingerprint.
    pub fn answer(&self, question: &Question) -> Option<TreeView> {
        self.usable()?.answer(question)
    }

    /// Returns permission for the kernel to cache these attributes, if they are the inode's current ones.
    pub fn cover_attributes(&self, attributes: &Attributes) -> Option<Cover> {
        let unit = self.usable()?.inode(attributes.inode).filter(|cached| cached.fact.attributes == *attributes)?.unit;
        Some(self.cover(unit))
    }

    /// Returns permission for the kernel to cache this name, if it currently refers to this inode.
    pub fn cover_name(&self, at: &Dentry, inode: u64) -> Option<Cover> {
        (self.usable()?.name(at)? == inode).then(|| self.cover(at.parent))
    }

    /// Treats a unit as if it had just been recalled when answers are passed to the kernel from now on.
    pub fn mark_shared(&self, unit: u64) {
        self.recalled_at.borrow_mut().put(unit, self.platform.clock().now());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.contents.borrow().bytes()
    }

    /// Drops an inode from the cache. This is needed when its bytes have moved to other chunks, which causes no recall.
    pub(crate) fn forget_inode(&self, inode: u64) {
        self.contents.borrow_mut().forget_inode(inode);
    }

    /// The larger map to ask for first, if the file is read in many places.
    pub(crate) fn window(&self, ask: &AskMap) -> Option<AskMap> {
        self.usable()?.inode(ask.inode)?.window(ask)
    }

    /// Registers a query to the leader, so that its reply can be cached. Returns `None` if the mount has no lease.
    pub(crate) fn begin_question(&self, question: &Question) -> Option<PendingQuestion<'_>> {
        let lease = Some(self.lease.get().id).filter(|id| *id != 0)?;
        let page_after = match question {
            Question::Lookup(at) if !self.is_shared(at.parent) => self.contents.borrow_mut().page_for(at),
            Question::List(ask) if !self.is_shared(ask.inode) => Some(ask.after),
            _ => None,
        };
        self.last_number.update(|last| last + 1);
        self.floors
            .borrow_mut()
            .insert(self.last_number.get(), self.queue().map(WriteQueue::counters).unwrap_or_default());
        Some(PendingQuestion { cache: self, number: self.last_number.get(), facts: AskFacts { lease, page_after } })
    }

    pub(crate) fn begin_command(&self, change: Option<&Change>) -> PendingCommand<'_> {
        self.last_number.update(|last| last + 1);
        let number = self.last_number.get();
        if self.queue.is_some() && change.is_none_or(changes_units) {
            let units = change.and_then(|change| self.usable()?.units_of(change));
            self.delegations.borrow_mut().begin_command(number, units);
        }
        if let Some(change) = change {
            let leaving = self.contents.borrow_mut().begin_command(number, change);
            self.downstream().inspect(|downstream| downstream.leaving(&leaving));
        }
        PendingCommand { cache: self, number, lease: self.lease.get().id }
    }

    /// Returns the renewal request to send to the leader, and the time at which it is made.
    pub(crate) fn begin_renewal(&self, session: u64) -> (RenewLease, Moment) {
        let delegations = self.delegations.borrow();
        let state = WriteBackState { session, received: delegations.received, acknowledged: delegations.acknowledged };
        let write_back = self.queue.is_some().then_some(state);
        let Lease { id, received, .. } = self.lease.get();
        let clock = self.platform.clock();
        (RenewLease { lease: id, received, write_back }, Moment { instant: clock.now(), unix_ms: clock.unix_ms() })
    }

    /// Drops the recalled units and prolongs the rest. Returns false if the lease has been given up since the request.
    pub(crate) fn renew(&self, request: RenewLease, asked: Moment, renewal: &Renewal) -> bool {
        if self.lease.get().id != request.lease {
            return false;
        }
        if renewal.lease != request.lease {
            self.give_up();
        }
        self.leader_time.set((self.platform.clock().now(), renewal.now_ms));
        if let Some(revocations) = &renewal.revocations {
            self.delegations.borrow_mut().revoke(revocations, self.platform.clock().now());
        }
        for unit in &renewal.recalled_units {
            self.delegations.borrow_mut().remove(*unit);
            self.contents.borrow_mut().forget_unit(*unit);
            self.mark_shared(*unit);
            if !self.platform.injected(InjectedBug::CachedAfterRecall) {
                self.raise_floors(*unit, u64::MAX);
            }
        }
        self.lease.set(Lease { id: renewal.lease, received: renewal.upto, asked });
        true
    }

    /// Empties the cache and returns the lease that it had. Copies downstream run out before that lease does at the leader.
    pub(crate) fn give_up(&self) -> u64 {
        self.contents.borrow_mut().clear();
        self.delegations.borrow_mut().end_lease();
        self.lease.take().id
    }

    pub(crate) fn downstream(&self) -> Option<Rc<dyn Downstream>> {
        self.downstream.borrow().as_ref()?.upgrade()
    }

    fn usable(&self) -> Option<RefMut<'_, Contents>> {
        let asked = self.lease.get().asked;
        let clock = self.platform.clock();
        let holds = clock.now() < asked.instant + LEASE && clock.unix_ms() < asked.unix_ms + LEASE.as_millis() as u64;
        (holds || self.platform.injected(InjectedBug::CacheOutlivesLease)).then(|| self.contents.borrow_mut())
    }

    fn cover(&self, unit: u64) -> Cover {
        Cover { unit, until: self.lease.get().asked.instant + LEASE, is_shared: self.is_shared(unit) }
    }

    fn is_shared(&self, unit: u64) -> bool {
        self.recalled_at.borrow().peek(&unit).is_some_and(|at| self.platform.clock().now() < *at + SHARED_FOR)
    }

    fn raise_floors(&self, unit: u64, changes: u64) {
        for floors in self.floors.borrow_mut().values_mut() {
            floors.entry(unit).and_modify(|floor| *floor = changes.max(*floor)).or_insert(changes);
        }
    }
}

impl PendingQuestion<'_> {
    /// Keeps the facts of the reply, except those that a recall or a command of this mount has overtaken.
    pub fn answered(self, question: &Question, view: &TreeView) {
        let cache = self.cache;
        let floors = cache.floors.borrow_mut().remove(&self.number).unwrap_or_default();
        let is_current = |facts: &&UnitFacts| floors.get(&facts.unit).is_none_or(|floor| *floor <= facts.changes);
        if cache.lease.get().id == self.facts.lease {
            view.facts
                .iter()
                .filter(is_current)
                .for_each(|facts| cache.contents.borrow_mut().learn(facts, question, view));
        }
    }
}

impl Drop for PendingQuestion<'_> {
    fn drop(&mut self) {
        self.cache.floors.borrow_mut().remove(&self.number);
    }
}

impl PendingCommand<'_> {
    /// Applies the command's outcome to the cache. A refused command has no updates.
    pub fn decided(mut self, updates: &[UnitFacts]) {
        let cache = self.cache;
        // Apply the updates only under the lease that the command was sent under. The leader has recalled these units
        // from any later lease.
        if std::mem::take(&mut self.lease) == cache.lease.get().id {
            for update in updates {
                cache.raise_floors(update.unit, update.changes);
                cache.contents.borrow_mut().update(update);
            }
        }
        if cache.queue.is_some() {
            let mut delegations = cache.delegations.borrow_mut();
            let now = cache.platform.clock().now();
            updates.iter().for_each(|update| delegations.note_change(update.unit, cache.last_number.get(), now));
            if delegations.has_wanted() {
                cache.demand.notify_one();
            }
        }
        cache.downstream().inspect(|downstream| downstream.changed(updates));
    }
}

impl Drop for PendingCommand<'_> {
    fn drop(&mut self) {
        self.cache.contents.borrow_mut().end_command(self.number);
        self.cache.delegations.borrow_mut().end_command(self.number);
        if self.lease != 0 && self.lease == self.cache.lease.get().id {
            self.cache.give_up();
        }
    }
}

/// Whether a change can raise the counter of any unit.
pub(crate) fn changes_units(change: &Change) -> bool {
    !change.is_about_mount()
        && !matches!(change, Change::Rewrite(_) | Change::SetLock(_) | Change::ReserveLocks(_) | Change::ReturnLocks(_))
}
