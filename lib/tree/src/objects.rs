//! A tree as S3 sees it: regular files are objects, `dir/` is a directory, and user metadata are `user.` attributes.
//!
//! Symbolic links are neither shown nor followed, and file permissions do not apply.

use bytes::Bytes;
use proto::level;
use proto::meta::NewBody;
use proto::rows::{MetaRow, ObjectRow, Pair, RenameToken};
use proto::tree::change::{Caller, Dentry, Rename, Run, Write};
use proto::tree::errno::Errno;
use proto::tree::rows::{DentryRow, PartsRow, Piece};
use proto::version::SHARED_BLOBS_MAX;

use crate::inode::{self, Inode, ROOT};
use crate::rows::{Result, require};
use crate::store::Tree;
use crate::valid_names;
use crate::xattrs::USER;
use crate::{content, directory, keys, mode, names, security, time, usage, xattrs};

/// Bytes of attributes that are shown as user metadata: clients refuse long headers.
const METADATA_BYTES_MAX: usize = 8 << 10;
/// The most directories that the deletion of a bucket looks at.
const LEFT_DIRECTORIES_MAX: i64 = 10_000;
/// The MD5 of no bytes.
const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// The inode number of a key, and its row without a body.
pub fn head(tree: &Tree<'_>, key: &str) -> Result<Option<(u64, ObjectRow)>> {
    let Some(inode) = resolve(tree, key)? else { return Ok(None) };
    // A query runs at the level 0. Only apply must give the result that older replicas give.
    let knows_markers = !(level::FIRST..level::FOLDER_MARKERS).contains(&tree.rows.feature_level());
    if knows_markers && inode.node.directory.is_some_and(|directory| directory.is_implicit && directory.entries > 0) {
        return Ok(None);
    }
    let mut row = summary(&inode);
    row.meta.user = user_metadata(tree, &inode)?;
    if inode.node.has_parts {
        row.parts = tree.get::<PartsRow>(inode.at(), &inode.key(keys::PARTS))?.unwrap_or_default().parts;
    }
    Ok(Some((inode.number(), row)))
}

/// For a key that leads through `DIR/.snap/NAME/`: whether the directory had the same path `DIR` in that snapshot. True
/// for any other key.
///
/// A directory takes its snapshots along when it is moved. Policies know only paths, so S3 must not serve under the new
/// path what a Deny protects under the old one.
pub fn is_in_place(tree: &Tree<'_>, key: &str) -> Result<bool> {
    let Some((directory, rest)) = key.split_once("/.snap/") else { return Ok(true) };
    let Some((snapshot, _)) = rest.split_once('/') else { return Ok(true) };
    let top = resolve(tree, &format!("{directory}/.snap/{snapshot}/"))?;
    top.map_or(Ok(true), |top| had_path(tree, top.number(), &format!("{directory}/")))
}

/// Whether a directory in a snapshot has this path there. The path is empty or ends with a slash.
pub(crate) fn had_path(tree: &Tree<'_>, directory: u64, path: &str) -> Result<bool> {
    let root = Inode::load(tree, inode::join(inode::split(directory).0, ROOT))?;
    Ok(resolve_below(tree, root, path)?.is_some_and(|found| found.number() == directory))
}

/// Whether a key can be a path in a tree.
pub fn check_key(key: &str) -> Result<()> {
    components(key).try_for_each(|name| {
        valid_names::check_name(name)?;
        require(name != valid_names::DIRECTORY, Errno::ReadOnly)?;
        require(!valid_names::is_reserved(name), Errno::Invalid)
    })
}

/// Gives a finished file of these pieces its name, making missing directories. A file that had the name stays intact for the
/// mounts that have it open, and passes on its owner and permissions.
pub fn put(tree: &mut Tree<'_>, key: &str, object: &ObjectRow, pieces: &[Piece]) -> Result<()> {
    check_key(key)?;
    let (path, name) = key.rsplit_once('/').unwrap_or(("", key));
    let mut parent = make_directories(tree, path)?;
    if name.is_empty() {
        require(object.size == 0, Errno::IsDirectory)?;
        describe(tree, &mut parent, &object.meta)?;
        parent.make_explicit();
        parent.mark_changed(tree);
        parent.save(tree)?;
        return usage::enforce_quotas(tree);
    }
    let at = Dentry::new(parent.number(), name);
    let mut file = match directory::child(tree, &parent, &at.name)? {
        Some(old) => take_place_of(tree, &at, old)?,
        None => new_below(tree, &parent, mode::FILE | 0o644)?,
    };
    file.node.attributes.size = content::end_of(0, object.size)?;
    pieces.iter().try_for_each(|piece| content::insert(tree, &mut file, piece))?;
    file.node.hole_bytes = object.size.saturating_sub(file.node.attributes.stored_bytes);
    describe(tree, &mut file, &object.meta)?;
    if !object.parts.is_empty() {
        file.node.has_parts = true;
        tree.put(&file.key(keys::PARTS), &PartsRow { parts: object.parts.clone() })?;
    }
    names::add_name(tree, &at, &mut file)?;
    usage::enforce_quotas(tree)
}

