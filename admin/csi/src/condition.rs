//! Whether a mounted file system has failed, and its recovery once no pod uses it. All of it may block.

use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use cli::nvme_host::sysfs::attribute;

use super::file_systems::FileSystem;
use super::mounts::{self, Mounted, failed};
use crate::protocol::status::{Code, Status};

/// A file in the bare staging directory. It names the file system that was unmounted there for a check.
const MARK: &str = ".bixi-being-checked";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The kernel has found errors, and goes on.
    Errors,
    Stopped,
}

impl Damage {
    pub fn of(mounted: &Mounted, device: &Path, place: &Path) -> Option<Damage> {
        let directory = Path::new("/sys/fs/ext4").join(device.file_name().filter(|_| !mounted.is_device)?);
        let has_errors = attribute(&directory, "errors_count").parse().is_ok_and(|count: u64| count > 0);
        let is_shut_down = std::fs::metadata(place).is_err_and(|error| error.raw_os_error() == Some(libc::EIO));
        if is_shut_down || !mounted.is_read_only && (mounted.refuses_writes || has_errors && refuses_new_file(place)) {
            Some(Damage::Stopped)
        } else {
            has_errors.then_some(Damage::Errors)
        }
    }

    pub fn advice(self) -> String {
        let what = if self == Damage::Stopped { "takes no writes after an error" } else { "has errors" };
        format!("the file system {what}; stop all pods that use the volume, and it is checked when the next one starts")
    }
}

/// Checks a staged file system that has failed, and mounts it again. Kubernetes does not unstage a volume whose pod is replaced at once.
/// While other pods use it, a new pod is refused unless it can write.
pub fn recover(device: &Path, place: &Path, flags: &[String]) -> Result<(), Status> {
    let Some(mounted) = mounts::at(place)? else { return resume_recovery(device, place, flags) };
    if mounted.is_read_only || !mounted.is_of(device) {
        return Ok(());
    }
    match (Damage::of(&mounted, device, place), FileSystem::named(&mounted.file_system)) {
        (Some(_), Some(file_system)) if !mounted.is_shared => {
            tracing::warn!(device = %device.display(), "a file system has failed, and is checked");
            mounts::unmount(place)?;
            std::fs::write(place.join(MARK), file_system.name()).map_err(failed("mark", place))?;
            resume_recovery(device, place, flags)
        }
        (Some(Damage::Stopped), _) => Err(Code::FailedPrecondition.because(Damage::Stopped.advice())),
        _ => Ok(()),
    }
}

/// Call it when nothing is mounted at the place, so that its directory can be removed.
pub fn forget_recovery(place: &Path) {
    _ = std::fs::remove_file(place.join(MARK));
}

/// A check may have failed or been interrupted, and Kubernetes takes the volume for staged all the same.
fn resume_recovery(device: &Path, place: &Path, flags: &[String]) -> Result<(), Status> {
    let Some(file_system) = FileSystem::named(&attribute(place, MARK)) else { return Ok(()) };
    file_system.check(device)?;
    file_system.mount(device, place, flags.to_vec())?;
    file_system.grow(device, place)
}

/// Some kernels stop ext4 after an error without showing it in the table of mounts. The file has no name, so it leaves nothing.
fn refuses_new_file(place: &Path) -> bool {
    let made = std::fs::File::options().write(true).custom_flags(libc::O_TMPFILE).open(place);
    made.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EROFS | libc::EIO)))
}
