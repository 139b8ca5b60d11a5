//! The attempts of clients' commands that the leader has admitted and not answered.
//!
//! A client sends a command again when its connection breaks. If the second attempt were refused for a full disk, the client would
//! report a failure, and the first attempt could still be applied.

use std::cell::RefCell;
use std::collections::BTreeMap;

use proto::operations::Command;

/// The number of attempts in progress for each command, keyed by session and sequence number.
#[derive(Default)]
pub(super) struct Attempts(RefCell<BTreeMap<(u64, u64), usize>>);

/// A guard that counts as one attempt in progress until it is dropped.
pub(super) struct Attempt<'a> {
    all: &'a Attempts,
    key: (u64, u64),
}

impl Attempts {
    pub fn begin(&self, command: &Command) -> Attempt<'_> {
        let key = (command.session, command.sequence);
        *self.0.borrow_mut().entry(key).or_default() += 1;
        Attempt { all: self, key }
    }

    pub fn has_any_of(&self, command: &Command) -> bool {
        self.0.borrow().contains_key(&(command.session, command.sequence))
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut counts = self.all.0.borrow_mut();
        if let Some(count @ 2..) = counts.remove(&self.key) {
            counts.insert(self.key, count - 1);
        }
    }
}
