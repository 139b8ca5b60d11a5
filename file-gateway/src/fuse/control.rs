//! Questions of other processes to a running mount.
//!
//! They are reads of extended attributes of its root. For the namespace `system` the kernel checks no permissions, so it needs
//! no attributes, and an idle mount answers while the cluster is away.

use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(super) const FLUSH: &CStr = c"system.bixi.flush";
pub(super) const FIXED_OPTIONS: &CStr = c"system.bixi.options";
const ANSWER_LEN_MAX: usize = 4096;

/// Waits until the mount on `place` has stored all that it has confirmed. Fails with EIO if it has lost any of that.
pub fn flush(place: &Path) -> io::Result<()> {
    ask(place, FLUSH).map(drop)
}

/// The options of the mount on `place` that a remount cannot change, separated by commas.
pub fn fixed_options(place: &Path) -> io::Result<String> {
    ask(place, FIXED_OPTIONS)
}

fn ask(place: &Path, question: &CStr) -> io::Result<String> {
    let place = CString::new(place.as_os_str().as_bytes())?;
    let mut answer = [0_u8; ANSWER_LEN_MAX];
    // SAFETY: both names are C strings, and the buffer has the given length.
    let len = unsafe { libc::getxattr(place.as_ptr(), question.as_ptr(), answer.as_mut_ptr().cast(), answer.len()) };
    let len = usize::try_from(len).map_err(|_| io::Error::last_os_error())?;
    Ok(String::from_utf8_lossy(&answer[..len]).into_owned())
}
