//! A disk: one directory of files, read and written by blocks, completion-style.
//!
//! What it leaves to others: what the files mean, checksums, group commit. Invariants:
//! - what `open`, `remove`, `rename` and `write_file` have answered survives a power cut; data does after `flush`;
//! - after one failed flush a disk takes no more writes (see [`DiskError::Poisoned`]), reads go on;
//! - dropping a future neither stops nor undoes what the device has begun.

pub(crate) mod abilities;
pub mod activity;
pub mod bad_sectors;
pub(crate) mod durability;
pub(crate) mod handover;
pub(crate) mod parts;
pub(crate) mod plain;
pub(crate) mod poison;
pub mod real;
pub mod reserve;
pub mod shared;
pub(crate) mod simulated;
pub(crate) mod uring;
pub mod usage;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use real::{RealDisk, RealFile};
use reserve::Reserve;

use self::activity::{Activity, Operation};
use self::simulated::{SimDisk, SimFile};
use crate::buffer::{BLOCK, Buffer};
use crate::clock::Clock;

/// The file that [`Disk::try_lock`] locks; never listed.
pub(crate) const LOCK_NAME: &str = "lock";

/// A directory of files. Clones are handles on the same one.
#[derive(Clone)]
pub struct Disk {
    pub(crate) kind: DiskKind,
    reserve: Arc<Reserve>,
    activity: Activity,
}

#[derive(Clone)]
pub(crate) enum DiskKind {
    Real(Rc<RealDisk>),
    Simulated(Rc<SimDisk>),
}

/// An open file. Clones are handles on the same one.
#[derive(Clone)]
pub struct File {
    pub(crate) kind: FileKind,
    path: Rc<Path>,
    activity: Activity,
    clock: Clock,
}

#[derive(Clone)]
pub(crate) enum FileKind {
    Real(Rc<RealFile>),
    Simulated(Rc<SimFile>),
}

/// What [`Disk::open`] expects to find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// The file must be there, else [`DiskError::NotFound`].
    Existing,
    /// The file must not be there, else [`DiskError::AlreadyExists`].
    CreateNew,
    /// The file is opened if it exists, and created otherwise.
    CreateOrExisting,
}

/// Room on the device of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Size of the file system in bytes.
    pub total: u64,
    /// Bytes that may still be allocated.
    pub available: u64,
}

/// A disk operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// No such file.
    #[error("{} does not exist", path.display())]
    NotFound { path: PathBuf },
    /// A file of that name is there already.
    #[error("{} exists already", path.display())]
    AlreadyExists { path: PathBuf },
    /// Another process (or another handle) has the directory: do not touch it.
    #[error("{} is locked by another process", path.display())]
    Locked { path: PathBuf },
    /// [`Disk::close`] was called: do not use the directory any more.
    #[error("{} is no longer in use by this process", path.display())]
    Closed { path: PathBuf },
    /// No space left: free some, or write elsewhere.
    #[error("no space left for {op} of {}", path.display())]
    Full {
        /// The operation that failed.
        op: &'static str,
        path: PathBuf,
    },
    /// The file has the largest size that its file system allows: write to another file.
    #[error("{} cannot grow: its file system allows no larger file", path.display())]
    TooLarge { path: PathBuf },
    /// An earlier flush failed, so the device's contents are unknown: write elsewhere, repair, replace the disk.
    #[error("{} refuses {op} since a flush failed", path.display())]
    Poisoned {
        /// The operation that was refused.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
    },
    /// The device or the file system failed.
    #[error("{op} of {} failed", path.display())]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl DiskError {
    /// Whether a read has failed as it does on a bad sector. A device that has failed as a whole answers the same.
    pub fn is_unreadable(&self) -> bool {
        use libc::{EBADMSG, EILSEQ, EIO, ENODATA};
        let DiskError::Io { op: "reading", source, .. } = self else { return false };
        matches!(source.raw_os_error(), Some(EIO | ENODATA | EILSEQ | EBADMSG))
    }

    /// Converts an error of the operating system into the variant that tells the caller what to do.
    pub(crate) fn from_io(op: &'static str, path: PathBuf, source: io::Error) -> DiskError {
        match source.raw_os_error() {
            Some(libc::ENOENT) => DiskError::NotFound { path },
            Some(libc::EEXIST) => DiskError::AlreadyExists { path },
            Some(libc::ENOSPC | libc::EDQUOT) => DiskError::Full { op, path },
            Some(libc::EFBIG) => DiskError::TooLarge { path },
            _ => DiskError::Io { op, path, source },
        }
    }
}

