//! POSIX permissions, for callers whose kernel cannot be trusted with them (NFS).

use proto::tree::change::Caller;
use proto::tree::rows::{Attributes, Node};

use crate::acl::Acl;
use crate::{mode, security};

pub const READ: u32 = 4;
pub const WRITE: u32 = 2;
pub const EXECUTE: u32 = 1;

/// Whether the mode bits and the access ACL, which may be empty, grant all of `wanted`.
pub fn permits(caller: &Caller, attributes: &Attributes, acl: &[u8], wanted: u32) -> bool {
    if is_privileged(caller) {
        return wanted & EXECUTE == 0 || mode::is_directory(attributes.mode) || attributes.mode & 0o111 != 0;
    }
    // As on Linux, an ACL whose mask is empty is not looked at.
    if caller.uid != attributes.uid && attributes.mode & 0o070 != 0 && !acl.is_empty() {
        return Acl::parse(acl).is_ok_and(|acl| acl.permits(caller, attributes, wanted));
    }
    let shift = match () {
        () if caller.uid == attributes.uid => 6,
        () if is_in_group(caller, attributes.gid) => 3,
        () => 0,
    };
    (attributes.mode >> shift) & wanted == wanted
}

pub(crate) fn node_permits(caller: &Caller, node: &Node, wanted: u32) -> bool {
    permits(caller, &node.attributes, security::access_acl(node), wanted)
}

/// Whether the caller has the rights of the owner.
pub fn owns(caller: &Caller, attributes: &Attributes) -> bool {
    is_privileged(caller) || caller.uid == attributes.uid
}

/// The mode of a file after the caller has changed its content, as on ext4: root keeps the set-id bits, and a member of the
/// file's group keeps a set-gid bit that grants nothing.
pub fn mode_after_write(caller: &Caller, attributes: &Attributes) -> u32 {
    if caller.uid == 0 {
        attributes.mode
    } else if is_in_group(caller, attributes.gid) {
        mode::without_privileges(attributes.mode)
    } else {
        attributes.mode & !(mode::SET_UID | mode::SET_GID)
    }
}

/// Whether permissions do not apply: the caller is root, or its kernel has checked them.
pub fn is_privileged(caller: &Caller) -> bool {
    caller.is_checked || caller.uid == 0
}

/// Whether the caller has the rights of a member of the group.
pub fn is_in_group(caller: &Caller, gid: u32) -> bool {
    is_privileged(caller) || caller.gid == gid || caller.groups.contains(&gid)
}

/// Whether a directory's sticky bit lets the caller remove or rename a file in it.
pub(crate) fn passes_sticky(caller: &Caller, directory: &Attributes, file: &Attributes) -> bool {
    directory.mode & mode::STICKY == 0 || owns(caller, directory) || owns(caller, file)
}
