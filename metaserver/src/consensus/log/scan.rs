//! Reads the log back: collects the valid records, and classifies invalid ones as rot or a torn tail.
//!
//! ```text
//! good good bad good(mark covers bad)   rot: flushed, so perhaps acknowledged -> LogError::Rot
//! good good bad good(mark does not)     torn: a write that no flush covered
//! good good bad                         torn if a sector of it never arrived, else bad
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;

use platform::disk::Disk;
use platform::injected::{InjectedBug, InjectedBugs};
use proto::disk::log_record::{LogKind, LogRecord};
use types::ids::StoreId;

use super::content::{Content, block_payload};
use super::read::read_file;
use super::segments::{Segment, name};
use super::{LogEntry, LogError, Recovered, Tail, Vote};

pub(super) struct ScannedLog {
    pub(super) recovered: Recovered,
    pub(super) segments: Vec<Segment>,
    pub(super) last_sequence: u64,
}

struct ScannedEntry {
    entry: LogEntry,
    /// The number of its segment.
    segment: u64,
}

/// A block of a segment's file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Place {
    pub(super) segment: u64,
    pub(super) offset: u64,
}

/// What a scan does about rot. A replica that has peers must never resume from a log with rot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AtRot {
    Fail,
    /// Yields the entries before it.
    Stop,
    /// Yields the entries behind it, as if the log had been trimmed up to there.
    Skip,
}

pub(super) struct Scan {
    dir: PathBuf,
    store: StoreId,
    entries: BTreeMap<u64, ScannedEntry>,
    vote: Vote,
    last_sequence: u64,
    /// Whether a first record was found.
    started: bool,
    segments: Vec<Segment>,
    /// Set once a gap was met: the first missing sequence.
    gap: Option<u64>,
    /// The highest durable mark after the gap, and the sequence of the record that carries it.
    mark: (u64, u64),
    /// What follows the last valid record.
    tail: Tail,
    /// The offset from which the last segment read holds nothing of its own.
    pub(super) content_end: u64,
    /// Where the record after the last one that was taken should begin.
    expected: Place,
    /// The blocks that could not be read.
    pub(super) unreadable: Vec<Place>,
    at_rot: AtRot,
    injected: InjectedBugs,
}

impl Scan {
    pub(super) fn new(disk: &Disk, store: StoreId, at_rot: AtRot, injected: InjectedBugs) -> Scan {
        Scan {
            dir: disk.path().to_owned(),
            store,
            entries: BTreeMap::new(),
            vote: Vote::default(),
            last_sequence: 0,
            started: false,
            segments: Vec::new(),
            gap: None,
            mark: (0, 0),
            tail: Tail::Whole,
            content_end: 0,
            expected: Place::default(),
            unreadable: Vec::new(),
            at_rot: if injected.has(InjectedBug::LogCutAtRot) { AtRot::Stop } else { at_rot },
            injected,
        }
    }

    pub(super) async fn segment(&mut self, disk: &Disk, number: u64) -> Result<(), LogError> {
        let content = Content::of(read_file(disk, &name(number)).await?, number);
        let bytes = &content.bytes;
        let mut valid_end = 0;
        let mut at = 0;
        let place = |at| Place { segment: number, offset: content.block_offset(at) };
        if self.expected == Place::default() {
            self.expected = place(0);
        }
        while at < bytes.len() {
            match LogRecord::decode(&bytes[at..]) {
                Ok((record, _)) if record.store != self.store && self.at_rot == AtRot::Fail => {
                    let file = self.dir.join(name(number));
                    let offset = place(at).offset;
                    return Err(LogError::Foreign { file, offset, store: self.store, found: record.store });
                }
                Ok((record, used)) if record.segment == number && record.store == self.store => {
                    if valid_end == 0 && at > 0 && self.gap.is_none() {
                        self.expected = place(0);
                    }
                    self.take(record);
                    at += used;
                    valid_end = at;
                    if self.gap.is_none() {
                        self.expected = place(content.next_record(at));
                    }
                }
                _ => {
                    if content.is_unreadable(at) {
                        self.unreadable.push(place(at));
                    }
                    // The first invalid record decides: a write begins only when the one before it is durable.
                    if self.tail == Tail::Whole {
                        self.tail = content.verdict(self.store, valid_end, at);
                    }
                    at = (at + 1).next_multiple_of(block_payload(number));
                }
            }
        }
        if self.injected.has(InjectedBug::OldSectorTakenForDamage) && content.has_earlier_sectors() {
            self.tail = Tail::Bad;
        }
        self.content_end = content.file_end(valid_end);
        let last_index = self.entries.last_key_value().map_or(0, |(index, _)| *index);
        self.segments.push(Segment { last_index, last_sequence: self.last_sequence, ..Segment::empty(number) });
        Ok(())
    }