/// Whether an error comes from a device or its file system, unlike a lack of descriptors, memory or permissions.
pub fn is_device_error(error: &io::Error) -> bool {
    use libc::{EIO, ENODEV, ENOTCONN, ENXIO, EROFS, EUCLEAN};
    matches!(error.raw_os_error(), Some(EIO | EROFS | ENODEV | ENXIO | ENOTCONN | EUCLEAN))
}

/// Calls the same method on the real or the simulated implementation.
macro_rules! inside {
    ($kind:ident, $self:expr, $inner:ident => $call:expr) => {
        match &$self.kind {
            $kind::Real($inner) => $call,
            $kind::Simulated($inner) => $call,
        }
    };
}

impl Disk {
    pub(crate) fn new(kind: DiskKind) -> Disk {
        Disk { kind, reserve: Arc::default(), activity: Activity::default() }
    }

    /// The meter of the reads, writes and flushes of its files.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    pub fn path(&self) -> &Path {
        inside!(DiskKind, self, disk => &disk.path)
    }

    /// Takes the directory for this handle and its clones, until the last is dropped or the process ends.
    /// [`DiskError::Locked`] if another process or another handle has it.
    pub fn try_lock(&self) -> Result<(), DiskError> {
        inside!(DiskKind, self, disk => disk.try_lock())
    }

    /// Lets go of the directory and its lock for all handles, so that it can be unmounted once its files are dropped. No
    /// file is opened or changed through them afterwards.
    pub fn close(&self) {
        if let DiskKind::Real(disk) = &self.kind {
            disk.close();
        }
    }

    /// Opens a file for reading and writing. A creation is durable before this returns; it may take from the reserve.
    #[boxed(?Send)]
    pub async fn open(&self, name: &str, mode: Open) -> Result<File, DiskError> {
        self.at_any_rate(0, async || self.open_once(name, mode).await).await
    }

    async fn open_once(&self, name: &str, mode: Open) -> Result<File, DiskError> {
        let kind = inside!(DiskKind, self, disk => disk.open(name, mode).await)?;
        let clock = match &self.kind {
            DiskKind::Real(_) => Clock::real(),
            DiskKind::Simulated(disk) => Clock::simulated(Rc::clone(&disk.process)),
        };
        Ok(File { kind, path: self.path().join(name).into(), activity: self.activity.clone(), clock })
    }

    /// Names of the files, sorted; without `lock` and names that start with a dot.
    #[boxed(?Send)]
    pub async fn list(&self) -> Result<Vec<String>, DiskError> {
        inside!(DiskKind, self, disk => disk.list().await)
    }

    /// Removes a file, durably. Handles on it stay usable.
    #[boxed(?Send)]
    pub async fn remove(&self, name: &str) -> Result<(), DiskError> {
        inside!(DiskKind, self, disk => disk.remove(name).await)
    }

    /// Removes the folders whose names begin with `prefix`, with all that they hold, durably. A simulated disk
    /// keeps its folders, which take none of its room.
    pub async fn remove_folders(&self, prefix: &'static str) -> Result<(), DiskError> {
        match &self.kind {
            DiskKind::Real(disk) => disk.remove_folders(prefix).await,
            DiskKind::Simulated(_) => Ok(()),
        }
    }

    /// Moves the files and folders whose names begin with `prefix` into `folder`, which is made if it is missing.
    /// Durable, but not atomic: after a crash, call it again.
    pub async fn move_into(&self, folder: &str, prefix: &'static str) -> Result<(), DiskError> {
        check_name(folder);
        inside!(DiskKind, self, disk => disk.move_into(folder, prefix).await)
    }

    /// Renames a file, durably and atomically; replaces `to` if it is there. It may take from the reserve.
    #[boxed(?Send)]
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.at_any_rate(0, async || inside!(DiskKind, self, disk => disk.rename(from, to).await)).await
    }

    /// The whole of a small file; `None` if it is absent.
    #[boxed(?Send)]
    pub async fn read_file(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        inside!(DiskKind, self, disk => disk.read_file(name).await)
    }

    /// Replaces a small file by `bytes`, atomically and durably: a crash leaves the old content or the new. It may take
    /// from the reserve.
    #[boxed(?Send)]
    pub async fn write_file(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let write = async || inside!(DiskKind, self, disk => disk.write_file(name, bytes).await);
        self.at_any_rate(bytes.len() as u64, write).await
    }

    /// An id of the directory's file system, unique across machines; 0 if unknown.
    pub fn filesystem(&self) -> u64 {
        match &self.kind {
            DiskKind::Real(disk) => disk.filesystem(),
            DiskKind::Simulated(_) => 0,
        }
    }

    /// Whether it lies on a spinning disk; `None` if that is unknown.
    pub fn is_rotational(&self) -> Option<bool> {
        match &self.kind {
            DiskKind::Real(disk) => crate::hardware::is_rotational(&disk.path),
            DiskKind::Simulated(_) => None,
        }
    }

    /// Room on the device.
    pub fn space(&self) -> Result<Space, DiskError> {
        inside!(DiskKind, self, disk => disk.space())
    }

    /// Whether blocks that were written before flush faster than new ones. In a file system in memory they do not, and
    /// zeros that are written ahead would only take memory.
    pub fn gains_from_prewriting(&self) -> bool {
        !matches!(&self.kind, DiskKind::Real(disk) if disk.is_in_memory())
    }
}

