//! The reactor's side of a FUSE mount: its handles, and the requests that are more than one call of the mount core.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::file::handle::Handle;
use client::file::mount::Mount;
use client::file::space::Space;
use client::file::statfs::Scope;
use client::trees::Result;
use fuser::{FileHandle, FopenFlags};
use platform::Platform;
use proto::tree::change::{Caller, Change, Create, Dentry, Link, Remove, Rename, SetAttributes, SetXattr};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Lock};
use tree::{access, mode, security};

use super::convert::{self, Root};
use super::device::RequestId;
use super::kernel_cache::KernelCache;
use super::kernel_inodes::KernelInodes;
use super::killed::KilledRequests;
use super::mapped_writes::MappedWrites;
use super::page_cache::PageCache;
use super::page_watch::PageWatch;
use super::process::Process;
use super::shared_memory::{self, SharedMemory};
use super::{flushing, page_twins};

/// How long a waiting lock allows another mount to give up shared memory that its programs have just closed.
const HANDOVER_TIME: Duration = Duration::from_secs(1);
const HANDOVER_PAUSE: Duration = Duration::from_millis(50);

/// What the kernel is told of an open file.
pub(super) struct Opened {
    pub handle: FileHandle,
    pub flags: FopenFlags,
    pub attributes: Attributes,
}

pub(super) struct Service {
    platform: Platform,
    pub mount: Rc<Mount>,
    pub pages: Rc<PageCache>,
    pub watch: Rc<PageWatch>,
    pub mapped: MappedWrites,
    pub shared_memory: SharedMemory,
    pub inodes: Rc<KernelInodes>,
    pub kernel: Rc<KernelCache>,
    pub killed: KilledRequests,
    /// The open handles by id, each with the flags that it was opened with.
    handles: RefCell<BTreeMap<u64, (Rc<Handle>, i32)>>,
    /// Requests that wait for a lock, and whether a signal has interrupted them.
    waiters: RefCell<BTreeMap<RequestId, Rc<Cell<bool>>>>,
}

