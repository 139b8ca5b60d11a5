//! One io_uring of a thread, driven by the thread's own runtime.
//!
//! Operations pushed during one turn of the scheduler are handed to the kernel by one system call: the first
//! push wakes the driver task, which runs after the tasks that were ready before it. Completions are noticed
//! by epoll on the ring's descriptor. COOP_TASKRUN saves interrupts; SQPOLL would burn a core and
//! DEFER_TASKRUN measured no gain.
//!
//! Invariant: the ring's slots own file and memory of each operation until the kernel has answered, so that a
//! dropped future frees nothing the kernel still uses. The last handle waits for what is in flight.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use io_uring::{IoUring, opcode, squeue, types};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::buffer::Buffer;
use crate::disk::durability::Durability;
use crate::disk::handover::{RingFile, Tick, tick};

/// Entries of the submission queue: operations a turn hands over by one system call.
const SUBMISSIONS: u32 = 256;
/// Operations in flight; more wait in a queue of ours. Equal to the completion queue, which so never overflows.
const IN_FLIGHT_MAX: u32 = 2048;

/// Threads of the kernel for operations that cannot begin at once. With the default of four per core, one hung disk
/// could block them all.
const WORKERS_MAX: u32 = 256;

/// A handle on the thread's ring.
pub(crate) struct Ring {
    state: RefCell<RingState>,
}

struct RingState {
    uring: IoUring,
    slots: Vec<Slot>,
    free: Vec<usize>,
    backlog: VecDeque<Built>,
    /// Operations that are held back because their disk is stuck, by slot.
    kept: BTreeMap<usize, Built>,
    /// The number of operations that are in the submission queue or with the kernel.
    in_flight: u32,
    driver: Option<Waker>,
    driver_woken: bool,
}

/// What an operation must keep alive.
struct Keep {
    target: Rc<RingFile>,
    memory: Memory,
    /// For a write, the tick of the kernel's coarse clock at which it was created.
    tick: Option<Tick>,
}

impl Keep {
    /// Records that the kernel has completed the operation.
    fn ends(&self, now: Instant) {
        self.target.outstanding.ends(now);
        self.tick.into_iter().for_each(|tick| self.target.is_written(tick));
    }
}

/// Built, but not yet in the submission queue.
struct Built {
    entry: squeue::Entry,
    slot: usize,
    target: Rc<RingFile>,
    /// Bytes that it writes.
    written: usize,
}

/// The memory of an operation, given back with its result.
pub(crate) enum Memory {
    None,
    Read(Buffer),
    /// The vectors point into the parts.
    Write {
        parts: Vec<Bytes>,
        _vectors: Vec<libc::iovec>,
    },
}

enum Slot {
    Free,
    Waiting {
        waker: Option<Waker>,
        keep: Keep,
    },
    /// The operation's future was dropped before the kernel completed it.
    Orphan {
        keep: Keep,
    },
    Done {
        result: i32,
        memory: Memory,
    },
}

/// One operation: resolves to what the kernel answered and the memory.
pub(crate) struct Operation {
    ring: Rc<Ring>,
    slot: usize,
}

