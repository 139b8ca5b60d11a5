//! Which entries of a source a recovery applies: all of them, or those before an index.
//!
//! Entries after that index are left out too, since each was decided on a state that holds the ones before it.

use proto::backup::LogBatch;

use super::BackupError;
use super::directory::{BackupDirectory, Contents, Reach};

#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The first entry that is not wanted.
    pub stop_before: Option<u64>,
    /// The last entry in the source's rows. No recovery can end earlier.
    pub stored_index: u64,
    /// The last entry that is applied.
    pub kept: Reach,
    /// The last entry that the source holds.
    pub end: Reach,
}

impl Selection {
    /// Begins with rows that reach to `stored`.
    pub(super) fn new(stored: Reach, stop_before: Option<u64>) -> Selection {
        Selection { stop_before, stored_index: stored.position.index, kept: stored, end: stored }
    }

    /// Reads and verifies a whole backup. Returns `None` if it has no snapshot yet.
    pub async fn of_backup(
        backup: &BackupDirectory,
        stop_before: Option<u64>,
    ) -> Result<Option<(Selection, Contents)>, BackupError> {
        let mut entries = Selection::new(Reach::default(), stop_before);
        let take_batch = async |batch| {
            entries.take(batch);
            Ok(())
        };
        let Some(contents) = backup.read(async |_| Ok(()), take_batch).await? else { return Ok(None) };
        let stored = Reach::of_snapshot(&contents.snapshot);
        let mut selection = Selection { end: contents.reach, ..Selection::new(stored, stop_before) };
        if entries.kept.position.index > stored.position.index {
            selection.kept = Reach { changed_ms: entries.kept.changed_ms.or(stored.changed_ms), ..entries.kept };
        }
        Ok(Some((selection, contents)))
    }

    /// Notes the next batch of the source, and returns the part of it that is applied.
    pub(super) fn take(&mut self, batch: LogBatch) -> Option<LogBatch> {
        self.end.extend(&batch);
        part_before(batch, self.stop_before).inspect(|part| self.kept.extend(part))
    }

    /// Whether the source has every entry before the one to stop at, so that no later entry or damage matters.
    pub fn reaches_the_stop(&self) -> bool {
        self.stop_before.is_some_and(|index| self.kept.position.index >= index.saturating_sub(1))
    }
}

/// A batch records only the term of its last entry, which the part keeps. A new group can begin at any term.
pub(super) fn part_before(mut batch: LogBatch, stop_before: Option<u64>) -> Option<LogBatch> {
    let Some(index) = stop_before else { return Some(batch) };
    batch.commands.retain(|command| command.index < index);
    batch.last_index = batch.last_index.min(index.saturating_sub(1));
    (batch.last_index > batch.after_index).then_some(batch)
}
