//! Which operations io_uring may begin on the thread that submits them, and which it hands to a thread of the kernel.
//!
//! Inline submission saves some microseconds. But ext4 (Linux 6.18) updates the inode's mtime once per tick of the
//! coarse clock, and blocks on its journal for that even when asked not to wait. If the disk hangs, so does the
//! journal, and the submitting thread would stall with all other disks and clients of the process. So these go to a
//! kernel thread:
//!
//! - writes to a file, until one that started in the current tick has completed,
//! - large writes, which may allocate blocks and for which microseconds do not matter,
//! - everything, once a disk with outstanding operations has completed none for [`SILENT`].
//!
//! One hung disk must not occupy all ring slots or kernel threads. A disk with [`OUTSTANDING_MAX`] outstanding
//! operations and no completion for [`STUCK`] gets no more until it completes one.

use std::cell::Cell;
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A disk without a completion for this long may be hung.
const SILENT: Duration = Duration::from_millis(5);
/// At this queue depth, holding back further operations costs no throughput.
const OUTSTANDING_MAX: u32 = 64;
const STUCK: Duration = Duration::from_millis(20);
/// Bytes from which on a write is large.
const LARGE: usize = 64 << 10;

/// The outstanding operations of a disk.
pub(crate) struct Outstanding {
    in_flight: Cell<u32>,
    /// Time of the last completion, or of the first submission after being idle.
    since: Cell<Instant>,
    /// Operations that are held back.
    kept: Cell<u32>,
}

impl Outstanding {
    pub(crate) fn none() -> Rc<Outstanding> {
        Rc::new(Outstanding { in_flight: Cell::new(0), since: Cell::new(Instant::now()), kept: Cell::new(0) })
    }

    /// Records that an operation is submitted to the kernel.
    pub(crate) fn begins(&self, now: Instant) {
        if self.in_flight.replace(self.in_flight.get() + 1) == 0 {
            self.since.set(now);
        }
    }

    /// Records that the kernel has completed an operation.
    pub(crate) fn ends(&self, now: Instant) {
        self.in_flight.set(self.in_flight.get() - 1);
        self.since.set(now);
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.in_flight.get() > 0 && now.saturating_duration_since(self.since.get()) > SILENT
    }

    /// Whether further operations are held back. If so, a completion is outstanding that will release them.
    pub(crate) fn is_stuck(&self, now: Instant) -> bool {
        self.in_flight.get() >= OUTSTANDING_MAX && now.saturating_duration_since(self.since.get()) > STUCK
    }

    /// Counts an operation as held back, or as released.
    pub(crate) fn keeps(&self, is_kept: bool) {
        self.kept.set(if is_kept { self.kept.get() + 1 } else { self.kept.get() - 1 });
    }

    pub(crate) fn has_kept(&self) -> bool {
        self.kept.get() > 0
    }
}

/// An open file, as the ring is given it.
pub(crate) struct RingFile {
    pub(crate) file: Arc<File>,
    pub(crate) outstanding: Rc<Outstanding>,
    /// A write that started in this tick has completed, so the inode's mtime is current.
    stamped: Cell<Tick>,
}

/// The kernel's coarse clock: seconds and nanoseconds.
pub(crate) type Tick = (i64, i64);

/// Reads the kernel's coarse clock, from which inodes get their timestamps.
pub(crate) fn tick() -> Tick {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call fills `now`, which outlives it; without the clock it stays as it is.
    unsafe { libc::clock_gettime(libc::CLOCK_REALTIME_COARSE, &mut now) };
    (now.tv_sec, now.tv_nsec)
}

impl RingFile {
    pub(crate) fn new(file: File, outstanding: &Rc<Outstanding>) -> Rc<RingFile> {
        Rc::new(RingFile { file: Arc::new(file), outstanding: outstanding.clone(), stamped: Cell::new((0, 0)) })
    }

    /// Records the completion of a write that started at `tick` or later.
    pub(crate) fn is_written(&self, tick: Tick) {
        self.stamped.set(tick);
    }

    /// Whether an operation that writes `written` bytes (0: none) goes to a thread of the kernel.
    pub(crate) fn needs_thread(&self, written: usize, tick: Tick, now: Instant) -> bool {
        let is_to_stamp = written > 0 && self.stamped.get() != tick;
        is_to_stamp || written >= LARGE || self.outstanding.is_silent(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_given_nothing_more_when_it_owes_much_and_answers_nothing() {
        let outstanding = Outstanding::none();
        let start = Instant::now();
        (0..OUTSTANDING_MAX).for_each(|_| outstanding.begins(start));
        assert!(!outstanding.is_stuck(start) && outstanding.is_stuck(start + STUCK * 2));
        outstanding.ends(start + STUCK * 2);
        assert!(!outstanding.is_stuck(start + STUCK * 9), "it owes less");
        outstanding.begins(start + STUCK * 9);
        outstanding.begins(start + STUCK * 9);
        outstanding.ends(start + STUCK * 9);
        assert!(!outstanding.is_stuck(start + STUCK * 10) && outstanding.is_stuck(start + STUCK * 11));
    }

    #[test]
    fn what_may_have_to_wait_is_not_begun_here() {
        let outstanding = Outstanding::none();
        let file = || File::open("/dev/null").expect("there is one");
        let one = RingFile::new(file(), &outstanding);
        let other = RingFile::new(file(), &outstanding);
        let start = Instant::now();
        assert!(one.needs_thread(4096, (1, 0), start), "the inode is stamped");
        assert!(one.needs_thread(4096, (1, 0), start), "it may not be yet");
        one.is_written((1, 0));
        assert!(!one.needs_thread(4096, (1, 0), start) && one.needs_thread(LARGE, (1, 0), start));
        assert!(other.needs_thread(4096, (1, 0), start) && one.needs_thread(4096, (1, 4), start));
        assert!(!one.needs_thread(0, (1, 8), start), "nothing is written");
        one.is_written((1, 4));
        outstanding.begins(start);
        let late = start + SILENT * 2;
        assert!(!one.needs_thread(0, (1, 4), start) && one.needs_thread(0, (1, 4), late), "the disk is silent");
        outstanding.begins(late);
        outstanding.ends(late);
        assert!(!one.needs_thread(4096, (1, 4), late), "it has answered");
        outstanding.ends(late);
        assert!(!one.needs_thread(4096, (1, 4), late + SILENT * 2), "it owes nothing");
    }
}
