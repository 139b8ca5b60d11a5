//! Locks on ranges of an encrypted volume.
//!
//! A write that covers a cipher block only in part reads the block, changes it and encrypts it again. Two such writes to
//! one block at the same time would lose one of the two changes, so each write locks the range that it changes.
//!
//! A write waits only for overlapping ones that were asked for earlier. Later ones cannot overtake it, so a large write
//! gets its turn however many small ones keep coming.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::sync::Notify;

/// The ranges of a volume that are held, or waited for, in the order in which they were asked for.
#[derive(Default)]
pub(super) struct Holds {
    queue: RefCell<BTreeMap<u64, (u64, u64)>>,
    freed: Notify,
}

/// A range that a change has for itself until it is through, however its client ends.
pub(super) struct Hold {
    holds: Rc<Holds>,
    turn: u64,
}

impl Holds {
    /// Waits until nothing that came before is under way in the range, and has it alone.
    pub(super) async fn hold(self: &Rc<Holds>, start: u64, end: u64) -> Rc<Hold> {
        let turn = {
            let mut queue = self.queue.borrow_mut();
            let turn = queue.last_key_value().map_or(0, |(last, _)| last + 1);
            queue.insert(turn, (start, end));
            turn
        };
        // Who gives up waiting leaves the queue.
        let hold = Rc::new(Hold { holds: Rc::clone(self), turn });
        while self.queue.borrow().range(..turn).any(|(_, before)| overlap(*before, (start, end))) {
            self.freed.notified().await;
        }
        hold
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.queue.borrow_mut().remove(&self.turn);
        self.holds.freed.notify_waiters();
    }
}

pub(super) fn overlap(one: (u64, u64), other: (u64, u64)) -> bool {
    one.0 < other.1 && other.0 < one.1
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_util::FutureExt;

    use super::Holds;

    #[test]
    fn a_large_change_gets_its_turn_among_small_ones() {
        let holds = Rc::new(Holds::default());
        let mut first = holds.hold(0, 10).now_or_never();
        let mut large = Box::pin(holds.hold(0, 1000));
        assert!(first.is_some() && (&mut large).now_or_never().is_none());
        // What comes later waits behind it, and passes it by elsewhere.
        let mut small = Box::pin(holds.hold(20, 30));
        let given_up = Box::pin(holds.hold(2000, 2010));
        assert!((&mut small).now_or_never().is_none() && holds.hold(2000, 2010).now_or_never().is_some());
        drop(given_up);
        first.take();
        let large = large.now_or_never().expect("its turn");
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some());
        assert!(holds.queue.borrow().is_empty());
    }
}
