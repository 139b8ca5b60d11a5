//! Decodes the kernel's requests into the tree's terms. Numbers and layouts are those of `linux/fuse.h`, from version 7.12 on.

use bytes::{Buf, Bytes};
use client::trees::Result;
use fuser::{FileHandle, INodeNo};
use proto::tree::change::{
    Allocate, Caller, CopyRange, Create, Dentry, Link, NewTime, Remove, Rename, SetAttributes, SetXattr,
};
use proto::tree::errno::Errno;
use proto::tree::query::AskXattr;
use proto::tree::rows::{Lock, Time};
use tree::mode;

use super::convert::{self, Root};
use super::device::RequestId;
use super::process::Process;

/// The most bytes that one copy request handles, because the byte count in its reply has only 32 bits.
const COPY_LEN_MAX: u64 = 1 << 30;
/// Stands in a header for a user or group that the kernel does not name.
const NO_ID: u32 = u32::MAX;

/// Defines the module `opcode`, with a constant for each number and a function that names it for the log.
macro_rules! opcodes {
    ($($name:ident = $code:literal,)*) => {
        mod opcode {
            $(pub const $name: u32 = $code;)*

            pub fn name(code: u32) -> &'static str {
                match code {
                    $($name => stringify!($name),)*
                    _ => "unsupported",
                }
            }
        }
    };
}

opcodes! {
    LOOKUP = 1,
    FORGET = 2,
    GETATTR = 3,
    SETATTR = 4,
    READLINK = 5,
    SYMLINK = 6,
    MKNOD = 8,
    MKDIR = 9,
    UNLINK = 10,
    RMDIR = 11,
    RENAME = 12,
    LINK = 13,
    OPEN = 14,
    READ = 15,
    WRITE = 16,
    STATFS = 17,
    RELEASE = 18,
    FSYNC = 20,
    SETXATTR = 21,
    GETXATTR = 22,
    LISTXATTR = 23,
    REMOVEXATTR = 24,
    FLUSH = 25,
    OPENDIR = 27,
    READDIR = 28,
    RELEASEDIR = 29,
    FSYNCDIR = 30,
    GETLK = 31,
    SETLK = 32,
    SETLKW = 33,
    CREATE = 35,
    INTERRUPT = 36,
    IOCTL = 39,
    BATCH_FORGET = 42,
    FALLOCATE = 43,
    READDIRPLUS = 44,
    RENAME2 = 45,
    LSEEK = 46,
    COPY_FILE_RANGE = 47,
    SYNCFS = 50,
    TMPFILE = 51,
}

/// Requests on open files that the kernel may send by itself, or for a process that has been handed the descriptor.
const SENT_WITHOUT_USER: [u32; 8] = [
    opcode::READ,
    opcode::WRITE,
    opcode::FSYNC,
    opcode::RELEASE,
    opcode::READDIR,
    opcode::READDIRPLUS,
    opcode::FSYNCDIR,
    opcode::RELEASEDIR,
];

mod flag {
    pub const SET_MODE: u32 = 1 << 0;
    pub const SET_UID: u32 = 1 << 1;
    pub const SET_GID: u32 = 1 << 2;
    pub const SET_SIZE: u32 = 1 << 3;
    pub const SET_ATIME: u32 = 1 << 4;
    pub const SET_MTIME: u32 = 1 << 5;
    pub const SET_BY_HANDLE: u32 = 1 << 6;
    pub const SET_ATIME_NOW: u32 = 1 << 7;
    pub const SET_MTIME_NOW: u32 = 1 << 8;
    pub const READ_LOCK_OWNER: u32 = 1 << 1;
    pub const WRITE_CACHE: u32 = 1 << 0;
    pub const WRITE_KILL_SET_ID: u32 = 1 << 2;
    pub const LOCK_FLOCK: u32 = 1 << 0;
}

pub(super) enum Message {
    Request(Request),
    /// A request that fails with this errno.
    Refused(RequestId, i32),
    /// The kernel gives back so many references to each inode, and expects no reply.
    Forget(Vec<(u64, u64)>),
    /// A signal has reached the process of this request. The kernel expects no reply.
    Interrupt(RequestId),
}