impl Service {
    pub fn new(
        platform: &Platform,
        mount: Rc<Mount>,
        kernel: Rc<KernelCache>,
        inodes: Rc<KernelInodes>,
        pages: Rc<PageCache>,
        watch: Rc<PageWatch>,
    ) -> Service {
        Service {
            platform: platform.clone(),
            mapped: MappedWrites::new(platform.clock().clone(), Rc::clone(&mount), Rc::clone(&watch)),
            mount,
            kernel,
            inodes,
            pages,
            watch,
            shared_memory: SharedMemory::default(),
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
            let found = self.mount.lookup(&convert::checked(), at.clone()).await;
            if found == Err(Errno::NotFound) {
                self.inodes.unnamed(&at);
            }
            return found;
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
        self.refuse_outdated_name(process, inode).await?;
        flushing::before_open(&self.platform, &self.mount, process, flags).await?;
        if is_for_writing(flags) { self.mount.open(inode).await } else { self.mount.open_for_reading(inode).await }
    }

    pub async fn link(&self, process: Process, link: Link) -> Result<Attributes> {
        self.refuse_outdated_name(process, link.inode).await?;
        self.mount.link(&convert::checked(), link).await
    }

    pub async fn remove(&self, remove: Remove) -> Result<()> {
        self.mount.remove(&convert::checked(), remove.clone()).await.inspect(|()| self.inodes.unnamed(&remove.at))
    }

    /// Makes the kernel look a path up again if it may have followed a name that the inode has lost. That takes ESTALE, so
    /// it is done only in calls that the kernel is known to repeat.
    async fn refuse_outdated_name(&self, process: Process, inode: u64) -> Result<()> {
        let Some(name) = self.kernel.take_doubt(inode) else { return Ok(()) };
        let is_current = self.mount.lookup(&convert::checked(), name).await.is_ok_and(|found| found.inode == inode);
        if is_current || process.system_call(&self.platform).await.is_none() { Ok(()) } else { Err(Errno::Stale) }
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
        self.inodes.renamed(&rename);
        self.kernel.renamed(self.mount.tree(), &rename).await;
        Ok(())
    }

    /// `open` with `O_CREAT` of a name that the kernel has just found free. Another mount may have taken it since.
    pub async fn create(
        &self,
        process: Process,
        caller: Caller,
        create: Create,
        flags: i32,
    ) -> Result<(Handle, Attributes)> {
        loop {
            match self.mount.create_and_open(&caller, create.clone()).await {
                Err(Errno::Exists) if flags & libc::O_EXCL == 0 => {}
                created => return created,
            }
            match self.mount.lookup(&caller, create.at.clone()).await {
                Err(Errno::NotFound) => {}
                found => return self.open_unchecked(process, caller, create.at.parent, found?, flags).await,
            }
        }
    }

    /// Opens a file whose permissions the kernel has not checked. Unless that is clearly permitted it fails with
    /// ESTALE, which makes the kernel look the file up again itself.
    async fn open_unchecked(
        &self,
        process: Process,
        caller: Caller,
        directory: u64,
        mut attributes: Attributes,
        flags: i32,
    ) -> Result<(Handle, Attributes)> {
        let groups = process.groups(&self.platform).await;
        let knows_groups = groups.is_some();
        let caller = Caller { is_checked: false, groups: groups.unwrap_or_default(), ..caller };
        let wanted = if is_for_writing(flags) || flags & libc::O_TRUNC != 0 {
            access::READ | access::WRITE
        } else {
            access::READ
        };
        // The kernel has further rules for other users' files in a sticky directory.
        let is_decidable = access::owns(&caller, &attributes)
            || knows_groups && self.mount.attributes(directory).await?.mode & mode::STICKY == 0;
        let may_open = is_decidable && self.mount.permits(&caller, &attributes, wanted).await?;
        if !may_open || !mode::is_file(attributes.mode) {
            return Err(Errno::Stale);
        }
        let (handle, _) = self.mount.open(attributes.inode).await?;
        if flags & libc::O_TRUNC != 0 {
            let truncate = SetAttributes { inode: attributes.inode, size: Some(0), ..SetAttributes::default() };
            self.mapped.twins().forget_file(attributes.inode);
            attributes = self.mount.set_attributes(&caller, truncate).await?;
        }
        Ok((handle, attributes))
    }

    pub async fn get_attributes(&self, process: Process, inode: u64) -> Result<Attributes> {
        self.inodes.used(inode);
        self.kernel.barriers.pass(&self.platform, process, inode).await;
        let attributes = self.attributes(inode).await;
        // After this error `umount` asks nothing more.
        if attributes.is_err() {
            flushing::before_unmount(&self.platform, &self.mount, process).await?;
        }
        attributes
    }

    async fn attributes(&self, inode: u64) -> Result<Attributes> {
        Ok(self.pages.attributes(self.watch.attributes(inode).await?))
    }

    pub async fn space(&self, process: Process, root: Root, inode: u64) -> Result<Space> {
        flushing::before_unmount(&self.platform, &self.mount, process).await?;
        self.mount.space(inode, Scope { top: root.0, without_quota: root.0 }).await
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
        let new = if let Some(size) = set.size {
            let inode = set.inode;
            let writer = process.writer(&self.platform).await;
            let truncated = self.mount.set_attributes(&Caller { uid: writer.uid, ..convert::checked() }, set).await;
            self.mapped.twins().forget(inode, size..u64::MAX);
            // Clear the bits after the change, because the kernel may have sent a mode along with it that keeps the
            // set-gid bit.
            self.mount.clear_set_id(&writer, truncated?).await?
        } else {
            self.mount.set_attributes(&convert::checked(), set).await?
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
        let inode = released.inode();
        self.pages.released(inode, flags);
        self.watch.released(inode, flags);
        if !self.pages.is_mappable(inode) {
            self.mapped.twins().demote(inode);
        }
        released.release().await;
        self.handles.borrow_mut().remove(&handle.0);
        self.release_shared_memory(inode).await;
        Ok(())
    }

    /// Releases the handles that the kernel had not released when it unmounted.
    pub async fn release_all(&self) {
        for (handle, _) in self.handles.take().into_values() {
            handle.release().await;
        }
        self.shared_memory.release_all(&self.mount).await;
    }

    pub async fn try_lock(&self, handle: FileHandle, lock: Lock) -> Result<()> {
        let handle = self.handle(handle)?;
        self.acquire_shared_memory(handle.inode(), &lock, Duration::ZERO).await?;
        handle.try_lock(lock).await
    }

    /// If the lock announces shared memory, this fails with EAGAIN unless other mounts leave the file within `timeout`.
    async fn acquire_shared_memory(&self, inode: u64, lock: &Lock, timeout: Duration) -> Result<()> {
        if !shared_memory::is_announced_by(lock, inode, &self.inodes) {
            return Ok(());
        }
        let clock = self.platform.clock();
        let deadline = clock.now() + timeout;
        let mut result = self.shared_memory.acquire(&self.mount, inode).await;
        while result == Err(Errno::WouldBlock) && clock.now() < deadline {
            clock.sleep(HANDOVER_PAUSE).await;
            result = self.shared_memory.acquire(&self.mount, inode).await;
        }
        // The process may have been killed meanwhile.
        self.release_shared_memory(inode).await;
        result
    }

    /// Leaves a closed file to other mounts, after the writes to the database's other files.
    async fn release_shared_memory(&self, inode: u64) {
        if self.shared_memory.contains(inode) && !self.pages.is_open(inode) {
            self.mount.settle().await;
            if !self.pages.is_open(inode) {
                self.shared_memory.release(inode).await;
            }
        }
    }

    pub async fn wait_for_lock(&self, request: RequestId, handle: FileHandle, lock: Lock) -> Result<()> {
        let handle = self.handle(handle)?;
        let is_interrupted = Rc::default();
        self.waiters.borrow_mut().insert(request, Rc::clone(&is_interrupted));
        let result = match self.acquire_shared_memory(handle.inode(), &lock, HANDOVER_TIME).await {
            Ok(()) => handle.wait_for_lock(lock, &is_interrupted).await,
            refused => refused,
        };
        self.waiters.borrow_mut().remove(&request);
        result
    }

    /// Only waiting for a lock can be interrupted by a signal that the process survives: programs expect no EINTR from other calls on files.
    pub fn interrupt(&self, request: RequestId) {
        if let Some(is_interrupted) = self.waiters.borrow().get(&request) {
            is_interrupted.set(true);
        }
    }

    pub fn handle_and_flags(&self, handle: FileHandle) -> Result<(Rc<Handle>, i32)> {
        self.handles.borrow().get(&handle.0).cloned().ok_or(Errno::Stale)
    }

    /// Keeps a handle that the kernel is about to get.
    pub fn register(&self, (handle, attributes): (Handle, Attributes), open_flags: i32) -> Opened {
        let flags =
            if mode::is_file(attributes.mode) { self.open_pages(&attributes, open_flags) } else { FopenFlags::empty() };
        let id = handle.id();
        self.handles.borrow_mut().insert(id, (Rc::new(handle), open_flags));
        Opened { handle: FileHandle(id), flags, attributes }
    }

    /// Decides how a new handle of a regular file uses the page cache.
    fn open_pages(&self, attributes: &Attributes, open_flags: i32) -> FopenFlags {
        let inode = attributes.inode;
        let was_mappable = self.pages.is_mappable(inode);
        self.pages.opened(inode, open_flags);
        // Pages that a mapping can change from now on are read again, if they would all get twins that way.
        let lacks_twins = !was_mappable
            && self.pages.is_mappable(inode)
            && attributes.size <= page_twins::FILE_BYTES_MAX as u64
            && !self.mapped.twins().has_file(inode);
        let flags = if bypasses_cache(open_flags) {
            FopenFlags::FOPEN_DIRECT_IO
        } else if self.pages.revalidate(attributes, self.mount.write_verifier()) && !lacks_twins {
            FopenFlags::FOPEN_KEEP_CACHE
        } else {
            FopenFlags::empty()
        };
        self.watch.opened(attributes, open_flags, if flags.is_empty() { 0 } else { attributes.size });
        flags
    }
}

fn is_for_writing(flags: i32) -> bool {
    flags & libc::O_ACCMODE != libc::O_RDONLY
}

/// The page cache cuts writes at page boundaries, and another mount's append could land between the parts.
pub(super) fn bypasses_cache(flags: i32) -> bool {
    is_for_writing(flags) && flags & libc::O_APPEND != 0
}
