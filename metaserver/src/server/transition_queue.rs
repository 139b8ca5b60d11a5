//! Lifecycle transitions that wait for a gateway to copy their bytes. Each is handed out once; one that fails or is lost
//! with its leader is found again by the next scan.

use std::cell::RefCell;
use std::collections::VecDeque;

use proto::version::Transition;

/// Scans that find transitions pause while this many wait.
const WAITING_MAX: usize = 1000;
/// Transitions handed out at once.
const BATCH: usize = 8;

#[derive(Default)]
pub(crate) struct TransitionQueue(RefCell<VecDeque<Transition>>);

impl TransitionQueue {
    pub fn is_full(&self) -> bool {
        self.0.borrow().len() >= WAITING_MAX
    }

    pub fn extend(&self, due: Vec<Transition>) {
        self.0.borrow_mut().extend(due);
    }

    pub fn take(&self) -> Vec<Transition> {
        let mut waiting = self.0.borrow_mut();
        let count = waiting.len().min(BATCH);
        waiting.drain(..count).collect()
    }
}
