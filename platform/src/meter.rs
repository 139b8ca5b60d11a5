//! Meters time operations and count those in flight. Nothing on a request path reads them.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use types::latency::Histogram;

use crate::clock::{Clock, Instant};

/// The meters that a process has once.
#[derive(Default)]
pub struct Meters {
    /// S3 requests, without health checks.
    pub s3: Meter,
    /// Reads of volumes.
    pub volume_reads: Meter,
    /// Writes to volumes.
    pub volume_writes: Meter,
    /// FUSE and NFS requests.
    pub files: Meter,
    /// Raft proposals, until they are applied.
    pub proposals: Meter,
}

/// One kind of operation since the process started.
#[derive(Default)]
pub struct Meter {
    ended: RefCell<Histogram>,
    sum: Cell<Duration>,
    in_flight: Cell<u64>,
}

impl Meter {
    /// Times an operation until the result is dropped.
    pub fn start<'a>(&'a self, clock: &'a Clock) -> Timer<'a> {
        self.in_flight.set(self.in_flight.get() + 1);
        Timer { meter: self, clock, started: clock.now() }
    }

    /// Counts an operation that the caller has timed.
    pub fn record(&self, took: Duration) {
        self.ended.borrow_mut().record(took);
        self.sum.set(self.sum.get().saturating_add(took));
    }

    /// The operations that have ended.
    pub fn histogram(&self) -> Histogram {
        self.ended.borrow().clone()
    }

    /// The sum of their durations.
    pub fn sum(&self) -> Duration {
        self.sum.get()
    }

    /// Operations that have started and not ended.
    pub fn in_flight(&self) -> u64 {
        self.in_flight.get()
    }
}

/// An operation in flight.
#[must_use]
pub struct Timer<'a> {
    meter: &'a Meter,
    clock: &'a Clock,
    started: Instant,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.meter.in_flight.set(self.meter.in_flight.get() - 1);
        self.meter.record(self.clock.now().saturating_since(self.started));
    }
}
