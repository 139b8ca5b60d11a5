//! Inodes: their numbers, and loading and saving them wherever their attributes are stored.
//!
//! The low 40 bits of a number name the inode. The bits above are 0 in the live tree, a snapshot's number inside that snapshot,
//! and all ones for a directory's `.snap`. So files in snapshots have numbers of their own, which `cp` insists on.

use bytes::Bytes;
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, DentryRow, InodeRow, Node, SnapshotRow};

use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};
use crate::{keys, mode, time};

/// The root directory.
pub const ROOT: u64 = 1;
const NUMBER_BITS: u32 = 40;
pub(crate) const NUMBER_MAX: u64 = (1 << NUMBER_BITS) - 1;
/// In place of a snapshot's number: the directory `.snap`.
pub(crate) const SNAP_DIRECTORY: u32 = (1 << 23) - 1;

/// Whether the inode is a `.snap` directory or inside a snapshot, and so read-only.
pub fn is_in_snapshot(inode: u64) -> bool {
    inode > NUMBER_MAX
}

/// The key of the row without which a file is gone: its own, or that of its snapshot.
pub fn key_of_existence(file: u64) -> Vec<u8> {
    match split(file) {
        (LIVE, number) => keys::of(keys::INODE, &[number]),
        (snapshot, _) => keys::of(keys::SNAPSHOT, &[snapshot.into()]),
    }
}

/// The snapshot's number, and the inode's in the live tree.
pub(crate) fn split(inode: u64) -> (u32, u64) {
    ((inode >> NUMBER_BITS) as u32, inode & NUMBER_MAX)
}

pub(crate) fn join(at: u32, number: u64) -> u64 {
    u64::from(at) << NUMBER_BITS | number
}

/// One path of a live inode, beginning with a slash; `None` if it has none. It revokes no delegation, so a mount may have
/// renamed it meanwhile.
pub fn path_for_display(tree: &Tree<'_>, mut number: u64) -> Result<Option<Bytes>> {
    let mut names = Vec::new();
    while number != ROOT {
        let Some(row) = tree.get::<InodeRow>(LIVE, &keys::of(keys::INODE, &[number]))? else { return Ok(None) };
        number = row.parent;
        names.push(row.name);
    }
    names.reverse();
    Ok(Some([b"/", &names.join(&b'/')[..]].concat().into()))
}

/// An inode in memory.
pub(crate) struct Inode {
    /// The directory in whose usage it counts; 0 = none.
    pub parent: u64,
    pub name: Bytes,
    /// Boxed as in the rows, because one operation loads and moves dozens of inodes.
    pub node: Box<Node>,
    /// `node` is stored in the dentry, not in the inode's row.
    pub is_embedded: bool,
}

impl Inode {
    /// Loads an inode of the live tree or a snapshot.
    pub fn load(tree: &Tree<'_>, inode: u64) -> Result<Inode> {
        Ok(Inode::try_load(tree, inode)?.ok_or(Errno::Stale)?)
    }

    /// Loads an inode in order to change it.
    pub fn load_live(tree: &Tree<'_>, inode: u64) -> Result<Inode> {
        require(!is_in_snapshot(inode), Errno::ReadOnly)?;
        Inode::load(tree, inode)
    }

    /// Loads an inode only for data that mounts do not cache, and that therefore belongs to no unit: its totals, its
    /// quota and its place in the tree.
    pub fn load_for_totals(tree: &Tree<'_>, inode: u64) -> Result<Inode> {
        Ok(Inode::fetch(tree, inode)?.ok_or(Errno::Stale)?)
    }

    pub fn try_load_for_totals(tree: &Tree<'_>, inode: u64) -> Result<Option<Inode>> {
        Inode::fetch(tree, inode)
    }

    pub fn try_load(tree: &Tree<'_>, inode: u64) -> Result<Option<Inode>> {
        let found = Inode::fetch(tree, inode)?;
        if let Some(unit) = found.as_ref().and_then(Inode::unit) {
            tree.rows.note_read(unit);
        }
        Ok(found)
    }

    fn fetch(tree: &Tree<'_>, inode: u64) -> Result<Option<Inode>> {
        let (at, number) = split(inode);
        if at != LIVE && tree.hides_snapshots() {
            return Ok(None);
        }
        if at == SNAP_DIRECTORY {
            let directory = Inode::try_load(tree, number)?.filter(Inode::is_directory);
            return Ok(directory.map(|directory| directory.snap_directory(tree)));
        }
        if at != LIVE && tree.get::<SnapshotRow>(LIVE, &keys::of(keys::SNAPSHOT, &[at.into()]))?.is_none() {
            return Ok(None);
        }
        let Some(row) = tree.get::<InodeRow>(at, &keys::of(keys::INODE, &[number]))? else { return Ok(None) };
        let is_embedded = row.node.is_none();
        let mut node = match row.node {
            Some(node) => node,
            None => {
                let dentry = tree.get::<DentryRow>(at, &keys::dentry(row.parent, &row.name, mode::FILE))?;
                dentry.and_then(|dentry| dentry.node).ok_or(Errno::Io)?
            }
        };
        node.attributes.inode = inode;
        Ok(Some(Inode { parent: row.parent, name: row.name, node, is_embedded }))
    }