/// Like [`put`] with the pieces of the file `from`, whose blobs they share. Fails with EAGAIN unless that has this ETag and at most
/// [`SHARED_BLOBS_MAX`] pieces. Returns the copy's row without a body.
pub fn copy(tree: &mut Tree<'_>, from: &str, etag: &str, to: &str, mut meta: MetaRow) -> Result<ObjectRow> {
    let (inode, source) = head(tree, from)?.filter(|(_, row)| row.meta.etag == etag).ok_or(Errno::WouldBlock)?;
    let found = content::pieces_of(tree, inode, 0..source.size, SHARED_BLOBS_MAX + 1)?;
    require(found.len() <= SHARED_BLOBS_MAX, Errno::WouldBlock)?;
    let pieces = Vec::from_iter(found.into_iter().map(|piece| piece.row));
    pieces.iter().filter(|piece| piece.blob != 0).try_for_each(|piece| tree.rows.share_blob(piece.blob))?;
    // An ETag that is made of the source's number stands for no other file.
    meta.etag = Inode::load(tree, inode)?.node.object.map(|object| object.etag).unwrap_or_default();
    put(tree, to, &ObjectRow { meta, ..source }, &pieces)?;
    Ok(head(tree, to)?.ok_or(Errno::Io)?.1)
}

/// Gives the file of a key the tags and the access control list of `meta`.
pub fn relabel(tree: &mut Tree<'_>, key: &str, meta: MetaRow) -> Result<()> {
    check_key(key)?;
    let mut inode = resolve(tree, key)?.ok_or(Errno::Io)?;
    let object = inode.node.object.get_or_insert_default();
    (object.tags, object.acl) = (meta.tags, meta.acl);
    inode.save(tree)
}

/// Deletes a key, and the directories that were only there for it. A directory that is not empty goes with its last key.
pub fn delete(tree: &mut Tree<'_>, key: &str) -> Result<()> {
    let Some(mut inode) = resolve(tree, key)?.filter(|inode| inode.number() != ROOT) else { return Ok(()) };
    check_key(key)?;
    if let Some(directory) = inode.node.directory.as_mut().filter(|directory| directory.entries > 0) {
        directory.is_implicit = true;
        if tree.rows.feature_level() >= level::FOLDER_MARKERS {
            inode.node.object = None;
        }
        return inode.save(tree);
    }
    let at = dentry_of(tree, key)?;
    names::unlink(tree, &at, inode)?;
    remove_emptied(tree, at.parent)
}

/// Gives a file another key, making missing directories. It stays the same inode, so mounts that have it open notice nothing.
pub fn rename(tree: &mut Tree<'_>, from: &str, to: &str, token: Option<Box<RenameToken>>) -> Result<()> {
    let mut file = changeable_file(tree, from)?;
    check_key(to)?;
    let (path, name) = to.rsplit_once('/').unwrap_or(("", to));
    require(!name.is_empty(), Errno::IsDirectory)?;
    if token.is_some() || file.node.object.is_some() {
        file.node.object.get_or_insert_default().rename = token;
        file.save(tree)?;
    }
    let parent = make_directories(tree, path)?;
    match directory::child(tree, &parent, name.as_bytes())? {
        // POSIX would leave both names of a file with hard links.
        Some(old) if old.number() == file.number() => return delete(tree, from),
        Some(old) => require_replaceable(&old)?,
        None => {}
    }
    let change = Rename { from: dentry_of(tree, from)?, to: Dentry::new(parent.number(), name), ..Rename::default() };
    names::rename(tree, &Caller::default(), &change)?;
    remove_emptied(tree, change.from.parent)?;
    usage::enforce_quotas(tree)
}

/// Adds stored bytes at the end of a file, and returns its row without a body.
pub fn append(tree: &mut Tree<'_>, key: &str, body: &NewBody) -> Result<ObjectRow> {
    let inode = changeable_file(tree, key)?.number();
    // As after any write by a stranger, the file loses its set-id bits.
    let stranger = Caller { uid: u32::MAX, gid: u32::MAX, ..Caller::default() };
    let file = content::write(tree, &stranger, &Write { inode, runs: vec![Run { offset: None, body: body.clone() }] })?;
    usage::enforce_quotas(tree)?;
    let mut row = summary(&file);
    row.meta.user = user_metadata(tree, &file)?;
    Ok(row)
}

