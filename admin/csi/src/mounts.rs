//! This machine's mount table, and bind mounts.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::ids::required;
use super::read_only_view::ReadOnlyView;
use crate::protocol::status::{Code, Status};

/// What is mounted at a place.
pub struct Mounted {
    /// The device of its file system; or the device itself, if that is what was bound there.
    device: u64,
    pub is_device: bool,
    pub is_read_only: bool,
    pub file_system: String,
    /// The id of the export, if it is one that is mounted by NFS.
    pub export: Option<String>,
    /// The file system itself takes no writes, whatever this mount allows.
    pub refuses_writes: bool,
    /// The file system is mounted at another place too.
    pub is_shared: bool,
}

impl Mounted {
    pub fn is_of(&self, device: &Path) -> bool {
        std::fs::metadata(device).is_ok_and(|found| found.rdev() == self.device)
            || self.view().is_some_and(|view| view.is_of(device))
    }

    pub fn view(&self) -> Option<ReadOnlyView> {
        ReadOnlyView::with_number(self.device).filter(|_| self.is_device)
    }

    /// Whether it is the file system of a block device that the kernel has removed.
    pub fn has_lost_its_device(&self) -> bool {
        let major = libc::major(self.device);
        let minor = libc::minor(self.device);
        major != 0 && !Path::new(&format!("/sys/dev/block/{major}:{minor}")).exists()
    }
}

/// Converts a path from a request to the form in which the mount table lists it.
pub fn place(field: &str, text: &str) -> Result<PathBuf, Status> {
    let path = Path::new(required(field, text)?);
    let (Some(parent), Some(name), true) =
        (path.parent(), path.file_name(), path.is_absolute() && !text.contains('\0'))
    else {
        return Err(Code::InvalidArgument.because(format!("{field} is not an absolute path")));
    };
    Ok(parent.canonicalize().unwrap_or_else(|_| parent.to_owned()).join(name))
}

pub fn at(place: &Path) -> Result<Option<Mounted>, Status> {
    let table = std::fs::read("/proc/self/mountinfo").map_err(failed("read the mounts for", place))?;
    let escape = |byte: &u8| if b" \t\n\\".contains(byte) { format!("\\{byte:03o}").into_bytes() } else { vec![*byte] };
    let wanted = Vec::from_iter(place.as_os_str().as_bytes().iter().flat_map(escape));
    // The last matching line is the topmost mount. If the source of a mount was deleted, the kernel adds a suffix to
    // its root field, but not to its mount point.
    let lines = || table.rsplit(|byte| *byte == b'\n');
    let line = lines().find(|line| field_of(line, 4) == Some(&wanted));
    let Some(line) = line.map(String::from_utf8_lossy) else { return Ok(None) };
    let fields = Vec::from_iter(line.split(' '));
    let numbers = fields[2]
        .split_once(':')
        .and_then(|(major, minor)| Some(libc::makedev(major.parse().ok()?, minor.parse().ok()?)));
    let export = cli::nfs_host::export_in(&line);
    // A look at an NFS mount would wait for its server.
    let bound = export
        .is_none()
        .then(|| std::fs::metadata(place).ok())
        .flatten()
        .filter(|found| found.file_type().is_block_device());
    Ok(Some(Mounted {
        device: bound.as_ref().map(MetadataExt::rdev).or(numbers).unwrap_or_default(),
        is_device: bound.is_some(),
        export,
        is_read_only: fields.get(5).is_some_and(|options| options.split(',').any(|option| option == "ro")),
        refuses_writes: fields.last().is_some_and(|options| {
            options.split(',').any(|option| ["ro", "emergency_ro", "shutdown"].contains(&option))
        }),
        is_shared: lines()
            .any(|other| field_of(other, 2) == Some(fields[2].as_bytes()) && field_of(other, 4) != Some(&wanted)),
        file_system: fields.iter().skip_while(|field| **field != "-").nth(1).copied().unwrap_or_default().to_owned(),
    }))
}

pub fn bind(source: &Path, place: &Path) -> Result<(), Status> {
    let from = text_of(source);
    let to = text_of(place);
    // SAFETY: both strings end with a zero, and the other pointers may be null for a bind.
    let bound = unsafe { libc::mount(from.as_ptr(), to.as_ptr(), std::ptr::null(), libc::MS_BIND, std::ptr::null()) };
    checked(bound.into()).map(drop).map_err(failed("mount", place))
}

/// The mount is read-only before it appears. A later remount would not reach the kubelet's namespace, and a crash could come first.
pub fn bind_read_only(source: &Path, place: &Path) -> Result<(), Status> {
    let from = text_of(source);
    let to = text_of(place);
    let itself = c"".as_ptr();
    let attributes = libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
    // SAFETY: all strings end with a zero, the size is that of the struct, and the new descriptor has no other owner.
    let bind = || unsafe {
        let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
        let copy =
            OwnedFd::from_raw_fd(
                checked(libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, from.as_ptr(), flags))? as i32
            );
        let copy = copy.as_raw_fd();
        let size = size_of_val(&attributes);
        checked(libc::syscall(
            libc::SYS_mount_setattr,
            copy,
            itself,
            libc::AT_EMPTY_PATH,
            &raw const attributes,
            size,
        ))?;
        checked(libc::syscall(
            libc::SYS_move_mount,
            copy,
            itself,
            libc::AT_FDCWD,
            to.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH,
        ))
    };
    bind().map(drop).map_err(failed("mount read-only, which needs Linux 5.12,", place))
}

/// Unmounts the path. Succeeds also if nothing is mounted there.
pub fn unmount(place: &Path) -> Result<(), Status> {
    let path = text_of(place);
    while at(place)?.is_some() {
        // SAFETY: the string ends with a zero.
        checked(unsafe { libc::umount2(path.as_ptr(), libc::UMOUNT_NOFOLLOW) }.into())
            .map_err(failed("unmount", place))?;
    }
    Ok(())
}

pub fn space(place: &Path) -> Result<libc::statvfs, Status> {
    // SAFETY: the struct is plain numbers, the string ends with a zero, and the call writes only the struct.
    unsafe {
        let mut space = std::mem::zeroed();
        checked(libc::statvfs(text_of(place).as_ptr(), &mut space).into())
            .map(|_| space)
            .map_err(failed("measure", place))
    }
}

pub fn failed(what: &str, place: &Path) -> impl Fn(io::Error) -> Status + use<> {
    let text = format!("cannot {what} {}", place.display());
    move |error| Code::Internal.because(format!("{text}: {error}"))
}

fn field_of(line: &[u8], index: usize) -> Option<&[u8]> {
    line.split(|byte| *byte == b' ').nth(index)
}

fn checked(result: i64) -> io::Result<i64> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn text_of(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).expect("`place` has refused a zero")
}
