//! The file system below a data directory: its kind, options and free space.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use i18n::sentence;
use serde::{Deserialize, Serialize};

use super::files::text;
use super::finding::Findings;

/// A disk with less free space than this takes no new data.
const FREE_MIN: u64 = 96 << 20;
const INODES_MIN: u64 = 256;

#[derive(Serialize, Deserialize)]
pub struct FileSystem {
    pub device: u64,
    kind: String,
    is_read_only: bool,
    ignores_flushes: bool,
    total_bytes: u64,
    free_bytes: u64,
    /// `None` if it makes inodes as needed.
    free_inodes: Option<u64>,
    /// A mount point above the directory that `/etc/fstab` lists and that is not mounted.
    unmounted: Option<String>,
}

impl FileSystem {
    /// Inspects the file system that holds `dir`, or would hold it once it is created.
    pub fn gather(dir: &Path) -> Option<FileSystem> {
        let existing = dir.ancestors().find_map(|above| above.canonicalize().ok())?;
        let usage = statvfs(&existing)?;
        let mount = Mount::above("/proc/self/mounts", &existing).unwrap_or_default();
        let expected = Mount::above("/etc/fstab", if dir.exists() { &existing } else { dir });
        Some(FileSystem {
            device: existing.metadata().ok()?.dev(),
            is_read_only: usage.f_flag & libc::ST_RDONLY != 0,
            ignores_flushes: mount.options.split(',').any(|option| ["nobarrier", "barrier=0"].contains(&option)),
            total_bytes: usage.f_blocks.saturating_mul(usage.f_frsize),
            free_bytes: usage.f_bavail.saturating_mul(usage.f_frsize),
            free_inodes: (usage.f_files > 0).then_some(usage.f_favail),
            unmounted: expected.map(|expected| expected.point).filter(|point| point.len() > mount.point.len()),
            kind: mount.kind,
        })
    }

    /// `path` is the directory, quoted for a shell.
    pub fn check(&self, path: &str, found: &mut Findings) {
        if let Some(point) = &self.unmounted {
            found.error(sentence!("not_mounted", path = path, mount = cli::output::shell_word(point)));
        }
        if self.is_read_only {
            found.error(sentence!("fs_read_only", path = path));
        }
        if self.ignores_flushes {
            found.warning(sentence!("fs_no_barriers", path = path));
        }
        match self.kind.split('.').next().unwrap_or_default() {
            "tmpfs" | "ramfs" => found.warning(sentence!("fs_volatile", path = path, kind = self.kind)),
            "nfs" | "nfs4" | "cifs" | "smb3" | "9p" | "fuse" | "fuseblk" | "vfat" | "exfat" => {
                found.warning(sentence!("fs_unsuitable", path = path, kind = self.kind));
            }
            "overlay" => found.note(sentence!("fs_overlay", path = path)),
            _ => {}
        }
        if self.total_bytes > 0 && self.free_bytes < FREE_MIN {
            found.error(sentence!("fs_full", path = path, free = self.free_bytes));
        } else if self.free_bytes < self.total_bytes / 20 {
            found.warning(sentence!("fs_nearly_full", path = path, free = self.free_bytes, total = self.total_bytes));
        }
        if let Some(free) = self.free_inodes.filter(|free| *free < INODES_MIN) {
            found.error(sentence!("fs_no_inodes", path = path, free = free));
        }
    }
}

/// A line in the format of fstab(5).
#[derive(Default)]
struct Mount {
    /// Without a slash at its end, so the root is empty.
    point: String,
    kind: String,
    options: String,
}

impl Mount {
    /// The innermost mount of a table that holds `path`; of equal ones the last.
    fn above(table: &str, path: &Path) -> Option<Mount> {
        let table = text(table);
        let mounts = table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(Mount::parse);
        mounts.filter(|mount| path.starts_with(&mount.point)).max_by_key(|mount| mount.point.len())
    }

    fn parse(line: &str) -> Option<Mount> {
        let mut fields = line.split_whitespace().skip(1);
        let point = fields.next()?.trim_end_matches('/').replace("\\040", " ");
        Some(Mount { point, kind: fields.next()?.into(), options: fields.next().unwrap_or_default().into() })
    }
}

fn statvfs(path: &Path) -> Option<libc::statvfs> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    let mut usage = std::mem::MaybeUninit::zeroed();
    // SAFETY: the path ends with a zero, and the call fills `usage` if it succeeds.
    unsafe { (libc::statvfs(path.as_ptr(), usage.as_mut_ptr()) == 0).then(|| usage.assume_init()) }
}
