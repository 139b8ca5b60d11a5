//! One bucket in use. Version 3 has no open and close, so a file stays open for a few seconds after a read or write.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use client::file::handle::Handle;
use client::file::mount::Mount;
use client::file::references::References;
use client::trees::Result;
use lru::LruCache;
use platform::clock::Instant;
use platform::fair_budget::Holder;

use super::slow_reads::SlowReads;

const OPEN_FILES_MAX: NonZeroUsize = NonZeroUsize::new(1024).unwrap();
/// Short, because a deleted file keeps its space while it is open.
const OPEN_FOR: Duration = Duration::from_secs(3);

pub(super) struct OpenTree {
    pub mount: Mount,
    /// Shared by all trees.
    pub slow_reads: Rc<SlowReads>,
    /// Its account among those reads. The root account has a share like any other there.
    pub holder: Holder,
    /// By inode, each with the time of its last use.
    files: RefCell<LruCache<u64, (Rc<Handle>, Instant)>>,
    unrecorded: Rc<UnrecordedOpens>,
}

/// By inode: how many opens of version 4 are not stored yet. Until they are, this gateway's mount keeps their files.
#[derive(Default)]
struct UnrecordedOpens(RefCell<BTreeMap<u64, usize>>);

/// One of those opens.
pub(super) struct FileHold {
    tree: Rc<OpenTree>,
    inode: u64,
}

impl References for UnrecordedOpens {
    fn drop_names(&self, _: &[u64], _: Instant) {}

    fn has_name(&self, _: u64) -> bool {
        false
    }

    fn holds(&self, inode: u64) -> bool {
        self.0.borrow().contains_key(&inode)
    }
}

impl Drop for FileHold {
    fn drop(&mut self) {
        let mut counts = self.tree.unrecorded.0.borrow_mut();
        match counts.get_mut(&self.inode) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = counts.remove(&self.inode),
        }
    }
}

impl OpenTree {
    pub fn new(mount: Mount, slow_reads: Rc<SlowReads>, account: &str) -> OpenTree {
        let unrecorded = Rc::<UnrecordedOpens>::default();
        mount.set_references(Rc::<UnrecordedOpens>::clone(&unrecorded));
        OpenTree {
            unrecorded,
            mount,
            slow_reads,
            holder: Holder::named(account),
            files: RefCell::new(LruCache::new(OPEN_FILES_MAX)),
        }
    }

    pub fn hold(self: &Rc<OpenTree>, inode: u64) -> FileHold {
        *self.unrecorded.0.borrow_mut().entry(inode).or_default() += 1;
        FileHold { tree: Rc::clone(self), inode }
    }

    pub fn is_held(&self, inode: u64) -> bool {
        self.unrecorded.holds(inode)
    }

    /// The caller checks that the file has a name, or is kept by an open.
    pub async fn open(&self, inode: u64) -> Result<Rc<Handle>> {
        let known = self.files.borrow().peek(&inode).map(|(file, _)| Rc::clone(file));
        let file = match known {
            Some(file) => file,
            None => Rc::new(self.mount.open_unprotected(inode).await?),
        };
        let now = self.mount.tree().meta().platform().clock().now();
        self.files.borrow_mut().put(inode, (Rc::clone(&file), now));
        Ok(file)
    }

    pub fn close(&self, inode: u64) {
        self.files.borrow_mut().pop(&inode);
    }

    pub fn close_idle(&self, now: Instant) {
        let mut files = self.files.borrow_mut();
        while files.peek_lru().is_some_and(|(_, (_, used))| now.saturating_since(*used) >= OPEN_FOR) {
            files.pop_lru();
        }
    }
}
