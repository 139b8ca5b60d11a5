//! The requests that read and change a file's content, and what each does to the kernel's pages.

use std::ops::Range;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::handle::Handle;
use client::trees::Result;
use fuser::FileHandle;
use proto::tree::change::{Allocate, Caller, CopyRange};
use proto::tree::errno::Errno;

use super::process::Process;
use super::service::{Service, bypasses_cache};

/// Shorter ranges are copied by the kernel, as reads and writes: those need no commit of their own.
const SHARED_LEN_MIN: u64 = 64 << 10;

impl Service {
    /// Reads into the page cache.
    pub async fn read_pages(&self, handle: FileHandle, offset: u64, len: usize) -> Result<Bytes> {
        let handle = self.handle(handle)?;
        let version = self.mount.foreign_version(handle.inode());
        self.pages.used(handle.inode());
        let data = self.watch.read(&handle, offset, len).await?;
        // The bytes may be a slice of a much larger block, which a twin must not keep in memory.
        self.note_pages(handle.inode(), offset, || Bytes::copy_from_slice(&data), len, version);
        Ok(data)
    }

    /// Reads into a program's memory.
    pub async fn read_directly(&self, handle: FileHandle, offset: u64, len: usize) -> Result<Bytes> {
        let (handle, flags) = self.handle_and_flags(handle)?;
        // The kernel makes sure of the attributes before each read, except on descriptors that bypass its cache.
        if bypasses_cache(flags) {
            self.mount.attributes(handle.inode()).await?;
        }
        handle.read(offset, len).await
    }

    /// `write` with the descriptor's present flags.
    pub async fn write(
        &self,
        process: Process,
        handle: FileHandle,
        offset: u64,
        flags: i32,
        data: Bytes,
    ) -> Result<()> {
        let (handle, open_flags) = self.handle_and_flags(handle)?;
        let inode = handle.inode();
        let caller = if handle.has_set_id() { self.clear_set_id(&handle, process).await? } else { process.caller() };
        let position = if flags & libc::O_APPEND == 0 { Position::At(offset) } else { Position::End };
        if bypasses_cache(open_flags) || flags & libc::O_DIRECT != 0 {
            self.mapped.twins().forget(inode, range_of(offset, data.len() as u64));
        } else {
            self.pages.used(inode);
            self.watch.loaded(inode, data.len());
            self.note_pages(inode, offset, || data.clone(), data.len(), self.mount.foreign_version(inode));
        }
        self.pages.extended(inode, range_of(offset, data.len() as u64).end);
        let written = if flags & (libc::O_DSYNC | libc::O_DIRECT) == 0 {
            handle.write_as(&caller, position, data).await
        } else {
            handle.write_through_as(&caller, position, data).await
        };
        written.inspect_err(|_| self.mapped.twins().forget_file(inode))?;
        if bypasses_cache(open_flags) { self.pages.drop_bypassed(inode, offset).await } else { Ok(()) }
    }

    pub async fn seek(&self, handle: FileHandle, offset: u64, whence: i32) -> Result<u64> {
        let handle = self.handle(handle)?;
        match whence {
            libc::SEEK_DATA => self.pages.seek_data(&handle, offset).await,
            libc::SEEK_HOLE => self.pages.seek_hole(&handle, offset).await,
            _ => Err(Errno::Invalid),
        }
    }

    pub async fn allocate(&self, process: Process, handle: FileHandle, allocate: Allocate) -> Result<()> {
        let handle = self.handle(handle)?;
        let zeroed = allocate.punches.then(|| range_of(allocate.offset, allocate.len));
        let result = handle.allocate(&self.clear_set_id(&handle, process).await?, allocate).await;
        if let Some(zeroed) = zeroed {
            self.mapped.twins().forget(handle.inode(), zeroed);
        }
        result
    }

    /// `copy_file_range`. After EOPNOTSUPP the kernel copies the bytes itself.
    pub async fn copy(
        &self,
        process: Process,
        source: FileHandle,
        target: FileHandle,
        range: CopyRange,
    ) -> Result<u64> {
        let source = self.handle(source)?;
        let target = self.handle(target)?;
        if range.len.min(source.known_size().saturating_sub(range.from_offset)) < SHARED_LEN_MIN {
            return self.leave_copy_to_kernel(source.inode()).await;
        }
        self.mapped.twins().forget(target.inode(), range_of(range.to_offset, range.len));
        match target.copy_from(&self.clear_set_id(&target, process).await?, &source, range).await {
            Err(Errno::Unsupported) => self.leave_copy_to_kernel(source.inode()).await,
            copied => copied,
        }
    }

    /// Keeps twins of the pages that a mapping could change. Shared memory needs none, since no other mount writes it.
    fn note_pages(&self, inode: u64, offset: u64, data: impl FnOnce() -> Bytes, len: usize, version: u64) {
        if self.pages.is_mappable(inode) && !self.shared_memory.contains(inode) {
            self.mapped.twins().record(inode, offset, data(), len, version);
        } else {
            self.mapped.twins().forget_file(inode);
        }
    }

    /// Takes pages of a mapping. They come through any handle, whose flags then mean nothing. As on ext4, set-id bits stay.
    pub async fn write_pages(&self, handle: FileHandle, offset: u64, data: Bytes) -> Result<()> {
        let handle = self.handle(handle)?;
        self.pages.stored(handle.inode());
        if self.shared_memory.contains(handle.inode()) {
            self.mapped.twins().forget_file(handle.inode());
            return handle.write(Position::At(offset), data).await;
        }
        self.mapped.write_back(&handle, offset, data).await
    }

    /// Makes the kernel do the copy itself. Outdated pages of the source are dropped first, because the kernel copies
    /// from its page cache without revalidating it.
    async fn leave_copy_to_kernel(&self, source: u64) -> Result<u64> {
        let attributes = self.mount.attributes(source).await?;
        self.pages.drop_if_changed(&attributes, self.mount.foreign_version(source)).await?;
        Err(Errno::Unsupported)
    }

    /// Clears the set-id bits that a change of content by this process clears, and returns the caller of that change.
    async fn clear_set_id(&self, handle: &Handle, process: Process) -> Result<Caller> {
        let writer = process.writer(self.platform()).await;
        if writer.uid != 0 && handle.has_set_id() {
            self.mount.clear_set_id(&writer, self.mount.attributes(handle.inode()).await?).await?;
        }
        Ok(writer)
    }
}

fn range_of(offset: u64, len: u64) -> Range<u64> {
    offset..offset.saturating_add(len)
}