impl Ring {
    /// Makes a ring and starts its driver on this thread's runtime; `None` if the kernel refuses.
    pub(crate) fn start() -> Option<Rc<Ring>> {
        let built = IoUring::builder()
            .setup_coop_taskrun()
            .setup_submit_all()
            .setup_cqsize(IN_FLIGHT_MAX)
            .dontfork()
            .build(SUBMISSIONS)
            // Kernels before 5.19 know neither flag.
            .or_else(|_| IoUring::builder().setup_cqsize(IN_FLIGHT_MAX).dontfork().build(SUBMISSIONS));
        let uring = match built {
            Ok(uring) => uring,
            Err(refusal) => {
                tracing::info!("io_uring is not available, using plain files: {refusal}");
                return None;
            }
        };
        // Kernels before 5.15 do not know it. The second number, of threads for sockets, stays.
        if let Err(refusal) = uring.submitter().register_iowq_max_workers(&mut [WORKERS_MAX, 0]) {
            tracing::info!("one disk that hangs may hold up the others: {refusal}");
        }
        let descriptor = Descriptor(uring.as_raw_fd());
        // SAFETY: the driver drops the watch before its handle on the ring, which owns the descriptor.
        let watch = unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }.ok()?;
        let state = RingState {
            uring,
            slots: Vec::new(),
            free: Vec::new(),
            backlog: VecDeque::new(),
            kept: BTreeMap::new(),
            in_flight: 0,
            driver: None,
            driver_woken: false,
        };
        let ring = Rc::new(Ring { state: RefCell::new(state) });
        tokio::task::spawn_local(Driver { watch, ring: ring.clone() });
        Some(ring)
    }

    /// Reads into `buffer` from its byte `skip` on.
    pub(crate) fn read(
        self: &Rc<Ring>,
        target: &Rc<RingFile>,
        offset: u64,
        mut buffer: Buffer,
        skip: usize,
    ) -> Operation {
        let space = &mut buffer[skip..];
        let entry = opcode::Read::new(types::Fd(target.file.as_raw_fd()), space.as_mut_ptr(), space.len() as u32)
            .offset(offset + skip as u64)
            .build();
        self.push(entry, 0, Keep { target: target.clone(), memory: Memory::Read(buffer), tick: None })
    }

    /// Writes `parts` without their first `skip` bytes; `offset` is where the first of `parts` belongs.
    pub(crate) fn write(
        self: &Rc<Ring>,
        target: &Rc<RingFile>,
        offset: u64,
        parts: Vec<Bytes>,
        skip: usize,
        durability: Durability,
    ) -> Operation {
        let vectors = vectors_of(&parts, skip);
        let written = vectors.iter().map(|vector| vector.iov_len).sum();
        let descriptor = types::Fd(target.file.as_raw_fd());
        let offset = offset + skip as u64;
        let entry = match vectors.as_slice() {
            [one] => opcode::Write::new(descriptor, one.iov_base.cast(), one.iov_len as u32)
                .offset(offset)
                .rw_flags(durability.flags())
                .build(),
            many => opcode::Writev::new(descriptor, many.as_ptr(), many.len() as u32)
                .offset(offset)
                .rw_flags(durability.flags())
                .build(),
        };
        let memory = Memory::Write { parts, _vectors: vectors };
        self.push(entry, written, Keep { target: target.clone(), memory, tick: Some(tick()) })
    }

    /// fdatasync.
    pub(crate) fn flush(self: &Rc<Ring>, target: &Rc<RingFile>) -> Operation {
        let entry = opcode::Fsync::new(types::Fd(target.file.as_raw_fd())).flags(types::FsyncFlags::DATASYNC).build();
        self.push(entry, 0, Keep { target: target.clone(), memory: Memory::None, tick: None })
    }

    fn push(self: &Rc<Ring>, entry: squeue::Entry, written: usize, keep: Keep) -> Operation {
        let mut state = self.state.borrow_mut();
        let slot = state.free.pop().unwrap_or_else(|| {
            state.slots.push(Slot::Free);
            state.slots.len() - 1
        });
        let target = keep.target.clone();
        state.slots[slot] = Slot::Waiting { waker: None, keep };
        state.backlog.push_back(Built { entry: entry.user_data(slot as u64), slot, target, written });
        if !state.driver_woken {
            state.driver_woken = true;
            if let Some(driver) = &state.driver {
                driver.wake_by_ref();
            }
        }
        drop(state);
        Operation { ring: self.clone(), slot }
    }
}

