//! Limits the connections of a gateway. At the limit, one that waits for its client is evicted: the oldest of the
//! owner that has the most connections.
//!
//! Idle connections cost a client nothing, so they must not lock others out. A connection that is being served, or is
//! authenticated, keeps its permit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use tokio::sync::Notify;

use crate::clock::Instant;
use crate::fair_budget::{FairBudget, Holder};
use crate::shared::Shared;

/// A tenant may have three quarters of the connections that others leave, since a few are enough for the next one.
const TENANT_FACTOR: usize = 3;

/// The permits of a listener, shared by the reactors that serve it. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionLimiter(Shared<LimiterState>);

struct LimiterState {
    most: usize,
    entered: u64,
    busy_connections: FairBudget,
    permits: BTreeMap<u64, Arc<Taken>>,
    /// Each request that is refused for lack of memory looks for one of these, so it must not visit all connections.
    pauses: BTreeSet<Pause>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pause {
    owner: Holder,
    since: Instant,
    number: u64,
}

struct Taken {
    /// `None` while the client is being served.
    waiting: Shared<Option<Waiting>>,
    evicted: Notify,
    owner: Shared<Holder>,
}

#[derive(Clone, Copy)]
struct Waiting {
    since: Instant,
    /// The client has stopped reading in the middle of a response, which holds memory.
    is_paused: bool,
}

/// Admits one connection until it is dropped.
pub struct Permit {
    limiter: ConnectionLimiter,
    number: u64,
    taken: Arc<Taken>,
    /// The listener's connections that cannot be evicted. One takes a unit of this once its owner is known.
    pub busy_connections: FairBudget,
}

impl ConnectionLimiter {
    /// With this many permits.
    pub fn new(most: usize) -> ConnectionLimiter {
        ConnectionLimiter(Shared::new(LimiterState {
            most,
            entered: 0,
            busy_connections: FairBudget::with_factor(most, TENANT_FACTOR),
            permits: BTreeMap::new(),
            pauses: BTreeSet::new(),
        }))
    }

    /// Permits in use.
    pub fn taken(&self) -> usize {
        self.0.lock().permits.len()
    }

    /// A permit for a connection that waits for its client from `now` on; `None` if all others are busy.
    pub fn enter(&self, now: Instant) -> Option<Permit> {
        let state = &mut *self.0.lock();
        if state.permits.len() >= state.most && !state.evict_oldest() {
            return None;
        }
        state.entered += 1;
        let waiting = Shared::new(Some(Waiting { since: now, is_paused: false }));
        let taken = Arc::new(Taken { waiting, evicted: Notify::new(), owner: Shared::default() });
        state.permits.insert(state.entered, Arc::clone(&taken));
        Some(Permit {
            limiter: self.clone(),
            number: state.entered,
            taken,
            busy_connections: state.busy_connections.clone(),
        })
    }

    /// Evicts that connection of an owner whose client has paused for the longest time, because its memory is needed.
    pub fn end_a_pause(&self, owner: Holder) {
        let state = &mut *self.0.lock();
        let first = Pause { owner, since: Instant(0), number: 0 };
        while let Some(pause) = state.pauses.range(first..).next().copied().filter(|pause| pause.owner == owner) {
            state.pauses.remove(&pause);
            if state.evict(pause.number) {
                return;
            }
        }
    }
}

impl LimiterState {
    /// Evicts one of the connections that wait for their clients; false if none does.
    fn evict_oldest(&mut self) -> bool {
        let mut counts = BTreeMap::<Holder, usize>::new();
        self.permits.values().for_each(|taken| *counts.entry(taken.owner.get()).or_default() += 1);
        let count_of = |owner: Holder| counts.get(&owner).copied().unwrap_or(0);
        let waiting = self.permits.iter().filter_map(|(number, taken)| {
            let since = taken.waiting.get()?.since;
            Some((Reverse(count_of(taken.owner.get())), since, *number))
        });
        let oldest = waiting.min();
        oldest.is_some_and(|(.., number)| self.evict(number))
    }

