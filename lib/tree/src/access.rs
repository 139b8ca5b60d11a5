//! POSIX permissions, for callers whose kernel cannot be trusted with them (NFS).

use proto::tree::change::Caller;
use proto::tree::rows::Attributes;

use crate::mode;

pub const READ: u32 = 4;
pub const WRITE: u32 = 2;
pub const EXECUTE: u32 = 1;

/// Whether the mode bits grant all of `wanted`.
pub fn permits(caller: &Caller, attributes: &Attributes, wanted: u32) -> bool {
    if is_privileged(caller) {
        return wanted & EXECUTE == 0 || mode::is_directory(attributes.mode) || attributes.mode & 0o111 != 0;
    }
    let shift = match () {
        () if caller.uid == attributes.uid => 6,
        () if is_in_group(caller, attributes.gid) => 3,
        () => 0,
    };
    (attributes.mode >> shift) & wanted == wanted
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

pub(crate) fn is_in_group(caller: &Caller, gid: u32) -> bool {
    is_privileged(caller) || caller.gid == gid || caller.groups.contains(&gid)
}

/// Whether a directory's sticky bit lets the caller remove or rename a file in it.
pub(crate) fn passes_sticky(caller: &Caller, directory: &Attributes, file: &Attributes) -> bool {
    directory.mode & mode::STICKY == 0 || owns(caller, directory) || owns(caller, file)
}
