//! What work costs a reactor. docs/internals/scale.md says how the prices were measured, and how well they fit.

use std::time::Duration;

use platform::work::Work;

pub fn price(work: Work) -> Duration {
    Duration::from_nanos(match work {
        Work::Poll => 500,
        Work::Message => 1_500,
        Work::Send => 10_000,
        Work::Receive => 5_000,
        Work::NetworkKib => 600,
        Work::DiskCall => 8_000,
        Work::DiskKib => 200,
        Work::Proposal => 17_000,
        Work::Apply => 26_000,
        Work::TreeChange => 70_000,
        Work::Lookup => 12_000,
        Work::RaftMessage => 3_000,
        Work::S3Request => 55_000,
        Work::UploadKib => 850,
    })
}
