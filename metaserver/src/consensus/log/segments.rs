//! Which segment holds which entries, and what becomes of a segment once the state holds them all.
//!
//! ```text
//! current --roll--> closed --trim--> archived, if another replica may need it --> removed
//! ```
//!
//! A start reads only the closed segments. An archived one is renamed to `log-NUMBER-FIRST-LAST-SEQUENCE`, so that its
//! name says all that must be known of it. It holds committed entries that the state holds too: losing it is harmless.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::rc::Weak;

use platform::Platform;
use platform::disk::{Disk, DiskError};
use types::ids::StoreId;

use super::prewrite::PrewriteState;
use super::read::{Wanted, read_file};

pub(super) fn name(number: u64) -> String {
    format!("log-{number:016x}")
}

/// The number of a segment that is not archived.
pub(super) fn number_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix("log-")?, 16).ok()
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The entries in it that no later record has voided.
    pub(super) entries: Range<u64>,
    /// The log's last index when it was closed.
    pub(super) last_index: u64,
    /// Sequence of its last record.
    pub(super) last_sequence: u64,
    pub(super) is_archived: bool,
}

impl Segment {
    pub(super) fn empty(number: u64) -> Segment {
        Segment { number, entries: 0..0, last_index: 0, last_sequence: 0, is_archived: false }
    }

    /// Notes an entry. After a gap, the earlier ones are below a snapshot and do not count.
    pub(super) fn add(&mut self, index: u64) {
        let follows = !self.entries.is_empty() && self.entries.end == index;
        self.entries = if follows { self.entries.start } else { index }..index + 1;
    }

    fn file_name(&self) -> String {
        let Segment { number, entries, last_sequence, .. } = self;
        match self.is_archived {
            true => format!("{}-{:016x}-{:016x}-{last_sequence:016x}", name(*number), entries.start, entries.end - 1),
            false => name(*number),
        }
    }

    fn archived_as(name: &str) -> Option<Segment> {
        let fields = name.strip_prefix("log-")?.split('-').map(|field| u64::from_str_radix(field, 16).ok());
        let [number, first, last_index, last_sequence] = fields.collect::<Option<Vec<u64>>>()?[..] else { return None };
        let entries = first..last_index.checked_add(1)?;
        let segment = Segment { number, entries, last_index, last_sequence, is_archived: true };
        (first <= last_index && segment.file_name() == name).then_some(segment)
    }
}

/// Why old entries were not read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// Their segment was being trimmed: see whether they are still there, and try again.
    Trimmed,
    /// The entries before `end` cannot be read.
    Damaged { end: u64, why: String },
}

/// Entries as the log stores them.
pub(crate) struct StoredEntries {
    pub(crate) first_index: u64,
    pub(crate) data: Vec<Vec<u8>>,
}

/// The segments of a log, oldest first. The writer reports to it; reading and trimming do not hold the writer up.
pub(crate) struct Segments {
    disk: Disk,
    store: StoreId,
    archived: RefCell<VecDeque<Segment>>,
    closed: RefCell<VecDeque<Segment>>,
    current: RefCell<Segment>,
    /// Whether the current segment has been written to. If so, it holds the latest hard state, and no closed segment is
    /// needed for that.
    is_current_written: Cell<bool>,
    /// Archived files that do not lead up to this log, because they are from an earlier incarnation or the log was
    /// restored from an older copy.
    strays: RefCell<Vec<Segment>>,
    ahead: Weak<PrewriteState>,
    is_trimming: Cell<bool>,
}

impl Segments {
    pub(super) fn new(disk: Disk, store: StoreId, closed: Vec<Segment>, next: u64, ahead: Weak<PrewriteState>) -> Self {
        Segments {
            disk,
            store,
            archived: RefCell::default(),
            closed: RefCell::new(closed.into()),
            current: RefCell::new(Segment::empty(next)),
            is_current_written: Cell::new(false),
            strays: RefCell::default(),
            ahead,
            is_trimming: Cell::new(false),
        }
    }

