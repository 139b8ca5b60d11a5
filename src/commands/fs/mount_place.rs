//! The directory that a tree is mounted on, and what the kernel's table says about it.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cli::failure::Failure;
use platform::Platform;

/// How long a mount waits for another that is starting on the same place.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The real path of a directory to mount on.
pub fn resolve(place: &Path) -> Result<PathBuf, Failure> {
    let subject = format!("cannot mount on {}", place.display());
    place.canonicalize().and_then(|place| place.read_dir().map(|_| place)).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Failure::not_found(format!("{subject}: there is no such directory")),
        io::ErrorKind::NotConnected | io::ErrorKind::StaleNetworkFileHandle => {
            Failure::conflict(format!("{subject}: a dead mount is there; umount it first"))
        }
        _ => Failure::caused(&subject, &error),
    })
}

/// The source of the tree that is mounted on a real path, unless another mount hides it.
pub fn mounted_tree(place: &Path) -> io::Result<Option<String>> {
    let device = place.metadata()?.dev();
    let device = format!("{}:{}", libc::major(device), libc::minor(device));
    let escaped = escaped(place);
    let source = |line: &str| {
        let (mount, file_system) = line.split_once(" - fuse.bixi ")?;
        let [_, _, own_device, _, own_place, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { return None };
        file_system.split(' ').next().filter(|_| own_device == device && own_place == escaped).map(str::to_owned)
    };
    Ok(String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo")?).lines().find_map(source))
}

/// The kernel's number for the connection of the newest tree on a real path. It sends no request to that mount.
pub fn connection(place: &Path) -> Option<u32> {
    let table = std::fs::read("/proc/self/mountinfo").ok()?;
    let table = String::from_utf8_lossy(&table);
    let escaped = escaped(place);
    let line =
        table.lines().rfind(|line| line.split(' ').nth(4) == Some(&escaped) && line.contains(" - fuse.bixi "))?;
    line.split(' ').nth(2)?.strip_prefix("0:")?.parse().ok()
}

/// The id of the export that is mounted on a real path by NFS, unless another mount hides it.
pub fn mounted_export(place: &Path) -> Option<String> {
    let table = std::fs::read("/proc/self/mountinfo").ok()?;
    let escaped = escaped(place);
    String::from_utf8_lossy(&table)
        .lines()
        .rfind(|line| line.split(' ').nth(4) == Some(&escaped))
        .and_then(cli::nfs_host::export_in)
}

/// Fails if a tree is mounted there: a second mount would hide it, and `umount` would end only one of them.
pub fn require_free(place: &Path) -> Result<(), Failure> {
    // A machine without `/proc` can mount all the same.
    let export = mounted_export(place).map(|id| format!("the export {id}"));
    let Some(source) = export.or_else(|| mounted_tree(place).ok()?) else { return Ok(()) };
    Err(Failure::conflict(format!(
        "cannot mount on {}: {source} is already mounted there; umount it first",
        place.display()
    )))
}

/// Makes other mounts on this place wait while the file is kept. Any program can hold that lock, so it is not insisted on.
pub async fn lock(platform: &Platform, place: &Path) -> Option<File> {
    let directory = File::open(place).ok()?;
    let deadline = platform.clock().now() + LOCK_TIMEOUT;
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) && platform.clock().now() < deadline {
        platform.clock().sleep(LOCK_PAUSE).await;
    }
    Some(directory)
}

/// A path as the kernel's table writes it.
fn escaped(place: &Path) -> String {
    ['\\', ' ', '\t', '\n'].into_iter().fold(place.to_string_lossy().into_owned(), |text, letter| {
        text.replace(letter, &format!("\\{:03o}", letter as u32))
    })
}
