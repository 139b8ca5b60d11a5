//! One disk: a backing file, a thread that serves it, and the faults it has at the moment.
//!
//! A disk executes one operation at a time, as cheap disks do. So a delay holds up the operations queued behind it, and
//! a frozen disk answers nothing until it is thawed.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use fuser::{Errno, ReplyData, ReplyEmpty, ReplyWrite};

use crate::hard_disk::Arm;
use crate::stream::Stream;

/// What is asked of a disk.
pub enum Job {
    Read { offset: u64, len: u32, reply: ReplyData },
    Write { offset: u64, data: Vec<u8>, reply: ReplyWrite },
    Flush { reply: ReplyEmpty },
}

/// What is wrong with a disk. Counts are of operations still to fail; `u64::MAX` is for ever.
#[derive(Default)]
pub struct Faults {
    pub reads: u64,
    pub writes: u64,
    pub flushes: u64,
    pub delay: Duration,
    pub is_frozen: bool,
    /// The offsets of bytes that cannot be read until they are written.
    pub unreadable: BTreeSet<u64>,
    /// Operations that were failed so far.
    pub failed: u64,
}

struct QueuedJob {
    job: Job,
    arrived: Instant,
}

pub struct Disk {
    jobs: Mutex<Sender<QueuedJob>>,
    shared: Arc<Shared>,
}

struct Shared {
    index: u8,
    file: File,
    stream: Arc<Stream>,
    faults: Mutex<Faults>,
    changed: Condvar,
    /// The timing model of the disk's arm, present only for a hard disk.
    arm: Mutex<Option<Arm>>,
}

impl Disk {
    /// A disk of zeros in `directory`.
    pub fn create(index: u8, directory: &Path, len: u64, stream: Arc<Stream>) -> io::Result<Disk> {
        let path = directory.join(format!("backing{index}"));
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        file.set_len(len)?;
        let shared = Arc::new(Shared {
            index,
            file,
            stream,
            faults: Mutex::default(),
            changed: Condvar::new(),
            arm: Mutex::default(),
        });
        let (jobs, queue) = channel();
        let worker = Arc::clone(&shared);
        std::thread::spawn(move || {
            for QueuedJob { job, arrived } in queue {
                worker.wait_for_arm(&job, arrived);
                worker.serve(job);
            }
        });
        Ok(Disk { jobs: Mutex::new(jobs), shared })
    }

    pub fn give(&self, job: Job) {
        // The worker ends only with the process.
        let _ =
            self.jobs.lock().unwrap_or_else(PoisonError::into_inner).send(QueuedJob { job, arrived: Instant::now() });
    }

    pub fn make_hard_disk(&self) {
        *self.shared.arm() = Some(Arm::default());
    }

    /// Operations that paid a seek since it became a hard disk.
    pub fn seeks(&self) -> u64 {
        self.shared.arm().as_ref().map_or(0, |arm| arm.seeks)
    }

    /// Runs `work` on the disk's current faults, to read or change them.
    pub fn with_faults<T>(&self, work: impl FnOnce(&mut Faults) -> T) -> T {
        let result = work(&mut self.shared.lock());
        self.shared.changed.notify_all();
        result
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn arm(&self) -> std::sync::MutexGuard<'_, Option<Arm>> {
        self.arm.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_for_arm(&self, job: &Job, arrived: Instant) {
        let done = self.arm().as_mut().map(|arm| match job {
            Job::Read { offset, len, .. } => arm.transfer(arrived, *offset, u64::from(*len)),
            Job::Write { offset, data, .. } => arm.transfer(arrived, *offset, data.len() as u64),
            Job::Flush { .. } => arm.flush(arrived),
        });
        if let Some(done) = done {
            std::thread::sleep(done.saturating_duration_since(Instant::now()));
        }
    }

    fn serve(&self, job: Job) {
        let delay = {
            let mut faults = self.lock();
            while faults.is_frozen {
                faults = self.changed.wait(faults).unwrap_or_else(PoisonError::into_inner);
            }
            faults.delay
        };
        std::thread::sleep(delay);
        match job {
            Job::Read { offset, len, reply } => match self.read(offset, len) {
                Ok(bytes) => reply.data(&bytes),
                Err(_) => reply.error(Errno::EIO),
            },
            Job::Write { offset, data, reply } => match self.write(offset, &data) {
                Ok(()) => reply.written(data.len() as u32),
                Err(_) => reply.error(Errno::EIO),
            },
            Job::Flush { reply } => match self.flush() {
                Ok(()) => reply.ok(),
                Err(_) => reply.error(Errno::EIO),
            },
        }
    }

    fn read(&self, offset: u64, len: u32) -> io::Result<Vec<u8>> {
        self.maybe_fail(|faults| &mut faults.reads)?;
        if self.lock().unreadable.range(offset..offset + u64::from(len)).next().is_some() {
            return Err(io::Error::other("a bad sector"));
        }
        let mut bytes = vec![0; len as usize];
        let mut filled = 0;
        while filled < bytes.len() {
            match self.file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.maybe_fail(|faults| &mut faults.writes)?;
        self.lock().unreadable.retain(|at| !(offset..offset + data.len() as u64).contains(at));
        self.stream.record(b'w', self.index, offset, data, || self.file.write_all_at(data, offset))
    }

    fn flush(&self) -> io::Result<()> {
        // A disk whose flush fails may have lost its cached writes. A failed flush is not recorded in the stream, from
        // which crash images are built.
        self.maybe_fail(|faults| &mut faults.flushes)?;
        self.stream.record(b'f', self.index, 0, &[], || Ok(()))
    }

    fn maybe_fail(&self, count: impl Fn(&mut Faults) -> &mut u64) -> io::Result<()> {
        let mut faults = self.lock();
        let left = count(&mut faults);
        if *left == 0 {
            return Ok(());
        }
        if *left != u64::MAX {
            *left -= 1;
        }
        faults.failed += 1;
        Err(io::Error::other("on demand"))
    }
}
