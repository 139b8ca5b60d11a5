//! The kernel's pages of this mount's files: when it may keep them, and when they may hold bytes that the mount has not seen.
//!
//! A store to a shared mapping reaches the mount only when the kernel writes the page back, and it does not do so before it asks
//! where the holes are. Only a page that was read or written before can be dirty, and only while the file is open for both.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use client::file::handle::Handle;
use client::trees::Result;
use fuser::INodeNo;
use lru::LruCache;
use platform::Platform;
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Time};
use tree::mode;

use super::notifier::Notifier;

/// Closed files whose pages the kernel may keep until their next open.
const CACHED_FILES: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

/// Kernels for ARM have pages of 4, 16 or 64 KiB.
pub(super) fn page_size() -> u64 {
    // SAFETY: the call takes no pointers, and cannot fail for this name.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs()
}

#[derive(Default)]
struct CachedFile {
    /// The file's version and the write verifier at its last cached open. While both stay, the kernel's pages are right.
    last_opened: Option<(u64, u64)>,
    /// The cached pages are certain to be no older than this version. The version last reported to the kernel gives no
    /// such certainty, because the kernel ignores some replies.
    dropped_version: u64,
    has_pages: bool,
    /// A mapping has written to it. Only the changed bytes are stored, but their whole pages count as data.
    has_stores: bool,
    /// The kernel has no page that reaches beyond this offset, if that is known.
    pages_end: Option<u64>,
    /// The file's state as it was last reported to the kernel.
    told: Stamp,
    /// The end of this kernel's furthest write since then.
    extended_to: u64,
    /// The content has changed in a way that the kernel cannot tell from the attributes.
    is_outdated: bool,
}

/// The kernel drops a file's pages when it sees another size or modification time.
#[derive(Clone, Copy, Default)]
struct Stamp {
    version: u64,
    size: u64,
    modified: Time,
    /// The mount's write verifier, which changes when writes are lost. The cached pages may still contain those writes,
    /// and versions may go backwards.
    write_verifier: u64,
}

impl Stamp {
    fn of(attributes: &Attributes, write_verifier: u64) -> Stamp {
        Stamp { version: attributes.version, size: attributes.size, modified: attributes.modified, write_verifier }
    }
}

#[derive(Default)]
struct OpenFile {
    cached: CachedFile,
    handle_count: usize,
    /// The number of open handles through which a memory mapping can write. The kernel releases a handle after its last
    /// mapping.
    mappable_count: usize,
}

/// The page cache state of files, by inode. An open file is never evicted, since its pages would then be dropped only
/// at its next open.
struct Files {
    open: BTreeMap<u64, OpenFile>,
    closed: LruCache<u64, CachedFile>,
}

impl Files {
    fn get(&mut self, inode: u64) -> Option<&mut CachedFile> {
        self.open.get_mut(&inode).map(|file| &mut file.cached).or_else(|| self.closed.peek_mut(&inode))
    }
}

pub(super) struct PageCache {
    platform: Platform,
    notifier: Notifier,
    files: RefCell<Files>,
}

impl PageCache {
    pub fn new(platform: Platform, notifier: Notifier) -> PageCache {
        let files = Files { open: BTreeMap::new(), closed: LruCache::new(CACHED_FILES) };
        PageCache { platform, notifier, files: RefCell::new(files) }
    }

    pub fn opened(&self, inode: u64, flags: i32) {
        let Files { open, closed } = &mut *self.files.borrow_mut();
        let file = open
            .entry(inode)
            .or_insert_with(|| OpenFile { cached: closed.pop(&inode).unwrap_or_default(), ..OpenFile::default() });
        file.handle_count += 1;
        file.mappable_count += usize::from(is_mappable(flags));
    }

