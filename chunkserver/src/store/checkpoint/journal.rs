//! The journal file of a store and its mark: appending, and reading back. What the records say is left to the caller.
//!
//! ```text
//! journal-N   | record 1 | record 2 | record 3 | allocated ...      each record begins a block
//! data        | mark: generation N, 3 records | slot 0 ...
//! ```
//!
//! A record is flushed, then the mark that counts it, and only then does the store rely on the record. So a bad record
//! that the mark does not count is a torn write that hides nothing, and any other bad or missing record is damage.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, DiskError, File, Open};
use proto::disk::store_files::{CHECKPOINT, journal_name};
use proto::disk::store_journal::{FrameId, HEADER_LEN, JournalMark, JournalRecord};
use proto::error::CodecError;
use types::ids::StoreId;

use super::window::FileWindow;
use crate::store::data_files::DataFiles;

/// How often a read of mark, base or journal may fail before they count as damaged.
pub const READ_TRIES: u32 = 3;

/// The open journal file of a store. Only one caller at a time may change it.
pub struct Journal {
    disk: Disk,
    file: Rc<File>,
    store: StoreId,
    pub generation: u64,
    /// Bytes of the base that it belongs to.
    pub base_bytes: u64,
    records: Cell<u64>,
    /// Whether the mark is known to count all records.
    is_marked: Cell<bool>,
    /// How many data files beyond the first the on-disk mark is known to count.
    marked_files: Cell<u32>,
    /// Where the next record begins.
    end: Cell<u64>,
    first_record_bytes: Cell<u64>,
}

impl Journal {
    /// Opens the journal of a generation at its beginning, to be read or to get its first record.
    pub async fn open(
        disk: &Disk,
        store: StoreId,
        generation: u64,
        base_bytes: u64,
        mode: Open,
    ) -> Result<Journal, DiskError> {
        let file = Rc::new(disk.open(&journal_name(generation), mode).await?);
        Ok(Journal {
            disk: disk.clone(),
            file,
            store,
            generation,
            base_bytes,
            records: Cell::new(0),
            is_marked: Cell::new(false),
            marked_files: Cell::new(0),
            end: Cell::new(0),
            first_record_bytes: Cell::new(0),
        })
    }

    pub fn records(&self) -> u64 {
        self.records.get()
    }

    pub fn len_bytes(&self) -> u64 {
        self.end.get()
    }

    pub fn first_record_bytes(&self) -> u64 {
        self.first_record_bytes.get()
    }

    /// Returns a read window for [`Journal::read_next`]. The file is flushed first, because a killed process may have
    /// written records without flushing them.
    pub async fn window(&self) -> Result<FileWindow, DiskError> {
        self.file.flush().await?;
        Ok(FileWindow::sequential(&self.file))
    }

    /// Reads the next record and moves behind it. The inner error says why there is none.
    pub async fn read_next(&self, window: &mut FileWindow) -> Result<Result<JournalRecord, CodecError>, DiskError> {
        let header = window.read(self.end.get(), HEADER_LEN as u64).await?;
        let len = JournalRecord::frame_len(header).unwrap_or(HEADER_LEN as u64);
        let record = JournalRecord::decode_frame(window.read(self.end.get(), len).await?, self.next_id());
        if record.is_ok() {
            self.advance(len);
        }
        Ok(record)
    }

    /// Writes and flushes a record. After an error the next record takes its place.
    pub async fn append(&self, record: &JournalRecord) -> Result<(), DiskError> {
        let blocks = padded(&record.encode_frame(self.next_id()));
        let write = async || self.file.write_durable_at(self.end.get(), vec![blocks.clone()]).await;
        self.disk.at_any_rate(blocks.len() as u64, write).await?;
        self.advance(blocks.len() as u64);
        Ok(())
    }

    /// Makes the mark count all records, if it does not yet. The first mark of a generation puts it in force.
    pub async fn mark(&self, data: &DataFiles) -> Result<(), DiskError> {
        if self.is_marked.get() {
            return Ok(());
        }
        let mark =
            JournalMark { generation: self.generation, records: self.records(), further_files: data.further_count() };
        let block = padded(&mark.encode(self.store));
        self.disk.at_any_rate(BLOCK as u64, async || data.write_durable_at(0, vec![block.clone()]).await).await?;
        if self.records() == 1 {
            // Remove the single-file checkpoint, so that a start with a damaged mark cannot fall back on an outdated
            // checkpoint.
            match self.disk.remove(CHECKPOINT).await {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.is_marked.set(true);
        self.marked_files.set(mark.further_files);
        Ok(())
    }

    /// Whether the mark counts all data files, so that a start would notice if any of them were missing.
    pub fn counts_all_files(&self, data: &DataFiles) -> bool {
        self.marked_files.get() == data.further_count()
    }

    /// Keeps between half of `bytes` and all of them allocated behind the last record, so that deletions can be
    /// recorded on a full file system.
    pub async fn allocate_ahead(&self, bytes: u64) -> Result<(), DiskError> {
        if self.file.len().await? < self.end.get() + bytes / 2 {
            self.file.set_len((self.end.get() + bytes).next_multiple_of(BLOCK as u64)).await?;
        }
        Ok(())
    }

    fn next_id(&self) -> FrameId {
        FrameId { store: self.store, generation: self.generation, number: self.records() + 1 }
    }

    fn advance(&self, frame_len: u64) {
        self.records.update(|count| count + 1);
        self.end.update(|end| end + frame_len.next_multiple_of(BLOCK as u64));
        self.is_marked.set(false);
        if self.records() == 1 {
            self.first_record_bytes.set(self.end.get());
        }
    }
}

/// Reads the journal mark from the first block of the data. The inner error says why that block is not a valid mark. An
/// unreadable sector counts as such damage, since a store can start without its mark and writes it again.
pub async fn read_mark(data: &DataFiles, store: StoreId) -> Result<Result<JournalMark, CodecError>, DiskError> {
    let mut tries = 1;
    loop {
        match data.read_at(0, BLOCK).await {
            Ok(block) => return Ok(JournalMark::decode(&block, store)),
            Err(DiskError::Io { .. }) if tries < READ_TRIES => tries += 1,
            Err(error @ DiskError::Io { .. }) => {
                return Ok(Err(CodecError::Message { what: "journal mark", text: error.to_string() }));
            }
            Err(error) => return Err(error),
        }
    }
}

/// `bytes`, and zeros up to the end of their last block.
pub fn padded(bytes: &[u8]) -> Bytes {
    let mut blocks = Buffer::zeroed(bytes.len().next_multiple_of(BLOCK));
    blocks[..bytes.len()].copy_from_slice(bytes);
    blocks.freeze()
}