impl File {
    /// Reads up to `len` bytes; fewer only at the end of the file.
    ///
    /// # Panics
    /// If `offset` or `len` is no multiple of [`BLOCK`].
    pub async fn read_at(&self, offset: u64, len: usize) -> Result<Buffer, DiskError> {
        assert!(offset.is_multiple_of(BLOCK as u64) && len.is_multiple_of(BLOCK), "read of {len} at {offset}");
        let in_flight = self.activity.begin(&self.clock, Operation::Read);
        let result = inside!(FileKind, self, file => file.read_at(offset, len).await);
        in_flight.complete(len);
        result
    }

    /// Writes `parts` consecutively in one device write. Parts that start and end at multiples of [`BLOCK`] in memory
    /// and in the file go as they are, others are copied. A crash before the next flush leaves any subset of the
    /// sectors.
    ///
    /// # Panics
    /// If `offset` or the total length is no multiple of [`BLOCK`].
    pub async fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let total = parts::total_len(&parts);
        assert!(offset.is_multiple_of(BLOCK as u64) && total.is_multiple_of(BLOCK), "write of {total} at {offset}");
        let in_flight = self.activity.begin(&self.clock, Operation::Write);
        let result = inside!(FileKind, self, file => file.write_at(offset, parts).await);
        in_flight.complete(total);
        result
    }

    /// Makes durable what was written before this call (fdatasync). After a failure the disk is poisoned.
    pub async fn flush(&self) -> Result<(), DiskError> {
        let in_flight = self.activity.begin(&self.clock, Operation::Flush);
        let result = inside!(FileKind, self, file => file.flush().await);
        in_flight.complete(0);
        result
    }

    /// [`File::write_at`] that is durable when it returns (RWF_DSYNC): one trip to the device instead of two.
    /// It says nothing about earlier writes. A failed flush poisons the disk, a failed write does not.
    ///
    /// # Panics
    /// As [`File::write_at`].
    pub async fn write_durable_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let total = parts::total_len(&parts);
        assert!(offset.is_multiple_of(BLOCK as u64) && total.is_multiple_of(BLOCK), "write of {total} at {offset}");
        let in_flight = self.activity.begin(&self.clock, Operation::Flush);
        let result = inside!(FileKind, self, file => file.write_durable_at(offset, parts).await);
        in_flight.complete(total);
        result
    }

    /// Whether the length is zero.
    pub async fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len().await? == 0)
    }

    /// Length in bytes.
    #[boxed(?Send)]
    pub async fn len(&self) -> Result<u64, DiskError> {
        inside!(FileKind, self, file => file.len().await)
    }

    /// The ranges that take space, from first to last; everything between them reads as zeros. Where a file system
    /// cannot tell it is the whole file.
    #[boxed(?Send)]
    pub async fn written(&self) -> Result<Vec<Range<u64>>, DiskError> {
        inside!(FileKind, self, file => file.written().await)
    }

    /// Gives the space of a range back to the file system, after which the range reads as zeros. A crash before the
    /// next flush may leave any part of it as it was.
    ///
    /// Fails if the disk fails. On a file system that cannot punch holes it does nothing.
    ///
    /// # Panics
    /// If `offset` or `len` is no multiple of [`BLOCK`].
    #[boxed(?Send)]
    pub async fn punch(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let block = BLOCK as u64;
        assert!(offset.is_multiple_of(block) && len.is_multiple_of(block), "hole of {len} at {offset}");
        inside!(FileKind, self, file => file.punch(offset, len).await)
    }

    /// Cuts, or grows by zeros whose space is reserved on the device. Durable with the next flush.
    #[boxed(?Send)]
    pub async fn set_len(&self, len: u64) -> Result<(), DiskError> {
        inside!(FileKind, self, file => file.set_len(len).await)
    }
}

/// # Panics
/// If `name` is not the name of a plain file in the directory; names are ours, never a peer's.
pub(crate) fn check_name(name: &str) {
    let plain = !name.is_empty() && !name.contains('/') && !name.starts_with('.') && name != LOCK_NAME;
    assert!(plain, "not a file name: {name:?}");
}
