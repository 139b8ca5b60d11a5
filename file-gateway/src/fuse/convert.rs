//! Between the kernel's types and flags and the tree's.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::trees::Result;
use fuser::{FileAttr, FileType, INodeNo, Owner, TimeOrNow};
use proto::tree::change::{Allocate, Caller, Create, Dentry, NewTime, RenameMode};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, LockKind, Time};
use tree::mode;
use tree::time::NANOS;

/// The size of reads and writes that `stat` recommends.
const IO_SIZE: u32 = 128 << 10;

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

    pub fn dentry(self, parent: INodeNo, name: &OsStr) -> Dentry {
        Dentry::new(self.inode(parent), name.as_bytes())
    }

    pub fn attributes(self, of: &Attributes) -> FileAttr {
        attributes(self.ino(of.inode), of)
    }
}

pub(super) fn errno(errno: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(errno.into())
}

pub(super) fn caller(owner: Owner) -> Caller {
    Caller { uid: owner.uid, gid: owner.gid, ..checked() }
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

pub(super) fn attributes(ino: INodeNo, attributes: &Attributes) -> FileAttr {
    FileAttr {
        ino,
        size: attributes.size,
        blocks: attributes.stored_bytes.div_ceil(512),
        atime: system_time(attributes.accessed),
        mtime: system_time(attributes.modified),
        ctime: system_time(attributes.changed),
        crtime: UNIX_EPOCH,
        kind: kind(attributes.mode),
        perm: (attributes.mode & mode::PERMISSIONS) as u16,
        nlink: attributes.links,
        uid: attributes.uid,
        gid: attributes.gid,
        rdev: attributes.device,
        blksize: IO_SIZE,
        flags: 0,
    }
}

pub(super) fn kind(mode: u32) -> FileType {
    match mode & mode::KIND {
        mode::DIRECTORY => FileType::Directory,
        mode::SYMLINK => FileType::Symlink,
        mode::FIFO => FileType::NamedPipe,
        mode::SOCKET => FileType::Socket,
        mode::CHARACTER_DEVICE => FileType::CharDevice,
        mode::BLOCK_DEVICE => FileType::BlockDevice,
        _ => FileType::RegularFile,
    }
}

pub(super) fn new_time(time: TimeOrNow) -> NewTime {
    let TimeOrNow::SpecificTime(time) = time else { return NewTime { time: None } };
    let nanos = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    NewTime {
        time: Some(Time {
            seconds: nanos.div_euclid(NANOS.into()) as i64,
            nanos: nanos.rem_euclid(NANOS.into()) as u32,
        }),
    }
}

fn system_time(time: Time) -> SystemTime {
    let seconds = Duration::from_secs(time.seconds.unsigned_abs());
    let whole = if time.seconds < 0 { UNIX_EPOCH.checked_sub(seconds) } else { UNIX_EPOCH.checked_add(seconds) };
    whole.and_then(|whole| whole.checked_add(Duration::from_nanos(time.nanos.into()))).unwrap_or(UNIX_EPOCH)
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
