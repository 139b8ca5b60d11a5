//! Meters time operations and count those in flight. No client's request depends on them.

use std::time::Duration;

use types::latency::Histogram;

use crate::clock::{Clock, Instant};
use crate::lag::LagMeter;
use crate::link_share::LinkShare;
use crate::shared::Shared;
use crate::worker::Workers;

/// The meters that a process has once, for all its reactors.
#[derive(Clone, Default)]
pub struct Meters {
    /// S3 requests, without health checks.
    pub s3: Meter,
    pub volume_reads: Meter,
    pub volume_writes: Meter,
    /// FUSE and NFS requests.
    pub files: Meter,
    /// Raft proposals, until they are applied.
    pub proposals: Meter,
    /// Queries that a replica of the metadata has answered without the leader's reactor.
    pub replica_reads: Meter,
    pub lag: LagMeter,
    pub link_share: LinkShare,
    pub(crate) workers: Workers,
}

impl Meters {
    /// Whether a request of S3, of a volume or of a file is in flight.
    pub fn is_serving_clients(&self) -> bool {
        [&self.s3, &self.volume_reads, &self.volume_writes, &self.files].iter().any(|meter| meter.in_flight() > 0)
    }
}

/// One kind of operation since the process started.
#[derive(Clone, Default)]
pub struct Meter(Shared<Readings>);

#[derive(Default)]
struct Readings {
    ended: Histogram,
    sum: Duration,
    in_flight: u64,
}

impl Meter {
    /// Times an operation until the result is dropped.
    pub fn start<'a>(&'a self, clock: &'a Clock) -> Timer<'a> {
        self.0.lock().in_flight += 1;
        Timer { meter: self, clock, started: clock.now() }
    }

    /// Counts an operation that the caller has timed.
    pub fn record(&self, took: Duration) {
        let mut readings = self.0.lock();
        readings.ended.record(took);
        readings.sum = readings.sum.saturating_add(took);
    }

    /// The operations that have ended.
    pub fn histogram(&self) -> Histogram {
        self.0.lock().ended.clone()
    }

    pub fn sum(&self) -> Duration {
        self.0.lock().sum
    }

    /// Operations that have started and not ended.
    pub fn in_flight(&self) -> u64 {
        self.0.lock().in_flight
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
        self.meter.0.lock().in_flight -= 1;
        self.meter.record(self.clock.now().saturating_since(self.started));
    }
}