    fn take(&mut self, record: LogRecord) {
        // An earlier restart cut a torn tail and reused its sequence numbers: the log continues after the leftovers.
        if self.gap == Some(record.sequence) {
            self.gap = None;
            self.mark = (0, 0);
        }
        if self.gap.is_none() && self.started && record.sequence != self.last_sequence + 1 {
            self.gap = Some(self.last_sequence + 1);
        }
        if self.at_rot == AtRot::Skip && self.gap.take_if(|gap| record.durable_sequence >= *gap).is_some() {
            // A missing record may have overwritten any of them.
            self.entries.clear();
            self.mark = (0, 0);
        }
        if self.gap.is_some() {
            if record.durable_sequence > self.mark.0 {
                self.mark = (record.durable_sequence, record.sequence);
            }
            return;
        }
        self.started = true;
        self.tail = Tail::Whole;
        self.last_sequence = record.sequence;
        match record.kind {
            LogKind::HardState => self.take_vote(&record),
            LogKind::Cut => {
                self.entries.split_off(&record.index);
            }
            LogKind::Entry => {
                self.entries.split_off(&record.index);
                let entry = LogEntry { index: record.index, term: record.term, kind: record.extra, data: record.data };
                self.entries.insert(record.index, ScannedEntry { entry, segment: record.segment });
            }
        }
    }

    fn take_vote(&mut self, record: &LogRecord) {
        let snapshot = record.data.as_slice().try_into().ok().map(u64::from_le_bytes);
        match (self.vote.snapshot, snapshot) {
            (Some(before), Some(now)) if before != now => self.entries.clear(),
            // This is the first hard state that records a snapshot, written after an upgrade. The snapshot may be older
            // than some of the entries, so those after it are kept.
            (None, Some(now)) => self.entries = self.entries.split_off(&(now + 1)),
            _ => {}
        }
        self.vote = Vote { term: record.term, vote: record.extra, commit: record.index, snapshot };
    }

    /// The first missing record, if a later one says that it was flushed.
    pub(super) fn rot(&self) -> Option<LogError> {
        let sequence = self.gap.filter(|gap| self.mark.0 >= *gap)?;
        let Place { segment, offset } = self.end();
        Some(LogError::Rot { file: self.dir.join(name(segment)), offset, sequence, later: self.mark.1 })
    }

    /// Where the first record that was not taken is, or should be.
    fn end(&self) -> Place {
        self.unreadable.iter().copied().find(|place| *place >= self.expected).unwrap_or(self.expected)
    }

    pub(super) fn finish(mut self) -> Result<ScannedLog, LogError> {
        if let Some(rot) = self.rot().filter(|_| self.at_rot == AtRot::Fail) {
            return Err(rot);
        }
        let end = format!("byte {} of {}", self.end().offset, self.dir.join(name(self.end().segment)).display());
        // Keep only the last contiguous run of indexes. A gap should be impossible, but is cheap to check for.
        let mut entries: Vec<LogEntry> = Vec::new();
        for ScannedEntry { entry, segment } in self.entries.into_values() {
            if let Ok(at) = self.segments.binary_search_by_key(&segment, |segment| segment.number) {
                self.segments[at].add(entry.index);
            }
            if entries.last().is_some_and(|last| last.index + 1 != entry.index) {
                entries.clear();
            }
            entries.push(entry);
        }
        let tail = if self.at_rot == AtRot::Stop {
            Tail::Whole
        } else if self.gap.is_some() {
            self.tail.max(Tail::Torn)
        } else {
            self.tail
        };
        Ok(ScannedLog {
            recovered: Recovered { entries, vote: self.vote, tail, sequence: self.last_sequence, end },
            segments: self.segments,
            last_sequence: self.last_sequence,
        })
    }
}
