//! A plain tree by inode numbers, with quotas and locks. It shares no logic with the crate `tree` and stores no totals: link
//! counts and usage are counted from the names whenever they are needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::trees::Result;
use proto::tree::change::{Change, Create, Dentry, Link, Rename, RenameMode};
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind, Quota, Usage};
use tree::mode;

/// The model tracks locks byte by byte. This byte also stands for all bytes after it.
pub(crate) const LAST_LOCKED_BYTE: u64 = 3;

/// A directory and a name in it.
type Name = (u64, Bytes);

#[derive(Clone, Default)]
pub(crate) struct Model {
    pub top: u64,
    pub names: BTreeMap<Name, u64>,
    /// All inodes, including those that have lost all their names.
    pub inodes: BTreeMap<u64, PlainInode>,
    /// Each covers one byte of an inode.
    locks: Vec<(u64, Lock)>,
}

#[derive(Clone, Default)]
pub(crate) struct PlainInode {
    pub is_directory: bool,
    pub size: u64,
    pub quota: Quota,
    verifier: Option<u64>,
    /// The name under which it counts towards usage.
    counted_at: Option<Name>,
}

impl Model {
    /// An empty directory with this inode number.
    pub fn new(top: u64) -> Model {
        let inodes = [(top, PlainInode { is_directory: true, ..PlainInode::default() })].into();
        Model { top, inodes, ..Model::default() }
    }

    /// The tree after a change, and the inode whose attributes the change returns (0 = none). A new inode gets the number `fresh`.
    pub fn after(&self, session: u64, change: &Change, fresh: u64) -> Result<(Model, u64)> {
        let mut next = self.clone();
        let inode = match change {
            Change::Create(create) => next.create(create, fresh)?,
            Change::Link(link) => next.link(link)?,
            Change::Remove(remove) => return next.remove(&remove.at, remove.is_directory).map(|()| (next, 0)),
            Change::Rename(rename) => next.rename(rename).map(|()| 0)?,
            Change::SetLock(set) => next.lock(set.inode, Lock { session, ..set.lock }).map(|()| 0)?,
            Change::SetAttributes(set) => {
                let file = next.inode(set.inode);
                (file.size, file.verifier) = (set.size.unwrap_or(file.size), None);
                set.inode
            }
            Change::Write(write) => {
                let file = next.inode(write.inode);
                for run in &write.runs {
                    file.size = file.size.max(run.offset.unwrap_or(file.size) + run.body.size);
                }
                write.inode
            }
            other => unreachable!("{other:?} is not modelled"),
        };
        refuse_if(next.named().any(|directory| next.has_outgrown_quota(self, directory)), Errno::Quota)?;
        Ok((next, inode))
    }

    pub fn inode(&mut self, inode: u64) -> &mut PlainInode {
        self.inodes.get_mut(&inode).expect("mounts name only inodes that the log has made")
    }

    pub fn end_session(&mut self, session: u64) {
        self.locks.retain(|(_, lock)| lock.session != session);
    }

    /// The inodes that have a name, and the top, oldest first.
    pub fn named(&self) -> impl Iterator<Item = u64> {
        self.inodes.keys().copied().filter(|inode| !self.is_orphan(*inode))
    }

    pub fn is_orphan(&self, inode: u64) -> bool {
        inode != self.top && self.inodes[&inode].counted_at.is_none()
    }

    pub fn lookup(&self, at: &Dentry) -> Result<u64> {
        self.occupant(at)?.ok_or(Errno::NotFound)
    }

    pub fn entries(&self, directory: u64) -> impl Iterator<Item = (Bytes, u64)> {
        self.names.iter().filter(move |(name, _)| name.0 == directory).map(|(name, inode)| (name.1.clone(), *inode))
    }

    pub fn links(&self, inode: u64) -> u32 {
        if self.inodes[&inode].is_directory && !self.is_orphan(inode) {
            return 2 + self.entries(inode).filter(|(_, child)| self.inodes[child].is_directory).count() as u32;
        }
        self.names.values().filter(|named| **named == inode).count() as u32
    }

    pub fn usage(&self, directory: u64) -> Usage {
        let mut usage = Usage::default();
        for inode in self.named().filter(|inode| *inode != directory && self.is_within(*inode, directory)) {
            let inode = &self.inodes[&inode];
            usage.bytes += inode.size as i64;
            usage.files += i64::from(!inode.is_directory);
            usage.directories += i64::from(inode.is_directory);
        }
        usage
    }

    /// Whether another owner's lock stands in the way of this one.
    pub fn is_locked_against(&self, inode: u64, wanted: &Lock) -> bool {
        let mut others = self.locks.iter().filter(|(file, held)| *file == inode && owner(held) != owner(wanted));
        wanted.kind() != LockKind::Unlocked
            && others.any(|(_, held)| {
                held.is_flock == wanted.is_flock
                    && (wanted.first..=wanted.last).contains(&held.first)
                    && [held.kind(), wanted.kind()].contains(&LockKind::Exclusive)
            })
    }