    /// The inode that a dentry of `directory` names.
    pub fn of_dentry(tree: &Tree<'_>, directory: u64, name: &[u8], dentry: DentryRow) -> Result<Inode> {
        let (at, parent) = split(directory);
        let Some(mut node) = dentry.node else { return Inode::load(tree, join(at, dentry.inode)) };
        node.attributes.inode = join(at, dentry.inode);
        Ok(Inode { parent, name: Bytes::copy_from_slice(name), node, is_embedded: true })
    }

    pub fn snap_directory(&self, tree: &Tree<'_>) -> Inode {
        let attributes = Attributes {
            inode: join(SNAP_DIRECTORY, self.number()),
            mode: self.mode() & (mode::KIND | 0o555),
            // Tells `find` that the count of subdirectories is unknown.
            links: 1,
            modified: tree.head.snapshots_changed,
            changed: tree.head.snapshots_changed,
            ..self.node.attributes
        };
        let node = Node { attributes, security: self.node.security.clone(), ..Node::default() };
        Inode { parent: self.number(), name: Bytes::new(), node: Box::new(node), is_embedded: false }
    }

    /// Writes the row that holds `node`.
    pub fn save(&self, tree: &mut Tree<'_>) -> Result<()> {
        self.touch(tree);
        self.save_counters(tree)
    }

    /// Like `save`, for a change that affects nothing which mounts cache.
    pub fn save_counters(&self, tree: &mut Tree<'_>) -> Result<()> {
        if self.is_embedded { self.save_dentry(tree, self.parent, &self.name) } else { self.save_row(tree) }
    }

    pub fn save_row(&self, tree: &mut Tree<'_>) -> Result<()> {
        let node = (!self.is_embedded).then(|| self.node.clone());
        tree.put(&self.key(keys::INODE), &InodeRow { parent: self.parent, name: self.name.clone(), node })
    }

    pub fn save_dentry(&self, tree: &mut Tree<'_>, parent: u64, name: &[u8]) -> Result<()> {
        let row = DentryRow { inode: self.number(), node: self.is_embedded.then(|| self.node.clone()) };
        tree.put(&keys::dentry(parent, name, self.mode()), &row)
    }

    pub fn number(&self) -> u64 {
        self.node.attributes.inode
    }

    /// The unit with which mounts cache its attributes, if they do.
    pub fn unit(&self) -> Option<u64> {
        let is_cached = self.at() == LIVE && self.node.attributes.links > 0;
        is_cached.then_some(if self.is_embedded { self.parent } else { self.number() })
    }

    /// Records that the operation changes this inode, or moves it out of its current unit, so that cached copies are
    /// updated.
    pub fn touch(&self, tree: &mut Tree<'_>) {
        if let Some(touched) = self.unit().and_then(|unit| tree.touch(unit)) {
            touched.inodes.insert(self.number());
        }
    }

    /// The number of the snapshot that it is in.
    pub fn at(&self) -> u32 {
        split(self.number()).0
    }

    /// Its key, or the prefix of its keys, in a table.
    pub fn key(&self, table: u8) -> Vec<u8> {
        keys::of(table, &[split(self.number()).1])
    }

    pub fn mode(&self) -> u32 {
        self.node.attributes.mode
    }

    pub fn is_directory(&self) -> bool {
        mode::is_directory(self.mode())
    }

    pub fn has_entries(&self) -> bool {
        self.node.directory.is_some_and(|directory| directory.entries > 0)
    }

    /// Sets the ctime.
    pub fn mark_changed(&mut self, tree: &Tree<'_>) {
        self.node.attributes.changed = time::after(self.node.attributes.changed, tree.now_ms);
    }

    /// Sets ctime and mtime, and counts a new version.
    pub fn mark_modified(&mut self, tree: &Tree<'_>) {
        self.mark_changed(tree);
        self.node.attributes.modified = self.node.attributes.changed;
        self.node.attributes.version += 1;
    }

    /// A directory that has settings of its own stays when S3 deletes its last key.
    pub fn make_explicit(&mut self) {
        if let Some(directory) = &mut self.node.directory {
            directory.is_implicit = false;
        }
    }
}
