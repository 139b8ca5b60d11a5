//! Turns the changed dentries and inodes of a tree into a list of changed paths.
//!
//! A directory that was renamed is one line, whatever lies below it. So is one that was removed in one step, though its
//! entries may follow. Changes of usage totals, and of the times that a directory gets from its entries, are not
//! reported.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::bucket_snapshot::{Difference, DifferenceKind, Subject};
use proto::tree::rows::{DentryRow, InodeRow};

use crate::inode::{self, Inode, ROOT};
use crate::row_diff::RowChange;
use crate::rows::Result;
use crate::store::{self, Tree};
use crate::{keys, xattrs};

/// The limit on the number of cached directory paths. A single path can be 250 KiB long.
const REMEMBERED_MAX: usize = 64;

pub(crate) struct PathDiff<'a, 'rows> {
    tree: &'a Tree<'rows>,
    /// The numbers of the two snapshots.
    older: u32,
    newer: u32,
    directories: BTreeMap<u64, Option<Vec<u8>>>,
}

/// An inode under one of its names.
struct Named {
    inode: Inode,
    path: Bytes,
}

impl<'a, 'rows> PathDiff<'a, 'rows> {
    pub fn new(tree: &'a Tree<'rows>, older: u32, newer: u32) -> Self {
        PathDiff { tree, older, newer, directories: BTreeMap::new() }
    }

    pub fn describe(&mut self, change: &RowChange) -> Result<Vec<Difference>> {
        if keys::table(&change.key) == keys::INODE {
            return Ok(Vec::from_iter(self.of_inode(change)?));
        }
        let before = self.entry(self.older, &change.key, &change.before)?;
        let after = self.entry(self.newer, &change.key, &change.after)?;
        if let Some((before, after)) = before.as_ref().zip(after.as_ref())
            && number_of(&before.inode) == number_of(&after.inode)
        {
            return Ok(Vec::from_iter(self.of_embedded(before, after)?));
        }
        let lost = match before {
            Some(before) if self.moved(&before, self.newer)?.is_none() => Some(before),
            _ => None,
        };
        let Some(after) = after else {
            return Ok(Vec::from_iter(lost.map(|lost| line(DifferenceKind::Removed, &lost))));
        };
        let Some(source) = self.moved(&after, self.older)? else {
            return Ok(vec![line(
                if lost.is_some() { DifferenceKind::Modified } else { DifferenceKind::Added },
                &after,
            )]);
        };
        let renamed = Difference { old_name: source.path.clone(), ..line(DifferenceKind::Renamed, &after) };
        let overwritten = lost.map(|lost| line(DifferenceKind::Removed, &lost));
        Ok(overwritten.into_iter().chain([renamed]).chain(self.of_embedded(&source, &after)?).collect())
    }

    /// The change of an inode whose attributes are in its own row now.
    fn of_inode(&mut self, change: &RowChange) -> Result<Option<Difference>> {
        let Some(after) = change.after.as_deref().filter(|_| change.before.is_some()) else { return Ok(None) };
        if store::decode::<InodeRow>(after)?.node.is_none() {
            return Ok(None);
        }
        let number = keys::number(&change.key, 0);
        match (self.named(self.older, number)?, self.named(self.newer, number)?) {
            (Some(before), Some(after)) => self.compare(&before.inode, &after),
            _ => Ok(None),
        }
    }

    /// Like `of_inode`, for a file whose attributes are stored in its dentry.
    fn of_embedded(&self, before: &Named, after: &Named) -> Result<Option<Difference>> {
        if after.inode.is_embedded { self.compare(&before.inode, after) } else { Ok(None) }
    }

