//! How often an owner runs maintenance, and how much of the index it keeps in memory.

use std::time::Duration;

/// Default capacity of a journal chunk, in bytes. With the headers of its records or stripes it stays just below a
/// whole number of slots on each disk.
pub const CHUNK_LEN: u64 = 63 << 20;

/// The most chunks that one checkpoint drops.
pub(crate) const DROP_MAX: usize = 256;

/// Maintenance settings. Servers use the defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MaintenanceConfig {
    /// How often to check for work. Default: a second.
    pub period: Duration,
    /// A checkpoint is due when nothing was changed for so long. Default: 3 s.
    pub idle: Duration,
    /// A checkpoint is also due after this many journal bytes, which bounds replay. Default: 128 MiB.
    pub due_bytes: u64,
    /// Extents of the index that are kept in memory, if no more are in use. Default: 4 Mi, 128 MiB.
    pub extents_max: usize,
    /// The most bytes in a journal chunk: small enough to compact, large enough to need few grants. Default:
    /// [`CHUNK_LEN`].
    pub chunk_len: u64,
    /// Defragmentation starts when the volume has not been changed for this long. Default: 10 s.
    pub defragment_after: Duration,
    /// A MiB of the volume counts as scattered if it takes more chunk reads than this. Default: 5; one that was written
    /// in order takes 2.
    pub reads_per_mib_max: usize,
}

impl Default for MaintenanceConfig {
    fn default() -> MaintenanceConfig {
        MaintenanceConfig {
            period: Duration::from_secs(1),
            idle: Duration::from_secs(3),
            due_bytes: 128 << 20,
            extents_max: 4 << 20,
            chunk_len: CHUNK_LEN,
            defragment_after: Duration::from_secs(10),
            reads_per_mib_max: 5,
        }
    }
}
