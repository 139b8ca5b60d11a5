//! This machine's kernel as an NVMe/TCP host. All state is the kernel's and is read from sysfs, so any step can be repeated.

#![allow(clippy::disallowed_methods, reason = "it works on the files of this machine's kernel")]

pub mod paths;
pub mod sysfs;

use std::path::Path;
use std::process::Command;

use platform::Platform;

use crate::failure::Failure;

/// Returns the reasons why this machine cannot connect by NVMe/TCP. It loads the kernel module first.
pub fn obstacles() -> Vec<&'static str> {
    // SAFETY: it has no preconditions.
    let is_root = unsafe { libc::geteuid() } == 0;
    let has_module = || Path::new("/sys/module/nvme_tcp").exists();
    if is_root && !has_module() {
        let _ = Command::new("modprobe").arg("nvme-tcp").output();
    }
    let has_multipath = sysfs::attribute(Path::new("/sys/module/nvme_core/parameters"), "multipath") == "Y";
    let checks = [
        (is_root, "it needs root: use sudo"),
        (has_module(), "the kernel module nvme-tcp is not loaded: install it, and run modprobe nvme-tcp"),
        (has_multipath || !has_module(), "the kernel's native NVMe multipath is off: boot with nvme_core.multipath=Y"),
    ];
    checks.into_iter().filter(|(holds, _)| !holds).map(|(_, obstacle)| obstacle).collect()
}

/// Runs work that may hang in the kernel on a thread of its own, so that it holds nothing else up.
pub async fn on_own_thread<T: Send + 'static>(
    platform: &Platform,
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (send, result) = tokio::sync::oneshot::channel();
    let started = platform.blocking_pool().start_thread("bixi-device", move || _ = send.send(work()));
    started.map_err(|error| Failure::caused("cannot start a thread", &error))?;
    result.await.expect("a panic on that thread ends the process")
}
