//! The reactor's side of a FUSE mount: its handles, and the requests that are more than one call of the mount core.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::handle::Handle;
use client::file::mount::Mount;
use client::trees::Result;
use fuser::{FileHandle, FopenFlags, Notifier};
use platform::Platform;
use proto::tree::change::{Allocate, Caller, Change, CopyRange, Create, Dentry, Rename, SetAttributes, SetXattr};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Lock};
use tree::{access, mode, security};

use super::convert;
use super::kernel_cache::KernelCache;
use super::killed::KilledRequests;
use super::page_cache::PageCache;
use super::process::Process;

/// Shorter ranges are copied by the kernel, as reads and writes: those need no commit of their own.
const SHARED_LEN_MIN: u64 = 64 << 10;

/// What the kernel is told of an open file.
pub(super) struct Opened {
    pub handle: FileHandle,
    pub flags: FopenFlags,
    pub attributes: Attributes,
}

pub(super) struct Service {
    platform: Platform,
    pub mount: Rc<Mount>,
    pub pages: PageCache,
    pub kernel: Rc<KernelCache>,
    pub killed: KilledRequests,
    /// The open handles by id, each with the flags that it was opened with.
    handles: RefCell<BTreeMap<u64, (Rc<Handle>, i32)>>,
    /// Requests that wait for a lock, and whether a signal has interrupted them.
    waiters: RefCell<BTreeMap<u64, Rc<Cell<bool>>>>,
}

impl Service {
    pub fn new(platform: &Platform, mount: Rc<Mount>, kernel: Rc<KernelCache>, notifier: Notifier) -> Service {
        Service {
            platform: platform.clone(),
            mount,
            kernel,
            pages: PageCache::new(platform.clone(), notifier),
            killed: KilledRequests::default(),
            handles: RefCell::default(),
            waiters: RefCell::default(),
        }
    }

    pub fn platform(&self) -> &Platform {
        &self.platform
    }

    /// For `open_by_handle_at` the kernel asks for `.` of any inode.
    pub async fn lookup(&self, at: Dentry) -> Result<Attributes> {
        if at.name != "." {
            return self.mount.lookup(&convert::checked(), at).await;
        }
        Some(self.attributes(at.parent).await?).filter(|attributes| attributes.links > 0).ok_or(Errno::Stale)
    }

    pub fn handle(&self, handle: FileHandle) -> Result<Rc<Handle>> {
        Ok(self.handle_and_flags(handle)?.0)
    }

    pub async fn open(&self, process: Process, inode: u64, flags: i32) -> Result<(Handle, Attributes)> {
        if is_for_writing(flags) && tree::inode::is_in_snapshot(inode) {
            return Err(Errno::ReadOnly);
        }
        // An open by file handle has not gone through a name, and the kernel would not retry it after ESTALE.
        if self.kernel.take_doubt(inode) && !process.opens_by_handle(&self.platform).await {
            return Err(Errno::Stale);
        }
        if is_for_writing(flags) { self.mount.open(inode).await } else { self.mount.open_for_reading(inode).await }
    }

    /// How long the kernel may keep attributes that it is about to get.
    pub fn lifetime(&self, attributes: &Attributes) -> Duration {
        self.kernel.note_acl(attributes);
        let may_keep = self.pages.tell(attributes, self.mount.write_verifier());
        if may_keep { self.kernel.attributes_lifetime(attributes) } else { Duration::ZERO }
    }

    /// Like `lifetime`, for attributes that are sent with a name. It is zero if the inode has had an ACL, because the
    /// kernel keeps its cached ACL after such a reply and forgets it only on a `getattr`.
    pub fn lifetime_with_name(&self, attributes: &Attributes) -> Duration {
        let lifetime = self.lifetime(attributes);
        if self.kernel.has_had_acl(attributes.inode) { Duration::ZERO } else { lifetime }
    }

    pub async fn rename(&self, rename: Rename, whiteout_owner: Option<Caller>) -> Result<()> {
        match whiteout_owner {
            None => self.mount.rename(&convert::checked(), rename.clone()).await?,
            Some(owner) => match self.mount.change(&owner, Change::RenameWithWhiteout(rename.clone())).await {
                // `renameat2` reports flags that a file system does not support as EINVAL.
                Err(Errno::Unsupported) => return Err(Errno::Invalid),
                renamed => drop(renamed?),
            },
        }
        self.kernel.renamed(self.mount.tree(), &rename).await;
        Ok(())
    }

    /// `open` with `O_CREAT` of a name that the kernel has just found free. Another mount may have taken it since.
    pub async fn create(&self, caller: Caller, create: Create, flags: i32) -> Result<(Handle, Attributes)> {
        loop {
            match self.mount.create_and_open(&caller, create.clone()).await {
                Err(Errno::Exists) if flags & libc::O_EXCL == 0 => {}
                created => return created,
            }
            match self.mount.lookup(&caller, create.at.clone()).await {
                Err(Errno::NotFound) => {}
                found => return self.open_unchecked(caller, found?, flags).await,
            }
        }
    }