pub(super) struct Request {
    pub id: RequestId,
    pub process: Process,
    pub operation: Operation,
}

/// `owner` is who a new inode belongs to, `flags` are those of `open`, and `room` is the size of the caller's buffer.
pub(super) enum Operation {
    Lookup(Dentry),
    GetAttributes { inode: u64 },
    SetAttributes { handle: Option<FileHandle>, set: SetAttributes },
    ReadLink { inode: u64 },
    Make { owner: Caller, create: Create },
    Remove(Remove),
    Rename { rename: Rename, whiteout_owner: Option<Caller> },
    Link(Link),
    Open { inode: u64, flags: i32 },
    Create { owner: Caller, create: Create, flags: i32 },
    CreateUnnamed { owner: Caller, create: Create, flags: i32 },
    ReadPages { handle: FileHandle, offset: u64, len: usize },
    ReadDirectly { handle: FileHandle, offset: u64, len: usize },
    WritePages { handle: FileHandle, offset: u64, data: Bytes },
    Write { handle: FileHandle, offset: u64, data: Bytes, flags: i32, clears_set_id: bool },
    Close { handle: FileHandle, lock_owner: u64 },
    Release(FileHandle),
    Sync(FileHandle),
    SyncDirectory(FileHandle),
    SyncAll,
    List { inode: u64, after: u64, room: usize, with_attributes: bool },
    Space { inode: u64 },
    SetXattr(SetXattr),
    GetXattr { ask: AskXattr, room: usize },
    ListXattrs { inode: u64, room: usize },
    TestLock(FileHandle, Lock),
    TryLock(FileHandle, Lock),
    WaitForLock(FileHandle, Lock),
    Allocate(FileHandle, Allocate),
    Seek { handle: FileHandle, offset: u64, whence: i32 },
    Copy { source: FileHandle, target: FileHandle, range: CopyRange },
}

#[derive(Clone, Copy)]
pub(super) struct Decoder {
    pub root: Root,
    /// Without `allow_other`, the user who has mounted. The kernel admits that user's processes even while they act for another.
    pub sole_user: Option<u32>,
    /// The ids in a header are then those of a new inode's owner, and say nothing about the process.
    pub allows_idmap: bool,
}

impl Decoder {
    /// Fails only for a message that is cut short and cannot be answered.
    pub fn decode(self, bytes: Bytes) -> Result<Message> {
        let mut fields = Fields { bytes, root: self.root };
        let code = fields.skip(4)?.u32()?;
        let id = RequestId(fields.u64()?);
        let inode = fields.inode()?;
        let owner = Caller { uid: fields.u32()?, gid: fields.u32()?, ..convert::checked() };
        let known = |id: u32| (!self.allows_idmap && id != NO_ID).then_some(id);
        let pid = fields.u32()?;
        let process = Process::new(pid, known(owner.uid), known(owner.gid));
        fields.skip(4)?;
        tracing::debug!(request = id.0, opcode = opcode::name(code), inode, pid, "the kernel asks");
        Ok(match code {
            opcode::FORGET => Message::Forget(vec![(inode, fields.u64()?)]),
            opcode::BATCH_FORGET => Message::Forget(fields.forgotten_inodes()?),
            opcode::INTERRUPT => Message::Interrupt(RequestId(fields.u64()?)),
            _ if self.sole_user.is_some_and(|user| user != owner.uid) && !SENT_WITHOUT_USER.contains(&code) => {
                Message::Refused(id, libc::EACCES)
            }
            opcode::IOCTL => Message::Refused(id, libc::ENOTTY),
            _ => match fields.operation(code, inode, owner) {
                Ok(Some(operation)) => Message::Request(Request { id, process, operation }),
                // After ENOSYS the kernel does without such requests.
                Ok(None) => Message::Refused(id, libc::ENOSYS),
                Err(errno) => Message::Refused(id, errno.into()),
            },
        })
    }
}

