//! Where mounts save the changes that they cannot commit, and the notes that tell an operator of them.
//!
//! Saved files have left the paths by which policies and exports protect them. So the directory belongs to root, and has a mark
//! that keeps S3 and NFS out under whatever name it has.

use proto::tree::change::{Caller, Dentry};
use proto::tree::errno::Errno;
use proto::tree::mounts::SavedChanges;

use crate::inode::{Inode, ROOT};
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};
use crate::{directory, keys, mode, mounts, names, valid_names};

const NAME: &str = "lost+found";
/// The notes of one tree that wait for an operator.
const NOTES_MAX: usize = 1000;
const PATH_LEN_MAX: usize = 4096;

/// Makes a directory for one set of saved changes. If a user has taken the name `lost+found`, another one stands in for it.
pub(crate) fn make_directory(tree: &mut Tree<'_>, name: &str) -> Result<Inode> {
    let top = match directory::child(tree, &Inode::load(tree, ROOT)?, NAME.as_bytes())? {
        Some(found) if found.node.attributes.is_lost_and_found => found,
        Some(_) => make_private(tree, &Dentry::new(ROOT, format!("{NAME}.{name}")), true)?,
        None => make_private(tree, &Dentry::new(ROOT, NAME), true)?,
    };
    make_private(tree, &Dentry::new(top.number(), name), false)
}

pub(crate) fn note(tree: &mut Tree<'_>, session: u64, saved: &SavedChanges) -> Result<()> {
    require(saved.path.len() <= PATH_LEN_MAX, Errno::NameTooLong)?;
    require(notes(tree)?.len() < NOTES_MAX, Errno::TooMany)?;
    let session = if saved.session == 0 { session } else { saved.session };
    let row = SavedChanges { mount: mounts::label(tree, session)?, noted_ms: tree.now_ms, ..saved.clone() };
    tree.put(&keys::of(keys::SAVED_CHANGES, &[saved.id]), &row)
}

pub(crate) fn acknowledge(tree: &mut Tree<'_>, id: u64) -> Result<()> {
    let key = keys::of(keys::SAVED_CHANGES, &[id]);
    tree.get::<SavedChanges>(LIVE, &key)?.ok_or(Errno::NotFound)?;
    tree.delete(&key)
}

/// The notes that no operator has acknowledged.
pub(crate) fn notes(tree: &Tree<'_>) -> Result<Vec<SavedChanges>> {
    Ok(tree.first(&[keys::SAVED_CHANGES], NOTES_MAX)?.into_iter().map(|found| found.row).collect())
}

pub fn has_notes(tree: &Tree<'_>) -> Result<bool> {
    Ok(!tree.first::<()>(&[keys::SAVED_CHANGES], 1)?.is_empty())
}

/// Makes a directory that inherits neither a group nor an ACL.
fn make_private(tree: &mut Tree<'_>, at: &Dentry, is_lost_and_found: bool) -> Result<Inode> {
    valid_names::check_name(&at.name)?;
    require(!valid_names::is_reserved(&at.name), Errno::Invalid)?;
    require(directory::child(tree, &Inode::load(tree, at.parent)?, &at.name)?.is_none(), Errno::Exists)?;
    let mut new = names::allocate(tree, &Caller::default(), mode::DIRECTORY | 0o700)?;
    new.node.attributes.is_lost_and_found = is_lost_and_found;
    names::add_name(tree, at, &mut new)?;
    Ok(new)
}
