//! An open file of a real disk: its reads, writes and flushes, its length and its holes.

use std::fs::File as OsFile;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;

use super::{DiskError, RealDisk};
use crate::buffer::{BLOCK, Buffer};
use crate::disk::durability::Durability;
use crate::disk::handover::RingFile;
use crate::disk::uring::Memory;
use crate::disk::{parts, plain};

pub(crate) struct RealFile {
    pub(super) disk: Rc<RealDisk>,
    pub(super) path: PathBuf,
    pub(super) target: Rc<RingFile>,
}

impl RealFile {
    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> Result<Buffer, DiskError> {
        let mut buffer = Buffer::stale(len);
        let mut filled = 0;
        while filled < len {
            let result;
            (result, buffer) = self.read_once(offset, buffer, filled).await;
            match result {
                Ok(0) => break,
                Ok(count) => {
                    filled += count;
                    // Direct IO stops inside a block only at the end of the file.
                    if !count.is_multiple_of(BLOCK) {
                        break;
                    }
                }
                Err(failure) if is_transient(&failure) => {}
                Err(failure) => return Err(DiskError::from_io("reading", self.path.clone(), failure)),
            }
        }
        buffer.truncate(filled);
        Ok(buffer)
    }

    async fn read_once(&self, offset: u64, buffer: Buffer, skip: usize) -> (io::Result<usize>, Buffer) {
        let Some(ring) = &self.disk.ring else {
            let file = self.target.file.clone();
            return self.disk.blocking_pool.run(move || plain::read(&file, offset, buffer, skip)).await;
        };
        match ring.read(&self.target, offset, buffer, skip).await {
            (result, Memory::Read(buffer)) => (result, buffer),
            (_, Memory::None | Memory::Write { .. }) => unreachable!("a read gives its buffer back"),
        }
    }

    pub(crate) async fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        self.write_all_at(offset, parts, Durability::Later).await
    }

    pub(crate) async fn write_durable_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        if !self.disk.abilities.get().durable_writes {
            self.write_all_at(offset, parts, Durability::Later).await?;
            return self.flush().await;
        }
        match self.write_all_at(offset, parts.clone(), Durability::Now).await {
            Err(DiskError::Io { source, .. }) => {
                // Either the write or its flush failed. If the write fails without a flush too, the device never took
                // it; but a file system that failed a flush of its own may refuse all writes from then on.
                let pending = self.disk.poison.begin_deciding();
                let refused = self.write_all_at(offset, parts, Durability::Later).await.err();
                if let Some(error) = refused.filter(|error| !is_read_only(error))
                    && self.read_at(0, BLOCK).await.is_ok()
                {
                    return Err(error);
                }
                self.disk.poison(&self.path, &source);
                drop(pending);
                return Err(DiskError::Io { op: "flushing", path: self.path.clone(), source });
            }
            other => other?,
        }
        self.disk.check_others("writing", &self.path).await
    }

    async fn write_all_at(&self, offset: u64, parts: Vec<Bytes>, durability: Durability) -> Result<(), DiskError> {
        let total = parts::total_len(&parts);
        self.disk.check_poison("writing", &self.path)?;
        let mut parts = parts::align(parts);
        let mut written = 0;
        while written < total {
            let result;
            (result, parts) = self.write_once(offset, parts, written, durability).await;
            match result {
                // A short write may end inside a block: the rest of that block is written again.
                Ok(count) if count >= BLOCK || written + count == total => {
                    written = if written + count == total { total } else { written + count / BLOCK * BLOCK };
                }
                Ok(_) => {
                    let source = io::Error::new(io::ErrorKind::WriteZero, "the device takes no more bytes");
                    return Err(DiskError::from_io("writing", self.path.clone(), source));
                }
                Err(failure) if is_transient(&failure) => {}
                Err(failure) => return Err(DiskError::from_io("writing", self.path.clone(), failure)),
            }
        }
        Ok(())
    }

    async fn write_once(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
        skip: usize,
        durability: Durability,
    ) -> (io::Result<usize>, Vec<Bytes>) {
        let Some(ring) = &self.disk.ring else {
            let file = self.target.file.clone();
            return self.disk.blocking_pool.run(move || plain::write(&file, offset, parts, skip, durability)).await;
        };
        match ring.write(&self.target, offset, parts, skip, durability).await {
            (result, Memory::Write { parts, .. }) => (result, parts),
            (_, Memory::None | Memory::Read(_)) => unreachable!("a write gives its parts back"),
        }
    }

    pub(crate) async fn flush(&self) -> Result<(), DiskError> {
        self.disk.check_poison("flushing", &self.path)?;
        let result = match &self.disk.ring {
            Some(ring) => ring.flush(&self.target).await.0.map(|_| ()),
            None => {
                let file = self.target.file.clone();
                self.disk.blocking_pool.run(move || file.sync_data()).await
            }
        };
        if let Err(failure) = result {
            self.disk.poison(&self.path, &failure);
            return Err(DiskError::Io { op: "flushing", path: self.path.clone(), source: failure });
        }
        self.disk.check_others("flushing", &self.path).await
    }

    pub(crate) async fn len(&self) -> Result<u64, DiskError> {
        let failed = |source| DiskError::from_io("asking for the length", self.path.clone(), source);
        Ok(self.target.file.metadata().map_err(failed)?.len())
    }

    pub(crate) async fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.disk.check_poison("resizing", &self.path)?;
        let file = self.target.file.clone();
        let done = self.disk.blocking_pool.run(move || resize(&file, len)).await;
        done.map_err(|source| DiskError::from_io("resizing", self.path.clone(), source))
    }

    pub(crate) async fn written(&self) -> Result<Vec<Range<u64>>, DiskError> {
        let file = self.target.file.clone();
        let found = self.disk.blocking_pool.run(move || written(&file)).await;
        found.map_err(|source| DiskError::from_io("looking for holes in", self.path.clone(), source))
    }

    pub(crate) async fn punch(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.disk.check_poison("making a hole in", &self.path)?;
        let file = self.target.file.clone();
        let done = self.disk.blocking_pool.run(move || punch(&file, offset, len)).await;
        done.map_err(|source| DiskError::from_io("making a hole in", self.path.clone(), source))
    }
}

