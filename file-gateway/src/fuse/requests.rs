//! The kernel's requests, on the thread that reads them: each is copied and sent to the reactor with its reply.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::pin::pin;
use std::time::SystemTime;

use bytes::Bytes;
use client::trees::Result;
use fuser::{
    BsdFileFlags, FileHandle, Filesystem, Forget, INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, Owner,
    RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, RequestId, TimeOrNow, WriteFlags,
};
use proto::tree::change::{CopyRange, Create, Link, Remove, Rename, SetAttributes, SetXattr};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskXattr, Question};
use proto::tree::rows::Lock;
use tree::mode;

use super::convert::{self, checked};
use super::dispatch::{Requests, serve};
use super::killed::{Kind, Served};
use super::process::Process;
use super::replies::{add_entry, created, entry, xattr};
use super::{control, flushing};

const WRITE_LEN_MAX: u32 = 1 << 20;
/// The most read-ahead and write-back requests that the kernel may have in flight.
const BACKGROUND_MAX: u16 = 64;
/// The most bytes that one copy request handles, because the byte count in its reply has only 32 bits.
const COPY_LEN_MAX: u64 = 1 << 30;
const BLOCK_SIZE: u32 = 4096;
/// The smallest entry in a reply to readdir, and to readdirplus.
const DIRENT_LEN_MIN: usize = 32;
const DIRENT_PLUS_LEN_MIN: usize = 160;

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
        // The tree applies the umask unless there is a default ACL, and clears set-id bits and capabilities. That spares each
        // write a request for the capabilities.
        welcome |= InitFlags::FUSE_POSIX_ACL | InitFlags::FUSE_DONT_MASK | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        welcome |= InitFlags::FUSE_EXPORT_SUPPORT;
        welcome.set(InitFlags::FUSE_DO_READDIRPLUS, self.lists_attributes);
        let lacks = |what: String| std::io::Error::other(format!("the kernel's FUSE lacks {what}"));
        config
            .add_capabilities(needed | welcome & config.capabilities())
            .map_err(|flags| lacks(format!("{flags:?}")))?;
        // Before Linux 6.12, and without `allow_other`, the mount cannot be idmapped.
        _ = config.add_capabilities(InitFlags::FUSE_ALLOW_IDMAP);
        config.set_max_write(WRITE_LEN_MAX).map_err(|_| lacks("large writes".into()))?;
        config.set_max_background(BACKGROUND_MAX).map_err(|_| lacks("background requests".into()))?;
        Ok(())
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> std::result::Result<(), fuser::Errno> {
        self.send(Box::new(move |service| Box::pin(async move { service.interrupt(request.0) })));
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let root = self.root;
        let at = self.root.dentry(parent, name);
        serve!(Other, self, request, reply, |service| service.lookup(at.clone()).await, |found| {
            entry(reply, &service, root, &at, &found)
        });
    }

    fn forget(&self, _: &Request, ino: INodeNo, count: u64) {
        self.forget_inodes(vec![(ino, count)]);
    }

    fn batch_forget(&self, _: &Request, nodes: &[Forget]) {
        self.forget_inodes(nodes.iter().map(|node| (node.ino(), node.nlookup())).collect());
    }

    fn getattr(&self, request: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let root = self.root;
        let process = Process::of(request);
        serve!(
            Other,
            self,
            request,
            reply,
            |service| service.get_attributes(process, root.inode(ino)).await,
            |found| reply.attr(&service.lifetime(&found), &root.attributes(&found))
        );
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
        let root = self.root;
        let accessed = atime.map(convert::new_time);
        let modified = mtime.map(convert::new_time);
        let set = SetAttributes { inode: root.inode(ino), mode, uid, gid, size, accessed, modified, if_changed: None };
        let process = Process::of(request);
        serve!(Change, self, request, reply, |service| service.set_attributes(process, fh, set).await, |new| reply
            .attr(&service.lifetime(&new), &root.attributes(&new)));
    }

    fn readlink(&self, request: &Request, ino: INodeNo, reply: ReplyData) {
        let question = Question::Stat(AskInode { inode: self.root.inode(ino) });
        serve!(Other, self, request, reply, |service| service.mount.tree().ask_cached(question).await, |view| reply
            .data(&view.target));
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.make(
            request,
            owner,
            Create { device, ..convert::create(self.root.dentry(parent, name), mode, umask) },
            reply,
        );
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let at = self.root.dentry(parent, name);
        self.make(request, owner, convert::create(at, mode | mode::DIRECTORY, umask), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let at = self.root.dentry(parent, name);
        let target = bytes(target.as_os_str());
        self.make(request, owner, Create { at, mode: mode::SYMLINK, target, ..Create::default() }, reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, Remove { at: self.root.dentry(parent, name), is_directory: false }, reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, Remove { at: self.root.dentry(parent, name), is_directory: true }, reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        whiteout_owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let from = self.root.dentry(parent, name);
        let to = self.root.dentry(new_parent, new_name);
        let rename = convert::rename_mode(flags.bits() & !libc::RENAME_WHITEOUT).map(|mode| Rename {
            from,
            to,
            mode: mode.into(),
        });
        serve!(Change, self, request, reply, |service| service
            .rename(rename?, whiteout_owner.map(convert::caller))
            .await);
    }

    fn link(&self, request: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let root = self.root;
        let link = Link { inode: root.inode(ino), at: root.dentry(parent, name) };
        let process = Process::of(request);
        serve!(Change, self, request, reply, |service| service.link(process, link.clone()).await, |file| {
            entry(reply, &service, root, &link.at, &file)
        });
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let inode = self.root.inode(ino);
        let process = Process::of(request);
        serve!(Other, self, request, reply, |service| service.open(process, inode, flags.0).await, |file| {
            let file = service.register(file, flags.0);
            reply.opened(file.handle, file.flags)
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let root = self.root;
        let process = Process::of(request);
        let create = convert::create(self.root.dentry(parent, name), mode | mode::FILE, umask);
        serve!(
            Change,
            self,
            request,
            reply,
            |service| service.create(process, convert::caller(owner), create.clone(), flags).await,
            |file| { created(reply, &service, root, &create.at, file, flags) }
        );
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let root = self.root;
        let create = convert::create(self.root.dentry(parent, OsStr::new("")), mode | mode::FILE, umask);
        serve!(
            Change,
            self,
            request,
            reply,
            |service| service.mount.create_unnamed(&convert::caller(owner), create.clone()).await,
            |file| { created(reply, &service, root, &create.at, file, flags) }
        );
    }

    fn read(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        // Only a read that bypasses the page cache has an owner.
        serve!(
            Other,
            self,
            request,
            reply,
            |service| match owner {
                Some(_) => service.read_directly(fh, offset, len as usize).await,
                None => service.read_pages(fh, offset, len as usize).await,
            },
            |data| reply.data(&data)
        );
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
        let process = Process::of(request);
        let len = data.len() as u32;
        let data = Bytes::copy_from_slice(data);
        let process =
            if origin.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) { process } else { process.keeping_set_id() };
        if origin.contains(WriteFlags::FUSE_WRITE_CACHE) {
            serve!(Change, self, request, reply, |service| service.write_pages(fh, offset, data).await, |()| reply
                .written(len));
        } else {
            serve!(
                Change,
                self,
                request,
                reply,
                |service| service.write(process, fh, offset, flags.0, data).await,
                |()| reply.written(len)
            );
        }
    }

    fn flush(&self, request: &Request, _: INodeNo, fh: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| service.close(fh, owner.0).await);
    }

    fn release(
        &self,
        request: &Request,
        _: INodeNo,
        fh: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        serve!(Other, self, request, reply, |service| service.release(fh).await);
    }

    fn fsync(&self, request: &Request, _: INodeNo, fh: FileHandle, _: bool, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| service.handle(fh)?.flush().await);
    }

    fn opendir(&self, request: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.open(request, ino, flags, false, reply);
    }

    fn readdir(&self, request: &Request, ino: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectory) {
        let root = self.root;
        let max = (reply.remaining_capacity() / DIRENT_LEN_MIN) as u32;
        let ask = AskEntries { inode: root.inode(ino), after, max, with_attributes: false };
        serve!(Other, self, request, reply, |service| service.mount.list(&checked(), ask).await, |page| {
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

    fn readdirplus(&self, request: &Request, ino: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectoryPlus) {
        let root = self.root;
        let max = (reply.remaining_capacity() / DIRENT_PLUS_LEN_MIN) as u32;
        let ask = AskEntries { inode: root.inode(ino), after, max, with_attributes: true };
        serve!(Other, self, request, reply, |service| service.mount.list(&checked(), ask).await, |page| {
            for entry in page.entries {
                if add_entry(&mut reply, &service, root, ask.inode, entry) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn releasedir(&self, request: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| service.release(fh).await);
    }

    fn fsyncdir(&self, request: &Request, _: INodeNo, fh: FileHandle, _: bool, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| service.sync_directory(fh).await);
    }

    fn syncfs(&self, request: &Request, _: INodeNo, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| service.mount.sync().await);
    }

    fn statfs(&self, request: &Request, ino: INodeNo, reply: ReplyStatfs) {
        let process = Process::of(request);
        let root = self.root;
        serve!(Other, self, request, reply, |service| service.space(process, root, root.inode(ino)).await, |space| {
            let [all, free] =
                [space.used_bytes + space.free_bytes, space.free_bytes].map(|len| len / u64::from(BLOCK_SIZE));
            let inodes = space.used_inodes + space.free_inodes;
            reply.statfs(all, free, free, inodes, space.free_inodes, BLOCK_SIZE, 255, BLOCK_SIZE);
        });
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        let must_exist = match flags {
            0 => None,
            libc::XATTR_CREATE | libc::XATTR_REPLACE => Some(flags == libc::XATTR_REPLACE),
            _ => return reply.error(convert::errno(Errno::Invalid)),
        };
        let value = Some(Bytes::copy_from_slice(value));
        self.change_xattr(
            request,
            SetXattr { inode: self.root.inode(ino), name: bytes(name), value, must_exist },
            reply,
        );
    }

    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.change_xattr(
            request,
            SetXattr { inode: self.root.inode(ino), name: bytes(name), ..SetXattr::default() },
            reply,
        );
    }

    fn getxattr(&self, request: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        if name.as_bytes() == control::FIXED_OPTIONS.to_bytes() {
            return xattr(reply, size, self.fixed_options.as_bytes());
        }
        if name.as_bytes() == control::FLUSH.to_bytes() {
            return serve!(Other, self, request, reply, |service| flushing::flush(&service.mount).await, |()| xattr(
                reply,
                size,
                &[]
            ));
        }
        if !tree::xattrs::is_supported(name.as_bytes()) {
            return reply.error(convert::errno(Errno::Unsupported));
        }
        if self.plain.contains(self.root.inode(ino)) {
            return reply.error(convert::errno(Errno::NoAttribute));
        }
        self.read_xattr(
            request,
            Question::Xattr(AskXattr { inode: self.root.inode(ino), name: bytes(name) }),
            size,
            reply,
        );
    }

    fn listxattr(&self, request: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        if self.plain.contains(self.root.inode(ino)) {
            return if size == 0 { reply.size(0) } else { reply.data(&[]) };
        }
        self.read_xattr(request, Question::XattrNames(AskInode { inode: self.root.inode(ino) }), size, reply);
    }

    fn getlk(
        &self,
        request: &Request,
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
        serve!(Other, self, request, reply, |service| service.handle(fh)?.test_lock(lock).await, |held| {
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
        self.lock(request, waits.then(|| request.request_id()), fh, range_lock(owner, first, last, kind, pid), reply);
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
        self.lock(request, waits.then(|| request.request_id()), fh, lock, reply);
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
        serve!(Change, self, request, reply, |service| service
            .allocate(process, fh, convert::allocate(offset, len, flags)?)
            .await);
    }

    fn lseek(&self, request: &Request, _: INodeNo, fh: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        serve!(
            Other,
            self,
            request,
            reply,
            |service| match whence {
                libc::SEEK_DATA => service.pages.seek_data(&*service.handle(fh)?, offset as u64).await,
                libc::SEEK_HOLE => service.pages.seek_hole(&*service.handle(fh)?, offset as u64).await,
                _ => Err(Errno::Invalid),
            },
            |offset| reply.offset(offset as i64)
        );
    }

    fn copy_file_range(
        &self,
        request: &Request,
        _: INodeNo,
        source: FileHandle,
        from_offset: u64,
        _: INodeNo,
        target: FileHandle,
        to_offset: u64,
        len: u64,
        _: fuser::CopyFileRangeFlags,
        reply: ReplyWrite,
    ) {
        let range = CopyRange { from_offset, to_offset, len: len.min(COPY_LEN_MAX), ..CopyRange::default() };
        let process = Process::of(request);
        serve!(Change, self, request, reply, |service| service.copy(process, source, target, range).await, |len| reply
            .written(len as u32));
    }

    // For the next two, ENOSYS makes the kernel fall back for good. `fuser`'s defaults would also log a warning.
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