impl RingState {
    /// Hands the backlog to the kernel; false if something had to stay behind for want of room.
    fn submit(&mut self) -> bool {
        loop {
            let (tick, now) = if self.backlog.is_empty() { ((0, 0), None) } else { (tick(), Some(Instant::now())) };
            while let Some(now) = now.filter(|_| self.in_flight < IN_FLIGHT_MAX && !self.uring.submission().is_full()) {
                let Some(built) = self.backlog.pop_front() else { break };
                if built.target.outstanding.is_stuck(now) {
                    built.target.outstanding.keeps(true);
                    self.kept.insert(built.slot, built);
                    continue;
                }
                let Built { entry, target, written, .. } = built;
                let begins_here = !target.needs_thread(written, tick, now);
                let entry = if begins_here { entry } else { entry.flags(squeue::Flags::ASYNC) };
                target.outstanding.begins(now);
                // SAFETY: the slot named by the entry keeps file and memory until the completion is seen.
                let pushed = unsafe { self.uring.submission().push(&entry) };
                assert!(pushed.is_ok(), "there was room");
                self.in_flight += 1;
            }
            if self.uring.submission().is_empty() {
                return self.backlog.is_empty() || self.in_flight >= IN_FLIGHT_MAX;
            }
            match self.uring.submit() {
                Ok(_) => {}
                Err(failure) if failure.raw_os_error() == Some(libc::EINTR) => {}
                Err(failure) if matches!(failure.raw_os_error(), Some(libc::EAGAIN | libc::EBUSY)) => return false,
                Err(failure) => panic!("the kernel refuses our submissions: {failure}"),
            }
        }
    }

    /// Takes the completions and wakes their owners; whether there were any.
    fn reap(&mut self) -> bool {
        let RingState { uring, slots, free, in_flight, .. } = self;
        let completions = uring.completion();
        let now = if completions.is_empty() { return false } else { Instant::now() };
        let mut answers_again = false;
        for completion in completions {
            *in_flight -= 1;
            let index = completion.user_data() as usize;
            match std::mem::replace(&mut slots[index], Slot::Free) {
                Slot::Waiting { waker, keep } => {
                    keep.ends(now);
                    answers_again |= keep.target.outstanding.has_kept();
                    slots[index] = Slot::Done { result: completion.result(), memory: keep.memory };
                    if let Some(waker) = waker {
                        waker.wake();
                    }
                }
                Slot::Orphan { keep } => {
                    keep.ends(now);
                    answers_again |= keep.target.outstanding.has_kept();
                    free.push(index);
                }
                Slot::Free | Slot::Done { .. } => panic!("a completion for an operation that is not in flight"),
            }
        }
        if answers_again {
            for (_, built) in self.kept.extract_if(.., |_, built| !built.target.outstanding.is_stuck(now)) {
                built.target.outstanding.keeps(false);
                self.backlog.push_back(built);
            }
        }
        true
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        loop {
            state.submit();
            state.reap();
            if state.in_flight == 0 && state.backlog.is_empty() {
                return;
            }
            if let Err(failure) = state.uring.submit_and_wait(1)
                && !matches!(failure.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::EBUSY))
            {
                // Freeing what the kernel may still write to is worse than leaking it.
                std::mem::forget(std::mem::take(&mut state.slots));
                return;
            }
        }
    }
}

impl Future for Operation {
    type Output = (io::Result<usize>, Memory);
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.ring.state.borrow_mut();
        match std::mem::replace(&mut state.slots[self.slot], Slot::Free) {
            Slot::Done { result, memory } => {
                let result = match usize::try_from(result) {
                    Ok(count) => Ok(count),
                    Err(_) => Err(io::Error::from_raw_os_error(-result)),
                };
                // The slot itself is given back when the operation is dropped.
                Poll::Ready((result, memory))
            }
            Slot::Waiting { keep, .. } => {
                state.slots[self.slot] = Slot::Waiting { waker: Some(cx.waker().clone()), keep };
                Poll::Pending
            }
            Slot::Free | Slot::Orphan { .. } => panic!("an operation was polled after its end"),
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut state = self.ring.state.borrow_mut();
        let old = std::mem::replace(&mut state.slots[self.slot], Slot::Free);
        if let Slot::Waiting { keep, .. } = old {
            let is_read = matches!(keep.memory, Memory::Read(_));
            let Some(built) = is_read.then(|| state.kept.remove(&self.slot)).flatten() else {
                state.slots[self.slot] = Slot::Orphan { keep };
                return;
            };
            // Cancelled before it was submitted.
            keep.target.outstanding.keeps(false);
            state.free.push(self.slot);
            drop(state);
            drop((keep, built));
            return;
        }
        state.free.push(self.slot);
        drop(state);
        // Drop uncollected memory only after the borrow of the ring's state has ended.
        drop(old);
    }
}

