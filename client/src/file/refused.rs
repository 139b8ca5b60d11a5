//! The changes that a mount with write-back has confirmed to programs and cannot commit. [`rescue`](super::rescue) saves them.
//!
//! From the first of them on no `fsync` of the mount succeeds, until an operator has acknowledged all. So no program can make a mark
//! of success durable while the work before it is missing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::injected::InjectedBug;
use proto::tree::errno::Errno;
use tokio::sync::Notify;

use crate::trees::{Result, TreeClient};
use crate::write_queue::Entry;

#[derive(Default)]
pub(super) struct RefusedChanges {
    /// Oldest first. They keep their share of the mount's budget of dirty bytes.
    unsaved: RefCell<Vec<Rc<Entry>>>,
    is_saving: Cell<bool>,
    changed: Notify,
    /// The ids of the notes in the tree that are not known to be acknowledged.
    notes: RefCell<BTreeSet<u64>>,
    /// A note could not be written, so there is nothing that an operator could acknowledge.
    lacks_note: Cell<bool>,
    refusal_count: Cell<u64>,
}

impl RefusedChanges {
    pub fn add(&self, entries: Vec<Rc<Entry>>, errno: Errno) {
        let cause = match errno {
            Errno::WouldBlock | Errno::Exists | Errno::NotFound | Errno::NotEmpty => {
                "another client has changed their files".into()
            }
            Errno::NoLocks => "their lock has ended, and another client may have had it since".into(),
            other => other.to_string(),
        };
        tracing::warn!(count = entries.len(), cause, "completed changes cannot be committed, and are saved aside");
        self.refusal_count.update(|count| count + 1);
        self.unsaved.borrow_mut().extend(entries);
        self.changed.notify_waiters();
    }

    pub fn refusal_count(&self) -> u64 {
        self.refusal_count.get()
    }

    pub async fn wait_for_unsaved(&self) {
        while self.unsaved.borrow().is_empty() {
            self.changed.notified().await;
        }
    }

    pub fn begin_saving(&self) -> Vec<Rc<Entry>> {
        self.is_saving.set(true);
        self.unsaved.take()
    }

    /// `note` is the id of the note that tells operators of these changes, if it was written.
    pub fn end_saving(&self, note: Option<u64>) {
        self.notes.borrow_mut().extend(note);
        self.lacks_note.update(|lacks| lacks || note.is_none());
        self.is_saving.set(false);
        self.changed.notify_waiters();
    }

    pub async fn wait_until_saved(&self) {
        while !self.is_saved() {
            self.changed.notified().await;
        }
    }

    /// Fails with EIO while there are refused changes that no operator has acknowledged. It first waits until they are saved.
    pub async fn require_acknowledged(&self, tree: &TreeClient) -> Result<()> {
        let platform = tree.meta().platform();
        let is_clear =
            || self.is_saved() && !self.lacks_note.get() && self.notes.borrow().is_empty() && !tree.is_evicted();
        if is_clear() || platform.injected(InjectedBug::SyncOutlivesLoss) {
            return Ok(());
        }
        platform.clock().timeout(tree.timeout(), self.wait_until_saved()).await.map_err(|_| Errno::Io)?;
        let asked = self.notes.borrow().clone();
        let open = tree.mounts().await.map_err(|_| Errno::Io)?.saved;
        self.notes.borrow_mut().retain(|id| !asked.contains(id) || open.iter().any(|note| note.id == *id));
        if is_clear() { Ok(()) } else { Err(Errno::Io) }
    }

    fn is_saved(&self) -> bool {
        !self.is_saving.get() && self.unsaved.borrow().is_empty()
    }
}
