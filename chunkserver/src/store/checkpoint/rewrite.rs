//! Replaces base and journal by those of the next generation, while the store serves.
//!
//! ```text
//! write the base, a few shards a step -> first record of its journal -> mark -> lists leave memory -> remove the old files
//! ```
//!
//! The old generation stays in force, and its journal in use, until the mark is written. The base has only sealed shards,
//! which never change; what was sealed or deleted while it was written goes into the first record.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::disk::{DiskError, Open};
use platform::tasks::yield_now;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::disk::store_files::{CHECKPOINT, base_name, generation_of};
use proto::disk::store_journal::{FileRange, JournalRecord};
use types::ids::PlacementId;

use super::base::{Base, BaseWriter};
use super::journal::{Journal, read_mark};
use crate::store::shards::sealed::{ListLocation, SealedShard};
use crate::store::{Store, StoreError};

/// Shards handled before other tasks get their turn.
const STEP_SHARDS: usize = 256;
/// A journal of this size is replaced however large the base is: a start reads all of it, and its lists are in memory.
const JOURNAL_BYTES_MAX: u64 = 32 << 20;
/// What a shard usually takes in a base, for a store that has none yet.
const SHARD_BYTES: u64 = 256;
const PERIOD: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Writes a new base when one is due and there is room for it.
pub struct BaseRewriter(pub Store);

impl Worker for BaseRewriter {
    fn name(&self) -> String {
        "store-base".to_owned()
    }

    fn state(&self) -> String {
        let sizes =
            self.0.0.checkpoints.journal().map(|journal| {
                format!("{} bytes of journal beside a base of {}", journal.len_bytes(), journal.base_bytes)
            });
        format!("store {}: {}", self.0.id(), sizes.as_deref().unwrap_or("no journal"))
    }

    async fn step(&mut self) -> StepResult {
        let store = &self.0;
        if store.is_failed() {
            return Ok(Next::Done);
        }
        if store.is_base_due()
            && store.has_room_for_base()
            && let Err(error) = store.rewrite_base().await
        {
            store.note_failure(&error, "writing a new base failed");
            return Err(Problem::new("the checkpoint got no new base", error, PAUSE_AFTER_FAILURE));
        }
        Ok(Next::After(PERIOD))
    }
}

/// Where the list of a shard is in the new base.
struct MovedList {
    placement: PlacementId,
    range: FileRange,
}

impl Store {
    /// Writes a new base and puts it in force. This is a checkpoint too. A crash at any moment leaves the old generation
    /// in force, or the new one.
    ///
    /// # Errors
    /// The disk failed or is full. The store goes on with either generation.
    #[boxed(?Send)]
    pub(in crate::store) async fn rewrite_base(&self) -> Result<(), StoreError> {
        let _one = self.0.checkpoints.writing_base.lock().await;
        let rewritten = self.write_generation().await;
        self.0.state.borrow_mut().shards.finish_base();
        if let Err(error) = self.remove_other_generations().await {
            tracing::warn!(store = %self.0.id, %error, "unused checkpoint files are not removed yet");
        }
        Ok(rewritten.map_err(Rc::new)?)
    }

    /// Removes bases and journals that are not in force.
    pub(in crate::store) async fn remove_other_generations(&self) -> Result<(), DiskError> {
        let journal = self.0.checkpoints.journal();
        if let Some(journal) = &journal {
            // After a failed write of the mark, the generation before may still be in force.
            let _one = self.0.checkpoints.writing.lock().await;
            journal.mark(&self.0.data).await?;
        }
        let in_force = journal.map(|journal| journal.generation);
        let names = self.0.disk.list().await?;
        if in_force.is_none() && !names.iter().any(|name| name == CHECKPOINT) {
            // Keep the files: they may be the only sign for the next start that its checkpoint is lost.
            return Ok(());
        }
        for name in names {
            if generation_of(&name).is_some_and(|generation| Some(generation) != in_force) {
                self.0.disk.remove(&name).await?;
            }
        }
        Ok(())
    }

    /// Makes room for the base that replaces a damaged one. The journals stay until then, so that a start after a crash
    /// does not take this for a store that never had one.
    pub(in crate::store) async fn remove_damaged_bases(&self) -> Result<(), DiskError> {
        for name in self.0.disk.list().await? {
            if name == CHECKPOINT || generation_of(&name).is_some_and(|generation| name == base_name(generation)) {
                self.0.disk.remove(&name).await?;
            }
        }
        Ok(())
    }

