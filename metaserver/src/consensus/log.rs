//! The Raft log on disk: segment files of records (`proto::disk::log_record`), the only write-ahead log.
//!
//! Each write begins on a fresh 4 KiB block, so no flushed block is ever rewritten. Every segment begins with a hard
//! state. On opening, a bad record whose sequence is at or below a later record's durable mark is rot: the replica must
//! not vote until its peers have refilled it. Any other bad record ends the log; whether it may have been acknowledged
//! is what [`Tail`] says.

mod scan;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, DiskError, File, Open};
use platform::injected::{InjectedBug, InjectedBugs};
use platform::worker::{Next, Worker};
use proto::disk::log_record::{LogKind, LogRecord, record_len};
use thiserror::Error;
use types::ids::StoreId;

use self::scan::Scan;

/// Why the log cannot be opened or written.
#[derive(Debug, Error)]
pub enum LogError {
    /// A record that was flushed is damaged.
    #[error("raft log of {store} is rotten at record {sequence}: {later} vouches for it")]
    Rot {
        store: StoreId,
        /// The missing record.
        sequence: u64,
        /// A later record whose durable mark covers it.
        later: u64,
    },
    /// Records of another replica, or of another incarnation of this one.
    #[error("raft log of {store} holds records of {found}")]
    Foreign {
        /// The expected store.
        store: StoreId,
        /// The store named in the record.
        found: StoreId,
    },
    #[error("raft log: {0}")]
    Disk(#[from] DiskError),
}

/// An entry as the log keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub index: u64,
    pub term: u64,
    /// Raft's entry type as a number.
    pub kind: u64,
    pub data: Vec<u8>,
}

/// Raft's hard state, and the snapshot that the entries follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    /// The replica voted for in this term, 0 = none.
    pub vote: u64,
    /// Highest index known committed.
    pub commit: u64,
    /// Index of the last installed snapshot, 0 if there was none. Entries written before the first record with this
    /// index are void. `None` in logs of releases that did not record it.
    pub snapshot: Option<u64>,
}

/// How a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tail {
    /// With a record.
    Whole,
    /// With an incomplete write. If the disk honours flushes, it was never acknowledged.
    Torn,
    /// With a record that arrived and is damaged: it may have been acknowledged.
    Bad,
}

/// What opening found.
pub struct Recovered {
    /// Entries in order, without gaps.
    pub entries: Vec<LogEntry>,
    /// The last hard state.
    pub vote: Vote,
    /// How the log ended; what was bad is cut off.
    pub tail: Tail,
    /// Sequence of the last record.
    pub sequence: u64,
}

/// The identity of a log and the layout of its segments.
#[derive(Clone, Copy)]
pub struct LogConfig {
    /// The id that its records carry.
    pub store: StoreId,
    /// Segments below it are of an earlier incarnation.
    pub first_segment: u64,
    pub segment_size: u64,
    pub injected: InjectedBugs,
}

struct Segment {
    number: u64,
    last_index: u64,
}

/// State shared by a log's writer and its segment prewriter.
#[derive(Default)]
pub struct PrewriteState {
    /// A prewritten segment is ready.
    ready: Cell<bool>,
    /// Bytes of the present segment that are used.
    used: Cell<u64>,
    /// A trimmed segment's file may be reused for the next prewritten one.
    takes_old: Cell<bool>,
    /// A trimmed segment is being renamed for reuse.
    is_renaming: Cell<bool>,
}

/// Writes records; one write at a time.
pub struct LogWriter {
    disk: Disk,
    store: StoreId,
    segment_size: u64,
    file: File,
    number: u64,
    position: u64,
    sequence: u64,
    durable_sequence: u64,
    vote: Vote,
    segments: Vec<Segment>,
    last_index: u64,
    ahead: Rc<PrewriteState>,
    /// Injected bug: writes are not flushed.
    unflushed: bool,
}

