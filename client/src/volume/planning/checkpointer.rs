//! What an owner knows about its checkpoints, and their order relative to snapshots. No IO, no clock.

use std::cell::{Cell, RefCell};

use proto::volume::VolumeRow;
use tokio::sync::{Mutex, MutexGuard};

use crate::volume::config::DROP_MAX;

/// The state of the checkpoints that [`crate::volume::maintenance::checkpoint`] writes.
pub(crate) struct Checkpointer {
    saving: Mutex<()>,
    committing: Mutex<()>,
    saved: Cell<Option<u64>>,
    dropping: RefCell<Vec<u64>>,
    drops_more: Cell<bool>,
    /// Sequence numbers of the snapshots whose commit is in flight.
    snapshots: RefCell<Vec<u64>>,
}

impl Checkpointer {
    /// For a volume that was just attached and has so many chunks.
    pub(crate) fn new(row: &VolumeRow, chunks: usize) -> Checkpointer {
        Checkpointer {
            saving: Mutex::new(()),
            committing: Mutex::new(()),
            saved: Cell::new(row.base_to_read().is_none().then_some(row.sequence)),
            dropping: RefCell::default(),
            drops_more: Cell::new(chunks > DROP_MAX),
            snapshots: RefCell::default(),
        }
    }

    /// Excludes other checkpoints.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.saving.lock().await
    }

    /// Serialises snapshots and resizes, so that they are committed in the order of their moments.
    pub(crate) async fn lock_commits(&self) -> MutexGuard<'_, ()> {
        self.committing.lock().await
    }

    /// The sequence number of the last record that the stored index includes; `None` for a clone that has no index of
    /// its own.
    pub(crate) fn saved(&self) -> Option<u64> {
        self.saved.get()
    }

    /// Whether there may be more chunks to drop than the last checkpoint did.
    pub(crate) fn drops_more(&self) -> bool {
        self.drops_more.get()
    }

    /// Records that a checkpoint which drops these chunks is about to be sent.
    pub(crate) fn note_sent(&self, chunks: &[u64]) {
        self.dropping.replace(chunks.to_vec());
    }

    /// Records that the checkpoint sent last is committed.
    pub(crate) fn note_committed(&self, sequence: u64) {
        self.drops_more.set(self.dropping.take().len() == DROP_MAX);
        self.saved.set(Some(sequence));
    }

    /// The chunks that a checkpoint with an unknown outcome may have dropped.
    pub(crate) fn unsure_drops(&self) -> Vec<u64> {
        self.dropping.borrow().clone()
    }

    /// Records that the outcome of these drops is known now.
    pub(crate) fn clear_unsure_drops(&self) {
        self.dropping.borrow_mut().clear();
    }

    /// Holds back checkpoints of later moments until [`Checkpointer::end_snapshot`].
    pub(crate) fn begin_snapshot(&self, sequence: u64) {
        self.snapshots.borrow_mut().push(sequence);
    }

    pub(crate) fn end_snapshot(&self, sequence: u64) {
        let mut snapshots = self.snapshots.borrow_mut();
        if let Some(at) = snapshots.iter().position(|one| *one == sequence) {
            snapshots.swap_remove(at);
        }
    }

    /// Whether a snapshot of an earlier moment is still being committed.
    pub(crate) fn awaits_snapshot(&self, sequence: u64) -> bool {
        self.snapshots.borrow().iter().any(|snapshot| *snapshot < sequence)
    }
}
