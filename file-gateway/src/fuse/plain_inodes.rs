//! The inodes that are known to have no extended attributes, for the thread that reads `/dev/fuse`.
//!
//! The kernel does not cache their absence, and asks twice for each file that `ls -l` shows or `tar` unpacks. Answering without
//! the reactor halves what that costs. An entry has the lifetime of the inode's attributes, and is recalled with them.

#![expect(
    clippy::disallowed_methods,
    reason = "FUSE is served on real machines only, and their clock is not shared by threads"
)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// For each inode, the time until which it is known to have no extended attributes. The reactor writes it. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(super) struct PlainInodes(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl PlainInodes {
    pub fn contains(&self, inode: u64) -> bool {
        self.lock().get(&inode).is_some_and(|until| Instant::now() < *until)
    }

    /// `lifetime` is called after the clock is read, so a stall between the two only shortens it.
    pub fn insert(&self, inode: u64, lifetime: impl FnOnce() -> Duration) {
        let until = Instant::now() + lifetime();
        self.lock().insert(inode, until);
    }

    pub fn remove(&self, inodes: impl IntoIterator<Item = u64>) {
        let mut all = self.lock();
        inodes.into_iter().for_each(|inode| _ = all.remove(&inode));
    }

    pub fn forget_expired(&self) {
        let now = Instant::now();
        self.lock().retain(|_, until| now < *until);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
