//! The timing of a hard disk of 7,200 rpm: 150 random reads a second, 200 MB/s in sequence.
//!
//! An operation that does not begin where the last one ended pays a seek, and so does a flush. There is no cache and no
//! reordering. The simulator's hard disk has the same model.

use std::time::{Duration, Instant};

/// Time to reach another position, rotation included.
const SEEK: Duration = Duration::from_micros(6_650);
const BYTES_PER_S: u64 = 200_000_000;

/// A hard disk's arm.
#[derive(Default)]
pub struct Arm {
    /// Where the last transfer ended; `None` if that is of no use to the next one.
    head: Option<u64>,
    /// When the last operation ended.
    busy_until: Option<Instant>,
    /// Operations that paid a seek so far.
    pub seeks: u64,
}

impl Arm {
    /// Returns when a read or write that arrived at `arrived` is done.
    pub fn transfer(&mut self, arrived: Instant, offset: u64, len: u64) -> Instant {
        let is_sequential = self.head.replace(offset + len) == Some(offset);
        let seek = if is_sequential { Duration::ZERO } else { self.seek() };
        self.occupy(arrived, seek + Duration::from_nanos(len * 1_000_000_000 / BYTES_PER_S))
    }

    /// Returns when a flush that arrived at `arrived` is done.
    pub fn flush(&mut self, arrived: Instant) -> Instant {
        self.head = None;
        let seek = self.seek();
        self.occupy(arrived, seek)
    }

    fn seek(&mut self) -> Duration {
        self.seeks += 1;
        SEEK
    }

    /// Counts from the planned end of the last operation, so that sleeping too long does not add up in a queue.
    fn occupy(&mut self, arrived: Instant, service: Duration) -> Instant {
        let begins = self.busy_until.map_or(arrived, |busy_until| busy_until.max(arrived));
        *self.busy_until.insert(begins + service)
    }
}
