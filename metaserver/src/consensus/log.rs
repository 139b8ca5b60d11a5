//! The Raft log on disk: segment files of records (`proto::disk::log_record`), the only write-ahead log.
//!
//! Each write begins on a fresh 4 KiB block, so no flushed block is ever rewritten. Every segment begins with a hard
//! state. On opening, a bad record whose sequence is at or below a later record's durable mark is rot: the replica must
//! not vote until its peers have refilled it. Any other bad record ends the log; whether it may have been acknowledged
//! is what [`Tail`] says. A block that cannot be read is a bad record like any other.
//!
//! `segments` knows which file holds which entries, and trims or archives those that the state no longer needs.

mod content;
pub(super) mod prewrite;
mod read;
mod scan;
pub(super) mod segments;
pub(super) mod spares;

use std::path::PathBuf;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::bad_sectors::FILLER;
use platform::disk::{Disk, DiskError, File, Open};
use platform::injected::{InjectedBug, InjectedBugs};
use proto::disk::log_record::{LogKind, LogRecord, RecordData, record_len};
use proto::disk::log_sector::{FIRST_STAMPED, is_stamped, stamp_in_place};
use thiserror::Error;
use types::ids::StoreId;

pub use self::content::Tail;
use self::content::{Content, block_payload};
use self::prewrite::PrewriteState;
use self::read::read_file;
use self::scan::{AtRot, Place, Scan};
use self::segments::{Segments, name, number_of};
use self::spares::Spares;

/// No entry has a lower index, so a cut here voids them all.
const FIRST_INDEX: u64 = 1;