    /// Learns the archived segments from the sorted names of the directory's files.
    pub(super) fn find_archive(&mut self, names: &[String], first_segment: u64) {
        let own = first_segment..self.closed.get_mut().front().unwrap_or(self.current.get_mut()).number;
        for segment in names.iter().filter_map(|name| Segment::archived_as(name)) {
            match own.contains(&segment.number) {
                true => self.archived.get_mut().push_back(segment),
                false => self.strays.get_mut().push(segment),
            }
        }
    }

    /// Entries from `index` on are void.
    pub(super) fn note_cut(&self, index: u64) {
        for segment in self.closed.borrow_mut().iter_mut().chain([&mut *self.current.borrow_mut()]) {
            segment.entries = segment.entries.start.min(index)..segment.entries.end.min(index);
        }
    }

    /// A write to the current segment is durable.
    pub(super) fn note_write(&self, indexes: impl Iterator<Item = u64>, last_sequence: u64) {
        let mut expected = None;
        for index in indexes {
            if expected.replace(index + 1) != Some(index) {
                self.note_cut(index);
            }
            self.current.borrow_mut().add(index);
        }
        self.current.borrow_mut().last_sequence = last_sequence;
        self.is_current_written.set(true);
    }

    /// Closes the current segment, whose successor has the number `next`.
    pub(super) fn roll(&self, last_index: u64, next: u64) {
        self.closed.borrow_mut().push_back(Segment { last_index, ..self.current.replace(Segment::empty(next)) });
        self.is_current_written.set(false);
    }

    pub(crate) fn archived_count(&self) -> u64 {
        self.archived.borrow().len() as u64
    }

    /// Whether the last index of a closed segment is one of `indexes`.
    pub(crate) fn has_closed_ending_in(&self, indexes: RangeInclusive<u64>) -> bool {
        self.closed.borrow().iter().any(|segment| indexes.contains(&segment.last_index))
    }

    /// Whether files are being renamed or removed.
    pub(crate) fn is_trimming(&self) -> bool {
        self.is_trimming.get()
    }

    /// The lowest index from which the segments hold every entry up to `last`; `None` if they lack that one.
    pub(crate) fn first_index(&self, last: u64) -> Option<u64> {
        let archived = self.archived.borrow();
        let closed = self.closed.borrow();
        let current = self.current.borrow();
        let mut first = last + 1;
        for segment in archived.iter().chain(closed.iter()).chain([&*current]).rev() {
            if segment.entries.start < first && first <= segment.entries.end {
                first = segment.entries.start;
            }
        }
        (first <= last).then_some(first)
    }

    fn holding(&self, index: u64) -> Option<Segment> {
        let archived = self.archived.borrow();
        let closed = self.closed.borrow();
        let current = self.current.borrow();
        let all = archived.iter().chain(closed.iter()).chain([&*current]);
        all.rev().find(|segment| segment.entries.contains(&index)).cloned()
    }

    /// Reads entry `index` with those around it that lie in the same segment and in `committed`.
    pub(crate) async fn read(
        &self,
        platform: &Platform,
        index: u64,
        committed: Range<u64>,
    ) -> Result<StoredEntries, ReadError> {
        let segment = self.holding(index).filter(|_| committed.contains(&index)).ok_or(ReadError::Trimmed)?;
        let entries = segment.entries.start.max(committed.start)..segment.entries.end.min(committed.end);
        let first_index = entries.start;
        let end = entries.end;
        let file = segment.file_name();
        let wanted =
            Wanted { store: self.store, segment: segment.number, entries, last_sequence: segment.last_sequence };
        let why = match read_file(&self.disk, &file).await {
            Ok(bytes) => match platform.blocking_pool().run(move || wanted.pick(bytes)).await {
                Some(data) => return Ok(StoredEntries { first_index, data }),
                None => format!("{} is damaged", self.disk.path().join(&file).display()),
            },
            Err(error) => error.to_string(),
        };
        let is_in_place = !self.is_trimming() && self.holding(index).is_some_and(|now| now.file_name() == file);
        Err(if is_in_place { ReadError::Damaged { end, why } } else { ReadError::Trimmed })
    }

