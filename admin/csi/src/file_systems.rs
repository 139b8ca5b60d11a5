//! Recognizes, makes, checks and grows file systems. All of it may block.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::process::{Command, Stdio};

use platform::buffer::Buffer;

use crate::protocol::status::{Code, Status};

const FIRST_BLOCK_LEN: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FileSystem {
    #[default]
    Ext4,
    Xfs,
}

/// What a volume's first block shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    FileSystem(FileSystem),
    /// The block holds zeroes, or what an interrupted `mkfs` leaves behind: `mkfs.ext4` writes this block last, and
    /// `mkfs.xfs` marks it as in progress.
    NoSignature,
    Other,
}

impl Content {
    /// Reads the first block from the device, bypassing the cache. `blkid` alone would give the same answer for an
    /// unreadable device as for an empty one.
    pub fn read(device: &Path) -> Result<Content, Status> {
        let mut block = Buffer::zeroed(FIRST_BLOCK_LEN);
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(device);
        let read = file.and_then(|file| file.read_exact_at(&mut block, 0));
        read.map_err(|error| Code::Unavailable.because(format!("cannot read {}: {error}", device.display())))?;
        match Content::of(&block) {
            Content::NoSignature if block[0] == 0 && has_signature(device)? => Ok(Content::Other),
            content => Ok(content),
        }
    }

    fn of(block: &[u8]) -> Content {
        const XFS_IN_PROGRESS: usize = 126;
        const EXT_MAGIC: usize = 1080;
        if block.starts_with(b"XFSB") {
            if block[XFS_IN_PROGRESS] == 0 { Content::FileSystem(FileSystem::Xfs) } else { Content::NoSignature }
        } else if block[EXT_MAGIC..].starts_with(&[0x53, 0xef]) {
            Content::FileSystem(FileSystem::Ext4)
        } else if block.iter().all(|byte| *byte == 0) {
            Content::NoSignature
        } else {
            Content::Other
        }
    }
}

impl FileSystem {
    pub fn named(name: &str) -> Option<FileSystem> {
        [FileSystem::Ext4, FileSystem::Xfs].into_iter().find(|one| one.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match self {
            FileSystem::Ext4 => "ext4",
            FileSystem::Xfs => "xfs",
        }
    }

    /// The smallest volume size for this file system; `mkfs.xfs` refuses smaller devices.
    pub fn size_min(self) -> u64 {
        if self == FileSystem::Xfs { 300 << 20 } else { 0 }
    }

    pub fn make(self, device: &Path) -> Result<(), Status> {
        match self {
            FileSystem::Ext4 => run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-m", "0"], &[device]),
            FileSystem::Xfs => run("mkfs.xfs", &["-q", "-f"], &[device]),
        }
    }

    /// Repairs what is safe to repair in a file system that is not mounted. That takes long only after an error. XFS has no such
    /// step: it replays its log and checks itself when it is mounted.
    pub fn check(self, device: &Path) -> Result<(), Status> {
        const CORRECTED: std::ops::RangeInclusive<i32> = 1..=3;
        const LEFT_UNCORRECTED: std::ops::RangeInclusive<i32> = 4..=7;
        if self == FileSystem::Xfs {
            return Ok(());
        }
        let output = Command::new("e2fsck").arg("-p").arg(device).stdin(Stdio::null()).output();
        let output = output.map_err(|error| Code::Internal.because(format!("cannot run e2fsck: {error}")))?;
        let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        match output.status.code() {
            Some(0) => {}
            Some(code) if CORRECTED.contains(&code) => {
                tracing::warn!(device = %device.display(), report, "a file system was repaired")
            }
            Some(code) if LEFT_UNCORRECTED.contains(&code) => return Err(self.needs_repair(device, &report)),
            // It is mounted in another namespace, or has a feature that only the kernel knows.
            _ => tracing::warn!(device = %device.display(), report, "a file system could not be checked"),
        }
        Ok(())
    }

    fn needs_repair(self, device: &Path, report: &str) -> Status {
        let program = if self == FileSystem::Xfs { "xfs_repair" } else { "e2fsck -f" };
        let device = device.display();
        Code::FailedPrecondition.because(format!(
            "the file system is damaged; take a snapshot, and run {program} {device} on this node: {report:.600}"
        ))
    }

    pub fn mount(self, device: &Path, place: &Path, mut flags: Vec<String>) -> Result<(), Status> {
        // A clone has the UUID of its source, which may be mounted here too.
        flags.insert(0, if self == FileSystem::Xfs { "nouuid" } else { "defaults" }.to_owned());
        run("mount", &["-t", self.name(), "-o", &flags.join(",")], &[device, place]).map_err(|status| {
            if status.message.contains("needs cleaning") { self.needs_repair(device, &status.message) } else { status }
        })
    }

    /// Grows a mounted file system to the size of its device, if it is smaller.
    pub fn grow(self, device: &Path, place: &Path) -> Result<(), Status> {
        match self {
            FileSystem::Ext4 => run("resize2fs", &[], &[device]),
            FileSystem::Xfs => run("xfs_growfs", &["-d"], &[place]),
        }
    }
}

/// Whether `blkid` finds a signature on the device. Many formats keep theirs beyond the first block.
fn has_signature(device: &Path) -> Result<bool, Status> {
    const NOTHING_FOUND: i32 = 2;
    let output = Command::new("blkid").arg("-p").arg(device).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Code::Internal.because(format!("cannot run blkid: {error}")))?;
    Ok(output.status.code() != Some(NOTHING_FOUND))
}

fn run(program: &str, flags: &[&str], paths: &[&Path]) -> Result<(), Status> {
    let output = Command::new(program).args(flags).args(paths.iter().map(OsStr::new)).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Code::Internal.because(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Code::Internal.because(format!(
        "{program} has failed ({}): {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    )))
}
