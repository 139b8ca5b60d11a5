//! The bits of `st_mode`.

/// Mask of the file type.
pub const KIND: u32 = 0o170_000;
pub const FIFO: u32 = 0o010_000;
pub const CHARACTER_DEVICE: u32 = 0o020_000;
pub const DIRECTORY: u32 = 0o040_000;
pub const BLOCK_DEVICE: u32 = 0o060_000;
pub const FILE: u32 = 0o100_000;
pub const SYMLINK: u32 = 0o120_000;
pub const SOCKET: u32 = 0o140_000;

/// Mask of what `chmod` sets.
pub const PERMISSIONS: u32 = 0o7777;
pub const SET_UID: u32 = 0o4000;
pub const SET_GID: u32 = 0o2000;
pub const STICKY: u32 = 0o1000;

pub fn is_directory(mode: u32) -> bool {
    mode & KIND == DIRECTORY
}

/// Whether it is the mode of a regular file.
pub fn is_file(mode: u32) -> bool {
    mode & KIND == FILE
}

/// The mode after a write or a change of owner. Without group execute, the set-gid bit grants nothing and stays.
pub fn without_privileges(mode: u32) -> u32 {
    mode & !(SET_UID | if mode & 0o010 == 0 { 0 } else { SET_GID })
}
