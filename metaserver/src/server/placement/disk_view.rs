//! What placement knows of the disks at one moment.

use std::time::Duration;

use platform::clock::Instant;

use super::disk_table::DiskTable;
use super::liveness::Liveness;

/// The disks and their heartbeats, as input for placement.
pub(crate) struct DiskView<'a> {
    pub table: &'a DiskTable,
    pub liveness: &'a Liveness,
    pub now: Instant,
    /// After so much silence a disk gets no new shards.
    pub silent: Duration,
}
