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
    let has_multipath = has_multipath(|name| sysfs::attribute(Path::new("/sys/module/nvme_core/parameters"), name));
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

/// Judges by the parameters of `nvme_core`. Where multipath cannot be switched off, as in RHEL 10, only `iopolicy` shows it. If not
/// even `io_timeout` can be read, nothing speaks against trying.
fn has_multipath(parameter: impl Fn(&str) -> String) -> bool {
    match parameter("multipath").as_str() {
        "" => !parameter("iopolicy").is_empty() || parameter("io_timeout").is_empty(),
        value => value != "N",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multipath_is_recognized_without_its_parameter() {
        for (multipath, iopolicy, expected) in
            [("Y", "numa", true), ("N", "numa", false), ("", "numa", true), ("", "", false)]
        {
            let parameter = |name: &str| match name {
                "multipath" => multipath.to_owned(),
                "iopolicy" => iopolicy.to_owned(),
                _ => "30".to_owned(),
            };
            assert_eq!(has_multipath(parameter), expected, "{multipath:?} and {iopolicy:?}");
        }
    }
}
