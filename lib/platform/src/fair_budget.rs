//! A budget of memory or connections that no tenant can use up.
//!
//! What a stalled client holds cannot be taken back. So a tenant never gets more than it leaves free: one gets half, two get a
//! third each, and something is left for the next (the dynamic thresholds of Choudhury and Hahne, 1998).

use std::collections::{BTreeMap, VecDeque};

use tokio::sync::oneshot;

use crate::shared::Shared;

/// Once a tenant has used a budget, the operator gets at most this many times what is free.
const OPERATOR_FACTOR: usize = 7;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Holder {
    /// All clients that have not proved who they are.
    #[default]
    Unknown,
    Operator,
    Tenant(u64),
}

/// Shared by all reactors. Cheap to clone.
#[derive(Clone)]
pub struct FairBudget(Shared<BudgetState>);

/// A part of a budget, which is given back on drop.
pub struct Portion {
    budget: FairBudget,
    holder: Holder,
    amount: usize,
}

#[derive(Default)]
struct BudgetState {
    capacity: usize,
    tenant_factor: usize,
    of_tenant_max: usize,
    used: usize,
    has_tenants: bool,
    held: BTreeMap<Holder, usize>,
    waiters: BTreeMap<Holder, VecDeque<BudgetWaiter>>,
}

struct BudgetWaiter {
    amount: usize,
    granted: oneshot::Sender<Portion>,
}

impl Holder {
    /// A tenant by any name that tells it from the others.
    pub fn named(name: &str) -> Holder {
        Holder::Tenant(types::checksum::crc64(name.as_bytes()))
    }

    pub fn of_account(account: &str) -> Holder {
        match account {
            "" => Holder::Unknown,
            types::names::ROOT_ACCOUNT => Holder::Operator,
            name => Holder::named(name),
        }
    }
}

impl FairBudget {
    pub fn new(capacity: usize) -> FairBudget {
        FairBudget::with_factor(capacity, 1)
    }

    /// A budget of which a tenant gets at most so many times what it leaves free.
    pub fn with_factor(capacity: usize, tenant_factor: usize) -> FairBudget {
        FairBudget(Shared::new(BudgetState {
            capacity,
            tenant_factor,
            of_tenant_max: capacity,
            ..BudgetState::default()
        }))
    }

    /// Changes the size before the budget is used, and sets a further limit for each tenant.
    pub fn resize(&self, capacity: usize, of_tenant_max: usize) {
        let mut state = self.0.lock();
        state.capacity = capacity;
        state.of_tenant_max = of_tenant_max;
    }

    pub fn used(&self) -> usize {
        self.0.lock().used
    }

    pub fn capacity(&self) -> usize {
        self.0.lock().capacity
    }

    /// The most that a holder gets in several portions, while no other holds anything.
    pub fn share_max(&self, holder: Holder) -> usize {
        let state = self.0.lock();
        let of_factor = |factor: usize| state.capacity / (factor + 1) * factor;
        match holder {
            Holder::Operator if state.has_tenants => of_factor(OPERATOR_FACTOR),
            Holder::Operator => state.capacity,
            Holder::Unknown | Holder::Tenant(_) => of_factor(state.tenant_factor).min(state.of_tenant_max),
        }
    }

    pub fn largest_holder(&self) -> Holder {
        self.0.lock().held.iter().max_by_key(|(_, held)| **held).map(|(holder, _)| *holder).unwrap_or_default()
    }

    pub fn try_take(&self, holder: Holder, amount: usize) -> Option<Portion> {
        let is_taken = self.0.lock().take_unless_queued(holder, amount);
        is_taken.then(|| self.portion(holder, amount))
    }

    /// Waits behind the holder's earlier requests. An amount above the capacity waits for ever.
    pub async fn take(&self, holder: Holder, amount: usize) -> Portion {
        let grant = {
            let mut state = self.0.lock();
            if state.take_unless_queued(holder, amount) {
                return self.portion(holder, amount);
            }
            let (granted, grant) = oneshot::channel();
            state.waiters.entry(holder).or_default().push_back(BudgetWaiter { amount, granted });
            grant
        };
        // A waiter that gives up must not hold up the smaller requests behind it. The guard is dropped after the receiver.
        let _serves_others = self.portion(holder, 0);
        let portion = grant.await;
        portion.expect("a waiter leaves the queue only with its portion")
    }

    /// A portion of nothing, which can grow.
    pub fn empty_portion(&self, holder: Holder) -> Portion {
        self.portion(holder, 0)
    }

    fn portion(&self, holder: Holder, amount: usize) -> Portion {
        Portion { budget: self.clone(), holder, amount }
    }
}

