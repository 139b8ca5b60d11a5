//! A read-only loop device above a volume, for a pod that may only read a raw block claim.
//!
//! A read-only mount of the device's node would not stop writes to the device, and another pod of the machine may need to write.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use cli::nvme_host::sysfs::attribute;

const LOOP_SET_FD: libc::Ioctl = 0x4c00;
const LOOP_CLR_FD: libc::Ioctl = 0x4c01;
const LOOP_SET_CAPACITY: libc::Ioctl = 0x4c07;
const LOOP_SET_DIRECT_IO: libc::Ioctl = 0x4c08;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
/// Another program may take the free loop device first.
const ATTEMPTS: usize = 16;

pub struct ReadOnlyView {
    pub device: PathBuf,
    backing: PathBuf,
}

impl ReadOnlyView {
    pub fn create(volume: &Path) -> io::Result<ReadOnlyView> {
        // The loop device is read-only because this file is.
        let backing = File::open(volume)?;
        for _ in 0..ATTEMPTS {
            let device =
                PathBuf::from(format!("/dev/loop{}", control(Path::new("/dev/loop-control"), LOOP_CTL_GET_FREE, 0)?));
            match control(&device, LOOP_SET_FD, backing.as_raw_fd()) {
                Err(error) if error.raw_os_error() == Some(libc::EBUSY) => continue,
                attached => attached?,
            };
            // Otherwise this machine's cache would hide what other machines write.
            control(&device, LOOP_SET_DIRECT_IO, 1)?;
            return Ok(ReadOnlyView { device, backing: volume.to_owned() });
        }
        Err(io::Error::from_raw_os_error(libc::EBUSY))
    }

    pub fn with_number(number: u64) -> Option<ReadOnlyView> {
        ReadOnlyView::read(
            &fs::canonicalize(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number))).ok()?,
        )
    }

    pub fn all_of(volume: &Path) -> Vec<ReadOnlyView> {
        let all = fs::read_dir("/sys/block")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| ReadOnlyView::read(&entry.path()));
        all.filter(|view| view.is_of(volume)).collect()
    }

    /// Once the container that has made the view is gone, the kernel shows the path without its `/dev`.
    pub fn is_of(&self, volume: &Path) -> bool {
        self.backing.file_name() == volume.file_name()
    }

    pub fn follow_size(&self) -> io::Result<()> {
        control(&self.device, LOOP_SET_CAPACITY, 0).map(drop)
    }

    pub fn remove(&self) -> io::Result<()> {
        match control(&self.device, LOOP_CLR_FD, 0) {
            Err(error) if error.raw_os_error() != Some(libc::ENXIO) => Err(error),
            _ => Ok(()),
        }
    }

    /// From a device's directory in sysfs.
    fn read(directory: &Path) -> Option<ReadOnlyView> {
        let backing = PathBuf::from(attribute(directory, "loop/backing_file"));
        let is_view = backing.file_name()?.to_str()?.starts_with("nvme") && attribute(directory, "ro") == "1";
        is_view.then_some(ReadOnlyView { device: Path::new("/dev").join(directory.file_name()?), backing })
    }
}

fn control(device: &Path, request: libc::Ioctl, argument: i32) -> io::Result<i32> {
    let file = File::open(device)?;
    // SAFETY: each of these requests takes a number, and no pointer.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), request, libc::c_long::from(argument)) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