/// Why the log cannot be opened or written.
#[derive(Debug, Error)]
pub enum LogError {
    /// A record that was flushed is damaged.
    #[error("{} is damaged at byte {offset}: record {sequence} is gone, and {later} vouches for it", file.display())]
    Rot {
        file: PathBuf,
        /// Of the block that could not be read, or else of the one in which the record begins.
        offset: u64,
        /// The missing record.
        sequence: u64,
        /// A later record whose durable mark covers it.
        later: u64,
    },
    /// Records of another replica, or of another incarnation of this one.
    #[error("{} is the raft log of {store}, but holds a record of {found} at byte {offset}", file.display())]
    Foreign {
        file: PathBuf,
        offset: u64,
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
pub struct LogEntry<Data = Vec<u8>> {
    pub index: u64,
    pub term: u64,
    /// Raft's entry type as a number.
    pub kind: u64,
    pub data: Data,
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
    /// Where the next record should have been, for messages.
    pub end: String,
}

impl Recovered {
    /// Describes the loss if the log ends before `flushed_sequence`, unless a state that ends with `applied` is further.
    pub(super) fn lost_end(&self, flushed_sequence: u64, applied: u64) -> Option<String> {
        let Recovered { sequence, end, .. } = self;
        let last_index = self.entries.last().map_or(0, |last| last.index).max(self.vote.commit);
        let text =
            || format!("the log ends with record {sequence} at {end}, but record {flushed_sequence} was flushed");
        (flushed_sequence > *sequence && applied <= last_index.max(FIRST_INDEX)).then(text)
    }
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
    segments: Rc<Segments>,
    last_index: u64,
    /// The next write begins with a cut of all entries.
    voids_entries: bool,
    allows_stamps: bool,
    /// The blocks that could not be read at the opening.
    unreadable: Vec<Place>,
    ahead: Rc<PrewriteState>,
    /// Injected bug: writes are not flushed.
    unflushed: bool,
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

    /// Opens the log in `disk`, creating it if it is new. Segments below `first_segment` belong to an earlier
    /// incarnation of the replica and are ignored. Fails with `Rot` if flushed records are damaged, with `Foreign` if
    /// they belong to another replica, or with a disk error.
    pub async fn open(disk: Disk, config: LogConfig) -> Result<(LogWriter, Recovered), LogError> {
        LogWriter::open_with(disk, config, AtRot::Fail).await
    }

    /// Like [`LogWriter::open`], but a log with rot begins behind it. The caller must check that its state reaches there.
    pub(super) async fn open_behind_rot(disk: Disk, config: LogConfig) -> Result<(LogWriter, Recovered), LogError> {
        LogWriter::open_with(disk, config, AtRot::Skip).await
    }

    async fn open_with(disk: Disk, config: LogConfig, at_rot: AtRot) -> Result<(LogWriter, Recovered), LogError> {
        let LogConfig { store, first_segment, segment_size, injected } = config;
        let names = disk.list().await?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
        let ahead = Rc::new(PrewriteState::found(&names, Spares::start(&disk, &names, segment_size).await?));
        numbers.sort_unstable();
        let next = numbers.last().map_or(1, |last| last + 1).max(first_segment);
        numbers.retain(|number| *number >= first_segment);
        let mut scan = Scan::new(&disk, store, at_rot, injected);
        for number in &numbers {
            scan.segment(&disk, *number).await?;
        }
        let content_end = scan.content_end;
        let unreadable = scan.unreadable.clone();
        let found = scan.finish()?;
        // Writes of a killed process may still be in a volatile cache. From here on they count as durable and may be
        // acknowledged, so flush them. Also cut off the unused blocks, so that later starts need not read them,
        // unless they may be the rest of a torn record.
        if let Some(last) = numbers.last() {
            let file = disk.open(&name(*last), Open::Existing).await?;
            if found.recovered.tail == Tail::Whole && content_end < file.len().await? {
                file.set_len(content_end).await?;
            }
            file.flush().await?;
        }
        let file = ahead.open_next(&disk, &name(next)).await?;
        let mut segments = Segments::new(disk.clone(), store, found.segments, next, Rc::downgrade(&ahead));
        segments.find_archive(&names, first_segment);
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
            segments: Rc::new(segments),
            last_index,
            voids_entries: false,
            allows_stamps: false,
            unreadable,
            ahead,
            unflushed: injected.has(InjectedBug::LogNotFlushed),
        };
        Ok((writer, found.recovered))
    }

    /// Reads a log up to its first damaged record, and changes nothing. Also returns the rot that has ended it.
    pub(super) async fn read_prefix(
        disk: &Disk,
        store: StoreId,
        first_segment: u64,
    ) -> Result<(Recovered, Option<LogError>), LogError> {
        let scan = LogWriter::scan(disk, store, first_segment, AtRot::Stop).await?;
        let rot = scan.rot();
        Ok((scan.finish()?.recovered, rot))
    }

    /// Reads what follows the last rot of a log, and changes nothing.
    pub(super) async fn read_suffix(disk: &Disk, store: StoreId, first_segment: u64) -> Result<Recovered, LogError> {
        Ok(LogWriter::scan(disk, store, first_segment, AtRot::Skip).await?.finish()?.recovered)
    }

    async fn scan(disk: &Disk, store: StoreId, first_segment: u64, at_rot: AtRot) -> Result<Scan, LogError> {
        let mut scan = Scan::new(disk, store, at_rot, InjectedBugs::default());
        // Their names sort as their numbers do.
        for number in disk.list().await?.iter().filter_map(|name| number_of(name)) {
            if number >= first_segment {
                scan.segment(disk, number).await?;
            }
        }
        Ok(scan)
    }

    /// The store that the newest segment with records names, and a `first_segment` that leaves other stores out.
    pub(super) async fn newest_incarnation(disk: &Disk) -> Result<Option<(StoreId, u64)>, LogError> {
        let mut newest = None;
        for number in disk.list().await?.iter().rev().filter_map(|name| number_of(name)) {
            let bytes = Content::of(read_file(disk, &name(number)).await?, number).bytes;
            let starts = (0..bytes.len()).step_by(block_payload(number));
            let mut records = starts.filter_map(|at| LogRecord::decode(&bytes[at..]).ok());
            let Some((record, _)) = records.find(|(record, _)| record.segment == number) else { continue };
            if *newest.get_or_insert(record.store) != record.store {
                return Ok(newest.map(|store| (store, number + 1)));
            }
        }
        Ok(newest.map(|store| (store, 0)))
    }

    /// Overwrites the blocks that could not be read, before anything is appended. A weak sector may be readable again at a later
    /// start, and its records have the sequences of those that are written now. The write also makes the drive replace it.
    pub(super) async fn overwrite_unreadable(&mut self) -> Result<(), LogError> {
        for Place { segment, offset } in std::mem::take(&mut self.unreadable) {
            let file = self.disk.open(&name(segment), Open::Existing).await?;
            file.write_durable_at(offset, vec![Buffer::copy_of(&[FILLER; BLOCK]).freeze()]).await?;
        }
        Ok(())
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

    /// Declares all entries void, durably with the next write. For a log that does not lead up to the state: its entries
    /// may never have been committed, and no other replica must be given them.
    pub fn void_entries(&mut self) {
        self.voids_entries = true;
        self.segments.note_cut(FIRST_INDEX);
    }

    /// From the next segment on, sectors have stamps. Older releases cannot read those, so this needs a feature level.
    pub(super) fn allow_stamps(&mut self) {
        self.allows_stamps = true;
    }

    pub(super) fn allows_stamps(&self) -> bool {
        self.allows_stamps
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

    /// Appends a hard state (if it changed), a cut (if entries from `cut` on are void) and entries, then flushes.
    /// Everything is durable when this returns, and a crash in the middle leaves a prefix. Fails if the disk fails, in
    /// which case the replica must stop.
    pub async fn append(
        &mut self,
        vote: Option<Vote>,
        cut: Option<u64>,
        entries: &[LogEntry<impl RecordData>],
    ) -> Result<(), LogError> {
        if self.position >= self.segment_size || self.position > 0 && self.ahead.has_better_file() {
            self.roll().await?;
        }
        let bytes = entries.iter().map(|entry| record_len(entry.data.len_bytes())).sum::<usize>();
        let payload = block_payload(self.number);
        let mut out = Buffer::with_capacity((1 + bytes.div_ceil(payload)) * BLOCK);
        if let Some(vote) = vote {
            self.vote = vote;
        }
        if vote.is_some() || self.position == 0 {
            let vote = self.vote;
            let snapshot = vote.snapshot.map_or(Vec::new(), |index| index.to_le_bytes().to_vec());
            self.encode(&mut out, LogKind::HardState, (vote.commit, vote.term, vote.vote), snapshot);
        }
        let cut = if std::mem::take(&mut self.voids_entries) { Some(FIRST_INDEX) } else { cut };
        if let Some(cut) = cut {
            self.encode(&mut out, LogKind::Cut, (cut, 0, 0), Vec::new());
            self.last_index = cut.saturating_sub(1);
        }
        for entry in entries {
            self.encode(&mut out, LogKind::Entry, (entry.index, entry.term, entry.kind), &entry.data);
            self.last_index = entry.index;
        }
        out.resize(out.len().div_ceil(payload) * BLOCK);
        if is_stamped(self.number) {
            stamp_in_place(&mut out, self.number);
        }
        let bytes: Bytes = out.freeze();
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
        if let Some(cut) = cut {
            self.segments.note_cut(cut);
        }
        self.segments.note_write(entries.iter().map(|entry| entry.index), self.sequence);
        Ok(())
    }

    fn encode(&mut self, out: &mut Buffer, kind: LogKind, fields: (u64, u64, u64), data: impl RecordData) {
        self.sequence += 1;
        let (index, term, extra) = fields;
        let start = out.len();
        out.resize(start + record_len(data.len_bytes()));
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
        .encode_over_zeros(&mut out[start..]);
    }

    async fn roll(&mut self) -> Result<(), LogError> {
        if is_stamped(self.number) && self.position >= self.segment_size {
            self.ahead.spares.note_filled(self.number);
        }
        self.number += 1;
        if self.allows_stamps {
            self.number |= FIRST_STAMPED;
        }
        self.segments.roll(self.last_index, self.number);
        self.file = self.ahead.open_next(&self.disk, &name(self.number)).await?;
        self.position = 0;
        self.ahead.used.set(0);
        Ok(())
    }

    /// The state to pass to [`prewrite::start_prewriting`].
    pub(super) fn ahead(&self) -> Rc<PrewriteState> {
        Rc::clone(&self.ahead)
    }

    /// The segments, which can be read and trimmed while this writes.
    pub(super) fn segments(&self) -> Rc<Segments> {
        Rc::clone(&self.segments)
    }
}

#[cfg(test)]
mod archive_tests;
#[cfg(test)]
mod bad_sector_tests;
#[cfg(test)]
mod flips;
#[cfg(test)]
mod reuse_tests;
#[cfg(test)]
mod tests;