impl BudgetState {
    fn take_unless_queued(&mut self, holder: Holder, amount: usize) -> bool {
        !self.waiters.contains_key(&holder) && self.take(holder, amount)
    }

    /// A holder that has nothing gets any amount that is free, or a large request could never run.
    fn take(&mut self, holder: Holder, amount: usize) -> bool {
        self.has_tenants |= matches!(holder, Holder::Tenant(_));
        let Some(left) = self.capacity.saturating_sub(self.used).checked_sub(amount) else { return false };
        let most = match holder {
            Holder::Operator if self.has_tenants => left.saturating_mul(OPERATOR_FACTOR),
            Holder::Operator => self.capacity,
            Holder::Unknown | Holder::Tenant(_) => left.saturating_mul(self.tenant_factor).min(self.of_tenant_max),
        };
        let held = self.held.entry(holder).or_default();
        let fits = *held == 0 || amount == 0 || *held + amount <= most;
        if fits {
            *held += amount;
            self.used += amount;
        }
        fits
    }

    /// Returns the waiters that have got their amounts.
    fn give_back(&mut self, holder: Holder, amount: usize) -> Vec<(Holder, BudgetWaiter)> {
        self.used -= amount;
        self.held.entry(holder).and_modify(|held| *held -= amount);
        let mut served = Vec::new();
        let mut waiters = std::mem::take(&mut self.waiters);
        waiters.retain(|holder, queue| {
            while let Some(first) = queue.front() {
                let has_left = first.granted.is_closed();
                if !has_left && !self.take(*holder, first.amount) {
                    return true;
                }
                served.extend(queue.pop_front().filter(|_| !has_left).map(|waiter| (*holder, waiter)));
            }
            false
        });
        self.waiters = waiters;
        served
    }
}

impl Portion {
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Makes it at least `amount`, if the holder's share has room for that and for `headroom` more.
    pub fn try_grow(&mut self, amount: usize, headroom: usize) -> bool {
        let Some(more @ 1..) = amount.checked_sub(self.amount) else { return true };
        self.budget.try_take(self.holder, more + headroom).map(|taken| self.absorb(taken, amount)).is_some()
    }

    /// Whether the holder could take this much more now.
    pub fn has_room_beside(&self, amount: usize) -> bool {
        self.budget.try_take(self.holder, amount).is_some()
    }

    /// Gives back what is above `amount`.
    pub fn shrink(&mut self, amount: usize) {
        let rest = self.amount.saturating_sub(amount);
        self.amount -= rest;
        drop(self.budget.portion(self.holder, rest));
    }

    fn absorb(&mut self, mut taken: Portion, amount: usize) {
        taken.amount -= amount - self.amount;
        self.amount = amount;
    }

    /// Holds this portion until the last copy of the bytes is dropped.
    pub fn tie_to(self, bytes: bytes::Bytes) -> bytes::Bytes {
        bytes::Bytes::from_owner(TiedBytes { bytes, _portion: self })
    }
}

impl Drop for Portion {
    fn drop(&mut self) {
        let served = self.budget.0.lock().give_back(self.holder, self.amount);
        for (holder, waiter) in served {
            _ = waiter.granted.send(self.budget.portion(holder, waiter.amount));
        }
    }
}

struct TiedBytes {
    bytes: bytes::Bytes,
    _portion: Portion,
}

impl AsRef<[u8]> for TiedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn take_all(budget: &FairBudget, holder: Holder) -> Vec<Portion> {
        std::iter::from_fn(|| budget.try_take(holder, 1)).collect()
    }

    #[test]
    fn each_tenant_leaves_as_much_as_it_takes() {
        let budget = FairBudget::new(64);
        assert_eq!(take_all(&budget, Holder::Operator).len(), 64);
        let holders = [Holder::Tenant(1), Holder::Unknown, Holder::Operator, Holder::Tenant(2)];
        assert_eq!(holders.map(|holder| take_all(&budget, holder)).map(|all| all.len()), [32, 16, 14, 1]);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn waiters_are_served_in_order_and_one_that_leaves_makes_way() {
        let budget = FairBudget::new(10);
        let tenant = Holder::Tenant(1);
        let first = budget.try_take(tenant, 2);
        let [mut large, mut small, mut last] = [8, 1, 9].map(|amount| Box::pin(budget.take(tenant, amount)));
        assert!([&mut large, &mut small, &mut last].into_iter().all(|waiter| waiter.now_or_never().is_none()));
        assert!(budget.try_take(Holder::Tenant(2), 4).is_some());
        drop(large);
        assert!(small.now_or_never().is_some());
        drop(first);
        assert_eq!(budget.used(), 9);
        drop(last);
        assert_eq!(budget.used(), 0);
    }
}
