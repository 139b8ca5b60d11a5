//! The volumes and snapshots that are being worked on.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct UnderWay(Rc<RefCell<BTreeSet<String>>>);

/// A guard that blocks other work on the same volume or snapshot until it is dropped.
pub struct Work(UnderWay, String);

impl UnderWay {
    /// `None` if there is work on it already.
    pub fn begin(&self, subject: &str) -> Option<Work> {
        let is_free = self.0.borrow_mut().insert(subject.to_owned());
        is_free.then(|| Work(self.clone(), subject.to_owned()))
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.0.0.borrow_mut().remove(&self.1);
    }
}
