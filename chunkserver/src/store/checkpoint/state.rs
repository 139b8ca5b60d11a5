//! Which kind of checkpoint a store writes, and which of its writers is at work.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::sync::Mutex;

use super::journal::Journal;

#[derive(Default)]
pub struct Checkpoints {
    /// Held while a checkpoint is written or a new base is put in force.
    pub writing: Mutex<()>,
    /// Held while a base is written. It is taken before `writing`.
    pub writing_base: Mutex<()>,
    /// The feature level allows a journal.
    pub allows_journal: Cell<bool>,
    /// A record list in the base is damaged.
    pub is_base_damaged: Cell<bool>,
    /// Checkpoints that have begun, and the number of the last one that succeeded.
    pub begun: Cell<u64>,
    pub succeeded: Cell<u64>,
    /// `None` until the first base is written: the store has a single checkpoint file.
    journal: RefCell<Option<Rc<Journal>>>,
}

impl Checkpoints {
    pub fn journal(&self) -> Option<Rc<Journal>> {
        self.journal.borrow().clone()
    }

    pub fn set_journal(&self, journal: Rc<Journal>) {
        self.journal.replace(Some(journal));
    }
}
