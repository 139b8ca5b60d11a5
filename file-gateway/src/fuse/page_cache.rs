//! The kernel's pages of this mount's files: when it may keep them, and when they may hold bytes that the mount has not seen.
//!
//! A store to a shared mapping reaches the mount only when the kernel writes the page back, and it does not do so before it asks
//! where the holes are. Only a page that was read or written before can be dirty, and only while the file is open for both.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use client::file::handle::Handle;
use client::trees::Result;
use fuser::{INodeNo, Notifier};
use lru::LruCache;
use platform::Platform;
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Time};
use tree::mode;

/// Files whose pages the kernel may keep from one open to the next.
const CACHED_FILES: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

#[derive(Default)]
struct CachedFile {
    /// The file's version and the write verifier at its last cached open. While both stay, the kernel's pages are right.
    last_opened: Option<(u64, u64)>,
    has_pages: bool,
    /// As the kernel was last told.
    told: Stamp,
    /// The content has changed in a way that the kernel cannot tell from the attributes.
    is_outdated: bool,
}

/// The kernel drops a file's pages when it sees another size or modification time.
#[derive(Clone, Copy, Default)]
struct Stamp {
    version: u64,
    size: u64,
    modified: Time,
}

impl Stamp {
    fn of(attributes: &Attributes) -> Stamp {
        Stamp { version: attributes.version, size: attributes.size, modified: attributes.modified }
    }
}

pub(super) struct PageCache {
    platform: Platform,
    notifier: Notifier,
    files: RefCell<LruCache<u64, CachedFile>>,
    /// By inode, the handles through which a mapping can store. The kernel releases a handle after its last mapping.
    mappable_counts: RefCell<BTreeMap<u64, usize>>,
}

impl PageCache {
    pub fn new(platform: Platform, notifier: Notifier) -> PageCache {
        PageCache {
            platform,
            notifier,
            files: RefCell::new(LruCache::new(CACHED_FILES)),
            mappable_counts: RefCell::default(),
        }
    }

    /// Notes an open that uses the cache, and returns whether the pages from earlier opens are still right.
    pub fn revalidate(&self, attributes: &Attributes, write_verifier: u64) -> bool {
        let now = (attributes.version, write_verifier);
        let mut files = self.files.borrow_mut();
        let file = files.get_or_insert_mut(attributes.inode, CachedFile::default);
        let are_right = file.last_opened.replace(now) == Some(now);
        if !are_right {
            (file.told, file.is_outdated) = (Stamp::of(attributes), false);
        }
        are_right
    }

    /// Notes attributes that the kernel is about to get, and returns whether it may keep them. If not, it asks before each read.
    pub fn tell(&self, attributes: &Attributes) -> bool {
        // A store to a mapping would change the answer of `attributes`.
        let may_hide_data = attributes.size > 0 && attributes.stored_bytes == 0 && mode::is_file(attributes.mode);
        let mut files = self.files.borrow_mut();
        let Some(file) = files.peek_mut(&attributes.inode) else { return !may_hide_data };
        let (old, new) = (file.told, Stamp::of(attributes));
        if old.version <= new.version {
            let looks_the_same = (old.size, old.modified) == (new.size, new.modified);
            file.is_outdated |= file.has_pages && looks_the_same && old.version != new.version;
            file.told = new;
        }
        !file.is_outdated && !may_hide_data
    }

    /// Drops a file's pages if its content has changed while its size and modification time have not.
    pub async fn drop_if_outdated(&self, attributes: &Attributes) -> Result<()> {
        let inode = attributes.inode;
        self.tell(attributes);
        if self.files.borrow().peek(&inode).is_some_and(|file| file.is_outdated) {
            self.write_back(inode, 0, None).await?;
            let mut files = self.files.borrow_mut();
            let file = files.peek_mut(&inode).filter(|file| file.told.version == attributes.version);
            file.into_iter().for_each(|file| file.is_outdated = false);
        }
        Ok(())
    }

    pub fn opened(&self, inode: u64, flags: i32) {
        if is_mappable(flags) {
            *self.mappable_counts.borrow_mut().entry(inode).or_default() += 1;
        }
    }

    pub fn released(&self, inode: u64, flags: i32) {
        let mut counts = self.mappable_counts.borrow_mut();
        if is_mappable(flags)
            && let Some(count) = counts.remove(&inode)
            && count > 1
        {
            counts.insert(inode, count - 1);
        }
    }

    /// Notes a read or write.
    pub fn used(&self, inode: u64) {
        if let Some(file) = self.files.borrow_mut().peek_mut(&inode) {
            file.has_pages = true;
        }
    }

    /// The attributes for `stat`. Programs such as `tar` do not read a file that has no blocks.
    pub fn attributes(&self, attributes: Attributes) -> Attributes {
        let may_hide_data = attributes.stored_bytes == 0 && attributes.size > 0 && self.may_be_dirty(attributes.inode);
        if may_hide_data { Attributes { stored_bytes: 1, ..attributes } } else { attributes }
    }

    /// `SEEK_DATA`, with the pages written back that it would skip.
    pub async fn seek_data(&self, handle: &Handle, offset: u64) -> Result<u64> {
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

    /// `SEEK_HOLE`: the first hole that still is one after its pages were written back.
    pub async fn seek_hole(&self, handle: &Handle, offset: u64) -> Result<u64> {
        let mut hole = handle.seek_hole(offset).await?;
        while self.may_be_dirty(handle.inode()) {
            match self.seek_data(handle, hole).await {
                Ok(data) if data == hole => hole = handle.seek_hole(hole).await?,
                Ok(_) | Err(Errno::PastEnd) => break,
                Err(errno) => return Err(errno),
            }
        }
        Ok(hole)
    }

    fn may_be_dirty(&self, inode: u64) -> bool {
        self.mappable_counts.borrow().contains_key(&inode)
            && self.files.borrow().peek(&inode).is_none_or(|file| file.has_pages)
    }

    /// Has the kernel drop the pages of a range, without a length up to the end. It first sends the dirty ones as writes and waits
    /// for their replies, so the call must block neither the reactor nor the thread that reads requests.
    async fn write_back(&self, inode: u64, offset: u64, len: Option<u64>) -> Result<()> {
        let notifier = self.notifier.clone();
        let invalidate = move || notifier.inval_inode(INodeNo(inode), offset as i64, len.unwrap_or(0) as i64);
        self.platform.blocking_pool().run(invalidate).await.map_err(|error| {
            tracing::warn!(inode, %error, "the kernel has not written a file's pages back");
            Errno::Io
        })
    }
}

fn is_mappable(flags: i32) -> bool {
    flags & libc::O_ACCMODE == libc::O_RDWR
}
