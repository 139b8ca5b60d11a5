//! What the trash for buckets and the trash for volumes share: retention times and ids.

use std::time::Duration;

use node::NodeError;
use s3_client::dates;

const KEEP_DAYS_MAX: f64 = 36_525.0;

/// Converts a retention in days; `None` if it is out of range.
pub fn keep_time(days: f64) -> Option<Duration> {
    (0.0..=KEEP_DAYS_MAX).contains(&days).then(|| Duration::from_secs_f64(days * 86_400.0))
}

pub const TRASH_DAYS: f64 = 7.0;

/// Converts `days` to the time for which buckets and volumes are kept in the trash. Fails if it is out of range.
pub fn trash_keep(days: f64) -> Result<Duration, NodeError> {
    let text = format!("--trash-days {days} is not between 0 and 36525");
    keep_time(days).ok_or(NodeError { text, exit: 2 })
}

/// The message for a name that several trash entries share. `kept` has their numbers and deletion times.
pub fn ambiguous_name(what: &str, wanted: &str, kept: &[(u64, u64)]) -> String {
    let describe =
        |(number, trashed_ms): &(u64, u64)| format!("{} (deleted {})", id(*number), dates::iso8601(*trashed_ms));
    let ids: Vec<String> = kept.iter().map(describe).collect();
    format!("{} {what} in the trash were called {wanted}; name one by its id: {}", kept.len(), ids.join(", "))
}

/// Formats the number of a bucket or volume as `PARTITION:NUMBER`.
pub fn id(number: u64) -> String {
    format!("{}:{}", number >> 48, number & ((1 << 48) - 1))
}

#[cfg(test)]
mod tests {
    use super::keep_time;

    #[test]
    fn only_days_that_are_a_time_are_taken() {
        assert_eq!(keep_time(0.5).map(|time| time.as_secs()), Some(43_200));
        assert_eq!(keep_time(0.0).map(|time| time.as_secs()), Some(0));
        for days in [-1.0, f64::NAN, f64::INFINITY, 1e9] {
            assert_eq!(keep_time(days), None, "{days}");
        }
    }
}