/// The vectors of `parts` without their first `skip` bytes.
pub(crate) fn vectors_of(parts: &[Bytes], mut skip: usize) -> Vec<libc::iovec> {
    let mut vectors = Vec::with_capacity(parts.len());
    for part in parts {
        let skipped = skip.min(part.len());
        skip -= skipped;
        let rest = &part[skipped..];
        if !rest.is_empty() {
            vectors.push(libc::iovec { iov_base: rest.as_ptr().cast_mut().cast(), iov_len: rest.len() });
        }
    }
    vectors
}

/// The ring's descriptor as epoll sees it; the ring itself owns and closes it.
struct Descriptor(RawFd);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0
    }
}

/// The task that submits and reaps. Fields drop in this order: the watch must go before the ring closes.
struct Driver {
    watch: AsyncFd<Descriptor>,
    ring: Rc<Ring>,
}

impl Future for Driver {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.ring.state.borrow_mut();
        state.driver_woken = false;
        if !state.driver.as_ref().is_some_and(|driver| driver.will_wake(cx.waker())) {
            state.driver = Some(cx.waker().clone());
        }
        loop {
            let reaped = state.reap();
            if !state.submit() {
                // The kernel is temporarily short of resources, so try again in the next turn of the scheduler.
                cx.waker().wake_by_ref();
            }
            if reaped || !state.uring.completion().is_empty() {
                continue;
            }
            match self.watch.poll_read_ready(cx) {
                Poll::Ready(Ok(mut guard)) => guard.clear_ready(),
                Poll::Ready(Err(_)) | Poll::Pending => return Poll::Pending,
            }
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes a file and a pipe and cleans up behind itself")]
mod tests {
    use std::fs::{File, OpenOptions};
    use std::io::Write as _;
    use std::time::Duration;

    use super::{IN_FLIGHT_MAX, Memory, Ring};
    use crate::buffer::Buffer;
    use crate::disk::handover::{Outstanding, RingFile};

    /// A pipe without a writer stands in for a hung disk.
    #[test]
    fn a_disk_that_answers_nothing_takes_no_others_place() {
        let folder = std::env::temp_dir().join(format!("bixi-uring-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("folder");
        let pipe = folder.join("pipe");
        let file = folder.join("file");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
        std::fs::write(&file, vec![7; 4096]).expect("file");
        crate::run(move |platform| async move {
            let Some(ring) = Ring::start() else { return };
            // Open the pipe for both reading and writing, so that neither open call blocks.
            let mut writer = OpenOptions::new().read(true).write(true).open(&pipe).expect("pipe");
            let stuck = RingFile::new(File::open(&pipe).expect("pipe"), &Outstanding::none());
            let sound = RingFile::new(File::open(&file).expect("file"), &Outstanding::none());
            let clock = platform.clock().clone();
            let mut asked = Vec::new();
            for _ in 0..IN_FLIGHT_MAX / 64 + 4 {
                for _ in 0..64 {
                    asked.push(ring.read(&stuck, 0, Buffer::zeroed(1), 0));
                }
                clock.sleep(Duration::from_millis(25)).await;
            }
            let read = clock.timeout(Duration::from_secs(10), ring.read(&sound, 0, Buffer::zeroed(4096), 0)).await;
            let Ok((Ok(4096), Memory::Read(bytes))) = read else { panic!("the other disk is not served") };
            assert_eq!(bytes[4095], 7);
            // Cancelled operations are discarded. The rest complete when the disk recovers.
            let kept = ring.state.borrow().kept.len();
            assert!(kept > IN_FLIGHT_MAX as usize / 2);
            asked.truncate(1000);
            assert!(ring.state.borrow().kept.len() < 1000);
            writer.write_all(&[7; 1000]).expect("written");
            for one in asked {
                let answered = clock.timeout(Duration::from_secs(10), one).await;
                assert!(matches!(answered, Ok((Ok(1), _))), "the disk answers again");
            }
        });
        std::fs::remove_dir_all(&folder).expect("clean up");
    }
}
