//! What sysfs knows about the drive under a directory, and whether the kernel encrypts it. The calls block.

mod layers;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use layers::Kernel;

/// A physical drive. Fields whose value is unknown are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drive {
    /// The kernel's name, such as `sda`.
    pub device: String,
    /// Its slot in the enclosure.
    pub bay: String,
    pub serial: String,
    pub model: String,
}

/// Whether the kernel encrypts what is written to a place. The weaker answer sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encryption {
    /// At least one way down to a drive passes no dm-crypt.
    Plain,
    /// Not every way down can be followed, as on ZFS, NFS, tmpfs, an overlay or a loop device.
    Unknown,
    /// Every way down passes dm-crypt.
    Encrypted,
}

/// A device or a file to which the kernel swaps memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwapArea {
    pub path: PathBuf,
    pub encryption: Encryption,
}

/// Whether the kernel encrypts a file or a directory. One that does not exist yet is judged by its nearest existing ancestor.
pub fn encryption_of(path: &Path) -> Encryption {
    layers::nearest_existing(path).map_or(Encryption::Unknown, |path| Kernel { root: Path::new("/") }.judge_path(&path))
}

/// The swap areas in use, without those that lie only in memory.
pub fn swap_areas() -> Vec<SwapArea> {
    Kernel { root: Path::new("/") }.swap_areas()
}

/// The drive that holds a directory.
pub fn drive_of(directory: &Path) -> Drive {
    block_device_of(directory).and_then(|block| describe(&block)).unwrap_or_default()
}

/// Whether the kernel takes the device under a directory for a spinning disk. `None` if the file system has no single
/// block device, as ZFS, Btrfs and NFS.
pub(crate) fn is_rotational(directory: &Path) -> Option<bool> {
    rotates(&block_device_of(directory)?)
}

fn block_device_of(directory: &Path) -> Option<PathBuf> {
    let number = std::fs::metadata(directory).ok()?.dev();
    Some(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number)).into())
}

/// Whether a block device is rotational according to its queue in sysfs. A partition has no queue of its own. The queue
/// of a mapped device or an array is rotational if that of any member is.
fn rotates(block: &Path) -> Option<bool> {
    let block = block.canonicalize().ok()?;
    let whole = if block.join("partition").exists() { block.parent()? } else { &block };
    Some(text(&whole.join("queue/rotational"), 0)? == "1")
}

pub fn host_name() -> String {
    text(Path::new("/proc/sys/kernel/hostname"), 0).unwrap_or_default()
}

/// Follows partitions, and mappings of a single device such as dm-crypt, down to the drive.
fn describe(block: &Path) -> Option<Drive> {
    let block = block.canonicalize().ok()?;
    if block.join("partition").exists() {
        return describe(block.parent()?);
    }
    if let [only] = &entries(&block.join("slaves"))[..] {
        return describe(only);
    }
    // SCSI's page 0x80 has a header of four bytes.
    let serials = [("device/serial", 0), ("serial", 0), ("device/vpd_pg80", 4)];
    let bay = |link: &PathBuf| {
        let name = link.file_name()?.to_str()?.strip_prefix("enclosure_device:")?;
        text(&link.join("slot"), 0).or(Some(name.to_owned()))
    };
    Some(Drive {
        device: block.file_name()?.to_string_lossy().into_owned(),
        bay: entries(&block.join("device")).iter().find_map(bay).unwrap_or_default(),
        serial: serials.iter().find_map(|(file, skip)| text(&block.join(file), *skip)).unwrap_or_default(),
        model: text(&block.join("device/model"), 0).unwrap_or_default(),
    })
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn text(file: &Path, skip: usize) -> Option<String> {
    let text = String::from_utf8_lossy(std::fs::read(file).ok()?.get(skip..)?).replace(char::is_control, "");
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_partition_is_named_by_its_drive() {
        let sys = std::env::temp_dir().join(format!("bixi-sysfs-{}", std::process::id()));
        let files: [(&str, &[u8]); 6] = [
            ("sdb/queue/rotational", b"1\n"),
            ("dm-0/queue/rotational", b"0\n"),
            ("sdb/sdb1/partition", b"1\n"),
            ("sdb/device/model", b"MODEL 8T  \n"),
            ("sdb/device/vpd_pg80", b"\0\x80\0\x06  ZA12"),
            ("sdb/device/enclosure_device:Slot 03/slot", b"3\n"),
        ];
        for (file, content) in files {
            std::fs::create_dir_all(sys.join(file).parent().unwrap()).unwrap();
            std::fs::write(sys.join(file), content).unwrap();
        }
        std::fs::create_dir_all(sys.join("dm-0/slaves")).unwrap();
        std::os::unix::fs::symlink(sys.join("sdb/sdb1"), sys.join("dm-0/slaves/sdb1")).unwrap();
        let Drive { device, bay, serial, model } = describe(&sys.join("dm-0")).unwrap();
        let rotate = ["sdb/sdb1", "dm-0", "sdb/device"].map(|block| rotates(&sys.join(block)));
        std::fs::remove_dir_all(&sys).unwrap();
        assert_eq!(rotate, [Some(true), Some(false), None]);
        assert_eq!([device, bay, serial, model], ["sdb", "3", "ZA12", "MODEL 8T"]);
    }
}
