//! Ends the requests of a mount from outside its process.
//!
//! The kernel aborts a connection when its device is closed. But a thread that sends a [notification](super::notifier) may wait
//! there for a reply that a killed process never sends, and it keeps the device open.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileTypeExt;
use std::ptr;

use super::device;

/// Where the system mounts the kernel's file system `fusectl`, if it does.
const CONNECTIONS: &str = "/sys/fs/fuse/connections";
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;

/// The connection's file `abort`, or else its device. It can be handed to another process.
pub struct AbortHandle(pub File);

impl AbortHandle {
    /// `connection` is the minor number of the mount's `st_dev`.
    pub(super) fn open(connection: Option<u32>, device: BorrowedFd<'_>) -> io::Result<AbortHandle> {
        let abort_file = connection.and_then(|connection| {
            let of_system = open_for_writing(libc::AT_FDCWD, &format!("{CONNECTIONS}/{connection}/abort"));
            of_system.or_else(|_| open_for_writing(private_fusectl()?.as_raw_fd(), &format!("{connection}/abort"))).ok()
        });
        Ok(AbortHandle(abort_file.map_or_else(|| device.try_clone_to_owned(), Ok)?.into()))
    }

    /// Fails the requests that wait now. With only the device, later ones need another call.
    pub fn fail_requests(&self) -> io::Result<()> {
        let mut file = &self.0;
        if file.metadata()?.file_type().is_char_device() { device::fail_requests(file) } else { file.write_all(b"1") }
    }
}

/// Mounts `fusectl` at no path. Only root may do that.
fn private_fusectl() -> io::Result<OwnedFd> {
    let none = ptr::null::<libc::c_char>();
    // SAFETY: the name is a C string, and the command reads neither of its pointers.
    unsafe {
        let context = owned(libc::syscall(libc::SYS_fsopen, c"fusectl".as_ptr(), FSOPEN_CLOEXEC))?;
        if libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), FSCONFIG_CMD_CREATE, none, none, 0) != 0 {
            return Err(io::Error::last_os_error());
        }
        owned(libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), FSMOUNT_CLOEXEC, 0))
    }
}

fn open_for_writing(directory: RawFd, path: &str) -> io::Result<OwnedFd> {
    let path = CString::new(path)?;
    // SAFETY: the path is a C string, and the call returns a new descriptor.
    unsafe { owned(libc::openat(directory, path.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC).into()) }
}

/// # Safety
/// `result` is that of a system call which returns a new descriptor.
unsafe fn owned(result: libc::c_long) -> io::Result<OwnedFd> {
    // SAFETY: nothing else has the descriptor.
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(unsafe { OwnedFd::from_raw_fd(result as RawFd) }) }
}
