//! What the disks' bytes are used for, the setting of compression, and reclaiming dead space.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The raw bytes of the working disks, by what they hold. The fields from `live_bytes` to `free_bytes` add up to `total_bytes`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Space {
    /// The size of the file systems, as `df` shows it. One that several directories share counts once.
    pub total_bytes: u64,
    /// What `df` shows as used.
    pub used_bytes: u64,
    /// One copy of the current data, after compression.
    pub live_bytes: u64,
    /// Its further copies and its parity.
    pub redundancy_bytes: u64,
    /// Deleted and overwritten data that is not compacted away yet. This part and the next three include their redundancy.
    pub dead_bytes: u64,
    /// What open chunks hold beside current data: unfinished writes, and deleted or overwritten data.
    pub open_bytes: u64,
    /// What only snapshots hold.
    pub snapshot_bytes: u64,
    /// The buckets and volumes in the trash.
    pub trash_bytes: u64,
    /// The headers of records, the shards of running jobs, and shards that wait for their deletion.
    pub overhead_bytes: u64,
    /// The metadata with its log and its small objects, and the other files in the disks' directories.
    pub metadata_bytes: u64,
    /// What new data leaves free, and what the file systems keep for themselves.
    pub reserve_bytes: u64,
    /// Files outside the disks' directories.
    pub other_bytes: u64,
    /// The rest.
    pub free_bytes: u64,
    /// The part of `dead_bytes` that `bixi reclaim` would free.
    pub reclaimable_bytes: u64,
    /// By how many raw bytes compression has shrunk the data.
    pub saved_bytes: u64,
    /// The bytes that wait for compression, without redundancy; 0 while it is off.
    pub waiting_bytes: u64,
}

impl Space {
    /// The parts that add up to the total, by name.
    pub fn parts(&self) -> [(&'static str, u64); 11] {
        [
            ("live", self.live_bytes),
            ("redundancy", self.redundancy_bytes),
            ("dead", self.dead_bytes),
            ("open", self.open_bytes),
            ("snapshots", self.snapshot_bytes),
            ("trash", self.trash_bytes),
            ("overhead", self.overhead_bytes),
            ("metadata", self.metadata_bytes),
            ("reserve", self.reserve_bytes),
            ("other", self.other_bytes),
            ("free", self.free_bytes),
        ]
    }
}

/// Whether aged data is compressed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Compression {
    /// It is switched on.
    pub on: bool,
    /// A chunk is compressed this long after its writer has finished it.
    pub after_seconds: u64,
    /// The first few mounts and attachments whose version cannot read compressed data. Nothing is compressed while they run.
    pub older_programs: Vec<String>,
}

/// Switches compression on or off. What is compressed stays so.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetCompression {
    /// On or off.
    pub on: bool,
    /// The age at which a chunk is compressed, at most a year. It stays as it is if this is not given.
    #[serde(default)]
    pub after_seconds: Option<u64>,
    /// Change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Starts to free all space that can be freed now, or asks how far that is. It stops a minute after the last request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reclaim {
    /// A random number that names this run. Repeat the request with it until `done` is true.
    pub id: u64,
}

/// How far reclaiming is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Reclaimed {
    /// It has ended.
    pub done: bool,
    /// The raw bytes by which the chunks have shrunk. Clients' writes and deletions meanwhile count too.
    pub freed_bytes: u64,
    /// The chunks that are still to be rewritten. Any that are left when it has ended have failed.
    pub chunks_left: u64,
    /// The raw bytes that rewriting them takes.
    pub bytes_left: u64,
    /// Further chunks, whose live bytes fit nowhere.
    pub chunks_without_room: u64,
}