fn changeable_file(tree: &Tree<'_>, key: &str) -> Result<Inode> {
    check_key(key)?;
    let file = resolve(tree, key)?.ok_or(Errno::Io)?;
    require(!file.is_directory(), Errno::IsDirectory).map(|()| file)
}

/// The parent is looked up by the key's path, because the inode of a file with several hard links may name another parent.
fn dentry_of(tree: &Tree<'_>, key: &str) -> Result<Dentry> {
    let (path, name) = key.split_at(key.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1));
    Ok(Dentry::new(resolve(tree, path)?.ok_or(Errno::Io)?.number(), name.trim_end_matches('/')))
}

/// Removes a directory that has lost a key, and those above it, for as long as they were only there for that key.
fn remove_emptied(tree: &mut Tree<'_>, mut number: u64) -> Result<()> {
    loop {
        let mut inode = Inode::load(tree, number)?;
        let Some(emptied) = inode.node.directory.as_mut().filter(|directory| directory.entries == 0) else {
            return Ok(());
        };
        if !emptied.is_implicit {
            emptied.is_emptied_by_s3 = tree.rows.feature_level() >= level::FOLDER_MARKERS;
            return if emptied.is_emptied_by_s3 { inode.save_counters(tree) } else { Ok(()) };
        }
        number = inode.parent;
        names::unlink(tree, &Dentry { parent: number, name: inode.name.clone() }, inode)?;
    }
}

/// Whether the tree holds nothing, or only the directories that a recursive delete by S3 leaves: those that mounts have made.
/// No listing has shown them to that client, so they do not keep it from deleting the bucket.
pub fn is_emptied(tree: &Tree<'_>) -> Result<bool> {
    let usage = Inode::load_for_totals(tree, ROOT)?.node.directory.unwrap_or_default().usage;
    if usage.files + usage.directories <= 0 {
        return Ok(true);
    }
    if usage.files > 0 || usage.directories > LEFT_DIRECTORIES_MAX {
        return Ok(false);
    }
    let mut pending = vec![ROOT];
    while let Some(parent) = pending.pop() {
        for dentry in tree.first::<DentryRow>(&keys::of(keys::DENTRY, &[parent]), LEFT_DIRECTORIES_MAX as usize)? {
            let child = Inode::load(tree, dentry.row.inode)?;
            let is_left_over = child.node.directory.is_some_and(|own| own.entries > 0 || own.is_emptied_by_s3);
            if !is_left_over || is_folder_marker(&child) {
                return Ok(false);
            }
            pending.extend(child.has_entries().then_some(child.number()));
        }
    }
    Ok(true)
}

/// The regular file of a key, or the directory if the key is empty or ends with a slash.
pub(crate) fn resolve(tree: &Tree<'_>, key: &str) -> Result<Option<Inode>> {
    resolve_below(tree, Inode::load(tree, ROOT)?, key)
}

fn resolve_below(tree: &Tree<'_>, mut inode: Inode, key: &str) -> Result<Option<Inode>> {
    for name in components(key) {
        let child = if inode.is_directory() { directory::child(tree, &inode, name)? } else { None };
        let Some(child) = child.filter(|child| !child.node.attributes.is_lost_and_found) else { return Ok(None) };
        inode = child;
    }
    let kind = if key.is_empty() || key.ends_with('/') { mode::DIRECTORY } else { mode::FILE };
    Ok((inode.mode() & mode::KIND == kind).then_some(inode))
}

/// Whether a directory was written as the object `dir/`, and that object has not been deleted.
pub(crate) fn is_folder_marker(inode: &Inode) -> bool {
    let was_put = inode.node.object.as_ref().is_some_and(|object| !object.etag.is_empty());
    was_put && inode.node.directory.is_some_and(|directory| !directory.is_implicit)
}

/// What a listing shows of an inode. The hyphen in the ETag of a file that a mount wrote tells clients that it is no MD5.
pub(crate) fn summary(inode: &Inode) -> ObjectRow {
    let attributes = &inode.node.attributes;
    let mut meta = inode.node.object.clone().unwrap_or_default();
    if meta.etag.is_empty() {
        let number = inode::split(attributes.inode).1;
        meta.etag = if inode.is_directory() { EMPTY_ETAG.into() } else { format!("{number}-{}", attributes.version) };
    }
    let size = if inode.is_directory() { 0 } else { attributes.size };
    ObjectRow { size, modified_ms: time::to_ms(attributes.modified), meta, ..ObjectRow::default() }
}