    /// Frees the permit at once, because many connections may be accepted before the evicted one's task runs again.
    /// Returns false if the connection is evicted already.
    fn evict(&mut self, number: u64) -> bool {
        self.permits.remove(&number).inspect(|taken| taken.evicted.notify_one()).is_some()
    }
}

impl Permit {
    /// The connection waits for its client from `now` on.
    pub fn waits(&self, now: Instant) {
        self.change(|taken| taken.waiting.set(Some(Waiting { since: now, is_paused: false })));
    }

    /// The client has stopped reading its response at `now`.
    pub fn pauses(&self, now: Instant) {
        self.change(|taken| taken.waiting.set(Some(Waiting { since: now, is_paused: true })));
    }

    pub fn belongs_to(&self, owner: Holder) {
        self.change(|taken| taken.owner.set(owner));
    }

    /// The client is being served.
    pub fn works(&self) {
        self.change(|taken| taken.waiting.set(None));
    }

    /// The time since which the connection has been waiting for its client, if it is waiting.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.taken.waiting.lock().map(|waiting| waiting.since)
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

    fn pause(&self) -> Option<Pause> {
        let since = self.taken.waiting.get().filter(|waiting| waiting.is_paused)?.since;
        Some(Pause { owner: self.taken.owner.get(), since, number: self.number })
    }

    /// Takes the lock that all reactors share only if a pause begins, ends or changes.
    fn change(&self, change: impl FnOnce(&Taken)) {
        let before = self.pause();
        change(&self.taken);
        let after = self.pause();
        if before != after {
            let mut state = self.limiter.0.lock();
            if let Some(before) = before {
                state.pauses.remove(&before);
            }
            state.pauses.extend(after);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.works();
        self.limiter.0.lock().permits.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::ConnectionLimiter;
    use crate::clock::Instant;
    use crate::fair_budget::Holder;

    #[test]
    fn the_one_that_waited_longest_goes_and_the_busy_stay() {
        let limiter = ConnectionLimiter::new(2);
        let first = limiter.enter(Instant(1)).unwrap();
        let second = limiter.enter(Instant(2)).unwrap();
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
        limiter.end_a_pause(Holder::Unknown);
        let is_gone = |permit: &super::Permit| permit.evicted().now_or_never().is_some();
        assert_eq!([&idle, &paused, &later, &busy].map(is_gone), [false, true, false, false]);
        later.works();
        limiter.end_a_pause(Holder::Unknown);
        assert!(!is_gone(&later));
    }

    #[test]
    fn pause_follows_its_owner_and_ends_with_its_connection() {
        let limiter = ConnectionLimiter::new(3);
        let [displaced, moved, closed] = [1, 2, 3].map(|at| {
            let permit = limiter.enter(Instant(at)).unwrap();
            permit.pauses(Instant(at));
            permit.belongs_to(Holder::Tenant(7));
            permit
        });
        let _new = limiter.enter(Instant(4));
        assert!(displaced.evicted().now_or_never().is_some());
        limiter.end_a_pause(Holder::Unknown);
        assert_eq!(limiter.taken(), 3);
        limiter.end_a_pause(Holder::Tenant(7));
        assert!(moved.evicted().now_or_never().is_some() && closed.evicted().now_or_never().is_none());
        drop(closed);
        assert!(limiter.0.lock().pauses.is_empty());
    }

    #[test]
    fn owner_with_the_most_connections_loses_one_first() {
        let limiter = ConnectionLimiter::new(3);
        let permits = [0, 1, 2].map(|time| limiter.enter(Instant(time)).unwrap());
        permits.iter().zip([7, 8, 8].map(Holder::Tenant)).for_each(|(permit, owner)| permit.belongs_to(owner));
        permits[0].pauses(Instant(0));
        limiter.end_a_pause(Holder::Tenant(8));
        let _new = limiter.enter(Instant(3));
        assert_eq!(
            permits.each_ref().map(|permit| limiter.0.lock().permits.contains_key(&permit.number)),
            [true, false, true]
        );
    }
}
