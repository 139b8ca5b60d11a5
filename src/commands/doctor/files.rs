//! Bounded reads of files that may be anything, and their owners.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The most bytes that are read from a file. No settings file, kernel table or support bundle is that large.
const LEN_MAX: u64 = 16 << 20;

/// Opens a file; does not wait if it is a pipe.
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)
}

/// The beginning of a file.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.take(LEN_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a file's first block from its device, and not from the kernel's cache.
pub fn read_from_device(path: impl AsRef<Path>) -> io::Result<()> {
    #[repr(align(4096))]
    struct Block([u8; 4096]);
    let mut file = File::options().read(true).custom_flags(libc::O_NONBLOCK | libc::O_DIRECT).open(path)?;
    file.read(&mut Block([0; 4096]).0).map(drop)
}

/// The text of a file; empty if it cannot be read.
pub fn text(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&read(path).unwrap_or_default()).into_owned()
}

/// The owner and mode of a file.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Permissions {
    pub uid: u32,
    pub mode: u32,
}

impl Permissions {
    pub const READ: u32 = 4;
    pub const WRITE: u32 = 2;
    pub const ENTER: u32 = 1;

    pub fn of(path: impl AsRef<Path>) -> Option<Permissions> {
        let metadata = std::fs::metadata(path).ok()?;
        Some(Permissions { uid: metadata.uid(), mode: metadata.mode() })
    }

    /// Whether the user lacks a right whichever groups it is in.
    pub fn denies(self, uid: u32, right: u32) -> bool {
        let granted = if uid == self.uid { self.mode >> 6 } else { self.mode >> 3 | self.mode };
        uid != 0 && granted & right != right
    }

    /// Whether every user has a right.
    pub fn grants_all(self, right: u32) -> bool {
        self.mode & right == right
    }
}

/// Whether every user of the machine can reach and read a file.
pub fn is_public(path: &Path) -> bool {
    let grants = |path: &Path, right| Permissions::of(path).is_some_and(|found| found.grants_all(right));
    grants(path, Permissions::READ) && path.parent().is_some_and(|dir| grants(dir, Permissions::ENTER))
}
