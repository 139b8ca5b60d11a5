//! The inodes that the kernel refers to, and the names by which it knows them.
//!
//! Each reply with a name adds a reference, and the kernel gives them back when it evicts the inode. It does not evict a file
//! that another client has deleted while it caches the name, so the mount tells it of the deletion.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use client::file::references::References;
use lru::LruCache;
use platform::clock::{Clock, Instant};
use proto::tree::change::{Dentry, Rename, RenameMode};
use tokio::sync::Notify;

use super::convert::Root;
use super::notifier_thread::NotifierThread;

/// The most inodes, and the most names. Beyond that, those that were used least recently are kept only by open handles.
const ENTRIES_MAX: usize = 500_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CachedName {
    parent: u64,
    name: Arc<[u8]>,
}

impl CachedName {
    fn of(at: &Dentry) -> CachedName {
        CachedName { parent: at.parent, name: at.name[..].into() }
    }
}

#[derive(Default)]
struct KnownInode {
    reference_count: u64,
    names: Vec<CachedName>,
    first_named: Option<Instant>,
    is_deleted: bool,
}

/// `names` has exactly the names that the inodes list.
struct Table {
    inodes: LruCache<u64, KnownInode>,
    names: BTreeMap<CachedName, u64>,
    /// Deleted inodes whose names the kernel has yet to drop.
    deleted: VecDeque<u64>,
}

impl Table {
    fn add_name(&mut self, name: CachedName, inode: u64) {
        if self.names.get(&name) == Some(&inode) {
            return;
        }
        self.remove_name(&name);
        let Some(known) = self.inodes.peek_mut(&inode) else { return };
        known.names.reserve_exact(1);
        known.names.push(name.clone());
        self.names.insert(name, inode);
        self.deleted.extend(known.is_deleted.then_some(inode));
    }

    fn remove_name(&mut self, name: &CachedName) -> Option<u64> {
        let inode = self.names.remove(name)?;
        self.inodes.peek_mut(&inode)?.names.retain(|own| own != name);
        Some(inode)
    }

    fn take_names(&mut self, inode: u64) -> Vec<CachedName> {
        let names = self.inodes.peek_mut(&inode).map(|known| std::mem::take(&mut known.names)).unwrap_or_default();
        names.iter().for_each(|name| _ = self.names.remove(name));
        names
    }

    fn remove(&mut self, inode: u64) {
        self.take_names(inode);
        self.inodes.pop(&inode);
    }

    fn evict(&mut self) {
        while self.inodes.len().max(self.names.len()) > ENTRIES_MAX
            && let Some((&oldest, _)) = self.inodes.peek_lru()
        {
            self.remove(oldest);
        }
    }
}

pub(super) struct KernelInodes {
    clock: Clock,
    root: Root,
    table: RefCell<Table>,
    deletion: Notify,
}

impl KernelInodes {
    pub fn new(clock: Clock, root: Root) -> KernelInodes {
        let table = Table { inodes: LruCache::unbounded(), names: BTreeMap::new(), deleted: VecDeque::new() };
        KernelInodes { clock, root, table: RefCell::new(table), deletion: Notify::new() }
    }

    /// Notes a reply that gives the kernel the inode of a name.
    pub fn named(&self, at: &Dentry, inode: u64) {
        let mut table = self.table.borrow_mut();
        table.inodes.get_or_insert_mut(inode, KnownInode::default).reference_count += 1;
        table.evict();
        if !matches!(&at.name[..], b"" | b"." | b"..")
            && let Some(known) = table.inodes.peek_mut(&inode)
        {
            known.first_named.get_or_insert_with(|| self.clock.now());
            if known.is_deleted {
                self.deletion.notify_one();
            }
            table.add_name(CachedName::of(at), inode);
        }
    }

    /// Notes a reply after which the kernel drops a name.
    pub fn unnamed(&self, at: &Dentry) {
        self.table.borrow_mut().remove_name(&CachedName::of(at));
    }

    pub fn renamed(&self, rename: &Rename) {
        let mut table = self.table.borrow_mut();
        let from = CachedName::of(&rename.from);
        let to = CachedName::of(&rename.to);
        let moved = table.remove_name(&from);
        if let Some(other) = table.remove_name(&to).filter(|_| rename.mode() == RenameMode::Exchange) {
            table.add_name(from, other);
        }
        if let Some(moved) = moved {
            table.add_name(to, moved);
        }
    }

    pub fn used(&self, inode: u64) {
        self.table.borrow_mut().inodes.promote(&inode);
    }

    /// The kernel gives references back.
    pub fn forget(&self, inode: u64, count: u64) {
        let mut table = self.table.borrow_mut();
        let Some(known) = table.inodes.peek_mut(&inode) else { return };
        known.reference_count = known.reference_count.saturating_sub(count);
        if known.reference_count == 0 {
            table.remove(inode);
        }
    }

    pub fn has_name_ending(&self, inode: u64, end: &[u8]) -> bool {
        self.table
            .borrow()
            .inodes
            .peek(&inode)
            .is_some_and(|known| known.names.iter().any(|own| own.name.ends_with(end)))
    }

    /// Tells the kernel of deletions, for ever. The names are taken at the last moment, because the kernel drops a name
    /// even if it stands for another file by then.
    pub async fn announce_deletions(&self, thread: NotifierThread) {
        loop {
            let Some(inode) = self.table.borrow_mut().deleted.pop_front() else {
                self.deletion.notified().await;
                continue;
            };
            let names = self.table.borrow_mut().take_names(inode);
            let root = self.root;
            for CachedName { parent, name } in names {
                // It fails if the kernel has dropped the name by itself.
                thread
                    .run(move |kernel| kernel.delete(root.ino(parent), root.ino(inode), OsStr::from_bytes(&name)))
                    .await;
            }
        }
    }
}

impl References for KernelInodes {
    fn drop_names(&self, orphans: &[u64], asked: Instant) {
        let Table { inodes, deleted, .. } = &mut *self.table.borrow_mut();
        for inode in orphans {
            if let Some(known) = inodes.peek_mut(inode).filter(|known| known.first_named.is_some_and(|at| at <= asked))
            {
                known.is_deleted = true;
                deleted.push_back(*inode);
                self.deletion.notify_one();
            }
        }
    }

    fn has_name(&self, inode: u64) -> bool {
        self.table.borrow().inodes.peek(&inode).is_some_and(|known| !known.is_deleted && !known.names.is_empty())
    }

    fn holds(&self, inode: u64) -> bool {
        self.used(inode);
        inode == self.root.0 || self.table.borrow().inodes.contains(&inode) && !self.has_name(inode)
    }
}
