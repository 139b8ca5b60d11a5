//! The entries that have left a leader's memory but are still on its disk, as raft-rs sees them.
//!
//! Raft's reads cannot wait. One that misses is refused for now and noted; `catch_up` then reads the segment and has Raft
//! try again. All these entries are committed, so what was read never goes stale.

use std::ops::Range;

use prost_old::Message as _;
use raft::prelude::Entry;

use super::log::segments::StoredEntries;

/// Bytes of old entries in one message. The follower applies them in one turn.
const MESSAGE_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct OldEntries {
    /// The last entry that the state held at the start, or got by a snapshot. The segments may lack it.
    origin: Option<Origin>,
    /// Entries before it are void by a snapshot, or damaged.
    pub(super) readable_from: u64,
    /// The lowest index whose term is known; all later entries can be read. `None` if there are no old entries.
    oldest_index: Option<u64>,
    runs: Vec<Run>,
    /// The index that a read has missed.
    pub(super) wanted: Option<u64>,
    pub(super) is_reading: bool,
}

#[derive(Clone, Copy)]
struct Origin {
    index: u64,
    term: u64,
}

/// The entries of one segment.
pub(super) struct Run {
    pub(super) entries: StoredEntries,
    /// The term of the entry before the first, if it was asked for.
    pub(super) term_before: Option<u64>,
}

impl Run {
    pub(super) fn indexes(&self) -> Range<u64> {
        self.entries.first_index..self.entries.first_index + self.entries.data.len() as u64
    }

    pub(super) fn term(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.entries.first_index) {
            Some(at) => Some(Entry::decode(self.entries.data.get(at as usize)?.as_slice()).ok()?.term),
            None => self.term_before.filter(|_| index + 1 == self.entries.first_index),
        }
    }
}

impl OldEntries {
    /// The state holds the entries up to `index`, of which those up to `snapshot` came by a snapshot.
    pub(super) fn begin_at(&mut self, index: u64, term: u64, snapshot: u64) {
        // An empty state has no origin, so that a joining replica is always sent a snapshot and never the log from its
        // beginning.
        self.origin = (index > 0).then_some(Origin { index, term });
        self.readable_from = snapshot + 1;
        self.set_first_stored(None);
    }

    /// Notes from which index on the segments hold all old entries; `None` if none is to be served.
    pub(super) fn set_first_stored(&mut self, first: Option<u64>) {
        let first = first.map(|first| first.max(self.readable_from));
        let origin = self.origin.map(|origin| origin.index).filter(|index| Some(index + 1) == first);
        self.oldest_index = origin.or(first);
        if first.is_none() {
            self.runs.clear();
            self.wanted = None;
        }
    }

    pub(super) fn oldest_index(&self) -> Option<u64> {
        self.oldest_index
    }

    /// `None` if it would have to be read.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        let origin = self.origin.filter(|origin| origin.index == index).map(|origin| origin.term);
        origin.or_else(|| self.runs.iter().find_map(|run| run.term(index)))
    }

    /// The first few of these entries. `None` if they, or the term before them, must be read first.
    pub(super) fn entries(&mut self, indexes: Range<u64>) -> Option<Vec<Entry>> {
        let run = self.runs.iter().find(|run| run.indexes().contains(&indexes.start));
        let Some(run) = run.filter(|_| self.term(indexes.start - 1).is_some()) else {
            self.wanted.get_or_insert(indexes.start);
            return None;
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, data) in indexes.clone().zip(&run.entries.data[(indexes.start - run.entries.first_index) as usize..]) {
            if bytes >= MESSAGE_BYTES {
                break;
            }
            bytes += data.len();
            entries.push(Entry::decode(data.as_slice()).ok()?);
        }
        Some(entries)
    }

    pub(super) fn insert(&mut self, run: Run) {
        self.runs.retain(|other| other.entries.first_index != run.entries.first_index);
        self.runs.push(run);
    }

    /// Frees the runs that are no longer needed.
    pub(super) fn retain(&mut self, is_needed: impl Fn(Range<u64>) -> bool) {
        self.runs.retain(|run| is_needed(run.indexes()));
    }
}
