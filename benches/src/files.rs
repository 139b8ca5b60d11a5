//! `bixi bench file`: the same system calls on a mounted tree, a local file system, and FUSE that answers from memory.
//!
//! A child process serves the last one: a process that is killed while it uses its own FUSE mount may never exit.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

const MIB: usize = 1 << 20;

type Operation = fn(&Path) -> io::Result<()>;

/// The operations on small files, in order. Each works on the files that the previous one has left.
const SMALL_OPERATIONS: [(&str, Operation); 5] = [
    ("create", |path| File::create_new(path).map(drop)),
    ("stat", |path| fs::metadata(path).map(drop)),
    ("rename", |path| fs::rename(path, path.with_extension("new"))),
    ("unlink", |path| fs::remove_file(path.with_extension("new"))),
    ("create+4k+fsync", |path| write_file(path, &[1; 4096], 1)),
];

pub struct Rate {
    /// The system calls that were measured.
    pub operation: &'static str,
    /// Threads that made them.
    pub threads: u32,
    pub unit: &'static str,
    /// More is better.
    pub value: f64,
}

pub struct FileBench<'a> {
    /// Files in each measurement of small operations.
    pub files: u32,
    /// The numbers of threads to measure them with.
    pub threads: &'a [u32],
    /// Bytes of the large file.
    pub size: u64,
}

/// Measures FUSE alone, mounted on `place`.
pub fn measure_fuse(place: &Path, args: &FileBench<'_>) -> io::Result<Vec<Rate>> {
    let mut command = Command::new(std::env::current_exe()?);
    // In its own process group the child survives Ctrl-C, so it can still unmount.
    command.args(["bench", "fuse-in-memory", "--"]).arg(place).process_group(0);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let is_mounted = child.stdout.as_mut().is_some_and(|pipe| pipe.read_exact(&mut [0]).is_ok());
    // The benchmark runs in a subdirectory of the mount, because every name in a path costs a lookup.
    let dir = place.join("bench");
    let rates = match is_mounted {
        true => fs::create_dir(&dir).and_then(|()| measure(&dir, args)),
        false => Err(io::Error::other("FUSE cannot be mounted")),
    };
    child.wait().and(rates)
}

pub fn measure(dir: &Path, args: &FileBench<'_>) -> io::Result<Vec<Rate>> {
    let mut rates = Vec::new();
    for (round, &threads) in args.threads.iter().enumerate() {
        // Each thread gets its own directory, because the kernel lets only one thread at a time change a directory.
        let dirs: Vec<_> = (0..threads).map(|thread| dir.join(format!("{round}-{thread}"))).collect();
        dirs.iter().try_for_each(fs::create_dir)?;
        let files_each = args.files.div_ceil(threads);
        for (operation, apply) in SMALL_OPERATIONS {
            let work = |dir: &Path| (0..files_each).try_for_each(|file| apply(&dir.join(file.to_string())));
            let value = per_second(u64::from(files_each) * u64::from(threads), || {
                std::thread::scope(|scope| {
                    let workers: Vec<_> = dirs.iter().map(|dir| scope.spawn(move || work(dir))).collect();
                    workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
                })
            })?;
            rates.push(Rate { operation, threads, unit: "ops/s", value });
        }
    }
    rates.extend(measure_large(&dir.join("large"), args.size.div_ceil(MIB as u64))?);
    Ok(rates)
}

fn measure_large(path: &Path, size_mib: u64) -> io::Result<[Rate; 2]> {
    let mut block = vec![0; MIB];
    File::open("/dev/urandom")?.read_exact(&mut block)?;
    let write = per_second(size_mib, || write_file(path, &block, size_mib))?;
    let mut file = File::open(path)?;
    // SAFETY: the descriptor is open. The call drops the file from the page cache.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    let read = per_second(size_mib, || (0..size_mib).try_for_each(|_| file.read_exact(&mut block)))?;
    Ok([("write", write), ("read", read)].map(|(operation, value)| Rate {
        operation,
        threads: 1,
        unit: "MiB/s",
        value,
    }))
}

fn write_file(path: &Path, block: &[u8], block_count: u64) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    (0..block_count).try_for_each(|_| file.write_all(block))?;
    file.sync_all()
}

fn per_second(count: u64, work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    let started = Instant::now();
    work().map(|()| count as f64 / started.elapsed().as_secs_f64())
}
