//! What work costs a reactor. docs/internals/scale.md says how the prices were measured, and how well they fit.

use std::time::Duration;

use platform::work::Work;

pub fn price(work: Work) -> Duration {
    if let Ok(text) = std::env::var(format!("PRICE_{work:?}")) {
        return Duration::from_nanos(text.parse().unwrap_or(0));
    }
    Duration::from_nanos(match work {
        Work::Poll => 500,
        Work::Message => 1_500,
        Work::Send => 10_000,
        Work::Receive => 5_000,
        Work::NetworkKib => 500,
        Work::DiskCall => 8_000,
        Work::DiskKib => 200,
        Work::Proposal => 8_000,
        Work::Apply => 15_000,
        Work::TreeChange => 30_000,
        Work::Lookup => 6_000,
        Work::RaftMessage => 3_000,
        Work::S3Request => 35_000,
        Work::UploadKib => 1_500,
    })
}
