//! What sysfs knows about the drive under a directory. The calls block.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A drive. What is unknown is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drive {
    /// The kernel's name, such as `sda`.
    pub device: String,
    /// Its slot in the enclosure.
    pub bay: String,
    pub serial: String,
    pub model: String,
}

/// The drive that holds a directory.
pub fn drive_of(directory: &Path) -> Drive {
    let Ok(number) = std::fs::metadata(directory).map(|found| found.dev()) else { return Drive::default() };
    describe(Path::new(&format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number)))).unwrap_or_default()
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
        let files: [(&str, &[u8]); 4] = [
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
        std::fs::remove_dir_all(&sys).unwrap();
        assert_eq!([device, bay, serial, model], ["sdb", "3", "ZA12", "MODEL 8T"]);
    }
}
