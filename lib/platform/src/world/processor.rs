//! A simulated host that is short of processor time, as under the quota of a cgroup.
//!
//! When the quota of a period is used up, no task of the host runs until the next. A poll is charged at once. The work on bytes is
//! spread over the time that follows, since one poll can move megabytes here, and a real reactor runs other tasks in between.

use std::time::Duration;

const PERIOD_NS: u64 = 100_000_000;
/// Work on bytes is put off for at most this many periods. Any more is forgiven.
const BACKLOG_PERIODS_MAX: u64 = 20;

/// What a host may use, and what its work costs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessorQuota {
    /// The processor time in each period of 100 ms.
    pub per_period: Duration,
    /// The cost of running a task once.
    pub per_poll: Duration,
    /// The cost of each byte that is written to a connection or read from one.
    pub per_byte: Duration,
}

pub(crate) struct Processor {
    quota: ProcessorQuota,
    period_ends_at: u64,
    used_ns: u64,
    /// The work on bytes that was left at `updated`.
    backlog_ns: u64,
    updated: u64,
}

impl Processor {
    /// The first period ends at `now` plus a part of a period that follows from `phase`, so that hosts do not stop together.
    pub(crate) fn new(quota: ProcessorQuota, now: u64, phase: u64) -> Processor {
        assert!(!quota.per_period.is_zero(), "a process without a processor is paused");
        Processor { quota, period_ends_at: now + phase % PERIOD_NS, used_ns: 0, backlog_ns: 0, updated: now }
    }

    /// Charges a poll, or returns the time until which the host is throttled.
    pub(crate) fn admit_poll(&mut self, now: u64) -> Result<(), u64> {
        self.advance_to(now);
        if self.used_ns >= self.quota_ns() {
            return Err(self.period_ends_at);
        }
        self.used_ns += self.quota.per_poll.as_nanos() as u64;
        Ok(())
    }

    pub(crate) fn charge_bytes(&mut self, len: usize) {
        let work_ns = self.quota.per_byte.as_nanos() as u64 * len as u64;
        self.backlog_ns = (self.backlog_ns + work_ns).min(BACKLOG_PERIODS_MAX * self.quota_ns());
    }

    fn advance_to(&mut self, now: u64) {
        while self.period_ends_at <= now {
            self.work_until(self.period_ends_at);
            self.period_ends_at += PERIOD_NS;
            self.used_ns = 0;
        }
        self.work_until(now);
    }

    fn work_until(&mut self, at: u64) {
        let work_ns = self.backlog_ns.min(at - self.updated).min(self.quota_ns().saturating_sub(self.used_ns));
        self.backlog_ns -= work_ns;
        self.used_ns += work_ns;
        self.updated = at;
    }

    fn quota_ns(&self) -> u64 {
        self.quota.per_period.as_nanos() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const QUOTA: ProcessorQuota = ProcessorQuota { per_period: Duration::from_millis(2), per_poll: MS, per_byte: MS };

    #[test]
    fn host_that_has_used_its_quota_waits_for_the_next_period() {
        let mut processor = Processor::new(QUOTA, 0, 0);
        assert_eq!([0, 1, 2, PERIOD_NS].map(|now| processor.admit_poll(now)), [Ok(()), Ok(()), Err(PERIOD_NS), Ok(())]);
    }

    #[test]
    fn work_on_bytes_leaves_the_start_of_each_period_to_all_tasks() {
        let mut processor = Processor::new(ProcessorQuota { per_poll: Duration::ZERO, ..QUOTA }, 0, 0);
        processor.charge_bytes(5);
        let runs = [1, 2, 101, 150, 250].map(|ms| processor.admit_poll(ms * 1_000_000).is_ok());
        assert_eq!(runs, [true, false, true, false, true]);
    }
}
