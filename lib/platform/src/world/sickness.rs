//! What makes a simulated disk slow or lets it hang, although none of its operations fails.

use std::cell::Cell;

use tokio::sync::Notify;

/// A kind of operation of a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Read,
    Write,
    Flush,
}

/// All times are virtual nanoseconds.
#[derive(Default)]
pub(crate) struct Sickness {
    /// What each operation takes in the queue.
    pub(crate) in_turn_ns: Cell<u64>,
    /// What each operation takes beside the others.
    pub(crate) in_parallel_ns: Cell<u64>,
    pub(crate) hanging: Cell<&'static [Work]>,
    /// When the last operation leaves the queue.
    busy_until: Cell<u64>,
    cured: Notify,
}

impl Sickness {
    /// Queues an operation, and returns how much longer it takes than on a healthy disk.
    pub(crate) fn enqueue(&self, now: u64) -> u64 {
        self.busy_until.update(|until| until.max(now) + self.in_turn_ns.get());
        self.busy_until.get() - now + self.in_parallel_ns.get()
    }

    /// Waits for as long as operations of this kind hang.
    pub(crate) async fn outlast_hang(&self, work: Work) {
        while self.hanging.get().contains(&work) {
            self.cured.notified().await;
        }
    }

    /// Later operations no longer wait for those that are queued now.
    pub(crate) fn clear_queue(&self) {
        self.busy_until.set(0);
    }

    pub(crate) fn cure(&self) {
        self.in_turn_ns.set(0);
        self.in_parallel_ns.set(0);
        self.hanging.set(&[]);
        self.clear_queue();
        self.cured.notify_waiters();
    }
}
