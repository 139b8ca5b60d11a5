//! The timing of a simulated hard disk: one arm, which serves one operation after the other in the order of arrival.
//!
//! An operation that does not begin where the last one ended pays a seek. There is no cache and no reordering, so a deep
//! queue gains nothing. `tests/faultdev` has the same model for real processes.

use std::time::Duration;

use crate::random::Generator;

/// The speed of a hard disk. The default is a drive of 7,200 rpm: 150 random reads a second, 200 MB/s in sequence.
#[derive(Clone, Copy, Debug)]
pub struct HardDisk {
    /// Mean time to reach another position, rotation included. Each seek takes between a half and one and a half of it.
    pub seek: Duration,
    /// The sequential transfer rate.
    pub bytes_per_s: u64,
}

impl Default for HardDisk {
    fn default() -> HardDisk {
        HardDisk { seek: Duration::from_micros(6_650), bytes_per_s: 200_000_000 }
    }
}

/// A byte of a file. Different files are never adjacent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// A digest of the file's name.
    pub(crate) file: u64,
    pub(crate) offset: u64,
}

/// A hard disk's arm and its queue.
pub(crate) struct Arm {
    speed: HardDisk,
    /// Where the last transfer ended; `None` if that is of no use to the next one.
    head: Option<Position>,
    /// When the last queued operation ends, in virtual nanoseconds.
    busy_until: u64,
}

impl Arm {
    pub(crate) fn new(speed: HardDisk) -> Arm {
        assert!(speed.bytes_per_s > 0, "a disk transfers bytes");
        Arm { speed, head: None, busy_until: 0 }
    }

    /// Moves the head over `len` bytes and returns the nanoseconds that takes. Operations without a position (flushes,
    /// changes of names and lengths, small files) go to the file system's own blocks, and always seek.
    pub(crate) fn transfer(&mut self, start: Option<Position>, len: u64, random: &Generator) -> u64 {
        let is_sequential = start.is_some() && start == self.head;
        self.head = start.map(|start| Position { offset: start.offset.saturating_add(len), ..start });
        let mean = self.speed.seek.as_nanos() as u64;
        let seek = if is_sequential { 0 } else { mean / 2 + random.below(mean + 1) };
        seek + len.saturating_mul(1_000_000_000) / self.speed.bytes_per_s
    }

    /// Queues an operation that occupies the arm for `service_ns`. Returns the nanoseconds from `now` to its end.
    pub(crate) fn enqueue(&mut self, now: u64, service_ns: u64) -> u64 {
        self.busy_until = self.busy_until.max(now) + service_ns;
        self.busy_until - now
    }

    /// Drops the queue, because the process that filled it is gone.
    pub(crate) fn clear(&mut self) {
        *self = Arm::new(self.speed);
    }
}
