//! How often the lists of datasets are read and compared.
//!
//! Every worker lists all datasets, and the leader reads a few rows for each. With many, the lists come less often, so that their
//! share of the leader's time stays small.

use std::time::Duration;

use proto::site::rows::SiteSettings;

const PERIOD_PER_DATASET_AND_WORKER: Duration = Duration::from_micros(500);
/// How many list periods must fit into the allowed lag. A primary sees a lag of up to two periods, and one listing may
/// fail, before the lag is reported as a finding.
const PERIODS_IN_MAX_LAG: u64 = 4;
/// A worker that is woken may list this many times sooner than usual. It still waits, because thousands of datasets may
/// change one after the other.
const HASTE: u32 = 4;

/// The least time between two lists of a worker that nothing has woken.
pub(crate) fn usual(dataset_count: usize, worker_count: usize, settings: &SiteSettings) -> Duration {
    let count = dataset_count.saturating_mul(worker_count.max(1));
    let period = PERIOD_PER_DATASET_AND_WORKER * u32::try_from(count).unwrap_or(u32::MAX);
    period.min(Duration::from_millis(settings.max_lag_ms / PERIODS_IN_MAX_LAG))
}

/// The least time between two listings by a worker that has been woken.
pub(crate) fn hasty(list_period: Duration) -> Duration {
    list_period / HASTE
}