fn components(key: &str) -> impl Iterator<Item = &[u8]> {
    key.split_terminator('/').map(str::as_bytes)
}

fn owner_of(inode: &Inode) -> Caller {
    Caller { uid: inode.node.attributes.uid, gid: inode.node.attributes.gid, ..Caller::default() }
}

fn require_replaceable(old: &Inode) -> Result<()> {
    require(mode::is_file(old.mode()), if old.is_directory() { Errno::IsDirectory } else { Errno::Exists })
}

/// Unlinks a file, and makes one with its owner and permissions.
fn take_place_of(tree: &mut Tree<'_>, at: &Dentry, old: Inode) -> Result<Inode> {
    require_replaceable(&old)?;
    let mut file = names::allocate(tree, &owner_of(&old), mode::FILE | old.mode() & 0o777)?;
    let acl = security::get(old.node.security.as_deref(), old.mode(), security::ACCESS_ACL);
    security::set(&mut file.node, security::ACCESS_ACL, acl.as_deref())?;
    names::unlink(tree, at, old)?;
    Ok(file)
}

/// Makes an inode that belongs to the owner of its directory. S3 has no umask, so a directory that a group shares (by a default
/// ACL or the set-group-id bit) decides what the group and others may do.
fn new_below(tree: &mut Tree<'_>, parent: &Inode, plain_mode: u32) -> Result<Inode> {
    let mut new = names::allocate(tree, &owner_of(parent), plain_mode)?;
    let most = if new.is_directory() { 0o777 } else { 0o666 };
    let has_acl = security::inherit(&parent.node, &mut new.node, most)?;
    if !has_acl && parent.mode() & mode::SET_GID != 0 && tree.rows.feature_level() >= level::LINUX_FILES {
        new.node.attributes.mode = plain_mode & !0o077 | security::mode_for_group(&parent.node) & most & 0o075;
    }
    Ok(new)
}

/// `mkdir -p`.
pub(crate) fn make_directories(tree: &mut Tree<'_>, path: &str) -> Result<Inode> {
    let mut parent = Inode::load(tree, ROOT)?;
    let mut missing = components(path).peekable();
    while let Some(name) = missing.peek()
        && let Some(child) = directory::child(tree, &parent, name)?
    {
        require(child.is_directory(), Errno::NotDirectory)?;
        require(!child.node.attributes.is_lost_and_found, Errno::ReadOnly)?;
        parent = child;
        missing.next();
    }
    // The new directories are linked from the deepest up, so that the usage totals are updated up to the root only
    // once.
    let mut links = Vec::new();
    for name in missing {
        let mut new = new_below(tree, &parent, mode::DIRECTORY | 0o755 | parent.mode() & mode::SET_GID)?;
        new.node.directory.get_or_insert_default().is_implicit = true;
        new.save(tree)?;
        links.push((Dentry::new(parent.number(), name), new.number()));
        parent = new;
    }
    for (at, number) in links.iter().rev() {
        names::add_name(tree, at, &mut Inode::load(tree, *number)?)?;
    }
    Inode::load(tree, parent.number())
}

/// Replaces headers and user metadata. The caller saves the inode.
fn describe(tree: &mut Tree<'_>, inode: &mut Inode, meta: &MetaRow) -> Result<()> {
    for name in xattrs::names(tree, inode)?.iter().filter(|name| name.starts_with(USER)) {
        xattrs::remove(tree, inode, name)?;
    }
    for pair in &meta.user {
        xattrs::put(tree, inode, &[USER, pair.name.as_bytes()].concat(), Bytes::from(pair.value.clone()))?;
    }
    inode.node.object = Some(MetaRow { user: Vec::new(), ..meta.clone() });
    Ok(())
}

/// The `user.` attributes that an HTTP header can carry.
fn user_metadata(tree: &Tree<'_>, inode: &Inode) -> Result<Vec<Pair>> {
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    let mut pairs = Vec::new();
    let mut room = METADATA_BYTES_MAX;
    for full_name in xattrs::names(tree, inode)? {
        if let Some(name) = full_name.strip_prefix(USER)
            && name.iter().all(is_token)
            && let Some(value) = xattrs::get(tree, inode, &full_name)?
            && let Some(left) = room.checked_sub(name.len() + value.len())
            && let Ok(value) = str::from_utf8(&value)
            && !value.contains(|letter: char| letter.is_ascii_control() && letter != '\t')
        {
            room = left;
            pairs.push(Pair { name: String::from_utf8_lossy(name).to_ascii_lowercase(), value: value.to_owned() });
        }
    }
    Ok(pairs)
}
