//! A file system that answers from memory, by which `bixi bench file` measures the cost of FUSE itself.
//!
//! It keeps names and sizes, drops what is written and reads zeros. The kernel caches no names or attributes.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, Mode,
    MountOption, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyEmpty, ReplyEntry, ReplyWrite,
    Request, SecurityContext, WriteFlags,
};

use super::convert::IO_SIZE;

const GENERATION: Generation = Generation(0);
/// Every call reaches the file system, so that requests are measured and not the kernel's cache.
const TTL: Duration = Duration::ZERO;

/// Mounts on `place`, serves on another thread while `work` runs, and unmounts.
pub fn serve_while(place: &Path, work: impl FnOnce()) -> io::Result<()> {
    let mut files = Files::default();
    let mut config = Config::default();
    files.add(INodeNo(0), OsStr::new(""), FileType::Directory);
    config.mount_options = vec![MountOption::DefaultPermissions, MountOption::NoAtime];
    let session = fuser::spawn_mount(InMemory(Mutex::new(files)), place, &config)?;
    work();
    session.umount_and_join()
}

#[derive(Default)]
struct Files {
    /// The inodes, indexed by inode number starting at 1. None is ever removed.
    inodes: Vec<FileAttr>,
    names: BTreeMap<(u64, OsString), INodeNo>,
    zeros: Vec<u8>,
}

impl Files {
    fn add(&mut self, parent: INodeNo, name: &OsStr, kind: FileType) -> FileAttr {
        let ino = INodeNo(self.inodes.len() as u64 + 1);
        self.inodes.push(FileAttr {
            ino,
            size: 0,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm: 0o777,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: IO_SIZE,
            flags: 0,
        });
        self.names.insert((parent.0, name.to_owned()), ino);
        *self.inode(ino)
    }

    fn inode(&mut self, ino: INodeNo) -> &mut FileAttr {
        &mut self.inodes[ino.0 as usize - 1]
    }
}

struct InMemory(Mutex<Files>);

impl InMemory {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Filesystem for InMemory {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut files = self.files();
        match files.names.get(&(parent.0, name.to_owned())) {
            Some(&ino) => reply.entry(&TTL, files.inode(ino), GENERATION),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, self.files().inode(ino));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.entry(&TTL, &self.files().add(parent, name, FileType::Directory), GENERATION);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let file = self.files().add(parent, name, FileType::RegularFile);
        reply.created(&TTL, &file, GENERATION, FileHandle(0), FopenFlags::empty());
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.files().names.remove(&(parent.0, name.to_owned()));
        reply.ok();
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let mut files = self.files();
        let Some(ino) = files.names.remove(&(parent.0, name.to_owned())) else { return reply.error(Errno::ENOENT) };
        files.names.insert((new_parent.0, new_name.to_owned()), ino);
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut files = self.files();
        let len = files.inode(ino).size.saturating_sub(offset).min(len.into());
        files.zeros.resize(len as usize, 0);
        reply.data(&files.zeros);
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut files = self.files();
        let file = files.inode(ino);
        file.size = file.size.max(offset + data.len() as u64);
        reply.written(data.len() as u32);
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn getxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, reply: fuser::ReplyXattr) {
        reply.error(Errno::ENODATA);
    }
}