    /// Opens a file whose permissions the kernel has not checked. In all but the simple case it fails with ESTALE,
    /// which makes the kernel look the file up again itself.
    async fn open_unchecked(
        &self,
        caller: Caller,
        mut attributes: Attributes,
        flags: i32,
    ) -> Result<(Handle, Attributes)> {
        let caller = Caller { is_checked: false, ..caller };
        let may_open = access::owns(&caller, &attributes)
            && access::permits(&caller, &attributes, &[], access::READ | access::WRITE);
        if !may_open || !mode::is_file(attributes.mode) {
            return Err(Errno::Stale);
        }
        let (handle, _) = self.mount.open(attributes.inode).await?;
        if flags & libc::O_TRUNC != 0 {
            let truncate = SetAttributes { inode: attributes.inode, size: Some(0), ..SetAttributes::default() };
            attributes = self.mount.set_attributes(&caller, truncate).await?;
        }
        Ok((handle, attributes))
    }

    pub async fn attributes(&self, inode: u64) -> Result<Attributes> {
        let attributes = self.mount.attributes(inode).await?;
        self.pages.drop_if_outdated(&attributes, self.mount.write_verifier()).await?;
        Ok(self.pages.attributes(attributes))
    }

    pub async fn read(&self, handle: FileHandle, offset: u64, len: usize) -> Result<Bytes> {
        let (handle, flags) = self.handle_and_flags(handle)?;
        // The kernel makes sure of the attributes before each read, except on descriptors that bypass its cache.
        if bypasses_cache(flags) {
            self.mount.attributes(handle.inode()).await?;
        }
        self.pages.used(handle.inode());
        handle.read(offset, len).await
    }

    /// `write` with the descriptor's present flags.
    pub async fn write(
        &self,
        process: Process,
        handle: FileHandle,
        offset: u64,
        flags: i32,
        data: Bytes,
    ) -> Result<()> {
        let handle = self.handle(handle)?;
        self.pages.used(handle.inode());
        let caller = if handle.has_set_id() { self.clear_set_id(&handle, process).await? } else { process.caller() };
        let position = if flags & libc::O_APPEND == 0 { Position::At(offset) } else { Position::End };
        if flags & (libc::O_DSYNC | libc::O_DIRECT) == 0 {
            handle.write_as(&caller, position, data).await
        } else {
            handle.write_through_as(&caller, position, data).await
        }
    }

    pub async fn allocate(&self, process: Process, handle: FileHandle, allocate: Allocate) -> Result<()> {
        let handle = self.handle(handle)?;
        handle.allocate(&self.clear_set_id(&handle, process).await?, allocate).await
    }

    /// `copy_file_range`. After EOPNOTSUPP the kernel copies the bytes itself.
    pub async fn copy(
        &self,
        process: Process,
        source: FileHandle,
        target: FileHandle,
        range: CopyRange,
    ) -> Result<u64> {
        let source = self.handle(source)?;
        let target = self.handle(target)?;
        if range.len.min(source.known_size().saturating_sub(range.from_offset)) < SHARED_LEN_MIN {
            return self.leave_copy_to_kernel(source.inode()).await;
        }
        match target.copy_from(&self.clear_set_id(&target, process).await?, &source, range).await {
            Err(Errno::Unsupported) => self.leave_copy_to_kernel(source.inode()).await,
            copied => copied,
        }
    }

    pub async fn set_xattr(&self, process: Process, set: SetXattr) -> Result<()> {
        // An ACL sets the mode, and as with `chmod` only a member of the file's group keeps its set-gid bit.
        while set.name == security::ACCESS_ACL && set.value.is_some() {
            let Attributes { inode, mode, gid, changed, .. } = self.mount.attributes(set.inode).await?;
            if mode & mode::SET_GID == 0 || access::is_in_group(&process.writer(&self.platform).await, gid) {
                break;
            }
            let mode = Some(mode & !mode::SET_GID);
            let if_changed = Some(changed);
            let clear = SetAttributes { inode, mode, if_changed, ..SetAttributes::default() };
            match self.mount.set_attributes(&convert::checked(), clear).await {
                Ok(_) | Err(Errno::WouldBlock) => {}
                Err(errno) => return Err(errno),
            }
        }
        self.mount.set_xattr(set).await
    }

    /// Commits everything that the mount has buffered. It reports writes that were lost in this directory, and any loss
    /// that is not attributed to a directory.
    pub async fn sync_directory(&self, handle: FileHandle) -> Result<()> {
        let synced = self.mount.sync().await;
        self.handle(handle)?.flush().await.and(synced)
    }

