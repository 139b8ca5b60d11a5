//! What a leader gives to backups: a frozen view of its state, and its committed entries.
//!
//! A backup is no member of the group, but the log is kept for it as for one.

use std::rc::Rc;

use bytes::Bytes;
use prost_old::Message as _;
use proto::backup::{BackupSnapshot, LogBatch, LoggedCommand};
use proto::service::{Failure, class, code};
use raft::eraftpb::EntryType;
use raft::prelude::Entry;

use super::log::segments::{ReadError, StoredEntries};
use super::replica::Replica;
use super::snapshot_source::SnapshotSource;
use crate::store::StoreFault;

/// A batch ends with the command that brings it to this many bytes, or after this many entries.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_ENTRIES: usize = 8192;

impl Replica {
    /// Freezes the state for a backup, which then asks for its pages as a replica does.
    pub(crate) fn begin_backup(&self, backup: u64) -> Result<BackupSnapshot, StoreFault> {
        let core = &mut *self.0.core.borrow_mut();
        let clock = self.0.platform.clock();
        let index = core.applied;
        let term = core.applied_term;
        let page_bytes = self.0.config.catch_up.page_bytes;
        let source = SnapshotSource::new(&self.0.platform, &self.0.store, index, page_bytes)?;
        let begun = BackupSnapshot { transfer: source.transfer, index, term, taken_ms: clock.unix_ms() };
        let feed = core.transfers.backups.0.entry(backup).or_default();
        (feed.snapshot, feed.after_index, feed.is_after_snapshot) = (Some(Rc::new(source)), index, true);
        Ok(begun)
    }

    /// Returns the next applied entries after `after_index`, or an empty batch if there are none yet. Fails with
    /// `LOG_GONE` if the log no longer holds them.
    pub(crate) async fn entries_for_backup(&self, backup: u64, after_index: u64) -> Result<LogBatch, Failure> {
        let gone = || Failure::new(class::GIVE_UP, code::LOG_GONE, "the leader's log does not hold these entries");
        let (segment, readable) = {
            let core = &mut *self.0.core.borrow_mut();
            let mem = core.mem.0.borrow();
            let feed = core.transfers.backups.0.entry(backup).or_default();
            if after_index > core.applied || after_index < mem.oldest_index() {
                return Err(gone());
            }
            (feed.after_index, feed.asked_at) = (after_index, Some(self.0.platform.clock().now()));
            if let Some(skipped) = after_index.checked_sub(mem.truncated.0) {
                (feed.segment, feed.is_after_snapshot) = (None, false);
                let applied = mem.entries.range(skipped as usize..).take_while(|entry| entry.index <= core.applied);
                return Ok(batch_of(after_index, applied.map(|entry| Entry::clone(entry))));
            }
            (feed.segment.clone(), mem.old.readable_from..mem.truncated.0 + 1)
        };
        let next = after_index + 1;
        let holds_next =
            |held: &Rc<StoredEntries>| (held.first_index..held.first_index + held.data.len() as u64).contains(&next);
        let segment = match segment.filter(holds_next) {
            Some(segment) => segment,
            None => match self.0.segments.read(&self.0.platform, next, readable).await {
                Ok(segment) => Rc::new(segment),
                Err(ReadError::Trimmed) => {
                    return Err(Failure::new(class::RETRY, code::BUSY, "the log is being trimmed"));
                }
                Err(ReadError::Damaged { .. }) => return Err(gone()),
            },
        };
        if let Some(feed) = self.0.core.borrow_mut().transfers.backups.0.get_mut(&backup) {
            feed.segment = Some(Rc::clone(&segment));
        }
        let stored = &segment.data[(next - segment.first_index) as usize..];
        Ok(batch_of(after_index, stored.iter().map_while(|data| Entry::decode(data.as_slice()).ok())))
    }
}

/// Takes entries, which follow `after_index`, until a batch is full.
pub(super) fn batch_of(after_index: u64, entries: impl Iterator<Item = Entry>) -> LogBatch {
    let mut batch = LogBatch { after_index, last_index: after_index, ..LogBatch::default() };
    let mut bytes = 0;
    for entry in entries.take(BATCH_ENTRIES) {
        (batch.last_index, batch.last_term) = (entry.index, entry.term);
        if entry.entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            bytes += entry.data.len();
            batch.commands.push(LoggedCommand { index: entry.index, command: Bytes::from(entry.data) });
        }
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}
