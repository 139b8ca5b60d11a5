//! The waiters for the locks of one file, in the order of their arrival. No IO.

use std::rc::Rc;

use platform::clock::Instant;
use proto::tree::rows::Lock;
use tokio::sync::Notify;
use tree::locks::conflict_among;

/// Waiters beyond this many get no place until others have left.
const WAITERS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Waiters {
    waiters: Vec<Waiter>,
    /// Announces that a waiter's turn may be over.
    pub advanced: Rc<Notify>,
}

struct Waiter {
    wanted: Lock,
    /// The waiter loses its place at this time unless it asks again.
    expires: Instant,
    /// Neither a lock nor an earlier waiter whose turn it is stands in its way.
    has_turn: bool,
    called: Rc<Notify>,
}

impl Waiters {
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub fn wanted(&self) -> Vec<Lock> {
        self.waiters.iter().map(|waiter| waiter.wanted).collect()
    }

    /// Takes or keeps a place. Returns what announces the waiter's turn.
    pub fn enter(&mut self, wanted: Lock, expires: Instant) -> Rc<Notify> {
        if let Some(known) = self.waiters.iter_mut().find(|waiter| waiter.wanted == wanted) {
            known.expires = expires;
            return Rc::clone(&known.called);
        }
        let called = Rc::default();
        if self.waiters.len() < WAITERS_MAX {
            self.waiters.push(Waiter { wanted, expires, has_turn: false, called: Rc::clone(&called) });
        }
        called
    }

    /// Removes the waiters with the owner and the range of `lock`.
    pub fn leave(&mut self, lock: &Lock) {
        self.waiters.retain(|waiter| Lock { kind: lock.kind, ..waiter.wanted } != *lock);
        self.advanced.notify_waiters();
    }

    pub fn forget_expired(&mut self, now: Instant) {
        self.waiters.retain(|waiter| now < waiter.expires);
    }

    /// Decides whose turn it is while the file has these locks. A waiter that one of them blocks holds up no later waiter,
    /// because the holder of that lock may be among the later ones.
    pub fn advance(&mut self, mut held: Vec<Lock>, now: Instant) {
        self.forget_expired(now);
        for waiter in &mut self.waiters {
            waiter.has_turn = conflict_among(&held, &waiter.wanted).is_none();
            if waiter.has_turn {
                held.push(waiter.wanted);
                waiter.called.notify_waiters();
            }
        }
    }

    pub fn has_turn(&self, wanted: &Lock) -> bool {
        self.waiters.iter().any(|waiter| waiter.has_turn && waiter.wanted == *wanted)
    }

    /// Whether taking this lock would pass over a waiter whose turn it is. A mount that has a waiter itself is never held back:
    /// it changes a file's locks one at a time, so its own waiter would be held back too.
    pub fn would_be_passed_by(&self, lock: Lock) -> bool {
        self.waiters.iter().all(|waiter| waiter.wanted.session != lock.session)
            && self.waiters.iter().any(|waiter| waiter.has_turn && conflict_among(&[lock], &waiter.wanted).is_some())
    }
}

#[cfg(test)]
mod tests {
    use proto::tree::rows::LockKind::{self, Exclusive, Shared};

    use super::{Instant, Lock, Waiters};

    fn lock(session: u64, kind: LockKind) -> Lock {
        Lock { session, kind: kind.into(), last: u64::MAX, ..Lock::default() }
    }

    #[test]
    fn waiters_get_their_turn_in_order_and_readers_together() {
        let mut waiters = Waiters::default();
        let wanted = [lock(1, Exclusive), lock(2, Shared), lock(3, Shared), lock(4, Exclusive)];
        wanted.iter().for_each(|one| _ = waiters.enter(*one, Instant(10 + one.session)));
        let mut turns = |held: &[Lock], now| {
            waiters.advance(held.to_vec(), Instant(now));
            (wanted.map(|one| waiters.has_turn(&one)), waiters.would_be_passed_by(lock(9, Exclusive)))
        };
        assert_eq!(turns(&[lock(9, Exclusive)], 0), ([false; 4], false));
        assert_eq!(turns(&[], 0), ([true, false, false, false], true));
        assert_eq!(turns(&[], 11), ([false, true, true, false], true), "the first has stopped asking");
    }

    #[test]
    fn holder_that_upgrades_does_not_wait_for_a_waiter_that_it_blocks() {
        let mut waiters = Waiters::default();
        [1, 2].into_iter().for_each(|session| _ = waiters.enter(lock(session, Exclusive), Instant(9)));
        waiters.advance(vec![lock(2, Shared)], Instant(0));
        assert!(waiters.has_turn(&lock(2, Exclusive)));
    }
}
