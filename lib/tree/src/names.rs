//! Changing directories: create, link, remove and rename.

use bytes::Bytes;
use proto::counter::StoredCounter;
use proto::tree::change::{Caller, Create, Dentry, Link, Remove, Rename, RenameMode};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, DentryRow, Directory, InodeRef, Node, Usage};

use crate::inode::{self, Inode};
use crate::rows::{Result, require};
use crate::store::Tree;
use crate::valid_names;
use crate::{access, directory, keys, mode, orphans, security, time, usage};

pub(crate) const DEPTH_MAX: usize = 1000;
const LINKS_MAX: u32 = 65_000;
const TARGET_LEN_MAX: usize = 4095;
/// The size that directories show.
const DIRECTORY_SIZE: u64 = 4096;

/// A name about to be changed: its directory, and what it stands for now.
struct Slot {
    directory: Box<Node>,
    occupant: Option<Inode>,
}

impl Slot {
    /// `if_reserved` is the error for `.`, `..` and `.snap`.
    fn find(tree: &Tree<'_>, caller: &Caller, at: &Dentry, if_reserved: Errno) -> Result<Slot> {
        require(!inode::is_in_snapshot(at.parent), Errno::ReadOnly)?;
        let directory = directory::open(tree, caller, at.parent, access::EXECUTE)?;
        valid_names::check_name(&at.name)?;
        // While `.snap` is hidden, creating it must not fail with EEXIST. Lookup does not find the name, so `open` with
        // `O_CREAT` would retry lookup and create for ever.
        require(at.name != valid_names::DIRECTORY || !tree.hides_snapshots(), Errno::NotPermitted)?;
        require(!valid_names::is_reserved(&at.name), if_reserved)?;
        require(directory.node.attributes.links > 0, Errno::NotFound)?;
        Ok(Slot { occupant: directory::child(tree, &directory, &at.name)?, directory: directory.node })
    }

    fn check_change(&self, caller: &Caller) -> Result<()> {
        require(access::node_permits(caller, &self.directory, access::WRITE), Errno::Access)?;
        let passes = |inode: &Inode| access::passes_sticky(caller, &self.directory.attributes, &inode.node.attributes);
        require(self.occupant.as_ref().is_none_or(passes), Errno::NotPermitted)
    }

    fn occupant_to_remove(self, caller: &Caller) -> Result<Inode> {
        let permitted = self.check_change(caller);
        let inode = self.occupant.ok_or(Errno::NotFound)?;
        permitted.map(|()| inode)
    }
}

/// Takes inode numbers that were never used, and returns the first.
pub(crate) fn take_numbers(tree: &mut Tree<'_>, count: u32) -> Result<u64> {
    let first = tree.head.last_inode + 1;
    tree.head.last_inode += u64::from(count);
    require(tree.head.last_inode <= inode::NUMBER_MAX, Errno::NoSpace)?;
    Ok(first)
}

/// A new inode without a name, not saved yet.
pub(crate) fn allocate(tree: &mut Tree<'_>, owner: &Caller, mode: u32) -> Result<Inode> {
    let number = match tree.queued {
        Some(queued) => queued.new_inode,
        None => take_numbers(tree, 1)?,
    };
    let now = time::of_ms(tree.now_ms);
    let is_directory = mode::is_directory(mode);
    let attributes = Attributes {
        inode: number,
        mode: mode & (mode::KIND | mode::PERMISSIONS),
        uid: owner.uid,
        gid: owner.gid,
        links: 1 + u32::from(is_directory),
        size: if is_directory { DIRECTORY_SIZE } else { 0 },
        accessed: now,
        modified: now,
        changed: now,
        ..Attributes::default()
    };
    let node = Node { attributes, directory: is_directory.then(Directory::default), ..Node::default() };
    Ok(Inode { parent: 0, name: Bytes::new(), node: Box::new(node), is_embedded: !is_directory })
}

pub(crate) fn create(tree: &mut Tree<'_>, caller: &Caller, create: &Create) -> Result<Inode> {
    let slot = Slot::find(tree, caller, &create.at, Errno::Exists)?;
    if let Some(existing) = slot.occupant {
        require(create.verifier.is_some() && existing.node.verifier == create.verifier, Errno::Exists)?;
        return Ok(existing);
    }
    slot.check_change(caller)?;
    let mut inode = make(tree, caller, &slot.directory, create)?;
    add_name(tree, &create.at, &mut inode)?;
    Ok(inode)
}

