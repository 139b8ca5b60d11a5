//! The data files of a store as one range of positions: slot `n` begins at position `n * slot_size`.
//!
//! ```text
//! data                    data-1-A                data-2-B
//! | slots 0..A            | slots A..B            | slots B..
//! ```
//!
//! Below feature level 14 the first file is the only one and has no end. Afterwards it keeps its size, if that is above
//! `file_bytes`, and each further file holds `file_bytes`. Files are created in order, so a gap means that one is missing.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, DiskError, File, Open};
use platform::injected::InjectedBug;
use proto::disk::store_files::{DATA, FurtherFile, generation_of};

use super::config::StoreConfig;

pub struct DataFiles {
    platform: Platform,
    disk: Disk,
    slot_size: u64,
    /// Slots of each further file.
    file_slots: u64,
    /// Slots of the first file; `None` while it has no end.
    first_slots: Cell<Option<u64>>,
    files: RefCell<Vec<Rc<DataFile>>>,
    creating: tokio::sync::Mutex<()>,
}

/// Why the data files cannot be opened.
pub(super) enum OpenError {
    /// The file of this number is absent; the first has number 0.
    Missing(u32),
    Disk(DiskError),
}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> OpenError {
        OpenError::Disk(error)
    }
}

struct DataFile {
    file: File,
    /// The position of its byte 0.
    start: u64,
    /// Writes that have ended, and how many of them a flush has covered.
    writes: Cell<u64>,
    flushed: Cell<u64>,
}

impl DataFiles {
    /// Opens the data files among `names`, and flushes them: writes of a killed process may still be in a volatile
    /// cache, and recovery treats what it finds as durable. A new store gets the first.
    pub(super) async fn open(
        platform: &Platform,
        disk: &Disk,
        config: &StoreConfig,
        names: &[String],
    ) -> Result<DataFiles, OpenError> {
        let mut further: Vec<FurtherFile> = names.iter().filter_map(|name| FurtherFile::parse(name)).collect();
        further.sort();
        let has_had_data = !further.is_empty() || names.iter().any(|name| generation_of(name).is_some());
        if has_had_data && !names.iter().any(|name| name == DATA) {
            return Err(OpenError::Missing(0));
        }
        let this = DataFiles {
            platform: platform.clone(),
            disk: disk.clone(),
            slot_size: config.slot_size,
            file_slots: (config.file_bytes / config.slot_size).max(1),
            first_slots: Cell::new(further.first().map(|file| file.first_slot)),
            files: RefCell::default(),
            creating: Default::default(),
        };
        this.push(disk.open(DATA, Open::CreateOrExisting).await?, 0);
        for (number, found) in (1..).zip(further) {
            if this.further_file(number) != Some(found) {
                return Err(OpenError::Missing(number));
            }
            this.push(disk.open(&found.name(), Open::Existing).await?, found.first_slot);
        }
        for data in this.all() {
            data.file.flush().await?;
        }
        Ok(this)
    }

    /// Where the first record of a slot begins. The block before that of slot 0 holds the journal's mark.
    pub(super) fn slot_start(&self, slot: u64) -> u64 {
        (slot * self.slot_size).max(BLOCK as u64)
    }

    pub(super) fn further_count(&self) -> u32 {
        self.files.borrow().len() as u32 - 1
    }

    pub(super) fn is_last_of_file(&self, slot: u64) -> bool {
        let beyond_first = self.first_slots.get().and_then(|slots| (slot + 1).checked_sub(slots));
        beyond_first.is_some_and(|slots| slots.is_multiple_of(self.file_slots))
    }

    /// Fixes the size of the first file, so that further files can follow. The first file keeps at least the
    /// `slot_count` slots that the store has now.
    pub(super) fn allow_further(&self, slot_count: u64) {
        self.first_slots.set(self.first_slots.get().or(Some(slot_count.max(self.file_slots))));
    }

    /// The slots that cannot be written if the file system refuses `slot` because its file would be too large. Writing
    /// can continue in the next file only if the first file failed and is larger than the others. Otherwise the later
    /// files would hit the same limit.
    pub(super) fn unwritable_from(&self, slot: u64) -> Range<u64> {
        let next_file = self.first_slots.get().filter(|first_slots| (self.file_slots..*first_slots).contains(&slot));
        slot..next_file.unwrap_or(u64::MAX)
    }