/// The rest of a request. Each method takes its fields from the front, and fails with EIO if they are not there.
struct Fields {
    bytes: Bytes,
    root: Root,
}

impl Fields {
    fn operation(&mut self, code: u32, inode: u64, owner: Caller) -> Result<Option<Operation>> {
        Ok(Some(match code {
            opcode::LOOKUP => Operation::Lookup(self.dentry(inode)?),
            opcode::GETATTR => Operation::GetAttributes { inode },
            opcode::SETATTR => self.set_attributes(inode)?,
            opcode::READLINK => Operation::ReadLink { inode },
            opcode::SYMLINK => Operation::Make { owner, create: self.new_symlink(inode)? },
            opcode::MKNOD => Operation::Make { owner, create: self.new_node(inode)? },
            opcode::MKDIR => Operation::Make { owner, create: self.new_directory(inode)? },
            opcode::UNLINK => Operation::Remove(Remove { at: self.dentry(inode)?, is_directory: false }),
            opcode::RMDIR => Operation::Remove(Remove { at: self.dentry(inode)?, is_directory: true }),
            opcode::RENAME | opcode::RENAME2 => self.rename(inode, owner, code == opcode::RENAME2)?,
            opcode::LINK => Operation::Link(Link { inode: self.inode()?, at: self.dentry(inode)? }),
            opcode::OPEN | opcode::OPENDIR => Operation::Open { inode, flags: self.i32()? },
            opcode::CREATE => Operation::Create { owner, flags: self.i32()?, create: self.new_file(inode)? },
            opcode::TMPFILE => Operation::CreateUnnamed {
                owner,
                flags: self.i32()?,
                create: Create { at: Dentry { parent: inode, name: Bytes::new() }, ..self.new_file(inode)? },
            },
            opcode::READ => self.read()?,
            opcode::WRITE => self.write()?,
            opcode::FLUSH => Operation::Close { handle: self.handle()?, lock_owner: self.skip(8)?.u64()? },
            opcode::RELEASE | opcode::RELEASEDIR => Operation::Release(self.handle()?),
            opcode::FSYNC => Operation::Sync(self.handle()?),
            opcode::FSYNCDIR => Operation::SyncDirectory(self.handle()?),
            opcode::SYNCFS => Operation::SyncAll,
            opcode::READDIR | opcode::READDIRPLUS => Operation::List {
                inode,
                after: self.skip(8)?.u64()?,
                room: self.size()?,
                with_attributes: code == opcode::READDIRPLUS,
            },
            opcode::STATFS => Operation::Space { inode },
            opcode::SETXATTR => Operation::SetXattr(self.set_xattr(inode)?),
            opcode::REMOVEXATTR => Operation::SetXattr(SetXattr { inode, name: self.name()?, ..SetXattr::default() }),
            opcode::GETXATTR => {
                Operation::GetXattr { room: self.size()?, ask: AskXattr { inode, name: self.skip(4)?.name()? } }
            }
            opcode::LISTXATTR => Operation::ListXattrs { inode, room: self.size()? },
            opcode::GETLK => Operation::TestLock(self.handle()?, self.lock()?),
            opcode::SETLK => Operation::TryLock(self.handle()?, self.lock()?),
            opcode::SETLKW => Operation::WaitForLock(self.handle()?, self.lock()?),
            opcode::FALLOCATE => {
                Operation::Allocate(self.handle()?, convert::allocate(self.offset()?, self.offset()?, self.i32()?)?)
            }
            opcode::LSEEK => Operation::Seek { handle: self.handle()?, offset: self.u64()?, whence: self.i32()? },
            opcode::COPY_FILE_RANGE => self.copy()?,
            _ => return Ok(None),
        }))
    }

    fn forgotten_inodes(&mut self) -> Result<Vec<(u64, u64)>> {
        let count = self.u32()?;
        self.skip(4)?;
        (0..count).map(|_| Ok((self.inode()?, self.u64()?))).collect()
    }

