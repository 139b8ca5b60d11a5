//! Writes the base of a store: the record lists of its sealed shards, and between them the pages of their index.
//!
//! ```text
//! | list | list | ... | page 1 | list | list | ... | page 2 |
//! ```
//!
//! A start reads only the pages; the journal's first record says where they are.

use std::rc::Rc;

use platform::buffer::BLOCK;
use platform::disk::{Disk, DiskError, File, Open};
use proto::disk::store_files::base_name;
use proto::disk::store_journal::{BasePage, BaseShard, FileRange, FrameId, encode_list};
use types::ids::StoreId;

use super::journal::padded;
use super::window::FileWindow;
use crate::store::shards::sealed::{ListLocation, SealedShard};

/// Shards of an index page. A disk of 20 TB has some 230 pages, each a read at the start and a millisecond or two to
/// decode.
const PAGE_SHARDS: usize = 2048;
/// Bytes of one write. Small, because a concurrent flush has to wait for them.
const WRITE_LEN: usize = 512 << 10;

pub struct BaseWriter {
    disk: Disk,
    file: Rc<File>,
    store: StoreId,
    generation: u64,
    /// The number of bytes already written to the file. The buffer `unwritten` follows them.
    written: u64,
    unwritten: Vec<u8>,
    page: BasePage,
    pages: Vec<FileRange>,
    /// A read window on the older base, from which record lists are copied.
    source: Option<FileWindow>,
}

/// A base that is written and flushed.
pub struct Base {
    pub file: Rc<File>,
    pub len_bytes: u64,
    pub pages: Vec<FileRange>,
}

impl BaseWriter {
    pub async fn create(disk: &Disk, store: StoreId, generation: u64) -> Result<BaseWriter, DiskError> {
        Ok(BaseWriter {
            disk: disk.clone(),
            file: Rc::new(disk.open(&base_name(generation), Open::CreateNew).await?),
            store,
            generation,
            written: 0,
            unwritten: Vec::new(),
            page: BasePage::default(),
            pages: Vec::new(),
            source: None,
        })
    }

    /// Adds a shard, and returns where its list will be.
    pub async fn add(&mut self, shard: &SealedShard) -> Result<FileRange, DiskError> {
        let bytes = match &shard.list {
            ListLocation::Memory(list) => encode_list(list, self.store, shard.key.placement),
            ListLocation::Base { file, range } => self.copy_list(file, *range).await,
        };
        let list = self.push(&bytes);
        self.page.shards.push(BaseShard { summary: shard.summary(), list });
        if self.page.shards.len() == PAGE_SHARDS {
            self.finish_page();
        }
        while self.unwritten.len() >= WRITE_LEN {
            self.write(WRITE_LEN).await?;
        }
        Ok(list)
    }

    pub async fn finish(mut self) -> Result<Base, DiskError> {
        if !self.page.shards.is_empty() {
            self.finish_page();
        }
        if !self.unwritten.is_empty() {
            self.write(self.unwritten.len()).await?;
        }
        self.file.flush().await?;
        Ok(Base { file: self.file, len_bytes: self.written, pages: self.pages })
    }

    /// The bytes of a list in an older base, unchecked; none if they cannot be read. A bad sector must not keep that
    /// base in force for ever, and the first read of the shard rebuilds a list that fails its checksum.
    async fn copy_list(&mut self, file: &Rc<File>, range: FileRange) -> Vec<u8> {
        self.source.take_if(|window| !window.is_of(file));
        let window = self.source.get_or_insert_with(|| FileWindow::sequential(file));
        if let Ok(bytes) = window.read(range.offset, range.len.into()).await {
            return bytes.to_vec();
        }
        FileWindow::exact(file).read(range.offset, range.len.into()).await.map(<[u8]>::to_vec).unwrap_or_default()
    }

    fn finish_page(&mut self) {
        let id = FrameId { store: self.store, generation: self.generation, number: self.pages.len() as u64 + 1 };
        let frame = std::mem::take(&mut self.page).encode_frame(id);
        let range = self.push(&frame);
        self.pages.push(range);
    }

    fn push(&mut self, bytes: &[u8]) -> FileRange {
        let range = FileRange { offset: self.written + self.unwritten.len() as u64, len: bytes.len() as u32 };
        self.unwritten.extend_from_slice(bytes);
        range
    }

    async fn write(&mut self, len: usize) -> Result<(), DiskError> {
        let blocks = padded(&self.unwritten[..len]);
        let write = async || self.file.write_at(self.written, vec![blocks.clone()]).await;
        self.disk.at_any_rate(blocks.len() as u64, write).await?;
        self.unwritten.drain(..len);
        self.written += len.next_multiple_of(BLOCK) as u64;
        Ok(())
    }
}
