//! The kernel's requests, on the thread that reads them: each is copied and sent to the reactor with its reply.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use client::file::dirty::Position;
use client::trees::Result;
use fuser::{
    BsdFileFlags, FileHandle, Filesystem, Generation, INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, Owner,
    RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, RequestId, TimeOrNow, WriteFlags,
};
use proto::tree::change::{Create, Dentry, Link, Remove, Rename, SetAttributes, SetXattr};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskXattr, Entry, Question};
use proto::tree::rows::{Attributes, Lock};
use tokio::sync::mpsc::UnboundedSender;
use tree::mode;

use super::convert::{self, Root, checked};
use super::process::Process;
use super::service::Service;

/// Inode numbers are never reused.
pub(super) const GENERATION: Generation = Generation(0);
const WRITE_LEN_MAX: u32 = 1 << 20;
/// Reads ahead and page write-backs that the kernel has under way.
const BACKGROUND_MAX: u16 = 64;
const BLOCK_SIZE: u32 = 4096;
/// The smallest entry in a reply to readdir, and to readdirplus.
const DIRENT_LEN_MIN: usize = 32;
const DIRENT_PLUS_LEN_MIN: usize = 160;

/// A request on its way to the reactor. The queue is bounded by the processes that wait in the kernel.
pub(super) type Job = Box<dyn FnOnce(Rc<Service>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

pub(super) struct Requests {
    pub root: Root,
    /// Listings carry attributes. That pays only if the kernel may keep them.
    pub lists_attributes: bool,
    pub jobs: UnboundedSender<Job>,
}

/// Runs `$work` on the reactor, then `$answer` with its value, or replies with its error. `fuser`'s replies share no trait for it.
macro_rules! serve {
    ($requests:ident, $reply:ident, |$service:ident| $work:expr) => {
        serve!($requests, $reply, |$service| $work, |()| $reply.ok())
    };
    ($requests:ident, $reply:ident, |$service:ident| $work:expr, |$value:pat_param| $answer:expr) => {
        $requests.send(Box::new(move |$service| {
            Box::pin(async move {
                let result: Result<_> = async { $work }.await;
                match result {
                    Ok($value) => $answer,
                    Err(errno) => $reply.error(convert::errno(errno)),
                }
            })
        }))
    };
}

impl Requests {
    fn send(&self, job: Job) {
        // If the reactor has stopped, the dropped reply answers EIO.
        let _ = self.jobs.send(job);
    }

    fn make(&self, owner: Owner, create: Create, reply: ReplyEntry) {
        let (root, at) = (self.root, create.at.clone());
        serve!(self, reply, |service| service.mount.create(&convert::caller(owner), create).await, |made| {
            entry(reply, &service, root, &at, &made)
        });
    }

    fn remove(&self, remove: Remove, reply: ReplyEmpty) {
        serve!(self, reply, |service| service.mount.remove(&checked(), remove).await);
    }

    fn change_xattr(&self, set: SetXattr, reply: ReplyEmpty) {
        if !tree::xattrs::is_supported(&set.name) {
            return reply.error(convert::errno(Errno::Unsupported));
        }
        serve!(self, reply, |service| service.mount.set_xattr(set).await);
    }

    fn read_xattr(&self, question: Question, size: u32, reply: ReplyXattr) {
        serve!(self, reply, |service| service.mount.tree().ask_cached(question).await, |view| match size as usize {
            0 => reply.size(view.value.len() as u32),
            size if size < view.value.len() => reply.error(convert::errno(Errno::Range)),
            _ => reply.data(&view.value),
        });
    }

    fn lock(&self, waiter: Option<RequestId>, fh: FileHandle, lock: Lock, reply: ReplyEmpty) {
        serve!(self, reply, |service| match waiter {
            Some(request) => service.wait_for_lock(request.0, fh, lock).await,
            None => service.handle(fh)?.try_lock(lock).await,
        });
    }
}

fn entry(reply: ReplyEntry, service: &Service, root: Root, at: &Dentry, attributes: &Attributes) {
    let (lifetime, name_lifetime) = (service.lifetime(attributes), service.kernel.name_lifetime(at, attributes));
    reply.entry_with_ttls(&lifetime, &name_lifetime, &root.attributes(attributes), GENERATION);
}

/// Adds an entry to a listing with attributes, and returns whether that is full.
fn add_entry(reply: &mut ReplyDirectoryPlus, service: &Service, root: Root, parent: u64, entry: Entry) -> bool {
    let (at, mut lifetimes) = (Dentry { parent, name: entry.name }, (Duration::ZERO, Duration::ZERO));
    let attributes = match entry.attributes.filter(|_| entry.cookie >= tree::keys::FIRST_COOKIE) {
        Some(known) => {
            lifetimes = (service.lifetime(&known), service.kernel.name_lifetime(&at, &known));
            known
        }
        // The kernel lists an entry with an impossible size, and keeps nothing of it.
        None => Attributes { inode: entry.inode, mode: entry.kind, size: u64::MAX, ..Attributes::default() },
    };
    let (attributes, name) = (root.attributes(&attributes), OsStr::from_bytes(&at.name));
    reply.add_with_ttls(attributes.ino, entry.cookie, name, &lifetimes.0, &lifetimes.1, &attributes, GENERATION)
}

fn range_lock(owner: LockOwner, first: u64, last: u64, kind: i32, pid: u32) -> Lock {
    Lock { owner: owner.0, kind: convert::lock_kind(kind).into(), first, last, pid, ..Lock::default() }
}

fn bytes(text: &OsStr) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

impl Filesystem for Requests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        let needed = InitFlags::FUSE_AUTO_INVAL_DATA | InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS;
        let mut welcome =
            InitFlags::FUSE_PARALLEL_DIROPS | InitFlags::FUSE_ASYNC_DIO | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
        welcome.set(InitFlags::FUSE_DO_READDIRPLUS, self.lists_attributes);
        let lacks = |what: String| std::io::Error::other(format!("the kernel's FUSE lacks {what}"));
        config
            .add_capabilities(needed | welcome & config.capabilities())
            .map_err(|flags| lacks(format!("{flags:?}")))?;
        config.set_max_write(WRITE_LEN_MAX).map_err(|_| lacks("large writes".into()))?;
        config.set_max_background(BACKGROUND_MAX).map_err(|_| lacks("background requests".into()))?;
        Ok(())
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> std::result::Result<(), fuser::Errno> {
        self.send(Box::new(move |service| Box::pin(async move { service.interrupt(request.0) })));
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (root, at) = (self.root, self.root.dentry(parent, name));
        serve!(self, reply, |service| service.mount.lookup(&checked(), at.clone()).await, |found| {
            entry(reply, &service, root, &at, &found)
        });
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let root = self.root;
        serve!(self, reply, |service| service.attributes(root.inode(ino)).await, |found| reply
            .attr(&service.lifetime(&found), &root.attributes(&found)));
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _: Option<SystemTime>,
        fh: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let (root, accessed, modified) = (self.root, atime.map(convert::new_time), mtime.map(convert::new_time));
        let set = SetAttributes { inode: root.inode(ino), mode, uid, gid, size, accessed, modified, if_changed: None };
        let process = Process::of(request);
        serve!(self, reply, |service| service.set_attributes(process, fh, set).await, |new| reply
            .attr(&service.lifetime(&new), &root.attributes(&new)));
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        let question = Question::Stat(AskInode { inode: self.root.inode(ino) });
        serve!(self, reply, |service| service.mount.tree().ask_cached(question).await, |view| reply.data(&view.target));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.make(owner, Create { at: self.root.dentry(parent, name), mode, device, ..Create::default() }, reply);
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, _: u32, owner: Owner, reply: ReplyEntry) {
        let at = self.root.dentry(parent, name);
        self.make(owner, Create { at, mode: mode | mode::DIRECTORY, ..Create::default() }, reply);
    }

    fn symlink(&self, _: &Request, parent: INodeNo, name: &OsStr, target: &Path, owner: Owner, reply: ReplyEntry) {
        let (at, target) = (self.root.dentry(parent, name), bytes(target.as_os_str()));
        self.make(owner, Create { at, mode: mode::SYMLINK, target, ..Create::default() }, reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(Remove { at: self.root.dentry(parent, name), is_directory: false }, reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(Remove { at: self.root.dentry(parent, name), is_directory: true }, reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let (from, to) = (self.root.dentry(parent, name), self.root.dentry(new_parent, new_name));
        let rename = convert::rename_mode(flags.bits()).map(|mode| Rename { from, to, mode: mode.into() });
        serve!(self, reply, |service| service.rename(rename?).await);
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let root = self.root;
        let link = Link { inode: root.inode(ino), at: root.dentry(parent, name) };
        serve!(self, reply, |service| service.mount.link(&checked(), link.clone()).await, |file| {
            entry(reply, &service, root, &link.at, &file)
        });
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let inode = self.root.inode(ino);
        serve!(self, reply, |service| service.open(inode, flags.0).await, |file| reply.opened(file.handle, file.flags));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let root = self.root;
        let create = Create { at: root.dentry(parent, name), mode: mode | mode::FILE, ..Create::default() };
        serve!(self, reply, |service| service.create(convert::caller(owner), create.clone(), flags).await, |file| {
            let lifetime = service.lifetime(&file.attributes);
            let name_lifetime = service.kernel.name_lifetime(&create.at, &file.attributes);
            let attributes = root.attributes(&file.attributes);
            reply.created_with_ttls(&lifetime, &name_lifetime, &attributes, GENERATION, file.handle, file.flags)
        });
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        fh: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        serve!(self, reply, |service| service.read(fh, offset, len as usize).await, |data| reply.data(&data));
    }

    fn write(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (process, len, data) = (Process::of(request), data.len() as u32, Bytes::copy_from_slice(data));
        if origin.contains(WriteFlags::FUSE_WRITE_CACHE) {
            // Pages of a mapping are written back through any handle, whose flags then mean nothing. As on ext4, set-id bits stay.
            serve!(self, reply, |service| service.handle(fh)?.write(Position::At(offset), data).await, |()| reply
                .written(len));
        } else {
            serve!(self, reply, |service| service.write(process, fh, offset, flags.0, data).await, |()| reply
                .written(len));
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, fh: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        serve!(self, reply, |service| service.close(fh, owner.0).await);
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        fh: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        serve!(self, reply, |service| service.release(fh).await);
    }

    fn fsync(&self, _: &Request, _: INodeNo, fh: FileHandle, _: bool, reply: ReplyEmpty) {
        serve!(self, reply, |service| service.handle(fh)?.flush().await);
    }

    fn opendir(&self, request: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.open(request, ino, flags, false, reply);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectory) {
        let (root, max) = (self.root, (reply.remaining_capacity() / DIRENT_LEN_MIN) as u32);
        let ask = AskEntries { inode: root.inode(ino), after, max, with_attributes: false };
        serve!(self, reply, |service| service.mount.list(&checked(), ask).await, |page| {
            for entry in page.entries {
                if reply.add(
                    root.ino(entry.inode),
                    entry.cookie,
                    convert::kind(entry.kind),
                    OsStr::from_bytes(&entry.name),
                ) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn readdirplus(&self, _: &Request, ino: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectoryPlus) {
        let (root, max) = (self.root, (reply.remaining_capacity() / DIRENT_PLUS_LEN_MIN) as u32);
        let ask = AskEntries { inode: root.inode(ino), after, max, with_attributes: true };
        serve!(self, reply, |service| service.mount.list(&checked(), ask).await, |page| {
            for entry in page.entries {
                if add_entry(&mut reply, &service, root, ask.inode, entry) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn releasedir(&self, _: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        serve!(self, reply, |service| service.release(fh).await);
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.syncfs(request, ino, reply);
    }

    fn syncfs(&self, _: &Request, _: INodeNo, reply: ReplyEmpty) {
        serve!(self, reply, |service| service.mount.sync().await);
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let root = self.root;
        serve!(self, reply, |service| service.mount.space(root.0).await, |space| {
            let [all, free] =
                [space.used_bytes + space.free_bytes, space.free_bytes].map(|len| len / u64::from(BLOCK_SIZE));
            let inodes = space.used_inodes + space.free_inodes;
            reply.statfs(all, free, free, inodes, space.free_inodes, BLOCK_SIZE, 255, BLOCK_SIZE);
        });
    }

    fn setxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, value: &[u8], flags: i32, _: u32, reply: ReplyEmpty) {
        let must_exist = (flags != 0).then_some(flags & libc::XATTR_REPLACE != 0);
        let value = Some(Bytes::copy_from_slice(value));
        self.change_xattr(SetXattr { inode: self.root.inode(ino), name: bytes(name), value, must_exist }, reply);
    }

    fn removexattr(&self, _: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.change_xattr(SetXattr { inode: self.root.inode(ino), name: bytes(name), ..SetXattr::default() }, reply);
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        if !tree::xattrs::is_supported(name.as_bytes()) {
            return reply.error(convert::errno(Errno::Unsupported));
        }
        self.read_xattr(Question::Xattr(AskXattr { inode: self.root.inode(ino), name: bytes(name) }), size, reply);
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        self.read_xattr(Question::XattrNames(AskInode { inode: self.root.inode(ino) }), size, reply);
    }

    fn getlk(
        &self,
        _: &Request,
        _: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        pid: u32,
        reply: ReplyLock,
    ) {
        let lock = range_lock(owner, first, last, kind, pid);
        serve!(self, reply, |service| service.handle(fh)?.test_lock(lock).await, |held| {
            let held = held.unwrap_or_default();
            reply.locked(held.first, held.last, convert::lock_type(held.kind()), held.pid);
        });
    }

    fn setlk(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        self.lock(waits.then(|| request.request_id()), fh, range_lock(owner, first, last, kind, pid), reply);
    }

    fn flock(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        owner: LockOwner,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let lock = Lock { is_flock: true, ..range_lock(owner, 0, u64::MAX, kind, pid) };
        self.lock(waits.then(|| request.request_id()), fh, lock, reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        offset: u64,
        len: u64,
        flags: i32,
        reply: ReplyEmpty,
    ) {
        let process = Process::of(request);
        serve!(self, reply, |service| service.allocate(process, fh, convert::allocate(offset, len, flags)?).await);
    }

    fn lseek(&self, _: &Request, _: INodeNo, fh: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        serve!(
            self,
            reply,
            |service| match whence {
                libc::SEEK_DATA => service.pages.seek_data(&*service.handle(fh)?, offset as u64).await,
                libc::SEEK_HOLE => service.pages.seek_hole(&*service.handle(fh)?, offset as u64).await,
                _ => Err(Errno::Invalid),
            },
            |offset| reply.offset(offset as i64)
        );
    }

    // For the next four, ENOSYS makes the kernel fall back for good. `fuser`'s defaults would also log a warning.
    fn statx(
        &self,
        _: &Request,
        _: INodeNo,
        _: Option<FileHandle>,
        _: u32,
        _: fuser::StatxMask,
        reply: fuser::ReplyStatx,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn poll(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: fuser::PollNotifier,
        _: fuser::PollEvents,
        _: fuser::PollFlags,
        reply: fuser::ReplyPoll,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn tmpfile(&self, _: &Request, _: INodeNo, _: u32, _: u32, _: i32, _: bool, _: Owner, reply: ReplyCreate) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn copy_file_range(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: u64,
        _: fuser::CopyFileRangeFlags,
        reply: ReplyWrite,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: fuser::IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: fuser::ReplyIoctl,
    ) {
        reply.error(fuser::Errno::ENOTTY);
    }
}
