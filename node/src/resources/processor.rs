//! The cores of this process, and the processor time that it has used, which is for reports only.

use std::num::NonZeroUsize;
use std::time::Duration;

const CORES_PER_COMPACTION_THREAD: usize = 8;
const COMPACTION_THREADS_MAX: usize = 8;

/// The cores that this process may use, by its affinity and control group.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

/// The threads that compact the metadata in a process with so many `cores`.
pub fn compaction_threads(cores: usize) -> u8 {
    (cores / CORES_PER_COMPACTION_THREAD).clamp(1, COMPACTION_THREADS_MAX) as u8
}

/// Returns the CPU time that all threads of this process have used, in user space and in the kernel.
pub fn time_used() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it writes only the struct that it is given, which stays zero if it fails.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    #[test]
    fn compaction_threads_follow_the_cores() {
        assert_eq!([1, 2, 15, 16, 64, 256].map(super::compaction_threads), [1, 1, 1, 2, 8, 8]);
    }
}
