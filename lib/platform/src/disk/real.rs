//! A disk that is a directory of the real machine, by io_uring or by blocking calls on threads.
//!
//! Data goes by direct IO where the file system has it; directories, small files and locks go by plain calls on the
//! disk's own blocking pool in both engines. Invariant: after a failed flush nothing is written any more, since the
//! kernel forgets which pages it failed to write and answers the next flush with success.

mod file;
mod folders;

use std::cell::Cell;
use std::fs::{File as OsFile, OpenOptions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) use self::file::RealFile;
pub use self::file::written_before;
use crate::blocking_pool::BlockingPool;
use crate::disk::abilities::{Abilities, flush_directory, set_flag};
use crate::disk::handover::{Outstanding, RingFile};
use crate::disk::poison::Poison;
use crate::disk::uring::Ring;
use crate::disk::{Disk, DiskError, DiskKind, FileKind, LOCK_NAME, Open, Space, check_name};
use crate::shared::Shared;

/// Threads of a disk without a ring: its queue depth.
const PLAIN_THREADS: usize = 4;
/// Threads of a disk with a ring, for directory changes.
const RING_THREADS: usize = 1;

/// How file data reaches the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Engine {
    /// io_uring if the kernel permits, else plain calls.
    #[default]
    Auto,
    /// io_uring, or an error.
    Uring,
    /// Blocking calls on threads.
    Plain,
}

/// Opens the directory `path` with the given engine; makes it (mode 0700, with parents) if absent.
/// `ring` returns the thread's io_uring, and is called only if the engine may use it.
pub(crate) fn open(path: &Path, engine: Engine, ring: impl FnOnce() -> Option<Rc<Ring>>) -> Result<Disk, DiskError> {
    let failed = |source| DiskError::from_io("opening", path.to_owned(), source);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    let directory = Shared::new(Some(Arc::new(OsFile::open(path).map_err(failed)?)));
    let ring = match engine {
        Engine::Plain => None,
        Engine::Auto => ring(),
        Engine::Uring => {
            let refused = || failed(io::Error::new(io::ErrorKind::Unsupported, "the kernel refuses io_uring"));
            Some(ring().ok_or_else(refused)?)
        }
    };
    let shared = SharedRealDisk {
        path: path.to_owned(),
        directory,
        abilities: Abilities::of(path),
        has_ring: ring.is_some(),
        poison: Arc::default(),
        lock: Shared::default(),
        temporaries: Arc::default(),
    };
    Ok(Disk::new(shared.open(|| ring)))
}

/// The state of a real disk from which a handle on another reactor is made.
pub(crate) struct SharedRealDisk {
    path: PathBuf,
    directory: Shared<Option<Arc<OsFile>>>,
    abilities: Abilities,
    has_ring: bool,
    poison: Arc<Poison>,
    lock: Shared<Option<OsFile>>,
    temporaries: Arc<AtomicU64>,
}

impl SharedRealDisk {
    /// `ring` returns the io_uring of this thread.
    pub(crate) fn open(self, ring: impl FnOnce() -> Option<Rc<Ring>>) -> DiskKind {
        let SharedRealDisk { path, directory, abilities, has_ring, poison, lock, temporaries } = self;
        let ring = has_ring.then(ring).flatten();
        let blocking_pool = BlockingPool::real(if ring.is_some() { RING_THREADS } else { PLAIN_THREADS });
        let abilities = Cell::new(abilities);
        let outstanding = Outstanding::none();
        let disk = RealDisk { path, directory, abilities, ring, blocking_pool, outstanding, poison, lock, temporaries };
        DiskKind::Real(Rc::new(disk))
    }
}

pub(crate) struct RealDisk {
    pub(crate) path: PathBuf,
    /// `None` once it is closed.
    directory: Shared<Option<Arc<OsFile>>>,
    abilities: Cell<Abilities>,
    ring: Option<Rc<Ring>>,
    blocking_pool: BlockingPool,
    outstanding: Rc<Outstanding>,
    poison: Arc<Poison>,
    lock: Shared<Option<OsFile>>,
    /// Numbers the temporary files, so that two writers of one name do not share one.
    temporaries: Arc<AtomicU64>,
}

/// A blocking step failed; `unsure` if it leaves the device's contents unknown.
struct Failure {
    op: &'static str,
    source: io::Error,
    unsure: bool,
}

fn step(op: &'static str) -> impl Fn(io::Error) -> Failure {
    move |source| Failure { op, source, unsure: false }
}

fn flush_step(op: &'static str) -> impl Fn(io::Error) -> Failure {
    move |source| Failure { op, source, unsure: true }
}

