//! Between the kernel's types and flags and the tree's.

use client::trees::Result;
use fuser::INodeNo;
use proto::tree::change::{Allocate, Caller, Create, Dentry, RenameMode};
use proto::tree::errno::Errno;
use proto::tree::rows::LockKind;

/// The size of reads and writes that `stat` recommends.
pub(super) const IO_SIZE: u32 = 128 << 10;

/// The mounted directory, which the kernel knows as inode 1.
#[derive(Clone, Copy)]
pub(super) struct Root(pub u64);

impl Root {
    pub fn inode(self, ino: INodeNo) -> u64 {
        if ino == INodeNo::ROOT { self.0 } else { ino.0 }
    }

    pub fn ino(self, inode: u64) -> INodeNo {
        if inode == self.0 { INodeNo::ROOT } else { INodeNo(inode) }
    }
}

/// A caller whose permissions the kernel has already checked. It has no user or group, so it suits only operations that
/// create no inode.
pub(super) fn checked() -> Caller {
    Caller { is_checked: true, ..Caller::default() }
}

pub(super) fn create(at: Dentry, mode: u32, umask: u32) -> Create {
    let masked_bits = mode & umask & 0o777;
    Create { at, mode: mode & !masked_bits, masked_bits, ..Create::default() }
}

pub(super) fn lock_kind(kind: i32) -> LockKind {
    match kind {
        libc::F_RDLCK => LockKind::Shared,
        libc::F_WRLCK => LockKind::Exclusive,
        _ => LockKind::Unlocked,
    }
}

pub(super) fn lock_type(kind: LockKind) -> i32 {
    match kind {
        LockKind::Shared => libc::F_RDLCK,
        LockKind::Exclusive => libc::F_WRLCK,
        LockKind::Unlocked => libc::F_UNLCK,
    }
}

pub(super) fn rename_mode(flags: u32) -> Result<RenameMode> {
    match flags {
        0 => Ok(RenameMode::Replace),
        libc::RENAME_NOREPLACE => Ok(RenameMode::NoReplace),
        libc::RENAME_EXCHANGE => Ok(RenameMode::Exchange),
        _ => Err(Errno::Invalid),
    }
}

pub(super) fn allocate(offset: u64, len: u64, flags: i32) -> Result<Allocate> {
    let punches = match flags & !libc::FALLOC_FL_KEEP_SIZE {
        0 => false,
        libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE => true,
        _ => return Err(Errno::Unsupported),
    };
    Ok(Allocate { offset, len, punches, keeps_size: flags & libc::FALLOC_FL_KEEP_SIZE != 0, ..Allocate::default() })
}
