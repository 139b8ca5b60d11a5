//! What `df` and `du` say of a real directory. The calls block.

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The unit in which the kernel counts a file's blocks.
const SECTOR_BYTES: u64 = 512;
/// Folders that lie deeper than this are not counted.
const DEPTH_MAX: u32 = 8;

pub struct DirectoryUsage {
    /// This field and the next two are the columns of `df`.
    pub total_bytes: u64,
    pub used_bytes: u64,
    pub available_bytes: u64,
    /// The name of each file or folder in the directory, and the bytes that it takes with all that it holds.
    pub entries: Vec<(String, u64)>,
}

/// Measures a directory. Files that vanish meanwhile, and other file systems that are mounted below it, count as empty.
pub fn usage_of(directory: &Path) -> io::Result<DirectoryUsage> {
    let device = std::fs::metadata(directory)?.dev();
    let measure = |entry: std::fs::DirEntry| {
        (entry.file_name().to_string_lossy().into_owned(), bytes_below(&entry.path(), device, DEPTH_MAX))
    };
    let entries = std::fs::read_dir(directory)?.flatten().map(measure).collect();
    let path = CString::new(directory.as_os_str().as_bytes())?;
    // SAFETY: an all-zero statvfs is a valid one, and the call fills it.
    let mut status: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path ends with a zero, and both arguments outlive the call.
    if unsafe { libc::statvfs(path.as_ptr(), &mut status) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(DirectoryUsage {
        total_bytes: status.f_blocks * status.f_frsize,
        used_bytes: status.f_blocks.saturating_sub(status.f_bfree) * status.f_frsize,
        available_bytes: status.f_bavail * status.f_frsize,
        entries,
    })
}

fn bytes_below(path: &Path, device: u64, depth: u32) -> u64 {
    let Some(found) = std::fs::symlink_metadata(path).ok().filter(|found| found.dev() == device) else { return 0 };
    let entries = (found.is_dir() && depth > 0).then(|| std::fs::read_dir(path).ok()).flatten();
    let inside = entries.into_iter().flatten().flatten().map(|entry| bytes_below(&entry.path(), device, depth - 1));
    found.blocks() * SECTOR_BYTES + inside.sum::<u64>()
}