/// The file system has made itself read-only.
fn is_read_only(error: &DiskError) -> bool {
    matches!(error, DiskError::Io { source, .. } if source.raw_os_error() == Some(libc::EROFS))
}

fn is_transient(failure: &io::Error) -> bool {
    matches!(failure.raw_os_error(), Some(libc::EINTR | libc::EAGAIN))
}

fn resize(file: &OsFile, len: u64) -> io::Result<()> {
    let old = file.metadata()?.len();
    if len > old {
        let len = i64::try_from(len).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG))?;
        // SAFETY: fallocate on an open descriptor touches no memory.
        if unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, len) } == 0 {
            return Ok(());
        }
        let failure = io::Error::last_os_error();
        if failure.raw_os_error() != Some(libc::EOPNOTSUPP) {
            return Err(failure);
        }
    }
    file.set_len(len)
}

fn written(file: &OsFile) -> io::Result<Vec<Range<u64>>> {
    written_before(file, file.metadata()?.len())
}

/// The ranges of the first `end` bytes of a file that are not holes; the whole range if that is unknown, as for a
/// device. Moves the file's position.
pub fn written_before(file: &OsFile, end: u64) -> io::Result<Vec<Range<u64>>> {
    // Seeking is harmless, because no other code uses the descriptor's file position.
    let next = |from: u64, what: libc::c_int| {
        let from = i64::try_from(from).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG))?;
        // SAFETY: lseek on an open descriptor touches no memory.
        u64::try_from(unsafe { libc::lseek(file.as_raw_fd(), from, what) }).map_err(|_| io::Error::last_os_error())
    };
    let mut found = Vec::new();
    let mut at = 0;
    while at < end {
        let start = match next(at, libc::SEEK_DATA) {
            Ok(start) => start,
            // Nothing but a hole is left.
            Err(failure) if failure.raw_os_error() == Some(libc::ENXIO) => break,
            Err(failure) if matches!(failure.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
                return Ok(std::iter::once(0..end).collect());
            }
            Err(failure) => return Err(failure),
        };
        at = next(start, libc::SEEK_HOLE)?.min(end);
        if start < at {
            found.push(start..at);
        }
    }
    Ok(found)
}

fn punch(file: &OsFile, offset: u64, len: u64) -> io::Result<()> {
    let far = |number: u64| i64::try_from(number).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG));
    let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: fallocate on an open descriptor touches no memory.
    if unsafe { libc::fallocate(file.as_raw_fd(), mode, far(offset)?, far(len)?) } == 0 {
        return Ok(());
    }
    let failure = io::Error::last_os_error();
    if failure.raw_os_error() == Some(libc::EOPNOTSUPP) { Ok(()) } else { Err(failure) }
}
