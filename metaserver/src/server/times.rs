//! Timeouts and retention periods of the metaserver's leader.

use std::time::Duration;

/// The leader's timeouts. Durability depends on none of them.
#[derive(Clone, Copy, Debug)]
pub struct ServerTimes {
    /// A disk that is silent for this long gets no new shards.
    pub disk_silent: Duration,
    /// A disk that is silent for this long is given up, unless an operator has set another rebuild delay.
    pub disk_lost: Duration,
    /// A session that is silent for this long ends.
    pub session_silent: Duration,
    /// How long the seal of a chunk waits for a shard.
    pub fence_timeout: Duration,
    /// A job that makes no progress for this long is given to another executor.
    pub job_lease: Duration,
    /// A shard that no chunk references is deleted after this long.
    pub quarantine: Duration,
    /// Deletions no longer wait for a backup of the metadata that is this far behind.
    pub backup_wait: Duration,
    /// An upload is removed this long after its last part came.
    pub upload_life: Duration,
    /// The length of a day in lifecycle rules.
    pub lifecycle_day: Duration,
    /// Chunks that a scan reads between two pauses. A cluster with no more than these is counted anew for each request.
    pub scan_page_rows: usize,
    /// The size of the echoes by which nodes measure their links, at most 64 KiB.
    pub echo_bytes: u32,
    /// While the leader's reactor works for this share of its time, all replicas answer lookups. With 0 they always do.
    pub busy_percent: u32,
}

impl Default for ServerTimes {
    fn default() -> ServerTimes {
        ServerTimes {
            disk_silent: Duration::from_secs(3),
            disk_lost: Duration::from_secs(600),
            session_silent: Duration::from_secs(30),
            fence_timeout: Duration::from_secs(1),
            job_lease: Duration::from_secs(120),
            quarantine: Duration::from_secs(600),
            backup_wait: Duration::from_secs(3600),
            upload_life: Duration::from_secs(7 * 24 * 3600),
            lifecycle_day: Duration::from_secs(24 * 3600),
            scan_page_rows: 4096,
            echo_bytes: 64 << 10,
            busy_percent: 50,
        }
    }
}
