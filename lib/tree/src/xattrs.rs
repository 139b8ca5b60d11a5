//! Extended attributes.

use bytes::Bytes;
use proto::counter::StoredCounter;
use proto::level;
use proto::tree::change::SetXattr;
use proto::tree::errno::Errno;
use proto::tree::rows::XattrRow;

use crate::inode::Inode;
use crate::rows::{Result, require};
use crate::store::Tree;
use crate::{keys, security};

/// The namespace that S3 shows as user metadata.
pub(crate) const USER: &[u8] = b"user.";
const NAME_LEN_MAX: usize = 255;
/// Linux's limit for a value and for the list of names.
const LEN_MAX: usize = 64 << 10;
/// Attributes that one scan holds in memory.
const PAGE: usize = 64;

/// What the attributes of one file may take if they are set through an export, and what each counts besides its value.
const EXPORTED_BYTES_MAX: usize = 128 << 10;
const ROW_BYTES: usize = 256;

/// Whether a file can have an attribute of this name.
pub fn is_supported(name: &[u8]) -> bool {
    let has_namespace = ["user.", "trusted.", "security."].iter().any(|prefix| name.starts_with(prefix.as_bytes()));
    has_namespace || security::NAMES.contains(&name)
}

pub(crate) fn get(tree: &Tree<'_>, inode: &Inode, name: &[u8]) -> Result<Option<Bytes>> {
    if security::NAMES.contains(&name) {
        return Ok(security::get(inode.node.security.as_deref(), inode.mode(), name));
    }
    if inode.node.xattr_name_bytes == 0 {
        return Ok(None);
    }
    Ok(tree.get::<XattrRow>(inode.at(), &key_of(inode, name))?.map(|row| row.value))
}

/// The names of the inode's extended attributes that have rows of their own. That excludes those in [`security`], which
/// are stored in the inode.
pub(crate) fn names(tree: &Tree<'_>, inode: &Inode) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    let mut listed_bytes = 0;
    let mut from = Vec::new();
    while listed_bytes < inode.node.xattr_name_bytes as usize {
        let page = tree.scan::<()>(inode.at(), &inode.key(keys::XATTR), &from, PAGE)?;
        from = keys::after(&page.last().ok_or(Errno::Io)?.key);
        for name in page.iter().map(|found| keys::name(&found.key, 1)) {
            listed_bytes += name.len() + 1;
            names.push(name.to_vec());
        }
    }
    Ok(names)
}

pub(crate) fn set(tree: &mut Tree<'_>, set: &SetXattr) -> Result<Inode> {
    let mut inode = Inode::load_live(tree, set.inode)?;
    require(is_supported(&set.name), Errno::Unsupported)?;
    let grants_rights = security::NAMES.contains(&&set.name[..]);
    require(!grants_rights || tree.rows.feature_level() >= level::LINUX_FILES, Errno::Unsupported)?;
    // Removing an ACL succeeds also if there is none.
    let is_acl = grants_rights && set.name != security::CAPABILITY;
    if let Some(must_exist) = if set.value.is_none() { (!is_acl).then_some(true) } else { set.must_exist } {
        let exists = get(tree, &inode, &set.name)?.is_some();
        require(exists == must_exist, if exists { Errno::Exists } else { Errno::NoAttribute })?;
    }
    match &set.value {
        value if grants_rights => security::set(&mut inode.node, &set.name, value.as_deref())?,
        Some(value) => put(tree, &mut inode, &set.name, value.clone())?,
        None => remove(tree, &mut inode, &set.name)?,
    }
    inode.mark_changed(tree);
    inode.make_explicit();
    inode.save(tree)?;
    Ok(inode)
}

/// Attributes are metadata, which no quota counts, so a tenant gets only so much of it for each file.
pub(crate) fn require_room_in_export(tree: &Tree<'_>, set: &SetXattr) -> Result<()> {
    let Some(value) = &set.value else { return Ok(()) };
    let inode = Inode::load_live(tree, set.inode)?;
    let mut bytes = ROW_BYTES + value.len();
    for name in names(tree, &inode)?.into_iter().filter(|name| *name != set.name) {
        bytes += ROW_BYTES + get(tree, &inode, &name)?.map_or(0, |value| value.len());
        require(bytes <= EXPORTED_BYTES_MAX, Errno::NoSpace)?;
    }
    Ok(())
}

/// The caller saves the inode.
pub(crate) fn put(tree: &mut Tree<'_>, inode: &mut Inode, name: &[u8], value: Bytes) -> Result<()> {
    require(name.len() <= NAME_LEN_MAX, Errno::Range)?;
    require(!name.contains(&0), Errno::Invalid)?;
    require(value.len() <= LEN_MAX, Errno::ValueTooLarge)?;
    if get(tree, inode, name)?.is_none() {
        inode.node.xattr_name_bytes =
            tree.rows.raised(StoredCounter::XattrBytes, inode.node.xattr_name_bytes.into(), name.len() as u64 + 1)
                as u32;
        require(inode.node.xattr_name_bytes as usize <= LEN_MAX, Errno::NoSpace)?;
    }
    tree.put(&key_of(inode, name), &XattrRow { value })
}

/// Removes an attribute that exists. The caller saves the inode.
pub(crate) fn remove(tree: &mut Tree<'_>, inode: &mut Inode, name: &[u8]) -> Result<()> {
    let listed_bytes = inode.node.xattr_name_bytes.into();
    inode.node.xattr_name_bytes =
        tree.rows.lowered(StoredCounter::XattrBytes, listed_bytes, name.len() as u64 + 1) as u32;
    tree.delete(&key_of(inode, name))
}

fn key_of(inode: &Inode, name: &[u8]) -> Vec<u8> {
    [&inode.key(keys::XATTR), name].concat()
}
