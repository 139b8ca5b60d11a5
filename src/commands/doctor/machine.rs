//! Kernel, memory, clock and the limits of the server's process.

use std::collections::BTreeMap;
use std::path::Path;

use i18n::sentence;
use node::certificates::FIRST_CLOCK;
use node::resources::memory;
use serde::{Deserialize, Serialize};

use super::files::text;
use super::finding::Findings;
use super::setup::Setup;

const MEMORY_MIN: u64 = 512 << 20;
const MEMORY_AVAILABLE_MIN: u64 = 128 << 20;
/// The oldest kernel that distributions with glibc 2.31 have.
const KERNEL_MIN: [u32; 2] = [5, 4];

/// Rows of `/proc/PID/limits`: name, the column that counts, the least value that does no harm, and the finding. The
/// server raises its soft limit of open files itself.
const LIMITS: [(&str, usize, u64, &str); 5] = [
    ("Max open files", HARD, 4096, "limit_open_files"),
    ("Max file size", SOFT, u64::MAX, "limit_file_size"),
    ("Max address space", SOFT, 16 << 30, "limit_address_space"),
    ("Max processes", SOFT, 256, "limit_threads"),
    ("Max cpu time", SOFT, u64::MAX, "limit_cpu_time"),
];
const SOFT: usize = 0;
const HARD: usize = 1;

#[derive(Serialize, Deserialize)]
pub struct Machine {
    pub host: String,
    kernel: String,
    /// The machine's memory, or the limit of the control group.
    memory_bytes: u64,
    memory_available_bytes: Option<u64>,
    /// The values of the limits in [`LIMITS`] that are set.
    limits: BTreeMap<String, u64>,
    /// Open files of the whole machine, and the most it allows.
    file_table: Option<(u64, u64)>,
    has_io_uring: bool,
    has_fuse: bool,
    is_clock_synchronized: bool,
}

impl Machine {
    pub fn gather(setup: &Setup) -> Machine {
        let process = setup.process.as_deref().unwrap_or(Path::new("/proc/self"));
        let meminfo = text("/proc/meminfo");
        let file_table = text("/proc/sys/fs/file-nr");
        // A service does not inherit the limits of this shell.
        let are_limits_known = setup.process.is_some() || !setup.is_packaged;
        let table = if are_limits_known { text(process.join("limits")) } else { String::new() };
        let limits = LIMITS.iter().filter_map(|&(row, column, ..)| Some((row.into(), number(&table, row, column)?)));
        Machine {
            host: text("/proc/sys/kernel/hostname").trim().to_owned(),
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
            memory_bytes: memory::limit(&meminfo, &text(process.join("cgroup")), &|path| text(path)),
            memory_available_bytes: number(&meminfo, "MemAvailable:", 0).map(|kib| kib << 10),
            limits: limits.collect(),
            file_table: number(&file_table, "", 0).zip(number(&file_table, "", 2)),
            has_io_uring: has_io_uring(),
            has_fuse: Path::new("/dev/fuse").exists(),
            is_clock_synchronized: is_clock_synchronized(),
        }
    }

    pub fn check(&self, now_ms: u64, found: &mut Findings) {
        if now_ms / 1000 < FIRST_CLOCK {
            found.error(sentence!("clock_reset", now = now_ms));
        } else if !self.is_clock_synchronized {
            found.note(sentence!("clock_unsynchronized"));
        }
        let release: Vec<u32> = self.kernel.split(['.', '-']).take(2).map_while(|part| part.parse().ok()).collect();
        if release.len() == 2 && release[..] < KERNEL_MIN[..] {
            found.warning(sentence!("kernel_old", kernel = self.kernel));
        }
        if !self.has_io_uring {
            found.note(sentence!("io_uring_refused"));
        }
        if !self.has_fuse {
            found.note(sentence!("fuse_missing"));
        }
        self.check_resources(found);
    }

    fn check_resources(&self, found: &mut Findings) {
        if self.memory_bytes < MEMORY_MIN {
            found.warning(sentence!("memory_small", bytes = self.memory_bytes, least = MEMORY_MIN));
        } else if let Some(bytes) = self.memory_available_bytes.filter(|bytes| *bytes < MEMORY_AVAILABLE_MIN) {
            found.warning(sentence!("memory_exhausted", bytes = bytes));
        }
        for (row, _, least, code) in LIMITS {
            if let Some(limit) = self.limits.get(row).filter(|limit| **limit < least) {
                found.warning(sentence!(code, limit = limit));
            }
        }
        if let Some((open, limit)) = self.file_table.filter(|(open, limit)| *open > limit / 10 * 9) {
            found.warning(sentence!("file_table_full", open = open, limit = limit));
        }
    }
}

/// A column of the first line that begins with `row`.
fn number(table: &str, row: &str, column: usize) -> Option<u64> {
    table.lines().find_map(|line| line.strip_prefix(row))?.split_whitespace().nth(column)?.parse().ok()
}

fn has_io_uring() -> bool {
    // SAFETY: without parameters the call fails and creates nothing; its error tells whether it is allowed.
    unsafe { libc::syscall(libc::SYS_io_uring_setup, 0, std::ptr::null_mut::<libc::c_void>()) };
    !matches!(std::io::Error::last_os_error().raw_os_error(), Some(libc::ENOSYS | libc::EPERM))
}

fn is_clock_synchronized() -> bool {
    let mut state = std::mem::MaybeUninit::<libc::timex>::zeroed();
    // SAFETY: with `modes` at 0 the call only fills `state`.
    unsafe { libc::adjtimex(state.as_mut_ptr()) != libc::TIME_ERROR }
}