/// A file of zeros that becomes the next segment: a block that was written before is flushed twice
/// as fast as one that was not.
const AHEAD: &str = "ahead";
const AHEAD_UNFINISHED: &str = "ahead-unfinished";
/// Bytes written ahead at once.
const AHEAD_STEP: u64 = 128 << 10;
/// Pause between two such writes.
const AHEAD_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two checks whether a segment is needed.
const AHEAD_PERIOD: Duration = Duration::from_millis(250);
/// A prewritten file grows only while this many segments would fit on the file system. It merely speeds up flushes,
/// and must not take the space that deletions free or that the reserve releases for a flush of the state.
const AHEAD_FREE_SEGMENTS: u64 = 4;
/// Pause after the disk was short of space.
const AHEAD_RETRY: Duration = Duration::from_secs(10);
/// Pause between two writes while the current segment fills faster than the next is prewritten.
const AHEAD_PAUSE_SHORT: Duration = Duration::from_millis(1);

fn name(number: u64) -> String {
    format!("log-{number:016x}")
}

fn number_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix("log-")?, 16).ok()
}

impl LogWriter {
    /// Whether anything was ever written to a log in `disk`.
    #[boxed(?Send)]
    pub async fn exists(disk: &Disk) -> Result<bool, LogError> {
        for name in disk.list().await? {
            if number_of(&name).is_some() && disk.open(&name, Open::Existing).await?.len().await? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Opens the log in `disk`, making it if it is new. Segments below `first_segment` belong to an earlier incarnation
    /// of the replica and are ignored.
    ///
    /// # Errors
    /// `Rot` if flushed records are damaged, `Foreign` if they belong to another replica, or a disk error.
    pub async fn open(disk: Disk, config: LogConfig) -> Result<(LogWriter, Recovered), LogError> {
        let LogConfig { store, first_segment, segment_size, injected } = config;
        let names = disk.list().await?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
        let ahead = Rc::new(PrewriteState {
            ready: Cell::new(names.iter().any(|name| name == AHEAD)),
            ..PrewriteState::default()
        });
        numbers.sort_unstable();
        let next = numbers.last().map_or(1, |last| last + 1).max(first_segment);
        numbers.retain(|number| *number >= first_segment);
        let mut scan = Scan::new(store, injected.has(InjectedBug::LogCutAtRot));
        for number in &numbers {
            scan.segment(&disk, *number).await?;
        }
        let content_end = scan.content_end;
        let found = scan.finish()?;
        // Writes of a killed process may still be in a volatile cache. From here on they count as durable and may be
        // acknowledged, so flush them. Also truncate the prewritten zeros, so that later starts need not read them,
        // unless they may be the rest of a torn record.
        if let Some(last) = numbers.last() {
            let file = disk.open(&name(*last), Open::Existing).await?;
            if found.recovered.tail == Tail::Whole && content_end < file.len().await? {
                file.set_len(content_end).await?;
            }
            file.flush().await?;
        }
        let file = open_next(&disk, next, &ahead.ready).await?;
        let segments = found
            .segments
            .iter()
            .map(|(number, last_index)| Segment { number: *number, last_index: *last_index })
            .collect();
        let last_index = found.recovered.entries.last().map_or(0, |entry| entry.index);
        let writer = LogWriter {
            disk,
            store,
            segment_size,
            file,
            number: next,
            position: 0,
            sequence: found.last_sequence,
            durable_sequence: found.last_sequence,
            vote: found.recovered.vote,
            segments,
            last_index,
            ahead,
            unflushed: injected.has(InjectedBug::LogNotFlushed),
        };
        Ok((writer, found.recovered))
    }

    /// One more than the highest segment number in `disk`.
    #[boxed(?Send)]
    pub async fn next_segment(disk: &Disk) -> Result<u64, LogError> {
        let names = disk.list().await?;
        Ok(names.iter().filter_map(|name| number_of(name)).max().unwrap_or(0) + 1)
    }

    /// Sets the hard state that the next write records, unless a newer one is appended.
    pub fn begin_with(&mut self, vote: Vote) {
        self.vote = vote;
    }

    /// Sequence of the last record that is durable.
    pub fn durable_sequence(&self) -> u64 {
        self.durable_sequence
    }

    /// Removes the segments of earlier incarnations, below `first_segment`.
    pub async fn remove_earlier_incarnations(&self, first_segment: u64) -> Result<(), LogError> {
        for name in self.disk.list().await? {
            if number_of(&name).is_some_and(|number| number < first_segment) {
                self.disk.remove(&name).await?;
            }
        }
        Ok(())
    }

    /// Appends a hard state (if it changed), a cut (if entries from `cut` on are void), and
    /// entries, then flushes. Durable when this returns; a crash in the middle leaves a prefix.
    ///
    /// # Errors
    /// The disk failed: the replica must stop.
    pub async fn append(&mut self, vote: Option<Vote>, cut: Option<u64>, entries: &[LogEntry]) -> Result<(), LogError> {
        if self.position >= self.segment_size {
            self.roll().await?;
        }
        let bytes = entries.iter().map(|entry| record_len(entry.data.len())).sum::<usize>();
        let mut out = Vec::with_capacity(BLOCK + bytes);
        if let Some(vote) = vote {
            self.vote = vote;
        }
        if vote.is_some() || self.position == 0 {
            let vote = self.vote;
            let snapshot = vote.snapshot.map_or(Vec::new(), |index| index.to_le_bytes().to_vec());
            self.encode(&mut out, LogKind::HardState, (vote.commit, vote.term, vote.vote), snapshot);
        }
        if let Some(cut) = cut {
            self.encode(&mut out, LogKind::Cut, (cut, 0, 0), Vec::new());
            self.last_index = cut.saturating_sub(1);
        }
        for entry in entries {
            self.encode(&mut out, LogKind::Entry, (entry.index, entry.term, entry.kind), entry.data.clone());
            self.last_index = entry.index;
        }
        let mut buffer = Buffer::zeroed(out.len().next_multiple_of(BLOCK));
        buffer[..out.len()].copy_from_slice(&out);
        let bytes: Bytes = buffer.freeze();
        let len = bytes.len() as u64;
        let write = async || match self.unflushed {
            true => self.file.write_at(self.position, vec![bytes.clone()]).await,
            // One trip to the device: written and durable together.
            false => self.file.write_durable_at(self.position, vec![bytes.clone()]).await,
        };
        // May use the reserve: without its log the replica stops, and then no space could be freed.
        self.disk.at_any_rate(len, write).await?;
        self.position += len;
        self.ahead.used.set(self.position);
        self.durable_sequence = self.sequence;
        Ok(())
    }

    fn encode(&mut self, out: &mut Vec<u8>, kind: LogKind, fields: (u64, u64, u64), data: Vec<u8>) {
        self.sequence += 1;
        let (index, term, extra) = fields;
        LogRecord {
            kind,
            store: self.store,
            segment: self.number,
            index,
            term,
            extra,
            durable_sequence: self.durable_sequence,
            sequence: self.sequence,
            data,
        }
        .encode(out);
    }

    async fn roll(&mut self) -> Result<(), LogError> {
        self.segments.push(Segment { number: self.number, last_index: self.last_index });
        self.number += 1;
        self.file = open_next(&self.disk, self.number, &self.ahead.ready).await?;
        self.position = 0;
        self.ahead.used.set(0);
        Ok(())
    }

    /// Removes segments whose entries are all at or below `index`; the state up to there is durable elsewhere.
    pub async fn trim(&mut self, index: u64, platform: &Platform) -> Result<(), LogError> {
        if self.position == 0 {
            // The current segment has no hard state yet: the last one is in an older segment.
            return Ok(());
        }
        while self.segments.first().is_some_and(|segment| segment.last_index <= index) {
            let segment = self.segments.remove(0);
            let old = name(segment.number);
            // Reuse the file if possible: freeing its blocks and allocating new ones costs flushes.
            match self.ahead.takes_old.replace(false) {
                true => {
                    self.ahead.is_renaming.set(true);
                    self.disk.rename(&old, AHEAD_UNFINISHED).await?;
                    self.ahead.is_renaming.set(false);
                }
                false => self.disk.remove(&old).await?,
            }
            platform.cover("log segment removed");
        }
        Ok(())
    }

    /// The state to pass to [`start_prewriting`].
    pub fn ahead(&self) -> Rc<PrewriteState> {
        Rc::clone(&self.ahead)
    }

    /// Segments in use, the current one included.
    pub fn segment_count(&self) -> usize {
        self.segments.len() + 1
    }
}

/// Opens the file of a new segment: the one that was written ahead, if there is one.
async fn open_next(disk: &Disk, number: u64, ahead_ready: &Cell<bool>) -> Result<File, DiskError> {
    if ahead_ready.replace(false) {
        disk.rename(AHEAD, &name(number)).await?;
        return disk.open(&name(number), Open::Existing).await;
    }
    disk.open(&name(number), Open::CreateNew).await
}

/// Starts a worker that keeps one segment prewritten, until the disk fails or the writer is dropped. A crash midway
/// leaves an unfinished file, which the next run overwrites.
pub fn start_prewriting(platform: &Platform, disk: Disk, ahead: Rc<PrewriteState>, segment_size: u64) {
    platform.spawn_worker(SegmentPrewriter {
        platform: platform.clone(),
        disk,
        ahead,
        segment_size,
        has_waited: false,
    });
}

struct SegmentPrewriter {
    platform: Platform,
    disk: Disk,
    ahead: Rc<PrewriteState>,
    segment_size: u64,
    /// The first step only waits, to leave the disk to the starting replica.
    has_waited: bool,
}

impl Worker for SegmentPrewriter {
    fn name(&self) -> String {
        "log-prewrite".to_owned()
    }

    fn state(&self) -> String {
        if self.ahead.ready.get() { "next segment is ready" } else { "next segment is not ready" }.to_owned()
    }

    async fn step(&mut self) -> Next {
        let ahead = &self.ahead;
        if Rc::strong_count(ahead) == 1 {
            return Next::Done;
        }
        if !std::mem::replace(&mut self.has_waited, true) || ahead.ready.get() || ahead.is_renaming.get() {
            return Next::After(AHEAD_PERIOD);
        }
        ahead.takes_old.set(false);
        match write_ahead(&self.platform, &self.disk, self.segment_size, ahead).await {
            Ok(true) => {
                ahead.ready.set(true);
                ahead.takes_old.set(true);
                Next::After(AHEAD_PERIOD)
            }
            Ok(false) if Rc::strong_count(ahead) == 1 => Next::Done,
            Ok(false) | Err(DiskError::Full { .. }) => Next::After(AHEAD_RETRY),
            Err(error) => {
                tracing::warn!(%error, "no log segment is written ahead; flushes will be slower");
                Next::Done
            }
        }
    }
}

/// Prewrites a segment in small steps. Returns `false` if space is short or the writer was dropped meanwhile.
async fn write_ahead(platform: &Platform, disk: &Disk, len: u64, ahead: &Rc<PrewriteState>) -> Result<bool, DiskError> {
    let file = disk.open(AHEAD_UNFINISHED, Open::CreateOrExisting).await?;
    let allocated = file.len().await?;
    if allocated > len {
        file.set_len(len).await?;
    }
    let zeros = Buffer::zeros(len.min(AHEAD_STEP) as usize);
    let mut at = 0;
    // Overwrite any old content: a new segment must hold only zeros.
    while at < len {
        if at + zeros.len() as u64 > allocated && disk.space()?.available < AHEAD_FREE_SEGMENTS * len {
            return Ok(false);
        }
        file.write_at(at, vec![zeros.clone()]).await?;
        at += zeros.len() as u64;
        // Stay only a little ahead of the current segment, because every write here delays a log flush.
        let is_late = at < ahead.used.get() / 4 * 5;
        platform.clock().sleep(if is_late { AHEAD_PAUSE_SHORT } else { AHEAD_PAUSE }).await;
        if Rc::strong_count(ahead) == 1 {
            return Ok(false);
        }
    }
    file.flush().await?;
    disk.rename(AHEAD_UNFINISHED, AHEAD).await?;
    Ok(true)
}

#[cfg(test)]
mod flips;
#[cfg(test)]
mod tests;