    fn set_attributes(&mut self, inode: u64) -> Result<Operation> {
        let flags = self.u32()?;
        let has = |flag: u32| flags & flag != 0;
        let handle = has(flag::SET_BY_HANDLE).then_some(self.skip(4)?.handle()?);
        let size = has(flag::SET_SIZE).then_some(self.u64()?);
        // The skipped fields are a lock owner, the two parts of a ctime, and padding.
        let accessed_seconds = self.skip(8)?.u64()?.cast_signed();
        let modified_seconds = self.u64()?.cast_signed();
        let accessed = Time { seconds: accessed_seconds, nanos: self.skip(8)?.u32()? };
        let modified = Time { seconds: modified_seconds, nanos: self.u32()? };
        let new_time = |time: Time, now_flag: u32| NewTime { time: (!has(now_flag)).then_some(time) };
        let set = SetAttributes {
            inode,
            mode: has(flag::SET_MODE).then_some(self.skip(4)?.u32()?),
            uid: has(flag::SET_UID).then_some(self.skip(4)?.u32()?),
            gid: has(flag::SET_GID).then_some(self.u32()?),
            size,
            accessed: has(flag::SET_ATIME).then(|| new_time(accessed, flag::SET_ATIME_NOW)),
            modified: has(flag::SET_MTIME).then(|| new_time(modified, flag::SET_MTIME_NOW)),
            if_changed: None,
        };
        Ok(Operation::SetAttributes { handle, set })
    }

    fn new_symlink(&mut self, parent: u64) -> Result<Create> {
        Ok(Create { at: self.dentry(parent)?, target: self.name()?, mode: mode::SYMLINK, ..Create::default() })
    }

    fn new_node(&mut self, parent: u64) -> Result<Create> {
        let mode = self.u32()?;
        let device = self.u32()?;
        let umask = self.u32()?;
        Ok(Create { device, ..convert::create(self.skip(4)?.dentry(parent)?, mode, umask) })
    }

    fn new_directory(&mut self, parent: u64) -> Result<Create> {
        let mode = self.u32()? | mode::DIRECTORY;
        let umask = self.u32()?;
        Ok(convert::create(self.dentry(parent)?, mode, umask))
    }

    fn new_file(&mut self, parent: u64) -> Result<Create> {
        let mode = self.u32()? | mode::FILE;
        let umask = self.u32()?;
        Ok(convert::create(self.skip(4)?.dentry(parent)?, mode, umask))
    }

    fn rename(&mut self, parent: u64, owner: Caller, has_flags: bool) -> Result<Operation> {
        let new_parent = self.inode()?;
        let mut flags = 0;
        if has_flags {
            flags = self.u32()?;
            self.skip(4)?;
        }
        let mode = convert::rename_mode(flags & !libc::RENAME_WHITEOUT)?.into();
        let rename = Rename { from: self.dentry(parent)?, to: self.dentry(new_parent)?, mode };
        Ok(Operation::Rename { rename, whiteout_owner: (flags & libc::RENAME_WHITEOUT != 0).then_some(owner) })
    }

    fn read(&mut self) -> Result<Operation> {
        let handle = self.handle()?;
        let offset = self.offset()?;
        let len = self.size()?;
        // Only a read that bypasses the page cache has a lock owner.
        if self.u32()? & flag::READ_LOCK_OWNER == 0 {
            return Ok(Operation::ReadPages { handle, offset, len });
        }
        Ok(Operation::ReadDirectly { handle, offset, len })
    }

    fn write(&mut self) -> Result<Operation> {
        let handle = self.handle()?;
        let offset = self.offset()?;
        let len = self.size()?;
        let origin = self.u32()?;
        let flags = self.skip(8)?.i32()?;
        let data = self.skip(4)?.data(len)?;
        if origin & flag::WRITE_CACHE != 0 {
            return Ok(Operation::WritePages { handle, offset, data });
        }
        Ok(Operation::Write { handle, offset, data, flags, clears_set_id: origin & flag::WRITE_KILL_SET_ID != 0 })
    }

