//! The processor time of this process, for reports only.

use std::time::Duration;

/// Returns the CPU time that all threads of this process have used, in user space and in the kernel.
pub fn time_used() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it writes only the struct that it is given, which stays zero if it fails.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
