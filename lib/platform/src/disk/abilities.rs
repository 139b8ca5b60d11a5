//! Probes what a file system supports by writing one block. Some file systems accept an open flag and then refuse every
//! write with it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::buffer::{BLOCK, Buffer};
use crate::disk::durability::Durability;
use crate::disk::plain;

/// What the file system of one directory supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Abilities {
    /// Whether direct IO works, which bypasses the page cache. Without it, IO goes through the cache with the same
    /// guarantees.
    pub(crate) direct: bool,
    /// Whether a write can be made durable by a flag of its own. Without that, a flush follows each such write.
    pub(crate) durable_writes: bool,
    /// It is a tmpfs, which has nothing to flush.
    pub(crate) is_in_memory: bool,
}

impl Abilities {
    /// Probes the file system of `directory`. If the probe fails for another reason (a full or failing disk), the
    /// ability is assumed; the error shows again when the disk is used.
    pub(crate) fn of(directory: &Path) -> Abilities {
        let path = directory.join(format!(".abilities.{}.tmp", std::process::id()));
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let mut found = Abilities { direct: true, durable_writes: true, is_in_memory: false };
        if let Ok(file) = options.open(&path) {
            found.is_in_memory = is_on_tmpfs(&file);
            set_flag(&file, libc::O_DIRECT, true);
            if is_refused(&write(&file, Durability::Later)) {
                set_flag(&file, libc::O_DIRECT, false);
                found.direct = false;
            }
            found.durable_writes = !is_refused(&write(&file, Durability::Now));
        }
        let _ = std::fs::remove_file(&path);
        if !(found.direct && found.durable_writes) {
            tracing::warn!(dir = %directory.display(), ?found, "this file system lacks something that makes writes quick");
        }
        found
    }
}

fn is_on_tmpfs(file: &File) -> bool {
    // SAFETY: an all-zero statfs is a valid one, and the call fills it.
    let mut status: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open and status outlives the call.
    let has_answered = unsafe { libc::fstatfs(file.as_raw_fd(), &mut status) } == 0;
    has_answered && status.f_type == libc::TMPFS_MAGIC
}

fn write(file: &File, durability: Durability) -> io::Result<usize> {
    plain::write(file, 0, vec![Buffer::zeros(BLOCK)], 0, durability).0
}

/// Whether the operation is unsupported, regardless of the disk's state.
fn is_refused(outcome: &io::Result<usize>) -> bool {
    let code = outcome.as_ref().err().and_then(io::Error::raw_os_error);
    matches!(code, Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSYS))
}

/// Sets or clears a flag of an open file; nothing if the file system does not let us.
pub(crate) fn set_flag(file: &File, flag: libc::c_int, is_set: bool) {
    let descriptor = file.as_raw_fd();
    // SAFETY: fcntl on an open descriptor touches no memory.
    let flags = unsafe { libc::fcntl(descriptor, libc::F_GETFL) };
    if flags >= 0 {
        let wanted = if is_set { flags | flag } else { flags & !flag };
        // SAFETY: as above.
        unsafe { libc::fcntl(descriptor, libc::F_SETFL, wanted) };
    }
}

/// Makes a directory's entries durable. File systems that have nothing to flush for a directory (shared folders of
/// virtual machines) refuse the call, which is no failed flush.
pub(crate) fn flush_directory(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => Ok(()),
        other => other,
    }
}