impl RealDisk {
    pub(crate) fn share(&self) -> SharedRealDisk {
        SharedRealDisk {
            path: self.path.clone(),
            directory: self.directory.clone(),
            abilities: self.abilities.get(),
            has_ring: self.ring.is_some(),
            poison: self.poison.clone(),
            lock: self.lock.clone(),
            temporaries: self.temporaries.clone(),
        }
    }

    pub(crate) fn close(&self) {
        self.directory.set(None);
        self.lock.set(None);
    }

    fn directory(&self) -> Result<Arc<OsFile>, DiskError> {
        self.directory.get().ok_or_else(|| DiskError::Closed { path: self.path.clone() })
    }

    pub(crate) fn try_lock(&self) -> Result<(), DiskError> {
        if self.lock.lock().is_some() {
            return Ok(());
        }
        let path = self.path.join(LOCK_NAME);
        let failed = |source| DiskError::from_io("locking", path.clone(), source);
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path).map_err(failed)?;
        // SAFETY: flock touches no memory.
        if unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } != 0 {
            let source = io::Error::last_os_error();
            if source.raw_os_error() == Some(libc::EWOULDBLOCK) {
                return Err(DiskError::Locked { path: self.path.clone() });
            }
            return Err(failed(source));
        }
        self.lock.set(Some(file));
        Ok(())
    }

    pub(crate) async fn open(self: &Rc<RealDisk>, name: &str, mode: Open) -> Result<FileKind, DiskError> {
        check_name(name);
        let path = self.path.join(name);
        if mode != Open::Existing {
            self.check_poison("creating", &path)?;
        }
        let target = path.clone();
        let directory = self.directory()?;
        let abilities = self.abilities.get();
        let file = self.blocking_pool.run(move || open_file(&target, &directory, mode, abilities)).await;
        let file = self.settle(&path, file)?;
        let file = RealFile { disk: self.clone(), path, target: RingFile::new(file, &self.outstanding) };
        Ok(FileKind::Real(Rc::new(file)))
    }

    pub(crate) async fn list(&self) -> Result<Vec<String>, DiskError> {
        let path = self.path.clone();
        let names = self.blocking_pool.run(move || list_files(&path)).await;
        names.map_err(|source| DiskError::from_io("listing", self.path.clone(), source))
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), DiskError> {
        check_name(name);
        let path = self.path.join(name);
        self.check_poison("removing", &path)?;
        let target = path.clone();
        let directory = self.directory()?;
        let done = self
            .blocking_pool
            .run(move || {
                std::fs::remove_file(&target).map_err(step("removing"))?;
                flush_directory(&directory).map_err(flush_step("flushing the directory"))
            })
            .await;
        self.settle(&path, done)
    }

    pub(crate) async fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from);
        check_name(to);
        let path = self.path.join(from);
        self.check_poison("renaming", &path)?;
        let source = path.clone();
        let target = self.path.join(to);
        let directory = self.directory()?;
        let done = self
            .blocking_pool
            .run(move || {
                std::fs::rename(&source, &target).map_err(step("renaming"))?;
                flush_directory(&directory).map_err(flush_step("flushing the directory"))
            })
            .await;
        self.settle(&path, done)
    }

    pub(crate) async fn read_file(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        check_name(name);
        let path = self.path.join(name);
        let target = path.clone();
        match self.blocking_pool.run(move || std::fs::read(&target)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(failure) => Err(DiskError::from_io("reading", path, failure)),
        }
    }

    pub(crate) async fn write_file(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        check_name(name);
        let path = self.path.join(name);
        self.check_poison("writing", &path)?;
        let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
        let temporary = self.path.join(format!(".{name}.{number}.tmp"));
        let target = path.clone();
        let directory = self.directory()?;
        let bytes = bytes.to_vec();
        let done = self.blocking_pool.run(move || replace_file(&temporary, &target, &directory, &bytes)).await;
        self.settle(&path, done)
    }

    pub(crate) fn filesystem(&self) -> u64 {
        let Some(found) = self.directory().ok().and_then(|directory| directory.metadata().ok()) else { return 0 };
        // Device numbers repeat across machines. The boot id does not, and containers on one machine share it.
        let Ok(machine) = std::fs::read("/proc/sys/kernel/random/boot_id") else { return 0 };
        let mut hasher = DefaultHasher::new();
        (machine, found.dev()).hash(&mut hasher);
        hasher.finish().max(1)
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        self.abilities.get().is_in_memory
    }

    pub(crate) fn space(&self) -> Result<Space, DiskError> {
        let directory = self.directory()?;
        // SAFETY: an all-zero statvfs is a valid one, and the call fills it.
        let mut status: libc::statvfs = unsafe { std::mem::zeroed() };
        // SAFETY: the descriptor is open and status outlives the call.
        if unsafe { libc::fstatvfs(directory.as_raw_fd(), &mut status) } != 0 {
            let source = io::Error::last_os_error();
            return Err(DiskError::from_io("asking for the space", self.path.clone(), source));
        }
        Ok(Space { total: status.f_blocks * status.f_frsize, available: status.f_bavail * status.f_frsize })
    }

    /// Called after a successful flush: the kernel reports a writeback error only once, and a concurrent flush may have
    /// received ours.
    async fn check_others(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        self.poison.decided().await;
        self.check_poison(op, path)
    }

    fn check_poison(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        if self.poison.is_set() {
            return Err(DiskError::Poisoned { op, path: path.to_owned() });
        }
        Ok(())
    }

    /// Turns the outcome of a blocking step into ours, and remembers a failed flush.
    fn settle<T>(&self, path: &Path, outcome: Result<T, Failure>) -> Result<T, DiskError> {
        outcome.map_err(|failure| {
            if failure.unsure {
                self.poison(path, &failure.source);
            }
            DiskError::from_io(failure.op, path.to_owned(), failure.source)
        })
    }

    fn poison(&self, path: &Path, cause: &io::Error) {
        tracing::error!(path = %path.display(), "a flush failed, the disk takes no more writes: {cause}");
        self.poison.set();
    }
}

