//! One bucket in use. NFS has no open and close, so a file stays open for a few seconds after a read or write.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use client::file::handle::Handle;
use client::file::mount::Mount;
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
}

impl OpenTree {
    pub fn new(mount: Mount, slow_reads: Rc<SlowReads>, account: &str) -> OpenTree {
        OpenTree {
            mount,
            slow_reads,
            holder: Holder::named(account),
            files: RefCell::new(LruCache::new(OPEN_FILES_MAX)),
        }
    }

    pub async fn open(&self, inode: u64) -> Result<Rc<Handle>> {
        let known = self.files.borrow().peek(&inode).map(|(file, _)| Rc::clone(file));
        let file = match known {
            Some(file) => file,
            None => Rc::new(self.mount.open(inode).await?.0),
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