    fn set_xattr(&mut self, inode: u64) -> Result<SetXattr> {
        let len = self.size()?;
        let must_exist = match self.i32()? {
            0 => None,
            libc::XATTR_CREATE => Some(false),
            libc::XATTR_REPLACE => Some(true),
            _ => return Err(Errno::Invalid),
        };
        Ok(SetXattr { inode, name: self.name()?, value: Some(self.data(len)?), must_exist })
    }

    fn lock(&mut self) -> Result<Lock> {
        let lock = Lock {
            owner: self.u64()?,
            first: self.u64()?,
            last: self.u64()?,
            kind: convert::lock_kind(self.i32()?).into(),
            pid: self.u32()?,
            is_flock: self.u32()? & flag::LOCK_FLOCK != 0,
            ..Lock::default()
        };
        Ok(if lock.is_flock { Lock { first: 0, last: u64::MAX, ..lock } } else { lock })
    }

    fn copy(&mut self) -> Result<Operation> {
        let source = self.handle()?;
        let from_offset = self.offset()?;
        let target = self.skip(8)?.handle()?;
        let to_offset = self.offset()?;
        let range = CopyRange { from_offset, to_offset, len: self.u64()?.min(COPY_LEN_MAX), ..CopyRange::default() };
        Ok(Operation::Copy { source, target, range })
    }

    fn dentry(&mut self, parent: u64) -> Result<Dentry> {
        Ok(Dentry { parent, name: self.name()? })
    }

    /// The name is copied, because caches keep it for much longer than the request lives.
    fn name(&mut self) -> Result<Bytes> {
        let len = self.bytes.iter().position(|byte| *byte == 0).ok_or(Errno::Io)?;
        let name = Bytes::copy_from_slice(&self.bytes[..len]);
        self.bytes.advance(len + 1);
        Ok(name)
    }

    fn data(&mut self, len: usize) -> Result<Bytes> {
        (len <= self.bytes.len()).then(|| self.bytes.split_to(len)).ok_or(Errno::Io)
    }

    fn skip(&mut self, len: usize) -> Result<&mut Fields> {
        if len > self.bytes.len() {
            return Err(Errno::Io);
        }
        self.bytes.advance(len);
        Ok(self)
    }

    fn inode(&mut self) -> Result<u64> {
        self.u64().map(|ino| self.root.inode(INodeNo(ino)))
    }

    fn handle(&mut self) -> Result<FileHandle> {
        self.u64().map(FileHandle)
    }

    fn offset(&mut self) -> Result<u64> {
        Some(self.u64()?).filter(|offset| offset.cast_signed() >= 0).ok_or(Errno::Invalid)
    }

    fn size(&mut self) -> Result<usize> {
        self.u32().map(|size| size as usize)
    }

    fn i32(&mut self) -> Result<i32> {
        self.u32().map(u32::cast_signed)
    }

    fn u32(&mut self) -> Result<u32> {
        self.bytes.try_get_u32_ne().map_err(|_| Errno::Io)
    }

    fn u64(&mut self) -> Result<u64> {
        self.bytes.try_get_u64_ne().map_err(|_| Errno::Io)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER_LEN: usize = 40;

    #[test]
    fn request_with_a_header_is_answered_whatever_follows_it() {
        let decoder = Decoder { root: Root(1), sole_user: None, allows_idmap: false };
        for code in 0..64_u32 {
            let expects_reply = ![opcode::FORGET, opcode::BATCH_FORGET, opcode::INTERRUPT].contains(&code);
            for filler in [0, 1, 0xff] {
                let whole = [&[0; 4][..], &code.to_ne_bytes(), &7_u64.to_ne_bytes(), &[filler; 150]].concat();
                for len in 0..whole.len() {
                    let answered = match decoder.decode(Bytes::copy_from_slice(&whole[..len])) {
                        Ok(Message::Request(Request { id, .. }) | Message::Refused(id, _)) => Some(id),
                        _ => None,
                    };
                    assert_eq!(answered, (expects_reply && len >= HEADER_LEN).then_some(RequestId(7)), "{code}, {len}");
                }
            }
        }
    }
}
