//! A second process beside each FUSE mount, which aborts the mount's connection when its process is killed.
//!
//! The killed process may have a thread that cannot end, so neither a pipe nor a pidfd shows its death. The kernel's signal for
//! the death of a parent does: it is sent when the thread that has started the guard ends.

use std::ffi::OsString;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use file_gateway::fuse::abort::AbortHandle;

/// It lacks the program's name, so that `pkill -9 bixi` spares the guard.
const NAME: &str = "fuse-guard";
const DEATH_SIGNAL: libc::c_int = libc::SIGUSR1;
const PAUSE: Duration = Duration::from_millis(10);

pub struct MountGuard(Child);

impl MountGuard {
    /// Must be called on the thread that answers the kernel's requests.
    pub fn start(handle: AbortHandle) -> io::Result<MountGuard> {
        // The program's path might lead through the mount, which cannot answer now.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).arg(std::process::id().to_string()).current_dir("/");
        command.stdin(handle.0).stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: the function makes only system calls.
        unsafe { command.pre_exec(await_parents_death) };
        command.spawn().map(MountGuard)
    }

    /// For a mount that sends no more notifications.
    pub fn dismiss(mut self) {
        if self.0.kill().is_ok() {
            _ = self.0.wait();
        }
    }
}

/// The id of the mount's process, if these are the arguments of a guard.
pub fn guarded_process(arguments: &[OsString]) -> Option<u32> {
    let [name, id] = arguments else { return None };
    id.to_str().filter(|_| name == NAME)?.parse().ok()
}

/// The life of a guard. Its standard input is the [`AbortHandle`].
pub fn run(mount: u32) -> io::Result<()> {
    let handle = AbortHandle(io::stdin().as_fd().try_clone_to_owned()?.into());
    // Both are precautions, and only root may make the second.
    _ = std::fs::write("/proc/self/comm", NAME);
    _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    while parent_id() == mount && !is_signalled_by(mount) {}
    // The guard gets another parent when the last thread of the mount has left the kernel.
    while parent_id() == mount {
        handle.fail_requests()?;
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Leaves the mount's process group and blocks all signals, so that what ends the mount does not end its guard.
fn await_parents_death() -> io::Result<()> {
    let mut all = MaybeUninit::uninit();
    // SAFETY: `sigfillset` initialises the set, and the other calls take no pointers.
    let result = unsafe {
        libc::setsid();
        libc::sigfillset(all.as_mut_ptr());
        libc::sigprocmask(libc::SIG_BLOCK, all.as_ptr(), std::ptr::null_mut());
        libc::prctl(libc::PR_SET_PDEATHSIG, DEATH_SIGNAL as libc::c_ulong)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Waits for the signal. One that another program has sent must not abort a living mount.
fn is_signalled_by(mount: u32) -> bool {
    let mut signals = MaybeUninit::uninit();
    let mut info = MaybeUninit::<libc::siginfo_t>::zeroed();
    // SAFETY: `sigemptyset` initialises the set, and zeros are a valid `siginfo_t`.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), DEATH_SIGNAL);
        libc::sigwaitinfo(signals.as_ptr(), info.as_mut_ptr()) == DEATH_SIGNAL
            && info.assume_init().si_pid().cast_unsigned() == mount
    }
}