pub(crate) fn create_unnamed(tree: &mut Tree<'_>, caller: &Caller, create: &Create) -> Result<Inode> {
    require(!inode::is_in_snapshot(create.at.parent), Errno::ReadOnly)?;
    require(mode::is_file(create.mode), Errno::Invalid)?;
    let directory = directory::open(tree, caller, create.at.parent, access::WRITE | access::EXECUTE)?;
    require(directory.node.attributes.links > 0, Errno::NotFound)?;
    let mut inode = make(tree, caller, &directory.node, create)?;
    let number = inode.number();
    (inode.node.attributes.links, inode.node.is_linkable) = (0, true);
    orphans::add(tree, inode, 0)?;
    Inode::load(tree, number)
}

/// A new inode with what it inherits from its directory, not saved yet.
fn make(tree: &mut Tree<'_>, caller: &Caller, directory: &Node, create: &Create) -> Result<Inode> {
    let mut inode = allocate(tree, caller, create.mode)?;
    let attributes = &mut inode.node.attributes;
    match create.mode & mode::KIND {
        mode::FILE => inode.node.verifier = create.verifier,
        mode::FIFO | mode::SOCKET => {}
        mode::DIRECTORY => {
            // For a queued change the mount has already checked the directory's depth, as far as it knew it.
            if tree.queued.is_none() {
                check_new_parent(tree, attributes.inode, create.at.parent)?;
            }
            attributes.mode |= directory.attributes.mode & mode::SET_GID;
        }
        mode::CHARACTER_DEVICE | mode::BLOCK_DEVICE => {
            require(access::is_privileged(caller), Errno::NotPermitted)?;
            attributes.device = create.device;
        }
        mode::SYMLINK => {
            require(create.target.len() <= TARGET_LEN_MAX, Errno::NameTooLong)?;
            require(!create.target.is_empty() && !create.target.contains(&0), Errno::Invalid)?;
            (attributes.mode, attributes.size) = (mode::SYMLINK | 0o777, create.target.len() as u64);
            inode.node.target = create.target.clone();
        }
        _ => return Err(Errno::Invalid.into()),
    }
    if directory.attributes.mode & mode::SET_GID != 0 {
        attributes.gid = directory.attributes.gid;
    }
    if !mode::is_directory(create.mode) && !access::is_in_group(caller, attributes.gid) {
        attributes.mode &= !mode::SET_GID;
    }
    if create.mode & mode::KIND != mode::SYMLINK {
        security::inherit(directory, &mut inode.node, create.mode | create.masked_bits)?;
    }
    Ok(inode)
}

pub(crate) fn link(tree: &mut Tree<'_>, caller: &Caller, link: &Link) -> Result<Inode> {
    let slot = Slot::find(tree, caller, &link.at, Errno::Exists)?;
    require(slot.occupant.is_none(), Errno::Exists)?;
    slot.check_change(caller)?;
    require(!inode::is_in_snapshot(link.inode), Errno::CrossDevice)?;
    let mut inode = Inode::load(tree, link.inode)?;
    require(!inode.is_directory(), Errno::NotPermitted)?;
    require(inode.node.attributes.links > 0 || inode.node.is_linkable, Errno::NotFound)?;
    require(inode.node.attributes.links < LINKS_MAX, Errno::TooMany)?;
    if std::mem::take(&mut inode.node.is_linkable) {
        orphans::adopt(tree, &mut inode)?;
    } else if inode.is_embedded {
        inode.touch(tree);
        inode.is_embedded = false;
        inode.save_dentry(tree, inode.parent, &inode.name)?;
        tree.put(&keys::named(keys::LINK, &[link.inode, inode.parent], &inode.name), &())?;
    }
    inode.node.attributes.links =
        tree.rows.raised(StoredCounter::FileNames, inode.node.attributes.links.into(), 1) as u32;
    inode.mark_changed(tree);
    add_name(tree, &link.at, &mut inode)?;
    Ok(inode)
}

pub(crate) fn remove(tree: &mut Tree<'_>, caller: &Caller, remove: &Remove) -> Result<()> {
    let inode = Slot::find(tree, caller, &remove.at, Errno::Invalid)?.occupant_to_remove(caller)?;
    check_removable(&inode, remove.is_directory)?;
    unlink(tree, &remove.at, inode)
}

pub(crate) fn remove_all(tree: &mut Tree<'_>, at: &Dentry) -> Result<()> {
    let root = Caller::default();
    let inode = Slot::find(tree, &root, at, Errno::Invalid)?.occupant_to_remove(&root)?;
    unlink(tree, at, inode)
}

