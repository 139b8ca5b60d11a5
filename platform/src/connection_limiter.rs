//! Limits the connections of a gateway. At the limit, the one that has waited longest for its client is evicted.
//!
//! Idle connections cost a client nothing, so they must not lock others out. A connection that is being served, or is
//! authenticated, keeps its permit.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

use futures_util::future::{Either, select};
use tokio::sync::Notify;

use crate::clock::Instant;

/// The permits of a listener. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionLimiter(Rc<LimiterState>);

struct LimiterState {
    most: usize,
    entered: Cell<u64>,
    permits: RefCell<BTreeMap<u64, Rc<Taken>>>,
}

#[derive(Default)]
struct Taken {
    waiting: Cell<Option<Instant>>,
    /// Its client has stopped reading in the middle of a response, which holds memory.
    is_paused: Cell<bool>,
    evicted: Notify,
}

/// Admits one connection until it is dropped.
pub struct Permit {
    limiter: ConnectionLimiter,
    number: u64,
    taken: Rc<Taken>,
}

impl ConnectionLimiter {
    /// With this many permits.
    pub fn new(most: usize) -> ConnectionLimiter {
        ConnectionLimiter(Rc::new(LimiterState { most, entered: Cell::new(0), permits: RefCell::default() }))
    }

    /// Permits in use.
    pub fn taken(&self) -> usize {
        self.0.permits.borrow().len()
    }

    /// A permit for a connection that waits for its client from `now` on; `None` if all others are busy.
    pub fn enter(&self, now: Instant) -> Option<Permit> {
        let mut permits = self.0.permits.borrow_mut();
        if permits.len() >= self.0.most && !evict_oldest(&mut permits, |_| true) {
            return None;
        }
        let number = self.0.entered.get();
        self.0.entered.set(number + 1);
        let taken = Rc::new(Taken { waiting: Cell::new(Some(now)), ..Taken::default() });
        permits.insert(number, Rc::clone(&taken));
        Some(Permit { limiter: self.clone(), number, taken })
    }

    /// Ends the connection that has paused longest in the middle of an answer, because its memory is needed.
    pub fn end_a_pause(&self) {
        evict_oldest(&mut self.0.permits.borrow_mut(), |taken| taken.is_paused.get());
    }
}

/// Evicts the connection that has waited longest among those that `may_go`; false if none does.
fn evict_oldest(permits: &mut BTreeMap<u64, Rc<Taken>>, may_go: impl Fn(&Taken) -> bool) -> bool {
    let waiting = permits.iter().filter(|(_, taken)| may_go(taken));
    let oldest = waiting.filter_map(|(number, taken)| Some((taken.waiting.get()?, *number))).min();
    // It counts as gone at once: many may be accepted before its task runs again.
    match oldest.and_then(|(_, number)| permits.remove(&number)) {
        Some(taken) => {
            taken.evicted.notify_one();
            true
        }
        None => false,
    }
}

impl Permit {
    /// The connection waits for its client from `now` on.
    pub fn waits(&self, now: Instant) {
        self.taken.waiting.set(Some(now));
        self.taken.is_paused.set(false);
    }

    /// The client has stopped reading its response at `now`.
    pub fn pauses(&self, now: Instant) {
        self.waits(now);
        self.taken.is_paused.set(true);
    }

    /// The client is being served.
    pub fn works(&self) {
        self.taken.waiting.set(None);
        self.taken.is_paused.set(false);
    }

    /// Since when it waits for its client, if it does.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.taken.waiting.get()
    }

    /// Waits until this connection is evicted.
    pub async fn evicted(&self) {
        self.taken.evicted.notified().await;
    }

    /// Runs `future`, unless the connection is evicted first.
    pub async fn unless_evicted<F: Future>(&self, future: F) -> Option<F::Output> {
        match select(pin!(future), pin!(self.evicted())).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(((), _)) => None,
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.limiter.0.permits.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::ConnectionLimiter;
    use crate::clock::Instant;

    #[test]
    fn the_one_that_waited_longest_goes_and_the_busy_stay() {
        let limiter = ConnectionLimiter::new(2);
        let (first, second) = (limiter.enter(Instant(1)).unwrap(), limiter.enter(Instant(2)).unwrap());
        first.waits(Instant(5));
        let third = limiter.enter(Instant(6)).unwrap();
        assert!(second.evicted().now_or_never().is_some() && first.evicted().now_or_never().is_none());
        assert_eq!(second.unless_evicted(std::future::ready(1)).now_or_never(), Some(Some(1)));
        first.works();
        third.works();
        assert!(limiter.enter(Instant(7)).is_none() && limiter.taken() == 2);
        drop(second);
        assert_eq!(limiter.taken(), 2);
        drop(first);
        assert!(limiter.enter(Instant(8)).is_some() && limiter.taken() == 1);
    }

    #[test]
    fn memory_is_taken_from_those_that_pause_and_not_from_those_that_are_idle() {
        let limiter = ConnectionLimiter::new(9);
        let [idle, paused, later, busy] = [1, 2, 3, 4].map(|at| limiter.enter(Instant(at)).unwrap());
        busy.works();
        later.pauses(Instant(6));
        paused.pauses(Instant(5));
        limiter.end_a_pause();
        let is_gone = |permit: &super::Permit| permit.evicted().now_or_never().is_some();
        assert_eq!([&idle, &paused, &later, &busy].map(is_gone), [false, true, false, false]);
        later.works();
        limiter.end_a_pause();
        assert!(!is_gone(&later));
    }
}
