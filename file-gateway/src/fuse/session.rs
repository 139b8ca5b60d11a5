//! Mounting and unmounting.

use std::ffi::CString;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::{io, ptr};

use async_recursion::async_recursion as boxed;
use client::file::mount::Mount;
use fuser::{Config, MountOption, SessionACL, SessionUnmounter};
use futures_util::future::join;
use platform::Platform;
use platform::stop::Stop;
use platform::tasks::TaskHandle;

use super::abort::AbortHandle;
use super::convert::Root;
use super::device::Device;
use super::dispatch::Dispatcher;
use super::expiry::Expiry;
use super::handshake::Handshake;
use super::kernel_cache::KernelCache;
use super::kernel_inodes::KernelInodes;
use super::notifier::Notifier;
use super::notifier_thread::NotifierThread;
use super::page_cache::PageCache;
use super::page_watch::PageWatch;
use super::requests::Decoder;
use super::service::Service;

#[derive(Clone, Default, Debug)]
pub struct Options {
    /// What `mount` and `df` show as the source.
    pub source: String,
    /// The inode of the directory that becomes the root.
    pub root: u64,
    pub place: PathBuf,
    /// Users other than the one that mounts may use it.
    pub allow_other: bool,
    pub read_only: bool,
    /// Every write is committed before it returns.
    pub sync: bool,
    /// The kernel keeps no names, so it asks the mount for each part of a path.
    pub strict: bool,
    pub no_exec: bool,
    pub suid: bool,
    pub dev: bool,
    /// SELinux's options, as they were written.
    pub labels: Vec<String>,
    /// The answer to [`fixed_options`](super::control::fixed_options).
    pub fixed_options: String,
}

/// A file system that the kernel has mounted. The thread that serves it must not touch its files.
pub struct Session {
    platform: Platform,
    service: Rc<Service>,
    unmounter: SessionUnmounter,
    descriptor: OwnedFd,
    ended: Stop,
    /// Tells the kernel of what other clients have changed and deleted.
    notifying: TaskHandle<()>,
}

impl Session {
    /// Mounts, and serves in the background. Before the reactor ends, the caller must begin `exit` and wait until that has
    /// finished. From then on, requests for files that are still open fail with EIO.
    #[boxed(?Send)]
    pub async fn start(platform: &Platform, mount: Rc<Mount>, options: Options, exit: Stop) -> io::Result<Session> {
        mark_io_flusher();
        let root = Root(options.root);
        let is_strict = options.strict;
        let cache = mount.tree().cache().cloned();
        // SAFETY: the call takes no arguments.
        let sole_user = (!options.allow_other).then(|| unsafe { libc::geteuid() });
        let fixed_options = options.fixed_options.clone().into();
        let handshake = Handshake::new(cache.is_some() && !is_strict);
        let offer = handshake.clone();
        let mounting = move || fuser::Session::new(offer, &options.place, &config(&options));
        let mut session = platform.blocking_pool().run(mounting).await?;
        let device = Device::watch(session.as_fd())?;
        let descriptor = session.as_fd().try_clone_to_owned()?;
        let unmounter = session.unmount_callable();
        let notifier = Notifier::new(session.notifier(), exit.clone());
        let expiry = Expiry::start(platform, notifier.clone())?;
        let pages = Rc::new(PageCache::new(platform.clone(), notifier.clone()));
        let page_thread = NotifierThread::start(platform, "fuse-pages", notifier.clone())?;
        let name_thread = NotifierThread::start(platform, "fuse-deletions", notifier)?;
        let watch =
            Rc::new(PageWatch::new(platform.clock().clone(), Rc::clone(&mount), Rc::clone(&pages), page_thread));
        let kernel = KernelCache::new(platform, Rc::clone(&watch), root, cache, is_strict, expiry);
        let inodes = Rc::new(KernelInodes::new(platform.clock().clone(), root));
        mount.set_references(Rc::<KernelInodes>::clone(&inodes));
        let service = Rc::new(Service::new(platform, mount, kernel, Rc::clone(&inodes), pages, Rc::clone(&watch)));
        let notifying = platform.tasks().spawn(async move {
            join(watch.run_checks(), inodes.announce_deletions(name_thread)).await;
        });
        let ended = Stop::default();
        let reactor = platform.clone();
        let decoder = Decoder { root, sole_user, allows_idmap: handshake.allows_idmap() };
        let dispatcher = Rc::new(Dispatcher { service: Rc::clone(&service), decoder, fixed_options, exit });
        let ending = ended.clone();
        // Dropping it unmounts, which may wait for replies. So that must not happen on the reactor, even when this stops.
        let session = ManuallyDrop::new(session);
        platform.tasks().spawn(async move {
            if let Err(error) = dispatcher.run(device).await {
                tracing::error!(%error, "the kernel's requests cannot be read");
            }
            reactor.blocking_pool().run(move || drop(ManuallyDrop::into_inner(session))).await;
            ending.begin();
        });
        Ok(Session { platform: platform.clone(), service, unmounter, descriptor, ended, notifying })
    }