    pub fn released(&self, inode: u64, flags: i32) {
        let Files { open, closed } = &mut *self.files.borrow_mut();
        let Some(mut file) = open.remove(&inode) else { return };
        file.handle_count -= 1;
        file.mappable_count -= usize::from(is_mappable(flags));
        if file.handle_count == 0 {
            closed.put(inode, file.cached);
        } else {
            open.insert(inode, file);
        }
    }

    /// Notes that an open uses the cache, and returns whether the pages from earlier opens are still right.
    pub fn revalidate(&self, attributes: &Attributes, write_verifier: u64) -> bool {
        let now = (attributes.version, write_verifier);
        let mut files = self.files.borrow_mut();
        let Some(file) = files.get(attributes.inode) else { return false };
        let are_right = file.last_opened.replace(now) == Some(now);
        if !are_right {
            (file.told, file.is_outdated) = (Stamp::of(attributes, write_verifier), false);
        }
        file.dropped_version = attributes.version;
        are_right
    }

    /// Notes attributes that the kernel is about to get, and returns whether it may keep them. If not, it asks before each read.
    pub fn tell(&self, attributes: &Attributes, write_verifier: u64) -> bool {
        // For a file with a size but no stored bytes, a write through a memory mapping would change the result of
        // `attributes`, so the kernel must not cache it.
        let may_hide_data = attributes.size > 0 && attributes.stored_bytes == 0 && mode::is_file(attributes.mode);
        let mut files = self.files.borrow_mut();
        let Some(file) = files.get(attributes.inode) else { return !may_hide_data };
        let old = file.told;
        let new = Stamp::of(attributes, write_verifier);
        if old.write_verifier != new.write_verifier {
            (file.told, file.is_outdated, file.dropped_version) = (new, file.has_pages, 0);
        } else if old.version <= new.version {
            let looks_the_same = (old.size, old.modified) == (new.size, new.modified);
            file.is_outdated |= file.has_pages && looks_the_same && old.version != new.version;
            file.told = new;
            file.extended_to = if old.version == new.version { file.extended_to } else { 0 };
        }
        !file.is_outdated && !may_hide_data
    }

    /// To be called before the reply to `setattr`, from which the kernel takes a new modification time without dropping pages.
    /// `foreign_version` is the last version that may not come from this mount's own writes.
    pub fn attributes_set(&self, attributes: &Attributes, foreign_version: u64) {
        if let Some(file) = self.files.borrow_mut().get(attributes.inode) {
            file.is_outdated |= file.has_pages && attributes.size > 0 && file.dropped_version < foreign_version;
        }
    }

    /// To be awaited before the reply to `getattr`. Drops a file's pages if they are outdated and the kernel cannot tell.
    pub async fn drop_if_outdated(&self, attributes: &Attributes, write_verifier: u64) -> Result<()> {
        let inode = attributes.inode;
        let told_size = self.files.borrow_mut().get(inode).map(|file| file.told.size);
        self.tell(attributes, write_verifier);
        // Drop the pages only if the size is unchanged. The kernel ignores a reply that a drop has overtaken, and it
        // must not miss a new size. On a new size it drops the pages itself.
        let is_due = |file: &mut CachedFile| file.is_outdated && told_size == Some(attributes.size);
        if self.files.borrow_mut().get(inode).is_some_and(is_due) {
            self.drop_pages(attributes).await?;
        }
        Ok(())
    }

    /// For a call that will use the pages without asking for attributes. `foreign_version` is as for `attributes_set`.
    pub async fn drop_if_changed(&self, attributes: &Attributes, foreign_version: u64) -> Result<()> {
        let is_due = |file: &mut CachedFile| file.has_pages && file.dropped_version < foreign_version;
        if self.files.borrow_mut().get(attributes.inode).is_some_and(is_due) {
            self.drop_pages(attributes).await?;
        }
        Ok(())
    }

    /// Notes a read or write through the page cache.
    pub fn used(&self, inode: u64) {
        if let Some(file) = self.files.borrow_mut().get(inode) {
            file.has_pages = true;
            file.pages_end = None;
        }
    }