/// Unlinks up to `budget` entries of directories that [`remove_all`] took away. Returns whether there was anything to do.
pub(crate) fn empty_removed(tree: &mut Tree<'_>, mut budget: usize) -> Result<bool> {
    let removals = tree.first::<()>(&[keys::REMOVAL], budget)?;
    for removal in &removals {
        let number = keys::number(&removal.key, 0);
        for dentry in tree.first::<DentryRow>(&keys::of(keys::DENTRY, &[number]), budget)? {
            let name = keys::name(&dentry.key, 1);
            let at = Dentry::new(number, name.strip_suffix(b"/").unwrap_or(name));
            let inode = Inode::of_dentry(tree, number, &at.name, dentry.row)?;
            unlink(tree, &at, inode)?;
            budget -= 1;
        }
        let mut directory = Inode::load(tree, number)?;
        if directory.has_entries() && budget == 0 {
            break;
        }
        // The count of entries is reset, because after a restore it may include entries that the backup lacked.
        directory.node.directory.iter_mut().for_each(|own| own.entries = 0);
        tree.delete(&removal.key)?;
        orphans::add(tree, directory, 0)?;
    }
    Ok(!removals.is_empty())
}

pub(crate) fn rename(tree: &mut Tree<'_>, caller: &Caller, rename: &Rename) -> Result<()> {
    let Rename { from, to, .. } = rename;
    let source = Slot::find(tree, caller, from, Errno::Invalid)?;
    let target = Slot::find(tree, caller, to, Errno::Invalid)?;
    let mut moved = source.occupant_to_remove(caller)?;
    match (rename.mode(), &target.occupant) {
        (RenameMode::NoReplace, Some(_)) => return Err(Errno::Exists.into()),
        (RenameMode::Exchange, None) => return Err(Errno::NotFound.into()),
        (_, Some(other)) if other.number() == moved.number() => return Ok(()),
        _ => target.check_change(caller)?,
    }
    check_move(tree, caller, &moved, to.parent)?;
    match target.occupant {
        Some(mut other) if rename.mode() == RenameMode::Exchange => {
            check_move(tree, caller, &other, from.parent)?;
            drop_name(tree, from, &mut moved)?;
            drop_name(tree, to, &mut other)?;
            other.mark_changed(tree);
            add_name(tree, from, &mut other)?;
        }
        Some(replaced) => {
            check_removable(&replaced, moved.is_directory())?;
            unlink(tree, to, replaced)?;
            drop_name(tree, from, &mut moved)?;
        }
        None => drop_name(tree, from, &mut moved)?,
    }
    moved.mark_changed(tree);
    add_name(tree, to, &mut moved)
}

pub(crate) fn rename_with_whiteout(tree: &mut Tree<'_>, caller: &Caller, change: &Rename) -> Result<()> {
    require(change.mode() != RenameMode::Exchange, Errno::Invalid)?;
    rename(tree, caller, change)?;
    // A rename onto another name of the same file does nothing.
    if Slot::find(tree, caller, &change.from, Errno::Invalid)?.occupant.is_none() {
        create(tree, caller, &Create { at: change.from.clone(), mode: mode::CHARACTER_DEVICE, ..Create::default() })?;
    }
    Ok(())
}

/// The directories in which an inode of the live tree has a name; none if it is gone.
pub(crate) fn parents(tree: &Tree<'_>, inode: u64) -> Result<Vec<u64>> {
    let links = tree.first::<()>(&keys::of(keys::LINK, &[inode]), LINKS_MAX as usize)?;
    let mut parents: Vec<u64> = links.iter().map(|link| keys::number(&link.key, 1)).collect();
    if parents.is_empty() {
        parents.extend(Inode::try_load(tree, inode)?.map(|inode| inode.parent).filter(|parent| *parent != 0));
    }
    parents.dedup();
    Ok(parents)
}

fn check_removable(inode: &Inode, as_directory: bool) -> Result<()> {
    require(inode.is_directory() == as_directory, if as_directory { Errno::NotDirectory } else { Errno::IsDirectory })?;
    require(!inode.has_entries(), Errno::NotEmpty)
}

fn check_move(tree: &Tree<'_>, caller: &Caller, inode: &Inode, parent: u64) -> Result<()> {
    if !inode.is_directory() || inode.parent == parent {
        return Ok(());
    }
    check_new_parent(tree, inode.number(), parent)?;
    // Moving a directory to another parent changes its `..` entry, which needs write permission on the directory.
    require(access::node_permits(caller, &inode.node, access::WRITE), Errno::Access)
}

