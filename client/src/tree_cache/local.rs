//! Completing changes in the cache, under write delegations. They show in it at once, and wait in the queue to be committed.

use std::cell::RefMut;

use platform::injected::InjectedBug;
use proto::tree::change::{Caller, Change, Changed};
use proto::tree::delegation::{AcknowledgeRevocations, AskDelegation, Delegation, QueuedChange, UnitCounter};
use proto::tree::query::{AskInode, Question, TreeView};
use tree::local::{self, Completed};

use super::TreeCache;
use super::contents::Contents;
use crate::write_queue::{Content, Entry, WriteQueue};

/// A change whose result is known. It is queued or dropped before anything else happens.
pub(crate) struct LocalChange<'a> {
    cache: &'a TreeCache,
    queue: &'a WriteQueue,
    change: QueuedChange,
    completed: Completed,
    /// The delegation of the first directory that the change names.
    delegation: Delegation,
}

/// A request for a delegation on its way to the leader.
#[derive(Clone, Copy)]
pub(crate) struct PendingDelegation {
    pub ask: AskDelegation,
    revocations_received: u64,
}

impl TreeCache {
    pub fn delegation_count(&self) -> usize {
        self.delegations.borrow().len()
    }

    /// Whether the mount holds the delegation of an inode's unit.
    pub fn is_delegated(&self, inode: u64) -> bool {
        let unit = self.usable().and_then(|mut contents| Some(contents.inode(inode)?.unit));
        unit.is_some_and(|unit| self.delegations.borrow().holds(unit))
    }

    /// Keeps the delegation of an inode's unit from being given back as idle.
    pub(crate) fn note_use(&self, inode: u64) {
        if let Some(unit) = self.usable().and_then(|mut contents| Some(contents.inode(inode)?.unit)) {
            self.delegations.borrow_mut().note_use(unit, self.platform.clock().now());
        }
    }

