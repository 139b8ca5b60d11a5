//! Measures the rate of jobs whose beginning is not stored, from an earlier request that has listed them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use admin_api::jobs::{Job, JobType, mean_rate};
use platform::clock::Instant;

#[derive(Default)]
pub(super) struct ObservedRates(RefCell<BTreeMap<(JobType, String), Observation>>);

#[derive(Clone, Copy)]
struct Observation {
    /// The job's rate is counted from this time, at which it had done so many bytes.
    since: Instant,
    done_bytes: u64,
    last_listed: Instant,
}

impl ObservedRates {
    /// After a longer time between two requests, the job may have ended and another one begun.
    const GAP_MAX_S: u64 = 600;

    pub fn measure(&self, jobs: &mut [Job], now: Instant) {
        let earlier = self.0.take();
        for Job { job_type, name, progress, .. } in jobs {
            let key = (*job_type, name.clone());
            let first = Observation { since: now, done_bytes: progress.done_bytes, last_listed: now };
            let is_same_job = |known: &Observation| {
                known.done_bytes <= progress.done_bytes
                    && now.saturating_since(known.last_listed).as_secs() <= Self::GAP_MAX_S
            };
            let known = earlier.get(&key).copied().filter(is_same_job).unwrap_or(first);
            let took_ms = now.saturating_since(known.since).as_millis() as u64;
            progress.bytes_per_second = mean_rate(progress.done_bytes - known.done_bytes, took_ms);
            self.0.borrow_mut().insert(key, Observation { last_listed: now, ..known });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use admin_api::jobs::JobProgress;

    use super::{Instant, Job, JobType, ObservedRates};

    #[test]
    fn a_rate_is_measured_between_requests_and_begins_anew_after_a_gap_or_an_end() {
        let rates = ObservedRates::default();
        let rate_at = |seconds, done_bytes| {
            let progress = JobProgress { done_bytes, ..JobProgress::default() };
            let mut jobs = [Job { job_type: JobType::ColdMove, progress, ..Job::default() }];
            rates.measure(&mut jobs, Instant(0) + Duration::from_secs(seconds));
            jobs[0].progress.bytes_per_second
        };
        assert_eq!([rate_at(10, 5000), rate_at(12, 5200), rate_at(20, 5200)], [None, Some(100), Some(20)]);
        assert_eq!([rate_at(1000, 9000), rate_at(1001, 9007)], [None, Some(7)]);
        assert_eq!(rate_at(1002, 10), None);
        rates.measure(&mut [], Instant(0) + Duration::from_secs(1003));
        assert_eq!(rate_at(1004, 500), None);
    }
}