    /// To be awaited after a write that has bypassed the page cache. Older kernels keep the pages that it has outdated,
    /// and would show the zeros behind the former end of the file.
    pub async fn drop_bypassed(&self, inode: u64, offset: u64) -> Result<()> {
        let is_due =
            |file: &mut CachedFile| file.has_pages && file.pages_end.replace(offset).is_none_or(|end| end > offset);
        if self.files.borrow_mut().get(inode).is_some_and(is_due) {
            self.write_back(inode, offset, None).await?;
        }
        Ok(())
    }

    /// Whether the kernel drops the pages by itself when `getattr` brings these attributes.
    pub fn looks_changed(&self, attributes: &Attributes) -> bool {
        let differs = |file: &mut CachedFile| {
            file.told.version < attributes.version
                && (file.told.size, file.told.modified) != (attributes.size, attributes.modified)
        };
        self.files.borrow_mut().get(attributes.inode).is_some_and(differs)
    }

    /// Whether the kernel has yet to notice a change. `foreign_version` is as for `attributes_set`.
    pub fn is_behind(&self, inode: u64, foreign_version: u64) -> bool {
        self.files.borrow_mut().get(inode).is_some_and(|file| {
            file.dropped_version < foreign_version && (file.is_outdated || file.told.version < foreign_version)
        })
    }

    /// Notes that no page is older than these attributes.
    pub fn caught_up(&self, attributes: &Attributes) {
        if let Some(file) = self.files.borrow_mut().get(attributes.inode) {
            file.dropped_version = attributes.version;
        }
    }

    /// Notes a write, from which the kernel takes a higher size.
    pub fn extended(&self, inode: u64, end: u64) {
        if let Some(file) = self.files.borrow_mut().get(inode) {
            file.extended_to = file.extended_to.max(end);
        }
    }

    /// Notes a size that the kernel gets without the other attributes.
    pub fn told_size(&self, inode: u64, size: u64) {
        if let Some(file) = self.files.borrow_mut().get(inode) {
            file.told.size = size;
        }
    }

    /// Whether the file is longer than the kernel thinks.
    pub fn has_grown(&self, attributes: &Attributes) -> bool {
        self.files.borrow_mut().get(attributes.inode).is_some_and(|file| {
            file.told.version < attributes.version && file.told.size.max(file.extended_to) < attributes.size
        })
    }

    /// Whether the file is shorter than the kernel thinks.
    pub fn has_shrunk(&self, attributes: &Attributes) -> bool {
        self.files
            .borrow_mut()
            .get(attributes.inode)
            .is_some_and(|file| attributes.size < file.told.size.max(file.extended_to))
    }

    /// Notes a short read, from which the kernel takes a lower size. Returns whether that is news to it.
    pub fn ends_at(&self, inode: u64, end: u64) -> bool {
        let mut files = self.files.borrow_mut();
        files.get(inode).filter(|file| end < file.told.size).map(|file| file.told.size = end).is_some()
    }

    pub fn is_open(&self, inode: u64) -> bool {
        self.files.borrow().open.contains_key(&inode)
    }

    /// Whether a mapping can write to the file through one of its handles.
    pub fn is_mappable(&self, inode: u64) -> bool {
        self.files.borrow().open.get(&inode).is_some_and(|file| file.mappable_count > 0)
    }

    /// Adjusts the attributes for `stat`, so that a file that may have dirty pages does not show zero blocks. Programs
    /// such as `tar` do not read a file that has no blocks.
    pub fn attributes(&self, attributes: Attributes) -> Attributes {
        let may_hide_data = attributes.stored_bytes == 0 && attributes.size > 0 && self.may_be_dirty(attributes.inode);
        if may_hide_data { Attributes { stored_bytes: 1, ..attributes } } else { attributes }
    }