    /// Decides a change locally under a delegation. Returns `None` if the leader has to decide, which includes every
    /// change that would fail.
    pub(crate) fn decide(&self, session: u64, caller: &Caller, change: &Change) -> Option<LocalChange<'_>> {
        let queue = self.queue.as_ref().filter(|queue| queue.accepts(session))?;
        let known = self.usable_for_changes()?.known_for(change)?;
        let delegations = self.delegations.borrow();
        let held: Vec<Delegation> = known.iter().map(|one| delegations.usable(one.unit)).collect::<Option<_>>()?;
        let delegation = *held.first()?;
        let mut new_inode = 0;
        match change {
            Change::Create(create) if tree::mode::is_directory(create.mode) && !local::may_deepen(delegation.depth) => {
                return None;
            }
            Change::Create(_) => new_inode = queue.take_inode()?,
            // Leave this rename to the leader, because it would move a whole file under a different quota.
            Change::Rename(rename)
                if rename.from.parent != rename.to.parent && held.iter().any(|one| one.has_quota) =>
            {
                return None;
            }
            _ => {}
        }
        let (asked, leader_ms) = self.leader_time.get();
        let now_ms = leader_ms + self.platform.clock().now().saturating_since(asked).as_millis() as u64;
        let change = QueuedChange {
            caller: caller.clone(),
            now_ms,
            new_inode,
            change: Some(change.clone()),
            ..QueuedChange::default()
        };
        let completed = local::complete(&known, &change)?;
        Some(LocalChange { cache: self, queue, change, completed, delegation })
    }

    /// Returns when a delegation is wanted or revoked, or the mount needs more inode numbers.
    pub(crate) async fn wait_for_demand(&self) {
        if !self.wants_delegation() {
            self.demand.notified().await;
        }
    }

    pub(crate) fn wants_delegation(&self) -> bool {
        self.delegations.borrow().has_wanted()
    }

    /// At most `max` units whose rows can go: the mount no longer holds them, and has committed its changes in them.
    pub(crate) fn units_to_return(&self, max: usize) -> Vec<u64> {
        let mut delegations = self.delegations.borrow_mut();
        delegations.remove_idle(self.platform.clock().now());
        let is_committed = |unit: &u64| self.queue().is_none_or(|queue| !queue.changes_unit(*unit));
        delegations.released().filter(is_committed).take(max).collect()
    }

    pub(crate) fn note_row(&self, unit: u64) {
        self.delegations.borrow_mut().note_row(unit);
    }

    pub(crate) fn note_returned(&self, units: &[u64]) {
        self.delegations.borrow_mut().note_returned(units);
    }

    /// The next delegation to request. None is requested until everything queued under earlier leases is committed.
    pub(crate) fn next_wanted(&self) -> Option<PendingDelegation> {
        let mut delegations = self.delegations.borrow_mut();
        let ask = AskDelegation { lease: self.lease.get().id, unit: delegations.take_wanted()? };
        (delegations.acknowledged > 0).then_some(PendingDelegation { ask, revocations_received: delegations.received })
    }

    /// Takes the leader's answer, unless a revocation may have overtaken it.
    pub(crate) fn delegated(&self, pending: PendingDelegation, delegation: Option<Delegation>) {
        let mut delegations = self.delegations.borrow_mut();
        let is_current =
            (self.lease.get().id, delegations.received) == (pending.ask.lease, pending.revocations_received);
        match delegation {
            Some(delegation) if is_current => {
                delegations.add(pending.ask.unit, delegation, self.last_number.get(), self.platform.clock().now())
            }
            Some(_) => {}
            None => delegations.back_off(pending.ask.unit, self.platform.clock().now()),
        }
    }

    /// Makes changes synchronous until the leader grants delegations anew.
    pub(crate) fn drop_delegations(&self) {
        self.delegations.borrow_mut().remove_all();
    }

    /// Lets later renewals repeat an acknowledgement, since it may be lost, and has the rows of its units deleted.
    pub(crate) fn note_acknowledgement(&self, ack: AcknowledgeRevocations) {
        self.demand.notify_one();
        if ack.lease == self.lease.get().id {
            let mut delegations = self.delegations.borrow_mut();
            delegations.acknowledged = delegations.acknowledged.max(ack.upto);
        }
    }

    fn usable_for_changes(&self) -> Option<RefMut<'_, Contents>> {
        if self.platform.injected(InjectedBug::DelegationOutlivesLease) {
            Some(self.contents.borrow_mut())
        } else {
            self.usable()
        }
    }
}

impl LocalChange<'_> {
    /// Makes the change visible on this mount, and queues it to be committed.
    pub fn enqueue(self, lock_session: Option<u64>, content: Option<Content>) -> Changed {
        let LocalChange { cache, queue, mut change, completed, delegation } = self;
        let Completed { changed, updates, made, precondition } = completed;
        let now = cache.platform.clock().now();
        change.precondition = Some(precondition);
        let mut inodes = Vec::new();
        for update in &updates {
            change.counters.push(UnitCounter { unit: update.unit, changes: update.changes - 1 });
            inodes.extend(update.inodes.iter().map(|fact| fact.attributes.inode).chain(update.left.iter().copied()));
            cache.delegations.borrow_mut().note_use(update.unit, now);
            cache.raise_floors(update.unit, update.changes);
            cache.contents.borrow_mut().update(update);
        }
        if let Some(made) = made {
            inodes.push(made.unit);
            cache.contents.borrow_mut().learn(
                &made,
                &Question::Stat(AskInode { inode: made.unit }),
                &TreeView::default(),
            );
            let delegation = Delegation { depth: delegation.depth + 1, ..delegation };
            cache.delegations.borrow_mut().add(made.unit, delegation, 0, now);
        }
        if change.new_inode != 0 && cache.lacks_inodes() {
            cache.demand.notify_one();
        }
        queue.push(Entry { change, content, lock_session, inodes, queued_at: now });
        cache.downstream().inspect(|downstream| downstream.changed(&updates));
        changed
    }
}
