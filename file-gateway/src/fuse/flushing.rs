//! Makes `sync -f` and `umount` wait for what the mount has confirmed and not stored.
//!
//! The kernel passes neither of their system calls on. But both programs send another request just before, which is delayed.

use client::file::mount::Mount;
use client::trees::Result;
use platform::Platform;
use proto::tree::errno::Errno;

use super::process::Process;

/// Waits for the writes however long that takes, and reports whether any were lost.
pub(super) async fn flush(mount: &Mount) -> Result<()> {
    let before = mount.write_verifier();
    mount.settle().await;
    mount.sync().await?;
    if mount.write_verifier() == before { Ok(()) } else { Err(Errno::Io) }
}

/// `sync` opens its argument without blocking. Other programs do that mostly for `opendir`, which has a flag of its own.
pub(super) async fn before_open(platform: &Platform, mount: &Mount, process: Process, flags: i32) -> Result<()> {
    let may_be_sync = flags & (libc::O_NONBLOCK | libc::O_DIRECTORY | libc::O_NOFOLLOW) == libc::O_NONBLOCK;
    if may_be_sync && (!mount.is_settled() || mount.refusal_count() > 0) && process.is_named(platform, "sync").await {
        return mount.sync().await;
    }
    Ok(())
}

/// `umount` asks `statfs` for the type of the file system. After an error it reads the kernel's table instead, and only that
/// has the full type by which it finds the unmount helper.
pub(super) async fn before_unmount(platform: &Platform, mount: &Mount, process: Process) -> Result<()> {
    if process.is_named(platform, "umount").await {
        mount.settle().await;
        return Err(Errno::Unsupported);
    }
    Ok(())
}