    /// See [`AbortHandle`]. `connection` is the minor number of the mount's `st_dev`, if that is known.
    pub fn abort_handle(&self, connection: Option<u32>) -> io::Result<AbortHandle> {
        AbortHandle::open(connection, self.descriptor.as_fd())
    }

    /// Waits until it has been unmounted.
    pub async fn ended(&self) {
        self.ended.begun().await;
    }

    /// Unmounts if it is still mounted, and releases all locks. The caller stops the mount core afterwards.
    #[boxed(?Send)]
    pub async fn stop(self) -> io::Result<()> {
        self.notifying.abort();
        let mut unmounter = self.unmounter;
        let unmounted = self.platform.blocking_pool().run(move || unmounter.unmount()).await;
        self.service.release_all().await;
        unmounted
    }
}

fn config(options: &Options) -> Config {
    let mut config = Config::default();
    config.acl = if options.allow_other { SessionACL::All } else { SessionACL::Owner };
    config.mount_options = vec![
        // A comma would begin another option.
        MountOption::FSName(options.source.replace([',', '\\'], "_")),
        // `MountOption::Subtype` would reach the kernel only by way of fusermount.
        MountOption::CUSTOM("subtype=bixi".into()),
        MountOption::DefaultPermissions,
        MountOption::NoAtime,
    ];
    let chosen = [
        (options.read_only, MountOption::RO),
        (options.sync, MountOption::Sync),
        (options.no_exec, MountOption::NoExec),
        (options.suid, MountOption::Suid),
        (options.dev, MountOption::Dev),
    ];
    config.mount_options.extend(chosen.into_iter().filter_map(|(is_on, option)| is_on.then_some(option)));
    config.mount_options.extend(options.labels.iter().cloned().map(MountOption::CUSTOM));
    config
}

/// Changes the flags of the mount on `options.place`. Its process goes on, with its other options.
pub fn remount(options: &Options) -> io::Result<()> {
    let flags = [
        (options.read_only, libc::MS_RDONLY),
        (options.sync, libc::MS_SYNCHRONOUS),
        (options.no_exec, libc::MS_NOEXEC),
        (!options.suid, libc::MS_NOSUID),
        (!options.dev, libc::MS_NODEV),
    ];
    let flags = flags
        .into_iter()
        .filter(|(is_on, _)| *is_on)
        .fold(libc::MS_REMOUNT | libc::MS_NOATIME, |all, (_, flag)| all | flag);
    let place = CString::new(options.place.as_os_str().as_bytes())?;
    // SAFETY: `place` is a C string, and a remount reads no other argument.
    let result = unsafe { libc::mount(ptr::null(), place.as_ptr(), ptr::null(), flags, ptr::null()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Keeps the kernel from waiting for this file system's write-back when this thread, or one it starts, needs memory. Only a
/// privileged process may; others go without.
fn mark_io_flusher() {
    const PR_SET_IO_FLUSHER: libc::c_int = 57;
    // SAFETY: the call takes no pointers.
    unsafe { libc::prctl(PR_SET_IO_FLUSHER, 1_usize, 0_usize, 0_usize, 0_usize) };
}