    pub async fn set_attributes(
        &self,
        process: Process,
        handle: Option<FileHandle>,
        mut set: SetAttributes,
    ) -> Result<Attributes> {
        if let Some(handle) = handle {
            self.handle(handle)?.check_locks()?;
        }
        // With an empty request the kernel asks for set-id bits to be cleared.
        let is_empty = set == SetAttributes { inode: set.inode, ..SetAttributes::default() };
        if set.mode.is_none() && (is_empty || set.uid.is_some() || set.gid.is_some()) {
            let old = self.mount.attributes(set.inode).await?.mode;
            set.mode = Some(mode::without_privileges(old)).filter(|new| *new != old && !mode::is_directory(old));
        }
        let new = if set.size.is_none() {
            self.mount.set_attributes(&convert::checked(), set).await?
        } else {
            let writer = process.writer(&self.platform).await;
            let truncated = self.mount.set_attributes(&Caller { uid: writer.uid, ..convert::checked() }, set).await?;
            // Clear the bits after the change, because the kernel may have sent a mode along with it that keeps the
            // set-gid bit.
            self.mount.clear_set_id(&writer, truncated).await?
        };
        self.pages.attributes_set(&new, self.mount.foreign_version(new.inode));
        Ok(new)
    }

    /// A process closes one descriptor.
    pub async fn close(&self, handle: FileHandle, lock_owner: u64) -> Result<()> {
        let (handle, flags) = self.handle_and_flags(handle)?;
        let flushed = if is_for_writing(flags) { handle.publish().await } else { Ok(()) };
        flushed.and(handle.release_locks_of(lock_owner).await)
    }

    /// The last descriptor and mapping of an open file are gone.
    pub async fn release(&self, handle: FileHandle) -> Result<()> {
        let (released, flags) = self.handle_and_flags(handle)?;
        self.pages.released(released.inode(), flags);
        released.release().await;
        self.handles.borrow_mut().remove(&handle.0);
        Ok(())
    }

    /// Releases the handles that the kernel had not released when it unmounted.
    pub async fn release_all(&self) {
        for (handle, _) in self.handles.take().into_values() {
            handle.release().await;
        }
    }

    pub async fn wait_for_lock(&self, request: u64, handle: FileHandle, lock: Lock) -> Result<()> {
        let handle = self.handle(handle)?;
        let is_interrupted = Rc::default();
        self.waiters.borrow_mut().insert(request, Rc::clone(&is_interrupted));
        let result = handle.wait_for_lock(lock, &is_interrupted).await;
        self.waiters.borrow_mut().remove(&request);
        result
    }

    /// Only waiting for a lock can be interrupted by a signal that the process survives: programs expect no EINTR from other calls on files.
    pub fn interrupt(&self, request: u64) {
        if let Some(is_interrupted) = self.waiters.borrow().get(&request) {
            is_interrupted.set(true);
        }
    }

    /// Makes the kernel do the copy itself. Outdated pages of the source are dropped first, because the kernel copies
    /// from its page cache without revalidating it.
    async fn leave_copy_to_kernel(&self, source: u64) -> Result<u64> {
        let attributes = self.mount.attributes(source).await?;
        self.pages.drop_if_changed(&attributes, self.mount.foreign_version(source)).await?;
        Err(Errno::Unsupported)
    }

    /// Clears the set-id bits that a change of content by this process clears, and returns the caller of that change.
    async fn clear_set_id(&self, handle: &Handle, process: Process) -> Result<Caller> {
        let writer = process.writer(&self.platform).await;
        if writer.uid != 0 && handle.has_set_id() {
            self.mount.clear_set_id(&writer, self.mount.attributes(handle.inode()).await?).await?;
        }
        Ok(writer)
    }

    fn handle_and_flags(&self, handle: FileHandle) -> Result<(Rc<Handle>, i32)> {
        self.handles.borrow().get(&handle.0).cloned().ok_or(Errno::Stale)
    }

    /// Keeps a handle that the kernel is about to get.
    pub fn register(&self, (handle, attributes): (Handle, Attributes), open_flags: i32) -> Opened {
        let mut flags = FopenFlags::empty();
        if mode::is_file(attributes.mode) {
            self.pages.opened(attributes.inode, open_flags);
        }
        if bypasses_cache(open_flags) {
            flags = FopenFlags::FOPEN_DIRECT_IO;
        } else if mode::is_file(attributes.mode) {
            flags.set(FopenFlags::FOPEN_KEEP_CACHE, self.pages.revalidate(&attributes, self.mount.write_verifier()));
        }
        let id = handle.id();
        self.handles.borrow_mut().insert(id, (Rc::new(handle), open_flags));
        Opened { handle: FileHandle(id), flags, attributes }
    }
}

fn is_for_writing(flags: i32) -> bool {
    flags & libc::O_ACCMODE != libc::O_RDONLY
}

/// The page cache cuts writes at page boundaries, and another mount's append could land between the parts.
fn bypasses_cache(flags: i32) -> bool {
    is_for_writing(flags) && flags & libc::O_APPEND != 0
}
