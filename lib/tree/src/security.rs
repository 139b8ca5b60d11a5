//! The extended attributes that grant rights: ACLs and file capabilities.
//!
//! They lie in the inode's row, since creates, writes and permission checks need them, and mounts cache them with the attributes.

use bytes::Bytes;
use proto::tree::errno::Errno;
use proto::tree::rows::{Node, Security};

use crate::acl::Acl;
use crate::mode;
use crate::rows::{Result, require};

pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
pub const CAPABILITY: &[u8] = b"security.capability";
pub const NAMES: [&[u8]; 3] = [ACCESS_ACL, DEFAULT_ACL, CAPABILITY];

/// Linux's longest encoding has 24 bytes.
const CAPABILITY_LEN_MAX: usize = 64;
const RIGHTS: u32 = 0o777;

/// The value of one of [`NAMES`] for an inode with this mode.
pub fn get(security: Option<&Security>, mode: u32, name: &[u8]) -> Option<Bytes> {
    let value = match name {
        ACCESS_ACL => Acl::parse(&security?.access_acl).ok()?.with_mode(mode).encode(),
        DEFAULT_ACL => security?.default_acl.clone(),
        CAPABILITY => security?.capability.clone(),
        _ => return None,
    };
    (!value.is_empty()).then(|| value.into())
}

/// The names that are present, each ended by NUL.
pub fn list(security: Option<&Security>) -> impl Iterator<Item = u8> {
    let present = NAMES.into_iter().filter(move |name| get(security, 0, name).is_some());
    present.flat_map(|name| name.iter().copied().chain([0]))
}

/// Sets or removes one of [`NAMES`]. An access ACL also sets the mode.
pub(crate) fn set(node: &mut Node, name: &[u8], value: Option<&[u8]>) -> Result<()> {
    require(name == CAPABILITY || node.attributes.mode & mode::KIND != mode::SYMLINK, Errno::Unsupported)?;
    match (name, value) {
        (ACCESS_ACL, Some(value)) => set_access_acl(node, &Acl::parse(value)?),
        (ACCESS_ACL, None) => edit(node, |security| security.access_acl.clear()),
        (DEFAULT_ACL, Some(value)) => {
            require(mode::is_directory(node.attributes.mode), Errno::Access)?;
            let acl = Acl::parse(value)?;
            edit(node, |security| security.default_acl = acl.encode());
        }
        (DEFAULT_ACL, None) => edit(node, |security| security.default_acl.clear()),
        (_, Some(value)) => {
            require((1..=CAPABILITY_LEN_MAX).contains(&value.len()), Errno::Invalid)?;
            edit(node, |security| security.capability = value.to_vec());
        }
        (_, None) => drop_capability(node),
    }
    Ok(())
}

/// The stored access ACL; empty if there is none.
pub(crate) fn access_acl(node: &Node) -> &[u8] {
    node.security.as_ref().map_or(&[], |security| &security.access_acl)
}

/// An inode's mode with the rights of its own group. With an access ACL the stored mode has the mask in their place.
pub(crate) fn mode_for_group(node: &Node) -> u32 {
    let mode = node.attributes.mode;
    Acl::parse(access_acl(node)).map_or(mode, |acl| acl.without_mask(mode))
}

/// Gives a new inode its directory's default ACL, limited to the `requested` mode. Returns whether there is one.
pub(crate) fn inherit(directory: &Node, node: &mut Node, requested: u32) -> Result<bool> {
    let Some(default) = get(directory.security.as_deref(), 0, DEFAULT_ACL) else { return Ok(false) };
    let acl = Acl::parse(&default)?;
    set_access_acl(node, &acl.with_mode(acl.mode() & requested));
    if mode::is_directory(node.attributes.mode) {
        edit(node, |security| security.default_acl = default.to_vec());
    }
    Ok(true)
}

/// A mode without the rights that the directory's default ACL withholds.
pub(crate) fn within_default(directory: &Node, mode: u32) -> u32 {
    let default = directory.security.as_ref().and_then(|security| Acl::parse(&security.default_acl).ok());
    default.map_or(mode, |acl| mode & (!RIGHTS | acl.mode()))
}

/// A change of content or owner removes the capability, as on Linux. Unlike set-id bits, it goes for root too.
pub(crate) fn drop_capability(node: &mut Node) {
    if node.security.is_some() {
        edit(node, |security| security.capability.clear());
    }
}

fn set_access_acl(node: &mut Node, acl: &Acl) {
    node.attributes.mode = node.attributes.mode & !RIGHTS | acl.mode();
    edit(node, |security| security.access_acl = if acl.is_extended() { acl.encode() } else { Vec::new() });
}

fn edit(node: &mut Node, change: impl FnOnce(&mut Security)) {
    let mut security = node.security.take().unwrap_or_default();
    change(&mut security);
    node.attributes.has_acl = !security.access_acl.is_empty();
    node.security = Some(security).filter(|security| **security != Security::default());
}
