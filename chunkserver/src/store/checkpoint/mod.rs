//! Checkpoints: what a start begins with instead of reading every record. They only save reading; records and
//! tombstones stay the truth, and a store whose checkpoint is damaged reads every slot.
//!
//! From feature level 14 on a checkpoint is one more record of a `journal`, with what has changed. Sealed shards move
//! from there into a `base` when `rewrite` writes a new one. Below that level it is a `single_file` with everything.
//!
//! Invariants: a slot is taken only while the journal's last record names it, and a freed slot only after a checkpoint
//! that no longer has its old shard is durable.

mod base;
pub mod journal;
pub mod load;
pub mod rewrite;
mod single_file;
mod snapshot;
pub mod state;
pub mod window;

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::disk::DiskError;
use proto::level;

use self::journal::Journal;
use super::{Store, StoreError};

impl Store {
    /// Returns when a checkpoint that began after this call is durable; concurrent calls share one. A crash in the
    /// middle leaves the one before in force.
    ///
    /// # Errors
    /// The disk failed; the checkpoint before stays valid.
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        Ok(self.write_checkpoint().await.map_err(Rc::new)?)
    }

    #[boxed(?Send)]
    async fn write_checkpoint(&self) -> Result<(), DiskError> {
        let checkpoints = &self.0.checkpoints;
        let begun_before = checkpoints.begun.get();
        let _one = checkpoints.writing.lock().await;
        if checkpoints.succeeded.get() > begun_before {
            return Ok(());
        }
        checkpoints.begun.update(|count| count + 1);
        match checkpoints.journal() {
            Some(journal) => self.append_to_journal(&journal).await?,
            None => self.write_single_file().await?,
        }
        checkpoints.succeeded.set(checkpoints.begun.get());
        Ok(())
    }

    /// Allows the store to write the formats of feature level `level`. The directory's identity file must have that
    /// level already, so that older programs refuse the directory. The first base is written in the background.
    pub fn raise_level(&self, level: u64) {
        if level < level::STORE_JOURNAL || self.0.checkpoints.allows_journal.replace(true) {
            return;
        }
        let slots = &mut self.0.state.borrow_mut().slots;
        self.0.data.allow_further(slots.end());
        if let Some(slot) = slots.first_unwritable() {
            slots.set_unwritable(self.0.data.unwritable_from(slot));
        }
    }

    /// Returns when all deletions so far would be known after a restart. This is needed because a start from a journal
    /// does not read the tombstones of sealed shards.
    pub(super) async fn journal_deletions(&self) -> Result<(), StoreError> {
        let checkpoints = &self.0.checkpoints;
        if !checkpoints.allows_journal.get() {
            return Ok(());
        }
        // Wait for the writer: the first base may be taking effect at this moment without these deletions.
        drop(checkpoints.writing.lock().await);
        if checkpoints.journal().is_none() || self.0.state.borrow().shards.changes().is_empty() {
            return Ok(());
        }
        self.checkpoint().await
    }

    /// Returns when the mark counts all data files, so that the loss of the newest one cannot go unnoticed. Only the
    /// first records of a file wait for that.
    pub(super) async fn mark_new_files(&self) -> Result<(), Rc<DiskError>> {
        match self.0.checkpoints.journal() {
            Some(journal) if !journal.counts_all_files(&self.0.data) => self.write_checkpoint().await.map_err(Rc::new),
            _ => Ok(()),
        }
    }

    /// Has the journal name (announce for use) more slots in the background once a batch of them is taken, so that
    /// appends need not wait for it.
    pub(super) fn name_slots_if_due(&self) {
        let is_due = self.0.state.borrow_mut().slots.finish_batch(self.0.config.batch_slots());
        if is_due && self.0.checkpoints.journal().is_some() {
            let store = self.clone();
            let name = async move {
                if let Err(error) = store.checkpoint().await {
                    store.note_failure(&error, "checkpoint failed");
                }
            };
            self.0.platform.tasks().spawn(name).detach();
        }
    }

    async fn append_to_journal(&self, journal: &Journal) -> Result<(), DiskError> {
        // Update the mark first, because a start treats more than one record beyond the mark as damage.
        journal.mark(&self.0.data).await?;
        let (record, covered) = self.next_record();
        journal.append(&record).await?;
        self.0.platform.cover("store's journal is ahead of its mark");
        journal.mark(&self.0.data).await?;
        self.checkpointed(covered);
        self.allocate_ahead(journal).await;
        Ok(())
    }

    async fn allocate_ahead(&self, journal: &Journal) {
        if let Err(error) = journal.allocate_ahead(self.0.config.journal_bytes).await {
            tracing::debug!(store = %self.0.id, %error, "no space is allocated ahead of the journal");
        }
    }
}
