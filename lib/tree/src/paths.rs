//! Files and directories by their paths, as a file system without users sees them. Unlike S3, it moves and removes whole
//! directories, and leaves a directory in place when its last entry goes.

use std::collections::BTreeMap;

use proto::rows::ObjectRow;
use proto::tree::change::{Caller, Dentry, Rename, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::paths::{AskPath, ChangePath, MakeDirectories, PathChange, PathEntry, PathView, RenamePath};
use proto::tree::rows::DentryRow;

use crate::inode::{self, Inode, ROOT, SNAP_DIRECTORY};
use crate::rows::{Result, TreeError, require};
use crate::store::Tree;
use crate::{attributes, directory, keys, mode, names, objects, usage};

/// The dentries that one page reads.
const PAGE: usize = 1000;
/// The bits that a change of permissions sets. A directory keeps its set-group-id bit, and nothing gains a set-id bit.
const SETTABLE: u32 = 0o1777;

pub fn answer(tree: &Tree<'_>, ask: &AskPath) -> Result<PathView> {
    let inode = match resolve(tree, &ask.path) {
        Err(TreeError::Errno(errno @ (Errno::NotFound | Errno::NotDirectory))) => {
            return Ok(PathView { is_below_file: errno == Errno::NotDirectory, ..PathView::default() });
        }
        inode => inode?,
    };
    if !objects::is_in_place(tree, &format!("{}/", ask.path))? {
        return Ok(PathView::default());
    }
    let mut view = PathView { found: Some(entry(String::new(), &inode)), ..PathView::default() };
    let Some(after) = ask.list_after.as_ref().filter(|_| inode.is_directory()) else { return Ok(view) };
    let page =
        if inode.at() == SNAP_DIRECTORY { snapshots(tree, &inode, &ask.path)? } else { page(tree, &inode, after)? };
    view.next = page.inodes.keys().next_back().filter(|_| page.has_more).map(|last| last.clone().into());
    let shown = page.inodes.into_iter().filter(|(name, inode)| name[..] > after[..] && is_shown(inode));
    view.entries = shown.filter_map(|(name, inode)| Some(entry(String::from_utf8(name).ok()?, &inode))).collect();
    Ok(view)
}

/// If it has changed a file, it returns that file's row as S3 sees it. Fails with EAGAIN if the path leads to another inode.
pub fn change(tree: &mut Tree<'_>, command: &ChangePath) -> Result<Option<ObjectRow>> {
    let path = &command.path;
    objects::check_key(path)?;
    let change = command.change.as_ref().ok_or(Errno::Unsupported)?;
    if let PathChange::MakeDirectories(make) = change {
        return make_directories(tree, path, *make).map(|()| None);
    }
    let inode = resolve(tree, path)?;
    require(command.if_inode.is_none_or(|number| number == inode.number()), Errno::WouldBlock)?;
    let file = |tree: &Tree<'_>| Ok(objects::head(tree, path)?.map(|(_, row)| row));
    let before = file(tree);
    if let Some(access) = &command.if_access {
        require(objects::head(tree, path)?.is_some_and(|(_, row)| access.matches(&row)), Errno::WouldBlock)?;
    }
    match change {
        PathChange::Rename(to) => rename(tree, path, inode, to).and(before),
        PathChange::SetAttributes(set) => set_attributes(tree, &inode, set).and_then(|()| file(tree)),
        PathChange::Remove(_) if inode.has_entries() => Err(Errno::NotEmpty.into()),
        _ => names::unlink(tree, &dentry_of(tree, path)?, inode).and(before),
    }
}

fn make_directories(tree: &mut Tree<'_>, path: &str, make: MakeDirectories) -> Result<()> {
    let last_inode = tree.head.last_inode;
    let mut directory = objects::make_directories(tree, path)?;
    if let Some(permissions) = make.permissions.filter(|_| directory.number() > last_inode) {
        directory.node.attributes.mode = directory.mode() & !SETTABLE | permissions & SETTABLE;
    }
    if directory.node.directory.is_some_and(|own| own.is_implicit) {
        directory.make_explicit();
        directory.save(tree)?;
    }
    usage::enforce_quotas(tree)
}

fn rename(tree: &mut Tree<'_>, path: &str, inode: Inode, RenamePath { to, replaces }: &RenamePath) -> Result<()> {
    objects::check_key(to)?;
    let change = Rename { from: dentry_of(tree, path)?, to: dentry_of(tree, to)?, ..Rename::default() };
    if let Some(old) = directory::child(tree, &Inode::load(tree, change.to.parent)?, &change.to.name)? {
        require(*replaces && is_shown(&old) && change.from != change.to, Errno::Exists)?;
        // POSIX would leave both names of a file with hard links.
        if old.number() == inode.number() {
            return names::unlink(tree, &change.from, inode);
        }
    }
    names::rename(tree, &Caller::default(), &change)?;
    usage::enforce_quotas(tree)
}

fn set_attributes(tree: &mut Tree<'_>, inode: &Inode, asked: &SetAttributes) -> Result<()> {
    require(asked.size.is_none_or(|size| size <= inode.node.attributes.size), Errno::WouldBlock)?;
    let kept = if inode.is_directory() { inode.mode() & mode::SET_GID } else { 0 };
    // As after any write by a stranger, a truncated file loses its set-id bits.
    let mode = asked.mode.or(asked.size.map(|_| inode.mode())).map(|mode| mode & SETTABLE | kept);
    let set = SetAttributes { inode: inode.number(), mode, uid: None, gid: None, ..*asked };
    attributes::set(tree, &Caller::default(), &set).map(drop)
}

fn resolve(tree: &Tree<'_>, path: &str) -> Result<Inode> {
    path.split_terminator('/').try_fold(Inode::load(tree, ROOT)?, |parent, name| {
        require(parent.is_directory(), Errno::NotDirectory)?;
        Ok(directory::child(tree, &parent, name.as_bytes())?.filter(is_shown).ok_or(Errno::NotFound)?)
    })
}

fn dentry_of(tree: &Tree<'_>, path: &str) -> Result<Dentry> {
    require(!path.is_empty(), Errno::Invalid)?;
    let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
    let parent = resolve(tree, above)?;
    require(parent.is_directory(), Errno::NotDirectory)?;
    Ok(Dentry::new(parent.number(), name))
}

fn is_shown(inode: &Inode) -> bool {
    mode::is_file(inode.mode()) || inode.is_directory() && !inode.node.attributes.is_lost_and_found
}

fn entry(name: String, inode: &Inode) -> PathEntry {
    let directory = inode.is_directory().then(|| inode.node.directory.unwrap_or_default());
    PathEntry { name, attributes: inode.node.attributes, directory }
}

/// All names of a directory from some name up to the last of these.
struct NamePage {
    inodes: BTreeMap<Vec<u8>, Inode>,
    has_more: bool,
}

fn page(tree: &Tree<'_>, directory: &Inode, after: &[u8]) -> Result<NamePage> {
    let (at, number) = inode::split(directory.number());
    let [prefix, from] = [&[][..], after].map(|name| keys::named(keys::DENTRY, &[number], name));
    let rows = tree.scan::<DentryRow>(at, &prefix, &from, PAGE)?;
    let mut page = NamePage { inodes: BTreeMap::new(), has_more: rows.len() == PAGE };
    for dentry in rows {
        let name = keys::name(&dentry.key, 1);
        let name = name.strip_suffix(b"/").unwrap_or(name);
        page.inodes.insert(name.to_vec(), Inode::of_dentry(tree, directory.number(), name, dentry.row)?);
    }
    // The key of a directory ends with a slash, so the row of `a` lies behind that of `a.txt`, and maybe behind the page.
    let last = page.inodes.keys().next_back().filter(|_| page.has_more).cloned().unwrap_or_default();
    for name in (1..last.len()).filter(|len| last[*len] < b'/').map(|len| &last[..len]) {
        if let Some(dentry) = tree.get(at, &keys::dentry(number, name, mode::DIRECTORY))? {
            page.inodes.insert(name.to_vec(), Inode::of_dentry(tree, directory.number(), name, dentry)?);
        }
    }
    Ok(page)
}

/// The entries of a `.snap`: the snapshots in which its directory had the path that it has now.
fn snapshots(tree: &Tree<'_>, snap: &Inode, path: &str) -> Result<NamePage> {
    let mut inodes = BTreeMap::new();
    for entry in directory::snapshots_of(tree, snap.parent)? {
        if objects::had_path(tree, entry.inode, path.strip_suffix(".snap").unwrap_or(path))? {
            inodes.insert(entry.name.to_vec(), Inode::load(tree, entry.inode)?);
        }
    }
    Ok(NamePage { inodes, has_more: false })
}