    fn lock(&mut self, inode: u64, new: Lock) -> Result<()> {
        refuse_if(self.is_locked_against(inode, &new), Errno::WouldBlock)?;
        for first in new.first..=new.last.min(LAST_LOCKED_BYTE) {
            self.locks.retain(|(file, held)| (*file, owner(held), held.first) != (inode, owner(&new), first));
            self.locks
                .extend((new.kind() != LockKind::Unlocked).then_some((inode, Lock { first, last: first, ..new })));
        }
        Ok(())
    }

    fn has_outgrown_quota(&self, before: &Model, directory: u64) -> bool {
        let quota = self.inodes[&directory].quota;
        let exceeds = |limit: u64, of: fn(Usage) -> i64| {
            limit != 0 && of(self.usage(directory)) > of(before.usage(directory)).max(limit as i64)
        };
        exceeds(quota.bytes, |usage| usage.bytes) || exceeds(quota.inodes, |usage| usage.files + usage.directories)
    }

    fn is_within(&self, inode: u64, directory: u64) -> bool {
        inode == directory
            || self.inodes[&inode].counted_at.as_ref().is_some_and(|name| self.is_within(name.0, directory))
    }

    fn occupant(&self, at: &Dentry) -> Result<Option<u64>> {
        refuse_if(self.is_orphan(at.parent), Errno::NotFound)?;
        Ok(self.names.get(&name(at)).copied())
    }

    fn create(&mut self, create: &Create, fresh: u64) -> Result<u64> {
        if let Some(old) = self.occupant(&create.at)? {
            refuse_if(create.verifier.is_none() || create.verifier != self.inodes[&old].verifier, Errno::Exists)?;
            return Ok(old);
        }
        let is_directory = mode::is_directory(create.mode);
        let counted_at = Some(name(&create.at));
        self.inodes
            .insert(fresh, PlainInode { is_directory, counted_at, verifier: create.verifier, ..PlainInode::default() });
        self.names.insert(name(&create.at), fresh);
        Ok(fresh)
    }

    fn link(&mut self, link: &Link) -> Result<u64> {
        refuse_if(self.occupant(&link.at)?.is_some(), Errno::Exists)?;
        refuse_if(self.is_orphan(link.inode), Errno::NotFound)?;
        self.names.insert(name(&link.at), link.inode);
        Ok(link.inode)
    }

    fn remove(&mut self, at: &Dentry, as_directory: bool) -> Result<()> {
        let inode = self.lookup(at)?;
        let is_directory = self.inodes[&inode].is_directory;
        refuse_if(is_directory && !as_directory, Errno::IsDirectory)?;
        refuse_if(!is_directory && as_directory, Errno::NotDirectory)?;
        refuse_if(self.entries(inode).next().is_some(), Errno::NotEmpty)?;
        self.names.remove(&name(at));
        let first_left = self.names.iter().find(|(_, named)| **named == inode).map(|(name, _)| name.clone());
        self.move_usage(inode, at, first_left);
        Ok(())
    }

    fn rename(&mut self, rename: &Rename) -> Result<()> {
        let from = &rename.from;
        let to = &rename.to;
        let moved = self.lookup(from)?;
        match (rename.mode(), self.occupant(to)?) {
            (RenameMode::NoReplace, Some(_)) => return Err(Errno::Exists),
            (RenameMode::Exchange, None) => return Err(Errno::NotFound),
            (_, Some(other)) if other == moved => return Ok(()),
            _ if self.is_within(to.parent, moved) => return Err(Errno::Invalid),
            (RenameMode::Exchange, Some(other)) => {
                refuse_if(self.is_within(from.parent, other), Errno::Invalid)?;
                self.names.insert(name(from), other);
                self.move_usage(other, to, Some(name(from)));
            }
            (_, replaced) => {
                if replaced.is_some() {
                    self.remove(to, self.inodes[&moved].is_directory)?;
                }
                self.names.remove(&name(from));
            }
        }
        self.names.insert(name(to), moved);
        self.move_usage(moved, from, Some(name(to)));
        Ok(())
    }

    fn move_usage(&mut self, inode: u64, from: &Dentry, to: Option<Name>) {
        let inode = self.inode(inode);
        if inode.counted_at == Some(name(from)) {
            inode.counted_at = to;
        }
    }
}

fn name(at: &Dentry) -> Name {
    (at.parent, at.name.clone())
}

fn owner(lock: &Lock) -> (u64, u64, bool) {
    (lock.session, lock.owner, lock.is_flock)
}

fn refuse_if(condition: bool, errno: Errno) -> Result<()> {
    if condition { Err(errno) } else { Ok(()) }
}
