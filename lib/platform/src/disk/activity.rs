//! How long a disk is busy with its operations, and whether it has stopped completing them.
//!
//! Each moment is divided equally among the operations that are in flight. An operation that waits behind nine others is
//! therefore charged a tenth of its wait, and a queue does not raise the time per operation.

use std::time::Duration;

use crate::clock::{Clock, Instant};
use crate::shared::Shared;

/// Transferring this many bytes counts as one more operation.
const BYTES_PER_OPERATION: u64 = 512 << 10;
const HANGS_AFTER: Duration = Duration::from_secs(2);

/// The operations of one kind in some period.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Their part of the disk's time.
    pub busy: Duration,
    pub completed: u64,
    pub bytes: u64,
    /// The shortest latency among them.
    pub quickest: Option<Duration>,
}

impl Usage {
    /// The busy time of one operation; `None` if none was completed.
    pub fn time_per_operation(&self) -> Option<Duration> {
        let operations = u32::try_from(self.completed + self.bytes / BYTES_PER_OPERATION).unwrap_or(u32::MAX);
        self.busy.checked_div(operations)
    }
}

/// What a disk has done since [`Activity::take_period`] was last called.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Period {
    pub reads: Usage,
    /// Flushes together with the writes, whose cost a device may put off until the flush.
    pub flushes: Usage,
}

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Read,
    Write,
    Flush,
}

/// The meter of one directory. All handles on the directory and its files share it, on whichever reactor they are.
#[derive(Clone, Default)]
pub struct Activity(Shared<Queues>);

#[derive(Default)]
struct Queues {
    /// Indexed by [`Operation`].
    by_operation: [Queue; 3],
    charged_until: Instant,
    /// The sum of the shares that an operation would have been charged if it had always been in flight.
    share: Duration,
    busy: Duration,
}

#[derive(Default)]
struct Queue {
    in_flight: u32,
    /// When an operation of this kind last completed, or when the queue was last empty.
    waiting_since: Instant,
    /// The same, or when the device last completed another operation that was ahead in its queue.
    progressed: Instant,
    period: Usage,
}

impl Activity {
    /// For how long any operation has been in flight, since the directory was opened.
    pub fn busy(&self, now: Instant) -> Duration {
        let mut queues = self.0.lock();
        queues.charge(now);
        queues.busy
    }

    /// A counter that rises by each moment divided by the operations in flight. Its rise from the start of an operation
    /// to its end is that operation's part of the disk's time.
    pub fn share(&self, now: Instant) -> Duration {
        let mut queues = self.0.lock();
        queues.charge(now);
        queues.share
    }

    /// For how long reads, writes or flushes have been pending without one of their kind being completed. The time
    /// in which the device has worked off older operations does not count.
    pub fn stalled_for(&self, now: Instant) -> Duration {
        let queues = self.0.lock();
        let pending = queues.by_operation.iter().filter(|queue| queue.in_flight > 0);
        pending.map(|queue| now.saturating_since(queue.progressed)).max().unwrap_or_default()
    }

    /// Whether the disk has completed no pending read, or no pending write or flush, for two seconds.
    pub fn hangs(&self, now: Instant) -> bool {
        self.stalled_for(now) >= HANGS_AFTER
    }

    /// Ends the current period and begins the next. A directory has one caller of this.
    pub fn take_period(&self) -> Period {
        let mut queues = self.0.lock();
        let [reads, writes, flushes] = queues.by_operation.each_mut().map(|queue| std::mem::take(&mut queue.period));
        let with_writes = Usage {
            busy: writes.busy + flushes.busy,
            completed: writes.completed + flushes.completed,
            bytes: writes.bytes + flushes.bytes,
            quickest: writes.quickest.max(flushes.quickest),
        };
        Period { reads, flushes: with_writes }
    }

    pub(super) fn begin<'a>(&'a self, clock: &'a Clock, operation: Operation) -> InFlight<'a> {
        let began = clock.now();
        let share_before = self.0.lock().begin(operation, began);
        InFlight { activity: self, clock, operation, began, share_before, completed_bytes: None }
    }
}

impl Queues {
    fn charge(&mut self, now: Instant) {
        let elapsed = now.saturating_since(self.charged_until);
        self.charged_until = self.charged_until.max(now);
        if let Some(share) = elapsed.checked_div(self.by_operation.iter().map(|queue| queue.in_flight).sum()) {
            self.share += share;
            self.busy += elapsed;
        }
    }

    fn begin(&mut self, operation: Operation, now: Instant) -> Duration {
        self.charge(now);
        let queue = &mut self.by_operation[operation as usize];
        if queue.in_flight == 0 {
            queue.waiting_since = now;
            queue.progressed = now;
        }
        queue.in_flight += 1;
        self.share
    }
}

/// An operation that the device works on. One that is dropped before it completes is not counted.
pub(super) struct InFlight<'a> {
    activity: &'a Activity,
    clock: &'a Clock,
    operation: Operation,
    began: Instant,
    share_before: Duration,
    completed_bytes: Option<u64>,
}

impl InFlight<'_> {
    pub(super) fn complete(mut self, len: usize) {
        self.completed_bytes = Some(len as u64);
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let now = self.clock.now();
        let mut queues = self.activity.0.lock();
        queues.charge(now);
        let busy = queues.share - self.share_before;
        let queue = &mut queues.by_operation[self.operation as usize];
        queue.in_flight -= 1;
        let Some(bytes) = self.completed_bytes else { return };
        let latency = now.saturating_since(self.began);
        queue.waiting_since = now;
        queue.period.busy += busy;
        queue.period.completed += 1;
        queue.period.bytes += bytes;
        queue.period.quickest = Some(queue.period.quickest.map_or(latency, |quickest| quickest.min(latency)));
        for queue in queues.by_operation.iter_mut().filter(|queue| self.began <= queue.waiting_since) {
            queue.progressed = now;
        }
    }
}