    /// Takes the segments whose entries are all at or below `flushed` out of the log; the state up to there is durable.
    /// `is_kept` says whether the oldest segment of the archive stays, given its last index and the archive's count of
    /// segments. Does nothing while another call runs. A crash in the middle leaves the log longer.
    pub(crate) async fn trim(
        &self,
        platform: &Platform,
        flushed: u64,
        is_kept: impl Fn(u64, u64) -> bool,
    ) -> Result<(), DiskError> {
        if !self.is_current_written.get() || self.is_trimming.replace(true) {
            return Ok(());
        }
        let trimmed = async {
            self.trim_closed(platform, flushed, &is_kept).await?;
            self.trim_archive(platform, &is_kept).await
        };
        let trimmed = trimmed.await;
        self.is_trimming.set(false);
        trimmed
    }

    async fn trim_closed(
        &self,
        platform: &Platform,
        flushed: u64,
        is_kept: &impl Fn(u64, u64) -> bool,
    ) -> Result<(), DiskError> {
        let is_due = |segment: &Segment| self.is_current_written.get() && segment.last_index <= flushed;
        loop {
            let Some(segment) = self.closed.borrow().front().cloned().filter(is_due) else { return Ok(()) };
            if segment.entries.is_empty() || !is_kept(segment.entries.end - 1, 1) {
                self.closed.borrow_mut().pop_front();
                self.discard(platform, &segment).await?;
                continue;
            }
            let archived = Segment { is_archived: true, ..segment };
            self.disk.rename(&name(archived.number), &archived.file_name()).await?;
            self.closed.borrow_mut().pop_front();
            self.archived.borrow_mut().push_back(archived);
            platform.cover("log segment archived");
        }
    }

    async fn trim_archive(&self, platform: &Platform, is_kept: &impl Fn(u64, u64) -> bool) -> Result<(), DiskError> {
        let mut unneeded = self.strays.take();
        loop {
            let oldest = self.archived.borrow().front().map(|segment| segment.entries.end - 1);
            if oldest.is_none_or(|last_index| is_kept(last_index, self.archived_count())) {
                break;
            }
            unneeded.extend(self.archived.borrow_mut().pop_front());
        }
        for segment in unneeded {
            match self.discard(platform, &segment).await {
                // An operator may delete archived segments.
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn discard(&self, platform: &Platform, segment: &Segment) -> Result<(), DiskError> {
        // Without the writer the replica has stopped, and the next start finds the file again.
        let Some(ahead) = self.ahead.upgrade() else { return Ok(()) };
        let file = segment.file_name();
        if ahead.spares.keep(&self.disk, segment.number, &file).await? {
            platform.cover("log segment kept for reuse");
        } else {
            ahead.discard(&self.disk, &file).await?;
        }
        platform.cover("log segment removed");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Segment, number_of};

    #[test]
    fn golden_name_of_an_archived_segment() {
        let segment = Segment { number: 5, entries: 16..33, last_index: 32, last_sequence: 255, is_archived: true };
        let name = "log-0000000000000005-0000000000000010-0000000000000020-00000000000000ff";
        assert_eq!((segment.file_name().as_str(), number_of(name)), (name, None));
        assert_eq!(Segment::archived_as(name), Some(segment));
        for foreign in ["log-0000000000000005", "log-5-10-20-ff", "log-1-2-ffffffffffffffff-3", "log----", "ballot"] {
            assert_eq!(Segment::archived_as(foreign), None, "{foreign}");
        }
    }
}