    fn compare(&self, before: &Inode, after: &Named) -> Result<Option<Difference>> {
        let old = &before.node;
        let new = &after.inode.node;
        let is_file = !before.is_directory();
        if is_file && old.attributes.version != new.attributes.version {
            return Ok(Some(line(DifferenceKind::Modified, after)));
        }
        let owner_and_mode = |inode: &Inode| (inode.node.attributes.uid, inode.node.attributes.gid, inode.mode());
        let differs = owner_and_mode(before) != owner_and_mode(&after.inode)
            || is_file && old.attributes.modified != new.attributes.modified
            || (&old.security, &old.object) != (&new.security, &new.object)
            || old.directory.map(|directory| directory.quota) != new.directory.map(|directory| directory.quota)
            || old.attributes.changed != new.attributes.changed && self.xattrs_differ(before, &after.inode)?;
        Ok(differs.then(|| line(DifferenceKind::Metadata, after)))
    }

    fn xattrs_differ(&self, before: &Inode, after: &Inode) -> Result<bool> {
        let names = xattrs::names(self.tree, before)?;
        if names != xattrs::names(self.tree, after)? {
            return Ok(true);
        }
        for name in &names {
            if xattrs::get(self.tree, before, name)? != xattrs::get(self.tree, after, name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds a renamed inode: returns it as it is in the other snapshot, if it has exactly one name in both and the
    /// names differ. For a file with several hard links, each name is reported as added or removed instead.
    fn moved(&mut self, here: &Named, other: u32) -> Result<Option<Named>> {
        let has_one_name = |inode: &Inode| inode.is_directory() || inode.node.attributes.links == 1;
        let is_moved = |there: &Named| {
            has_one_name(&here.inode)
                && has_one_name(&there.inode)
                && (there.inode.parent, &there.inode.name) != (here.inode.parent, &here.inode.name)
        };
        Ok(self.named(other, number_of(&here.inode))?.filter(is_moved))
    }

    /// What a dentry names, unless it lies below a removed directory.
    fn entry(&mut self, at: u32, key: &[u8], value: &Option<Vec<u8>>) -> Result<Option<Named>> {
        let Some(value) = value else { return Ok(None) };
        let parent = inode::join(at, keys::number(key, 0));
        let name = keys::name(key, 1);
        let Some(above) = self.path_of_directory(parent)? else { return Ok(None) };
        let inode = Inode::of_dentry(self.tree, parent, name, store::decode::<DentryRow>(value)?)?;
        Ok(Some(Named { inode, path: [&above, name].concat().into() }))
    }

    /// An inode under the name at which it counts, if it has a path.
    fn named(&mut self, at: u32, number: u64) -> Result<Option<Named>> {
        let Some(inode) = Inode::try_load(self.tree, inode::join(at, number))? else { return Ok(None) };
        let path = match inode.parent {
            _ if number == ROOT => Some(b"/".to_vec()),
            0 => None,
            parent => self.path_of_directory(inode::join(at, parent))?.map(|above| below(&above, &inode)),
        };
        Ok(path.map(|path| Named { inode, path: path.into() }))
    }

    /// The path of a directory. It is empty for the root, and otherwise ends with a slash.
    fn path_of_directory(&mut self, directory: u64) -> Result<Option<Vec<u8>>> {
        if let Some(path) = self.directories.get(&directory) {
            return Ok(path.clone());
        }
        let (at, mut number) = inode::split(directory);
        let mut names = Vec::new();
        while number != ROOT && number != 0 {
            let inode = Inode::load(self.tree, inode::join(at, number))?;
            names.push(below(&[], &inode));
            number = inode.parent;
        }
        let path = (number == ROOT).then(|| names.into_iter().rev().flatten().collect());
        if self.directories.len() == REMEMBERED_MAX {
            self.directories.clear();
        }
        self.directories.insert(directory, path.clone());
        Ok(path)
    }
}

fn below(above: &[u8], inode: &Inode) -> Vec<u8> {
    [above, &inode.name, if inode.is_directory() { b"/" } else { b"" }].concat()
}

fn number_of(inode: &Inode) -> u64 {
    inode::split(inode.number()).1
}

fn line(kind: DifferenceKind, Named { inode, path }: &Named) -> Difference {
    let (subject, size) =
        if inode.is_directory() { (Subject::Directory, 0) } else { (Subject::File, inode.node.attributes.size) };
    Difference { kind: kind.into(), subject: subject.into(), name: path.clone(), size, ..Difference::default() }
}