    /// Estimates the space that the next base needs in addition to the current one. Client writes must leave that much
    /// free.
    pub(in crate::store) fn next_base_bytes(&self) -> u64 {
        match self.0.checkpoints.journal() {
            Some(journal) => journal.base_bytes + journal.len_bytes(),
            None if self.0.checkpoints.allows_journal.get() => self.shard_count() as u64 * SHARD_BYTES,
            None => 0,
        }
    }

    /// Without this check an attempt that cannot succeed would use up the directory's reserve. Half of that counts, because a
    /// journal that is never replaced would take all of it in the end.
    fn has_room_for_base(&self) -> bool {
        self.0.disk.space().is_ok_and(|space| space.available + self.0.disk.reserve() / 2 > self.next_base_bytes())
    }

    fn is_base_due(&self) -> bool {
        let checkpoints = &self.0.checkpoints;
        let Some(journal) = checkpoints.journal() else { return checkpoints.allows_journal.get() };
        let grown_max = journal.base_bytes.max(self.0.config.journal_bytes / 2).min(JOURNAL_BYTES_MAX);
        // The first record does not count: the next journal would begin with it again.
        journal.len_bytes() - journal.first_record_bytes() > grown_max || checkpoints.is_base_damaged.get()
    }

    async fn write_generation(&self) -> Result<(), DiskError> {
        let generation = self.unused_generation().await?;
        let (base, mut moved) = self.write_base(generation).await?;
        self.0.platform.cover("store's new base has no journal yet");
        let mut changed = self.put_in_force(generation, &base).await?;
        self.0.platform.cover("store's old base is not removed yet");
        self.0.checkpoints.is_base_damaged.set(false);
        while !moved.is_empty() {
            let changes = self.0.state.borrow_mut().shards.take_changes_beside_base();
            changed.extend(changes.iter().map(|change| change.placement()));
            let step = moved.drain(moved.len().saturating_sub(STEP_SHARDS)..);
            for MovedList { placement, range } in step.filter(|list| !changed.contains(&list.placement)) {
                let list = ListLocation::Base { file: Rc::clone(&base.file), range };
                self.0.state.borrow_mut().shards.move_list(placement, list);
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Returns a generation number above that of every file and of the mark. A mark that has outlived its files must
    /// not match new files.
    async fn unused_generation(&self) -> Result<u64, DiskError> {
        let names = self.0.disk.list().await?;
        let marked = read_mark(&self.0.data, self.0.id).await?.ok().map(|mark| mark.generation);
        let highest = names.iter().filter_map(|name| generation_of(name)).chain(marked).max();
        Ok(highest.unwrap_or(0).wrapping_add(1))
    }

    async fn write_base(&self, generation: u64) -> Result<(Base, Vec<MovedList>), DiskError> {
        let mut writer = BaseWriter::create(&self.0.disk, self.0.id, generation).await?;
        let mut moved: Vec<MovedList> = Vec::with_capacity(self.shard_count());
        self.0.state.borrow_mut().shards.begin_base();
        loop {
            let after = moved.last().map_or(PlacementId(0), |list| list.placement);
            let step: Vec<SealedShard> =
                self.0.state.borrow().shards.sealed_after(after).take(STEP_SHARDS).cloned().collect();
            if step.is_empty() {
                self.0.platform.cover("store's new base is unfinished");
                return Ok((writer.finish().await?, moved));
            }
            for shard in &step {
                moved.push(MovedList { placement: shard.key.placement, range: writer.add(shard).await? });
            }
            yield_now().await;
        }
    }

    /// Returns the placements for which the new journal overrides the base.
    async fn put_in_force(&self, generation: u64, base: &Base) -> Result<BTreeSet<PlacementId>, DiskError> {
        let journal = Journal::open(&self.0.disk, self.0.id, generation, base.len_bytes, Open::CreateNew).await?;
        let journal = Rc::new(journal);
        let _one = self.0.checkpoints.writing.lock().await;
        let changes = self.0.state.borrow_mut().shards.take_changes_beside_base();
        let (record, covered) = self.first_record(&changes);
        journal.append(&JournalRecord { base_pages: base.pages.clone(), ..record }).await?;
        self.allocate_ahead(&journal).await;
        self.0.platform.cover("store's new base is not in force yet");
        // Even if the write of the mark fails, the mark may have reached the disk, so the store cannot return to the
        // old journal from here on.
        self.0.checkpoints.set_journal(Rc::clone(&journal));
        journal.mark(&self.0.data).await?;
        self.checkpointed(covered);
        Ok(changes.iter().map(|change| change.placement()).collect())
    }
}
