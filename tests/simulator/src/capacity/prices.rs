//! What work costs a reactor. docs/internals/scale.md says how the prices were measured, and how well they fit.

use std::time::Duration;

use platform::work::Work;

pub fn price(work: Work) -> Duration {
    static TEMP: [std::sync::OnceLock<Option<u64>>; 16] = [const { std::sync::OnceLock::new() }; 16];
    #[allow(clippy::disallowed_methods)]
    if let Some(ns) = TEMP[work as usize].get_or_init(|| std::env::var(format!("PRICE_{work:?}")).ok()?.parse().ok()) {
        return Duration::from_nanos(*ns);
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