fn check_new_parent(tree: &Tree<'_>, directory: u64, parent: u64) -> Result<()> {
    let above = usage::ancestors(tree, parent)?;
    require(above.iter().all(|ancestor| ancestor.number() != directory), Errno::Invalid)?;
    require(above.len() <= DEPTH_MAX, Errno::NameTooLong)
}

/// Removes a name without any check. An inode that loses its last one becomes an orphan.
pub(crate) fn unlink(tree: &mut Tree<'_>, at: &Dentry, mut inode: Inode) -> Result<()> {
    drop_name(tree, at, &mut inode)?;
    inode.mark_changed(tree);
    inode.node.attributes.links = if inode.is_directory() {
        0
    } else {
        tree.rows.lowered(StoredCounter::FileNames, inode.node.attributes.links.into(), 1) as u32
    };
    if inode.has_entries() {
        tree.put(&inode.key(keys::REMOVAL), &())?;
    } else if inode.node.attributes.links == 0 {
        return orphans::add(tree, inode, at.parent);
    } else if inode.parent == 0 {
        // The file's usage was counted under the name that is being removed. From here on it is counted under another
        // of its hard links.
        let other = tree.first::<()>(&inode.key(keys::LINK), 1)?.pop().ok_or(Errno::Io)?.key;
        (inode.parent, inode.name) = (keys::number(&other, 1), Bytes::copy_from_slice(keys::name(&other, 2)));
        usage::charge(tree, Inode::load_for_totals(tree, inode.parent)?, usage::weight(&inode))?;
    }
    inode.save(tree)
}

/// Gives an inode a name that is free, and saves it. Its usage is counted in that directory, unless it is already
/// counted under another name.
pub(crate) fn add_name(tree: &mut Tree<'_>, at: &Dentry, inode: &mut Inode) -> Result<()> {
    let mut delta = Usage::default();
    if inode.parent == 0 {
        (inode.parent, inode.name, delta) = (at.parent, at.name.clone(), usage::weight(inode));
    }
    inode.touch(tree);
    inode.save_row(tree)?;
    inode.save_dentry(tree, at.parent, &at.name)?;
    tree.put(&keys::cookie(at.parent, &at.name), &InodeRef { inode: inode.number(), kind: inode.mode() & mode::KIND })?;
    if let Some(key) = link_key(at, inode) {
        tree.put(&key, &())?;
    }
    count_entry(tree, at, inode, 1, delta)
}

/// The reverse of [`add_name`]. The caller saves the inode.
fn drop_name(tree: &mut Tree<'_>, at: &Dentry, inode: &mut Inode) -> Result<()> {
    inode.touch(tree);
    let mut delta = Usage::default();
    if inode.parent == at.parent && inode.name == at.name {
        (inode.parent, inode.name, delta) = (0, Bytes::new(), usage::negated(usage::weight(inode)));
    }
    tree.delete(&keys::dentry(at.parent, &at.name, inode.mode()))?;
    tree.delete(&keys::cookie(at.parent, &at.name))?;
    if let Some(key) = link_key(at, inode) {
        tree.delete(&key)?;
    }
    count_entry(tree, at, inode, -1, delta)
}

fn link_key(at: &Dentry, inode: &Inode) -> Option<Vec<u8>> {
    (!inode.is_embedded && !inode.is_directory())
        .then(|| keys::named(keys::LINK, &[inode.number(), at.parent], &at.name))
}

fn count_entry(tree: &mut Tree<'_>, at: &Dentry, child: &Inode, step: i32, delta: Usage) -> Result<()> {
    if let Some(touched) = tree.touch(at.parent) {
        touched.names.insert(at.name.clone());
    }
    let mut parent = Inode::load(tree, at.parent)?;
    let directory = parent.node.directory.as_mut().ok_or(Errno::Io)?;
    directory.entries = tree.rows.changed(StoredCounter::DirectoryEntries, directory.entries, step.into());
    directory.is_emptied_by_s3 = false;
    // A removed directory that is still being emptied has no links.
    if child.is_directory() && parent.node.attributes.links > 0 {
        let links = &mut parent.node.attributes.links;
        *links = tree.rows.changed(StoredCounter::Subdirectories, (*links).into(), step.into()) as u32;
    }
    parent.mark_modified(tree);
    usage::charge(tree, parent, delta)
}