    /// Slots up to the last byte of any file.
    pub(super) async fn slot_count(&self) -> Result<u64, DiskError> {
        let mut end = 0;
        for data in self.all() {
            let len = data.file.len().await?;
            if len > 0 {
                end = data.start + len;
            }
        }
        Ok(end.div_ceil(self.slot_size))
    }

    /// [`File::written`] of all files. `progress` is called after each.
    pub(super) async fn written(&self, progress: &dyn Fn()) -> Result<Vec<Range<u64>>, DiskError> {
        let mut ranges = Vec::new();
        for data in self.all() {
            let found = data.file.written().await?;
            ranges.extend(found.into_iter().map(|range| data.start + range.start..data.start + range.end));
            progress();
        }
        Ok(ranges)
    }

    /// [`File::read_around_damage`] within one slot. A file that was not created yet is empty.
    pub(super) async fn read_at(&self, position: u64, len: usize) -> Result<Buffer, DiskError> {
        match self.existing(position) {
            Some(data) => data.file.read_around_damage(position - data.start, len).await,
            None => Ok(Buffer::zeroed(0)),
        }
    }

    /// [`File::write_at`] within one slot.
    pub(super) async fn write_at(&self, position: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let data = self.created(position).await?;
        let written = data.file.write_at(position - data.start, parts).await;
        data.writes.update(|count| count + 1);
        written
    }

    /// [`File::write_durable_at`] within one slot.
    pub(super) async fn write_durable_at(&self, position: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let data = self.created(position).await?;
        data.file.write_durable_at(position - data.start, parts).await
    }

    /// [`File::punch`] within one slot.
    pub(super) async fn punch(&self, position: u64, len: u64) -> Result<(), DiskError> {
        let Some(data) = self.existing(position) else { return Ok(()) };
        let punched = data.file.punch(position - data.start, len).await;
        data.writes.update(|count| count + 1);
        punched
    }

    /// Flushes every file that was written since its last flush.
    pub(super) async fn flush(&self) -> Result<(), DiskError> {
        let mut files = self.all();
        if self.platform.injected(InjectedBug::FirstFileFlushed) {
            files.truncate(1);
        }
        files.retain(|data| data.writes.get() > data.flushed.get());
        join_all(files.iter().map(|data| data.flush())).await.into_iter().collect()
    }

    fn all(&self) -> Vec<Rc<DataFile>> {
        self.files.borrow().clone()
    }

    fn push(&self, file: File, first_slot: u64) {
        let start = first_slot * self.slot_size;
        self.files.borrow_mut().push(Rc::new(DataFile { file, start, writes: Cell::new(0), flushed: Cell::new(0) }));
    }

    fn further_file(&self, number: u32) -> Option<FurtherFile> {
        Some(FurtherFile { number, first_slot: self.first_slots.get()? + u64::from(number - 1) * self.file_slots })
    }

    fn existing(&self, position: u64) -> Option<Rc<DataFile>> {
        let beyond_first = self.first_slots.get().and_then(|slots| (position / self.slot_size).checked_sub(slots));
        let number = beyond_first.map_or(0, |slots| 1 + slots / self.file_slots);
        self.files.borrow().get(number as usize).cloned()
    }

    async fn created(&self, position: u64) -> Result<Rc<DataFile>, DiskError> {
        loop {
            if let Some(data) = self.existing(position) {
                return Ok(data);
            }
            let _one = self.creating.lock().await;
            if self.existing(position).is_none() {
                let next = self.further_file(self.further_count() + 1).expect("a first file without end has all slots");
                self.push(self.disk.open(&next.name(), Open::CreateOrExisting).await?, next.first_slot);
                self.platform.cover("store has a further data file");
            }
        }
    }
}

impl DataFile {
    async fn flush(&self) -> Result<(), DiskError> {
        let writes = self.writes.get();
        self.file.flush().await?;
        self.flushed.update(|flushed| flushed.max(writes));
        Ok(())
    }
}
