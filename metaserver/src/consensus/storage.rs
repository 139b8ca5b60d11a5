//! What raft-rs reads: entries in memory since the last trim, older ones from the disk, and the membership.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use prost_old::Message as _;
use proto::disk::log_record::RecordData;
use raft::prelude::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::old_entries::OldEntries;

/// An entry that [`Mem`], a write of the log and apply hold at once, so that none of them needs a copy of its command.
#[derive(Clone)]
pub(super) struct SharedEntry(Arc<Entry>);

impl SharedEntry {
    pub fn all(entries: Vec<Entry>) -> Vec<SharedEntry> {
        entries.into_iter().map(|entry| SharedEntry(Arc::new(entry))).collect()
    }

    pub fn command(&self) -> Bytes {
        Bytes::from_owner(self.clone())
    }
}

impl AsRef<[u8]> for SharedEntry {
    fn as_ref(&self) -> &[u8] {
        &self.0.data
    }
}

impl Deref for SharedEntry {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        &self.0
    }
}

impl RecordData for SharedEntry {
    fn len_bytes(&self) -> usize {
        self.0.encoded_len()
    }

    fn write_to(&self, mut out: &mut [u8]) {
        self.0.encode(&mut out).expect("the log has made room for the entry");
    }
}

/// Entries and configuration of one replica.
#[derive(Default)]
pub(super) struct Mem {
    pub hard_state: HardState,
    pub conf_state: ConfState,
    /// Index and term of the entry before the first one kept.
    pub truncated: (u64, u64),
    pub entries: VecDeque<SharedEntry>,
    /// Bytes of the entries kept.
    pub bytes: usize,
    /// The entries up to `truncated` that the segments still hold.
    pub old: OldEntries,
    /// Members for which Raft has asked for a snapshot.
    pub snapshot_wanted: BTreeSet<u64>,
    /// The snapshot that Raft gets when it next asks.
    pub snapshot: Option<Snapshot>,
}

impl Mem {
    pub fn last_index(&self) -> u64 {
        self.truncated.0 + self.entries.len() as u64
    }

    /// The lowest index that a member's log must reach to go on without a snapshot.
    pub fn oldest_index(&self) -> u64 {
        self.old.oldest_index().map_or(self.truncated.0, |oldest| oldest.min(self.truncated.0))
    }

    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.truncated.0 {
            return Some(self.truncated.1);
        }
        let at = index.checked_sub(self.truncated.0 + 1)?;
        self.entries.get(at as usize).map(|entry| entry.term)
    }

    /// The whole entry for one that raft-rs reports as committed. It reports only entries that are stored and not yet applied.
    pub fn committed(&self, header: &Entry) -> SharedEntry {
        let entry = &self.entries[(header.index - self.truncated.0 - 1) as usize];
        assert_eq!((entry.index, entry.term), (header.index, header.term), "a committed entry is never replaced");
        entry.clone()
    }

    /// Appends entries, replacing what they contradict. Returns the first void index, if any.
    pub fn append(&mut self, entries: &[SharedEntry]) -> Option<u64> {
        let first = entries.first()?.index;
        assert!(first > self.truncated.0 && first <= self.last_index() + 1, "entries with a gap");
        let cut = (first <= self.last_index()).then_some(first);
        while self.last_index() >= first {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes -= entry.data.len();
            }
        }
        for entry in entries {
            self.bytes += entry.data.len();
            self.entries.push_back(entry.clone());
        }
        cut
    }

    /// Forgets entries up to `index`, which are applied and durable in the state.
    pub fn trim(&mut self, index: u64) {
        while self.truncated.0 < index {
            let Some(entry) = self.entries.pop_front() else { break };
            self.bytes -= entry.data.len();
            self.truncated = (entry.index, entry.term);
        }
    }

    /// A snapshot at (index, term) replaces everything.
    pub fn reset(&mut self, index: u64, term: u64, conf_state: ConfState) {
        self.truncated = (index, term);
        self.old.begin_at(index, term, index);
        self.entries.clear();
        self.bytes = 0;
        self.conf_state = conf_state;
        self.hard_state.commit = self.hard_state.commit.max(index);
        self.hard_state.term = self.hard_state.term.max(term);
    }
}

/// Shared with raft-rs.
#[derive(Clone, Default)]
pub(super) struct SharedMem(pub Rc<RefCell<Mem>>);

impl Storage for SharedMem {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let mem = self.0.borrow();
        Ok(RaftState::new(mem.hard_state.clone(), mem.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let mem = &mut *self.0.borrow_mut();
        if low <= mem.truncated.0 {
            if low <= mem.oldest_index() || !context.can_async() {
                return Err(Error::Store(StorageError::Compacted));
            }
            return mem.old.entries(low..high).ok_or(Error::Store(StorageError::LogTemporarilyUnavailable));
        }
        if high > mem.last_index() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let max = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0u64;
        let mut out = Vec::new();
        for index in low..high {
            let entry = &mem.entries[(index - mem.truncated.0 - 1) as usize];
            size += entry.data.len() as u64 + 32;
            if !out.is_empty() && size > max {
                break;
            }
            // raft-rs allows asynchronous reads only for entries that it sends. Other reads get entries without their
            // commands, which they do not need: see `Mem::committed`.
            out.push(match context.can_async() {
                true => Entry::clone(entry),
                false => Entry { entry_type: entry.entry_type, term: entry.term, index, ..Entry::default() },
            });
        }
        Ok(out)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let mem = self.0.borrow();
        if index < mem.truncated.0 {
            // raft-rs cannot wait for a term to be read from disk. It needs an old term only when it sends the entries
            // after it, and reading those loads the term too.
            return mem.old.term(index).ok_or(Error::Store(StorageError::Compacted));
        }
        mem.term(index).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.0.borrow().oldest_index() + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.0.borrow().last_index())
    }

    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let mem = &mut *self.0.borrow_mut();
        mem.snapshot.take().ok_or_else(|| {
            mem.snapshot_wanted.insert(to);
            Error::Store(StorageError::SnapshotTemporarilyUnavailable)
        })
    }
}
