//! Bounds the memory of forwarded writes at the owner. A volume whose limits hold its writes back leaves room for others, and so
//! does an account with many such volumes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use platform::fair_budget::{FairBudget, Holder, Portion};
use proto::forward::PIECE_LEN;
use rpc::budget::{Budget, Share};
use types::volume::account_of;

#[derive(Clone)]
pub(crate) struct WriteBudget {
    all: FairBudget,
    volume_bytes: usize,
    volumes: Rc<RefCell<BTreeMap<String, Budget>>>,
}

impl WriteBudget {
    pub(crate) fn new(bytes: usize) -> WriteBudget {
        let volume_bytes = (bytes / 8).max(PIECE_LEN as usize);
        WriteBudget { all: FairBudget::new(bytes), volume_bytes, volumes: Rc::default() }
    }

    /// Takes `bytes` for a volume if they fit.
    pub(crate) fn take(&self, volume: &str, bytes: usize) -> Option<(Share, Portion)> {
        let mut volumes = self.volumes.borrow_mut();
        if !volumes.contains_key(volume) {
            volumes.retain(|_, budget| budget.used() > 0);
            volumes.insert(volume.to_owned(), Budget::new(self.volume_bytes));
        }
        volumes[volume].take(bytes).zip(self.all.try_take(Holder::of_account(account_of(volume)), bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::WriteBudget;

    #[test]
    fn a_slow_volume_leaves_room_for_others() {
        let budget = WriteBudget::new(16 << 20);
        let held: Vec<_> = std::iter::from_fn(|| budget.take("slow", 1 << 20)).collect();
        assert_eq!(held.len(), 2);
        assert!(budget.take("quick", 1 << 20).is_some() && budget.take("slow", 0).is_some());
        drop(held);
        assert!(budget.take("slow", 1 << 20).is_some());
    }

    #[test]
    fn an_account_with_many_slow_volumes_leaves_room_for_others() {
        let budget = &WriteBudget::new(16 << 20);
        let fill = |number| std::iter::from_fn(move || budget.take(&format!("greedy/{number}"), 1 << 20));
        let held: Vec<_> = (0..20).flat_map(fill).collect();
        assert_eq!(held.len(), 8);
        assert!(budget.take("modest/disk", 1 << 20).is_some() && budget.take("disk", 1 << 20).is_some());
    }
}