fn open_file(path: &Path, directory: &OsFile, mode: Open, abilities: Abilities) -> Result<OsFile, Failure> {
    let mut options = OpenOptions::new();
    // Do not follow symbolic links: another user could redirect the write.
    options.read(true).write(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    match mode {
        Open::Existing => {}
        Open::CreateNew => {
            options.create_new(true);
        }
        Open::CreateOrExisting => {
            options.create(true);
        }
    }
    let file = options.open(path).map_err(step("opening"))?;
    set_flags(&file, abilities);
    if mode != Open::Existing {
        flush_directory(directory).map_err(flush_step("flushing the directory"))?;
    }
    Ok(file)
}

/// Asks for direct IO, if the file system has it, and for no atime updates, each of which would be a write
/// (`handover`). Only a file's owner may have that.
fn set_flags(file: &OsFile, abilities: Abilities) {
    set_flag(file, libc::O_DIRECT, abilities.direct);
    set_flag(file, libc::O_NOATIME, true);
}

/// Regular files, sorted; without the lock and the temporary files, which are ours.
fn list_files(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_type()?.is_file() {
            continue;
        }
        if let Ok(name) = entry.file_name().into_string()
            && name != LOCK_NAME
            && !name.starts_with('.')
        {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

fn replace_file(temporary: &Path, target: &Path, directory: &OsFile, bytes: &[u8]) -> Result<(), Failure> {
    let written =
        write_temporary(temporary, bytes).and_then(|()| std::fs::rename(temporary, target).map_err(step("renaming")));
    if let Err(failure) = written {
        // The file keeps its old content. If removing the temporary file fails, that only wastes space.
        let _ = std::fs::remove_file(temporary);
        return Err(failure);
    }
    flush_directory(directory).map_err(flush_step("flushing the directory"))
}

fn write_temporary(temporary: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(temporary)
        .map_err(step("creating"))?;
    file.write_all(bytes).map_err(step("writing"))?;
    file.sync_all().map_err(|source| {
        // A full disk may be reported this late; the file is not visible yet, so nothing is lost.
        let unsure = !matches!(source.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT));
        Failure { op: "flushing", source, unsure }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::{BLOCK, Buffer};

    #[test]
    fn space_of_a_hole_is_given_back_and_it_reads_as_zeros() {
        use std::os::unix::fs::MetadataExt;
        let path = std::env::temp_dir().join(format!("bixi-platform-punch-{}", std::process::id()));
        crate::run(|platform| {
            let path = path.clone();
            async move {
                let disk = platform.open_disk(&path).unwrap();
                let file = disk.open("file", Open::CreateNew).await.unwrap();
                file.write_at(0, vec![bytes::Bytes::from(vec![7; 1 << 20])]).await.unwrap();
                file.flush().await.unwrap();
                file.punch(65_536, 917_504).await.unwrap();
                file.flush().await.unwrap();
                let blocks = std::fs::metadata(path.join("file")).unwrap().blocks();
                assert!(blocks <= 512, "{blocks} blocks of 512 bytes");
                let bytes = file.read_at(61_440, 8192).await.unwrap();
                assert!(bytes[..4096].iter().all(|byte| *byte == 7) && bytes[4096..].iter().all(|byte| *byte == 0));
                assert_eq!(file.len().await.unwrap(), 1 << 20);
                assert_eq!(file.written().await.unwrap(), [0..65_536, 983_040..1 << 20]);
                file.punch(0, 1 << 20).await.unwrap();
                assert_eq!(file.written().await.unwrap(), []);
            }
        });
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn nothing_counts_as_flushed_while_a_failure_may_have_been_a_flushs() {
        let path = std::env::temp_dir().join(format!("bixi-platform-pending-{}", std::process::id()));
        crate::run(|platform| {
            let path = path.clone();
            async move {
                let disk = platform.open_disk(&path).unwrap();
                let file = disk.open("file", Open::CreateNew).await.unwrap();
                file.write_at(0, vec![Buffer::zeros(BLOCK)]).await.unwrap();
                let DiskKind::Real(inner) = &disk.kind else { panic!("a real disk") };
                let pending = inner.poison.begin_deciding();
                let flushing = file.clone();
                let again = file.clone();
                let flush = platform.tasks().spawn(async move { flushing.flush().await });
                let write = async move { again.write_durable_at(0, vec![Buffer::zeros(BLOCK)]).await };
                let write = platform.tasks().spawn(write);
                platform.clock().sleep(std::time::Duration::from_millis(50)).await;
                assert!(!flush.is_finished() && !write.is_finished());
                inner.poison(&path, &io::Error::from_raw_os_error(libc::EIO));
                drop(pending);
                assert!(matches!(flush.await.unwrap(), Err(DiskError::Poisoned { .. })));
                assert!(matches!(write.await.unwrap(), Err(DiskError::Poisoned { .. })));
            }
        });
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn a_file_system_without_direct_io_and_durable_writes_keeps_what_is_written() {
        let path = std::env::temp_dir().join(format!("bixi-platform-plain-{}", std::process::id()));
        crate::run(|platform| {
            let path = path.clone();
            async move {
                let disk = platform.open_disk(&path).unwrap();
                let DiskKind::Real(inner) = &disk.kind else { panic!("a real disk") };
                inner.abilities.set(Abilities { direct: false, durable_writes: false, is_in_memory: false });
                let file = disk.open("file", Open::CreateNew).await.unwrap();
                let FileKind::Real(opened) = &file.kind else { panic!("a real file") };
                // SAFETY: fcntl on an open descriptor touches no memory.
                let flags = unsafe { libc::fcntl(opened.target.file.as_raw_fd(), libc::F_GETFL) };
                assert_eq!(flags & libc::O_DIRECT, 0);
                file.write_durable_at(0, vec![bytes::Bytes::from(vec![7; 3 * BLOCK])]).await.unwrap();
                assert!(file.read_at(0, 3 * BLOCK).await.unwrap().iter().all(|byte| *byte == 7));
                assert_eq!(disk.list().await.unwrap(), ["file"], "what was tried leaves nothing");
            }
        });
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn a_poisoned_disk_reads_on_and_takes_no_writes() {
        let path = std::env::temp_dir().join(format!("bixi-platform-poison-{}", std::process::id()));
        crate::run(|platform| {
            let path = path.clone();
            async move {
                let disk = platform.open_disk(&path).unwrap();
                let file = disk.open("file", Open::CreateNew).await.unwrap();
                let page = Buffer::zeros(BLOCK);
                file.write_durable_at(0, vec![page.clone()]).await.unwrap();
                let DiskKind::Real(inner) = &disk.kind else { panic!("a real disk") };
                let other = platform.start_reactor("other").unwrap();
                let shared = disk.share();
                inner.poison(&path, &io::Error::from_raw_os_error(libc::EIO));
                let elsewhere = platform.run_on(&other, |platform| {
                    let disk = shared.open(platform);
                    async move { disk.write_file("small", b"x").await }
                });
                assert!(matches!(elsewhere.await, Ok(Err(DiskError::Poisoned { .. }))));
                other.end();
                assert!(matches!(file.flush().await, Err(DiskError::Poisoned { .. })));
                assert!(matches!(file.write_at(0, vec![page.clone()]).await, Err(DiskError::Poisoned { .. })));
                assert!(matches!(file.write_durable_at(0, vec![page]).await, Err(DiskError::Poisoned { .. })));
                assert!(matches!(disk.write_file("small", b"x").await, Err(DiskError::Poisoned { .. })));
                assert!(matches!(disk.open("new", Open::CreateNew).await, Err(DiskError::Poisoned { .. })));
                assert_eq!(file.read_at(0, BLOCK).await.unwrap().len(), BLOCK);
                assert_eq!(disk.list().await.unwrap(), ["file"]);
            }
        });
        std::fs::remove_dir_all(&path).unwrap();
    }
}
