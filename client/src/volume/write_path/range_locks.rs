//! Locks on ranges of an encrypted volume.
//!
//! A write that covers a cipher block only in part reads the block, changes it and encrypts it again. Two such writes
//! to one block at the same time would lose one of the two changes, so each write locks the range that it changes.
//!
//! A write waits only for overlapping ones that were asked for earlier. Later ones cannot overtake it, so a large write
//! gets its turn however many small ones keep coming.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use crypto::suite::BLOCK;
use proto::disk::journal::Entry;
use tokio::sync::Notify;

use super::unresolved::{UnresolvedWrite, forget, note, run_of};

/// The ranges of a volume that are held, or waited for, in the order in which they were asked for.
#[derive(Default)]
pub(crate) struct RangeLocks {
    queue: RefCell<BTreeMap<u64, (u64, u64)>>,
    freed: Notify,
    /// Ranges of failed changes. Their blocks must not be rewritten in part until they are resolved.
    unresolved: RefCell<Vec<UnresolvedWrite>>,
}

/// An exclusive lock on a range. A change holds it until it completes, even if its client disconnects.
pub(crate) struct RangeGuard {
    range_locks: Rc<RangeLocks>,
    turn: u64,
}

impl RangeLocks {
    /// Locks a range, after all overlapping locks that were requested earlier are released.
    pub(crate) async fn lock(self: &Rc<RangeLocks>, start: u64, end: u64) -> Rc<RangeGuard> {
        let turn = {
            let mut queue = self.queue.borrow_mut();
            let turn = queue.last_key_value().map_or(0, |(last, _)| last + 1);
            queue.insert(turn, (start, end));
            turn
        };
        // Created before waiting, so that a cancelled waiter leaves the queue.
        let lock = Rc::new(RangeGuard { range_locks: Rc::clone(self), turn });
        while self.queue.borrow().range(..turn).any(|(_, before)| overlap(*before, (start, end))) {
            self.freed.notified().await;
        }
        lock
    }

    /// Remembers the changes of a failed record, see [`note`].
    pub(crate) fn note_failed<'a>(&self, sequence: u64, changes: impl Iterator<Item = (&'a Entry, &'a Bytes, bool)>) {
        note(&mut self.unresolved.borrow_mut(), sequence, changes);
    }

    /// Forgets the failures that these entries supersede.
    pub(crate) fn note_applied(&self, entries: &[Entry]) {
        let mut unresolved = self.unresolved.borrow_mut();
        entries.iter().for_each(|entry| forget(&mut unresolved, entry));
    }

    /// A failed change that touches one of the cipher blocks that start at `edges`.
    pub(crate) fn unresolved_at(&self, edges: &[u64]) -> Option<UnresolvedWrite> {
        let at_edge = |write: &&UnresolvedWrite| {
            edges.iter().any(|edge| overlap((write.start, write.end), (*edge, *edge + BLOCK)))
        };
        self.unresolved.borrow().iter().find(at_edge).cloned()
    }

    /// The ranges that must be resolved together with `write`.
    pub(crate) fn unresolved_run(&self, write: &UnresolvedWrite) -> Vec<UnresolvedWrite> {
        run_of(&self.unresolved.borrow(), write)
    }
}

impl Drop for RangeGuard {
    fn drop(&mut self) {
        self.range_locks.queue.borrow_mut().remove(&self.turn);
        self.range_locks.freed.notify_waiters();
    }
}

fn overlap(one: (u64, u64), other: (u64, u64)) -> bool {
    one.0 < other.1 && other.0 < one.1
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_util::FutureExt;

    use super::RangeLocks;

    #[test]
    fn a_large_change_gets_its_turn_among_small_ones() {
        let range_locks = Rc::new(RangeLocks::default());
        let mut first = range_locks.lock(0, 10).now_or_never();
        let mut large = Box::pin(range_locks.lock(0, 1000));
        assert!(first.is_some() && (&mut large).now_or_never().is_none());
        // Later requests wait for the waiting large lock if they overlap it, and overtake it if they do not.
        let mut small = Box::pin(range_locks.lock(20, 30));
        let given_up = Box::pin(range_locks.lock(2000, 2010));
        assert!((&mut small).now_or_never().is_none() && range_locks.lock(2000, 2010).now_or_never().is_some());
        drop(given_up);
        first.take();
        let large = large.now_or_never().expect("its turn");
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some());
        assert!(range_locks.queue.borrow().is_empty());
    }
}
