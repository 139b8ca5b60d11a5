//! Confines operations to one directory and what lies below it, for exports.
//!
//! Each directory that an operation names must be below the root at that moment, or `..` would lead out of one that was
//! moved away. A file is not checked, because a client that knows its inode number is treated as having it open.

use proto::tree::change::{Caller, Change, Dentry, SetLock};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskMap, AskXattr, Question, TreeView};

use crate::inode::{self, Inode, ROOT, SNAP_DIRECTORY};
use crate::rows::{Result, TreeError, require};
use crate::store::{LIVE, Tree};
use crate::{directory, operations};

/// Fails unless the change stays below `root`.
pub fn check_change(tree: &Tree<'_>, root: u64, change: &Change) -> Result<()> {
    let named = match change {
        Change::Create(create) => vec![create.at.parent],
        Change::Link(link) => vec![link.inode, link.at.parent],
        Change::Remove(remove) => vec![remove.at.parent],
        Change::Rename(rename) => vec![rename.from.parent, rename.to.parent],
        Change::SetAttributes(set) => vec![set.inode],
        Change::Write(write) => vec![write.inode],
        Change::Allocate(allocate) => vec![allocate.inode],
        Change::SetXattr(set) => crate::xattrs::require_room_in_export(tree, set).map(|()| vec![set.inode])?,
        Change::SetLock(set) => vec![set.inode],
        _ => return Err(Errno::Unsupported.into()),
    };
    named.into_iter().try_for_each(|inode| require_below(tree, root, inode))
}

/// [`operations::answer`] for a tree that begins at `root`.
pub fn answer(tree: &Tree<'_>, root: u64, caller: &Caller, question: &Question) -> Result<TreeView> {
    let named = match question {
        Question::Lookup(Dentry { parent: inode, .. })
        | Question::List(AskEntries { inode, .. })
        | Question::Stat(AskInode { inode })
        | Question::Open(AskInode { inode })
        | Question::XattrNames(AskInode { inode })
        | Question::TestLock(SetLock { inode, .. })
        | Question::Map(AskMap { inode, .. })
        | Question::Xattr(AskXattr { inode, .. }) => *inode,
        _ => return Err(Errno::Unsupported.into()),
    };
    require_below(tree, root, named)?;
    let mut view = operations::answer(tree, caller, question)?;
    let Some(parent) = parent_of_root(root, named) else { return Ok(view) };
    let stat_parent = || operations::answer(tree, caller, &Question::Stat(AskInode { inode: parent }));
    if matches!(question, Question::Lookup(at) if at.name == "..") {
        return stat_parent();
    }
    if let Some(entry) = view.entries.iter_mut().find(|entry| entry.name == "..") {
        entry.inode = parent;
        if let Some(attributes) = &mut entry.attributes {
            *attributes = stat_parent()?.attributes;
        }
    }
    Ok(view)
}

/// The path of a live directory, without a slash at either end; `None` if it was removed or is no directory.
pub fn path_of(tree: &Tree<'_>, directory: u64) -> Result<Option<Vec<u8>>> {
    let mut names = Vec::new();
    let mut number = directory;
    while number != ROOT {
        let found = match Inode::load_for_totals(tree, number) {
            Err(TreeError::Errno(Errno::Stale)) => return Ok(None),
            found => found?,
        };
        if !found.is_directory() || found.at() != LIVE || found.parent == 0 || found.node.attributes.links == 0 {
            return Ok(None);
        }
        number = found.parent;
        names.push(found.name);
    }
    names.reverse();
    Ok(Some(names.join(&b'/')))
}

/// What `..` of a directory means if that is the root, live or in a snapshot.
fn parent_of_root(root: u64, directory: u64) -> Option<u64> {
    match inode::split(directory) {
        (_, number) if number != root => None,
        (LIVE | SNAP_DIRECTORY, _) => Some(root),
        _ => Some(inode::join(SNAP_DIRECTORY, root)),
    }
}

fn require_below(tree: &Tree<'_>, root: u64, inode: u64) -> Result<()> {
    if root == ROOT {
        return Ok(());
    }
    let mut at = Inode::load_for_totals(tree, inode)?;
    while at.is_directory() && inode::split(at.number()).1 != root {
        require(at.parent != 0, Errno::Stale)?;
        at = Inode::load_for_totals(tree, directory::parent_of(&at))?;
    }
    Ok(())
}
