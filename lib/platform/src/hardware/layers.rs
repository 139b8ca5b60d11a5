//! Follows a file system down through the kernel's block layers, to find out whether dm-crypt lies on every branch.
//!
//! It reads only procfs and sysfs, which needs no privileges and also works in a container. Paths that the kernel reports,
//! such as a loop device's file or an overlay's upper directory, are not followed: in a container they may name something else.

use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use super::{Encryption, SwapArea, entries, text};

/// File systems that write only to the device whose number they report, unless they have an external journal.
const SINGLE_DEVICE: [&str; 7] = ["ext2", "ext3", "ext4", "xfs", "vfat", "exfat", "ntfs3"];

/// The directory that contains `proc` and `sys`.
pub(super) struct Kernel<'a> {
    pub root: &'a Path,
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    /// The major and the minor number, as in `253:0`.
    device_number: &'a str,
    file_system: &'a str,
    source: &'a str,
    options: &'a str,
}

impl Kernel<'_> {
    /// Judges the file system of a path that exists.
    pub fn judge_path(&self, path: &Path) -> Encryption {
        let line = self.mount_line(path);
        line.as_deref().and_then(Mount::parse).map_or(Encryption::Unknown, |mount| self.judge_mount(&mount))
    }

    pub fn swap_areas(&self) -> Vec<SwapArea> {
        let table = self.read("proc/swaps").unwrap_or_default();
        table.lines().skip(1).filter_map(|line| self.swap_area(line)).collect()
    }

    fn swap_area(&self, line: &str) -> Option<SwapArea> {
        let mut fields = line.split_whitespace();
        let name = fields.next()?.replace("\\040", " ");
        let encryption = match (fields.next()?, self.block_named(&name)) {
            ("file", _) => self.judge_path(Path::new(&name)),
            (_, Some(block)) if is_only_memory(&block) => return None,
            (_, Some(block)) => judge_block(&block),
            (_, None) => Encryption::Unknown,
        };
        Some(SwapArea { path: name.into(), encryption })
    }

    /// The kernel names the mount of an open file. Comparing paths instead would find mounts that others have covered.
    fn mount_line(&self, path: &Path) -> Option<String> {
        let file = std::fs::OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(path).ok()?;
        let about = self.read(&format!("proc/self/fdinfo/{}", file.as_raw_fd()))?;
        let id = about.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
        self.read("proc/self/mountinfo")?.lines().find(|line| line.split(' ').next() == Some(id)).map(str::to_owned)
    }

    fn judge_mount(&self, mount: &Mount) -> Encryption {
        if mount.file_system == "btrfs" {
            return weakest(self.btrfs_members(mount.source).iter().map(|member| judge_block(member)));
        }
        let block = self.root.join("sys/dev/block").join(mount.device_number);
        match judge_block(&block) {
            Encryption::Encrypted if self.may_use_other_devices(mount, &block) => Encryption::Unknown,
            answer => answer,
        }
    }

    fn may_use_other_devices(&self, mount: &Mount, block: &Path) -> bool {
        let names_device = |option: &str| option.starts_with("logdev=") || option.starts_with("rtdev=");
        !SINGLE_DEVICE.contains(&mount.file_system)
            || mount.options.split(',').any(names_device)
            || self.has_external_journal(block)
    }

    /// ext4 lists an internal journal as `DEVICE-INODE`, and an external one under the name of that other device.
    fn has_external_journal(&self, block: &Path) -> bool {
        let Ok(block) = block.canonicalize() else { return true };
        let name = name_of(&block);
        let task = text(&self.root.join("sys/fs/ext4").join(name).join("journal_task"), 0);
        let is_internal =
            |journal: &PathBuf| name_of(journal).rsplit_once('-').is_some_and(|(device, _)| device == name);
        task.is_some_and(|task| task != "<none>") && !entries(&self.root.join("proc/fs/jbd2")).iter().any(is_internal)
    }

    /// All devices of the Btrfs to which `source` belongs.
    fn btrfs_members(&self, source: &str) -> Vec<PathBuf> {
        let Some(block) = self.block_named(source) else { return Vec::new() };
        let mut lists =
            entries(&self.root.join("sys/fs/btrfs")).into_iter().map(|file_system| file_system.join("devices"));
        lists.find(|list| list.join(name_of(&block)).exists()).map(|list| entries(&list)).unwrap_or_default()
    }

    /// The place in sysfs of `/dev/NAME` or `/dev/mapper/NAME`. A container usually lacks these files themselves.
    fn block_named(&self, device: &str) -> Option<PathBuf> {
        let blocks = entries(&self.root.join("sys/class/block"));
        match device.strip_prefix("/dev/mapper/") {
            Some(name) => blocks.into_iter().find(|block| text(&block.join("dm/name"), 0).as_deref() == Some(name)),
            None => blocks.into_iter().find(|block| name_of(block) == name_of(Path::new(device))),
        }
    }

    fn read(&self, file: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&std::fs::read(self.root.join(file)).ok()?).into_owned())
    }
}

impl Mount<'_> {
    fn parse(line: &str) -> Option<Mount<'_>> {
        let (general, specific) = line.split_once(" - ")?;
        let mut fields = specific.split(' ');
        Some(Mount {
            device_number: general.split(' ').nth(2)?,
            file_system: fields.next()?,
            source: fields.next()?,
            options: fields.next()?,
        })
    }
}

/// The path itself, or the ancestor in which it would be created. `None` if that cannot be told: if a directory may not be
/// searched, or if the missing part leads elsewhere through `..` or a dangling link.
pub(super) fn nearest_existing(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    for ancestor in path.ancestors() {
        match ancestor.symlink_metadata() {
            Ok(_) => return ancestor.canonicalize().ok(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !ancestor.ends_with(Component::ParentDir) => {
            }
            Err(_) => return None,
        }
    }
    None
}

fn judge_block(block: &Path) -> Encryption {
    let Ok(block) = block.canonicalize() else { return Encryption::Unknown };
    let Some(parent) = block.parent() else { return Encryption::Unknown };
    if block.join("partition").exists() {
        return judge_block(parent);
    }
    // cryptsetup also gives the prefix `CRYPT-` to dm-integrity and dm-verity, which do not encrypt.
    if text(&block.join("dm/uuid"), 0)
        .is_some_and(|uuid| uuid.starts_with("CRYPT-LUKS") || uuid.starts_with("CRYPT-PLAIN"))
    {
        return Encryption::Encrypted;
    }
    let members = entries(&block.join("slaves"));
    // A virtual device without members, such as a loop device, keeps its bytes in a place that sysfs does not show.
    if members.is_empty() && !parent.ends_with("virtual/block") {
        return Encryption::Plain;
    }
    weakest(members.iter().map(|member| judge_block(member)))
}

/// One plain branch makes the whole plain.
fn weakest(branches: impl Iterator<Item = Encryption>) -> Encryption {
    branches.min().unwrap_or(Encryption::Unknown)
}

/// Whether this is a zram device that does not write idle pages to a disk.
fn is_only_memory(block: &Path) -> bool {
    name_of(block).starts_with("zram") && text(&block.join("backing_dev"), 0).is_none_or(|device| device == "none")
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
