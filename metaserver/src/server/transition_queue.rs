//! Lifecycle transitions that wait for a gateway to copy their bytes. Each is handed out once; one that fails or is lost
//! with its leader is found again by the next scan.

use std::cell::RefCell;
use std::collections::VecDeque;

use proto::version::Transition;

/// The scans of an account that find transitions pause while it has as many waiting as it leaves free of these.
const WAITING_MAX: usize = 2000;
/// Transitions handed out at once.
const BATCH: usize = 8;

/// The accounts take turns.
#[derive(Default)]
pub(crate) struct TransitionQueue(RefCell<VecDeque<AccountQueue>>);

struct AccountQueue {
    account: String,
    waiting: VecDeque<Transition>,
}

impl TransitionQueue {
    pub fn is_full_for(&self, account: &str) -> bool {
        let queues = self.0.borrow();
        let used: usize = queues.iter().map(|queue| queue.waiting.len()).sum();
        queues.iter().any(|queue| queue.account == account && queue.waiting.len() + used >= WAITING_MAX)
    }

    pub fn extend(&self, account: &str, due: Vec<Transition>) {
        let mut queues = self.0.borrow_mut();
        match queues.iter_mut().find(|queue| queue.account == account) {
            Some(queue) => queue.waiting.extend(due),
            None if due.is_empty() => {}
            None => queues.push_back(AccountQueue { account: account.to_owned(), waiting: due.into() }),
        }
    }

    pub fn take(&self) -> Vec<Transition> {
        let mut queues = self.0.borrow_mut();
        let Some(mut queue) = queues.pop_front() else { return Vec::new() };
        let batch = queue.waiting.drain(..queue.waiting.len().min(BATCH)).collect();
        queues.extend((!queue.waiting.is_empty()).then_some(queue));
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_that_has_filled_its_share_holds_no_other_up() {
        let queue = TransitionQueue::default();
        while !queue.is_full_for("greedy") {
            queue.extend("greedy", vec![Transition::default(); 100]);
        }
        assert!(!queue.is_full_for("modest"));
        queue.extend("modest", vec![Transition::default()]);
        assert_eq!([(); 3].map(|()| queue.take().len()), [BATCH, 1, BATCH]);
    }
}
