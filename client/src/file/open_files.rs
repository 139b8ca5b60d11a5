//! The files that a mount has open, and its promise about orphans: one that it has reported as closed it never opens again.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use proto::tree::query::Poll;
use proto::tree::rows::{Attributes, MountRow};
use tokio::sync::Notify;

use super::context::Context;
use super::locks::LockOwners;
use super::references::References;
use super::write_behind::WriteBehind;
use crate::trees::Result;

/// What the handles of one file share.
pub(super) struct OpenFile {
    pub inode: u64,
    pub writes: Rc<WriteBehind>,
    pub locks: LockOwners,
}

#[derive(Default)]
pub(super) struct OpenFiles {
    /// The open files by inode. A file counts as open while a handle also refers to it, or while it has writes to
    /// commit.
    files: RefCell<BTreeMap<u64, Rc<OpenFile>>>,
    promise: RefCell<OrphanPromise>,
    /// Held in shared mode by each create until its file is in `files`, because the file could be unlinked before the
    /// create's outcome arrives.
    pub creating: tokio::sync::RwLock<()>,
    /// Present below a kernel. An orphan that it holds counts as open.
    pub references: RefCell<Option<Rc<dyn References>>>,
    /// The locks of a file are being reserved.
    pub reserved: Rc<Notify>,
}

#[derive(Default)]
struct OrphanPromise {
    upto: u64,
    except: BTreeSet<u64>,
}

impl OpenFiles {
    pub fn get(&self, inode: u64) -> Option<Rc<OpenFile>> {
        self.files.borrow().get(&inode).cloned()
    }

    pub fn open(&self, context: &Rc<Context>, inode: u64) -> Rc<OpenFile> {
        let new = || OpenFile {
            inode,
            writes: Rc::new(WriteBehind::new(Rc::clone(context), inode)),
            locks: LockOwners::new(&self.reserved),
        };
        Rc::clone(self.files.borrow_mut().entry(inode).or_insert_with(|| Rc::new(new())))
    }

    /// Whether the file is safe from being purged, provided it was entered here before its attributes were asked for.
    pub fn may_open(&self, attributes: &Attributes) -> bool {
        let promise = self.promise.borrow();
        attributes.links > 0 || attributes.orphan > promise.upto || promise.except.contains(&attributes.inode)
    }

    /// Forgets closed files, and extends the promise never to reopen a closed orphan to the orphans in `poll`. Returns
    /// the mount's row to report.
    pub async fn promise(&self, poll: Poll) -> MountRow {
        let _no_creates = if poll.orphans.is_empty() { None } else { Some(self.creating.write().await) };
        let mut files = self.files.borrow_mut();
        let mut promise = self.promise.borrow_mut();
        files.retain(|_, file| {
            Rc::strong_count(file) > 1 || file.writes.is_dirty() || file.locks.reserved_at().is_some()
        });
        promise.upto = promise.upto.max(poll.orphans_upto);
        promise.except.extend(poll.orphans);
        let references = self.references.borrow();
        promise.except.retain(|inode| {
            files.contains_key(inode) || references.as_ref().is_some_and(|kernel| kernel.holds(*inode))
        });
        MountRow {
            orphans_upto: promise.upto,
            open_orphans: promise.except.iter().copied().collect(),
            ..MountRow::default()
        }
    }

    pub fn has_buffered_writes(&self) -> bool {
        self.files.borrow().values().any(|file| file.writes.is_dirty())
    }

    /// Whether any file has buffered writes, or has lost some without an application knowing.
    pub fn has_uncommitted_writes(&self) -> bool {
        self.files.borrow().values().any(|file| file.writes.is_dirty() || file.writes.has_unreported_failure())
    }

    /// The files that have lost writes without an application knowing.
    pub fn with_unreported_failure(&self) -> Vec<Rc<OpenFile>> {
        self.files.borrow().values().filter(|file| file.writes.has_unreported_failure()).cloned().collect()
    }

    /// The files whose locks are reserved.
    pub fn with_reservation(&self) -> Vec<Rc<OpenFile>> {
        self.files.borrow().values().filter(|file| file.locks.reserved_at().is_some()).cloned().collect()
    }

    pub fn send_all(&self) {
        self.files.borrow().values().for_each(|file| file.writes.send());
    }

    /// Waits until all writes so far are committed or have failed.
    pub async fn drain_all(&self) -> Result<()> {
        self.send_all();
        let dirty: Vec<_> = self.files.borrow().values().filter(|file| file.writes.is_dirty()).cloned().collect();
        for file in dirty {
            file.writes.drain().await?;
        }
        Ok(())
    }
}