    /// Notes that the kernel has written pages of a mapping back.
    pub fn stored(&self, inode: u64) {
        if let Some(file) = self.files.borrow_mut().get(inode) {
            file.has_stores = true;
        }
    }

    /// Implements `SEEK_DATA`.
    pub async fn seek_data(&self, handle: &Handle, offset: u64) -> Result<u64> {
        let found = self.find_data(handle, offset).await;
        if !self.has_stores(handle.inode()) || offset >= handle.known_size() {
            return found;
        }
        let page = offset - offset % page_size();
        let data = if page == offset { found? } else { handle.seek_data(page).await? };
        Ok(offset.max(data - data % page_size()))
    }

    /// Implements `SEEK_HOLE`.
    pub async fn seek_hole(&self, handle: &Handle, offset: u64) -> Result<u64> {
        let mut hole = self.find_hole(handle, offset).await?;
        while self.has_stores(handle.inode()) && hole < handle.known_size() {
            match self.seek_data(handle, hole).await {
                Ok(data) if data == hole => hole = (hole + 1).next_multiple_of(page_size()).min(handle.known_size()),
                Ok(_) | Err(Errno::PastEnd) => break,
                Err(errno) => return Err(errno),
            }
            hole = match self.find_hole(handle, hole).await {
                Err(Errno::PastEnd) => break,
                next => next?,
            };
        }
        Ok(hole)
    }

    fn has_stores(&self, inode: u64) -> bool {
        self.files.borrow_mut().get(inode).is_some_and(|file| file.has_stores)
    }

    /// Returns the first stored byte. Dirty pages in the range that it would skip are written back first.
    async fn find_data(&self, handle: &Handle, offset: u64) -> Result<u64> {
        let found = handle.seek_data(offset).await;
        let skipped_len = match found {
            _ if !self.may_be_dirty(handle.inode()) => return found,
            Ok(data) if data > offset => Some(data - offset),
            Err(Errno::PastEnd) => None,
            _ => return found,
        };
        self.write_back(handle.inode(), offset, skipped_len).await?;
        handle.seek_data(offset).await
    }

    /// Returns the first hole that is still a hole after the dirty pages in it were written
    /// back.
    async fn find_hole(&self, handle: &Handle, offset: u64) -> Result<u64> {
        let mut hole = handle.seek_hole(offset).await?;
        while self.may_be_dirty(handle.inode()) {
            match self.find_data(handle, hole).await {
                Ok(data) if data == hole => hole = handle.seek_hole(hole).await?,
                Ok(_) | Err(Errno::PastEnd) => break,
                Err(errno) => return Err(errno),
            }
        }
        Ok(hole)
    }

    fn may_be_dirty(&self, inode: u64) -> bool {
        self.files.borrow().open.get(&inode).is_some_and(|file| file.mappable_count > 0 && file.cached.has_pages)
    }

    async fn drop_pages(&self, attributes: &Attributes) -> Result<()> {
        self.write_back(attributes.inode, 0, None).await?;
        if let Some(file) = self.files.borrow_mut().get(attributes.inode) {
            file.is_outdated &= file.told.version != attributes.version;
            file.dropped_version = attributes.version;
        }
        Ok(())
    }

    /// Has the kernel drop the pages of a range, without a length up to the end. It first sends the dirty ones as writes and waits
    /// for their replies, so the call must not block the reactor.
    async fn write_back(&self, inode: u64, offset: u64, len: Option<u64>) -> Result<()> {
        let notifier = self.notifier.clone();
        let invalidate =
            move || notifier.send(|kernel| kernel.inval_inode(INodeNo(inode), offset as i64, len.unwrap_or(0) as i64));
        self.platform.blocking_pool().run(invalidate).await.map_err(|error| {
            tracing::warn!(inode, %error, "the kernel has not written a file's pages back");
            Errno::Io
        })
    }
}

fn is_mappable(flags: i32) -> bool {
    flags & libc::O_ACCMODE == libc::O_RDWR
}
