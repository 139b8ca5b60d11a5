//! The state of the cluster: is it safe, is it repairing, is it full.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::disks::Disk;
use crate::metadata::MetadataBackup;

/// The beginning of [`Status::headline`] while the state is not known yet.
pub const NOT_CHECKED: &str = "not checked";

request_without_body! {
    /// Requests the state of the cluster.
    GetStatus
}

/// The state of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    /// Version of this document: 1.
    pub schema: u32,
    /// Version of the program that responds.
    pub version: String,
    /// 16 hex digits.
    pub cluster_id: String,
    /// Requests are served.
    pub ready: bool,
    /// HOST:PORT on which this process serves S3.
    pub s3: String,
    /// The region that S3 requests are signed for.
    pub s3_region: Option<String>,
    /// S3 is served with TLS.
    pub s3_tls: bool,
    /// Fingerprint of the S3 certificate, in hex.
    pub s3_certificate_sha256: Option<String>,
    /// Redundancy of new data: `copies:N` or `ec:K+M`.
    pub redundancy: String,
    /// How long a silent disk is waited for before its data is rebuilt. Older servers omit it.
    pub rebuild_delay_seconds: Option<u64>,
    /// The percentage of a disk's time that repair gets beside clients. Older servers omit it.
    pub repair_share_percent: Option<u32>,
    /// How fast a lost disk would be rebuilt; null while nothing has been measured.
    pub rebuild_rate: Option<RebuildRate>,
    /// Whether an upgrade can be finalized.
    pub upgrade: FeatureLevels,
    /// The Raft group of the metadata.
    pub meta: MetadataStatus,
    /// Chunks by health.
    pub chunks: Option<ChunkCounts>,
    /// Outstanding repairs.
    pub repair: RepairProgress,
    /// When the periodic checks last ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<PeriodicCheck>,
    /// Outstanding drains.
    pub drain: DrainProgress,
    /// Failures that both data and metadata survive now. Older servers omit it.
    pub survives: Option<FaultTolerance>,
    /// Failure domains in use. Older servers omit it.
    pub spread: Option<FailureDomains>,
    /// Whether any data is stored, even if only in the trash.
    pub used: bool,
    /// Referenced bytes in chunks, without redundancy.
    pub live_bytes: u64,
    /// Capacity of all disks; a shared file system counts once.
    pub total_bytes: u64,
    /// Free capacity, counted the same way.
    pub available_bytes: u64,
    /// What the disks hold. Only for the root account, and once every node has measured it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub space: Option<crate::space::Space>,
    /// The setting of compression. Only for the root account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<crate::space::Compression>,
    /// Whether the directories of all nodes and of the metadata's backups are encrypted. Only for the root account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<crate::encryption::EncryptionTotals>,
    /// All disks except removed ones.
    pub disks: Vec<Disk>,
}

impl Status {
    /// The state in one English line, whose beginning scripts match. An empty or unchecked cluster is never called safe.
    pub fn headline(&self) -> String {
        let Some(chunks) = &self.chunks else {
            return format!("{NOT_CHECKED}: the server gives no count of chunks");
        };
        let ChunkCounts { healthy, co_located, degraded, lost, damaged, unknown, survives_losses, counting, .. } =
            *chunks;
        let sum = healthy + co_located + degraded + lost + damaged + unknown;
        let MetadataStatus { voters, answering, .. } = self.meta;
        match (self.ready, sum, lost, degraded) {
            (false, ..) => "not ready: requests are refused for now".to_owned(),
            (_, _, 1.., _) => format!("DATA LOST: {lost} of {sum} chunks cannot be read"),
            _ if damaged + chunks.doubtful_volumes > 0 => {
                "DATA LOST OR DAMAGED: some bytes may be in no sound copy; `bixi damage` lists what needs them"
                    .to_owned()
            }
            _ if counting && self.disks.iter().any(|disk| disk.starting) => {
                format!("{NOT_CHECKED}: disks are still starting; `bixi disk list` shows them")
            }
            _ if counting => format!("{NOT_CHECKED}: the disks and chunks are being counted; ask again in a moment"),
            (_, _, _, 1..) => {
                format!("degraded: {degraded} of {sum} chunks lack redundancy; `bixi plan` shows the repairs")
            }
            _ if answering < voters => {
                let left = self.meta.survives_losses;
                format!("degraded: {answering} of {voters} replicas of the metadata answer, {left} more can be lost")
            }
            _ if self.available_bytes == 0 || self.meta.full => {
                let has_dead = self.space.as_ref().is_some_and(|space| space.reclaimable_bytes > 0);
                let first_step = if has_dead { "run `bixi reclaim`, " } else { "" };
                format!("FULL: writes are refused; {first_step}delete something, or add a disk (`bixi disk add`)")
            }
            (_, 0, ..) => "empty: no chunk is written yet (small objects are stored in the metadata)".to_owned(),
            _ if survives_losses == Some(0) => {
                let step = match self.redundancy == "copies:1" {
                    true => "add disks for redundancy",
                    false => "see `bixi plan` and `bixi volume list`",
                };
                format!("whole, but losing one disk loses data: some of it has only one copy; {step}")
            }
            _ if self.survives.as_ref().is_some_and(|survives| survives.disks == 0) => {
                "whole, but losing one disk loses data: directories of one file system are one disk".to_owned()
            }
            _ if self.survives.as_ref().is_some_and(|survives| survives.nodes == 0) => {
                format!("whole: all {sum} chunks have their full redundancy, but losing one machine loses data")
            }
            _ if co_located > 0 => {
                format!("safe, but {co_located} of {sum} chunks have co-located shards for lack of healthy disks")
            }
            _ => format!("safe: all {sum} chunks have their full redundancy"),
        }
    }
}

/// The feature levels of the cluster and of the program.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FeatureLevels {
    /// The cluster's level.
    pub level: u64,
    /// The highest level that this program supports.
    pub known: u64,
}

/// The Raft group of the metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetadataStatus {
    /// Name of the leader.
    pub leader: String,
    /// Raft term.
    pub term: u64,
    /// Index of the last applied log entry.
    pub applied: u64,
    /// Voting replicas.
    pub voters: u64,
    /// Voters that the leader heard from recently, itself included.
    pub answering: u64,
    /// Further replicas that can fail without loss of the majority.
    pub survives_losses: u64,
    /// The leader's disk is nearly full: only commands that free space are accepted.
    pub full: bool,
    /// Its backups. Older servers omit them.
    pub backups: Option<Vec<MetadataBackup>>,
    /// Rises with each recovery of the metadata.
    pub incarnation: u64,
    /// How often it was recovered.
    pub recoveries: u64,
    /// After a recovery that is not finished: for how much longer no shard is deleted.
    pub keeps_shards_seconds: Option<u64>,
}

/// Chunks by health.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChunkCounts {
    /// With full redundancy.
    pub healthy: u64,
    /// Complete, but with shards that share a failure domain.
    #[serde(rename = "crowded")]
    pub co_located: u64,
    /// Readable, but missing shards.
    pub degraded: u64,
    /// Unreadable, because too few of their disks work.
    pub lost: u64,
    /// On disks that work, but with damaged bytes that no other shard may have. Their other bytes can be read.
    pub damaged: u64,
    /// Not chunks, but the volumes with blocks that a lost record may have changed.
    pub doubtful_volumes: u64,
    /// Of unknown health, because it is not known yet whether their disks work.
    pub unknown: u64,
    /// Further shards that every chunk can lose; null without chunks. A disk may hold several, see `survives`.
    pub survives_losses: Option<u64>,
    /// Age of the totals. In a large cluster they come from a scan in the background.
    pub age_seconds: u64,
    /// Not all is checked yet, after a change of the leader or of a disk. There may be more damage than is shown.
    pub counting: bool,
}

/// A check for silent damage that is repeated for ever.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeriodicCheck {
    /// Its name, as in the list of tasks.
    pub name: String,
    /// For a check that each disk has: the disk whose check has ended longest ago.
    pub disk: Option<u64>,
    /// How often it should end.
    pub period_seconds: u64,
    /// How long ago it last ran to its end; null if it has not yet.
    pub ended_seconds_ago: Option<u64>,
    /// It has stopped getting further.
    pub overdue: bool,
}

/// Outstanding repairs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RepairProgress {
    /// Damaged or missing shards that are not replaced yet.
    pub bad_shards: u64,
    /// Chunks that can be repaired.
    pub chunks_left: u64,
    /// Bytes that their repair writes.
    pub bytes_left: u64,
    /// Speed over the last minute.
    pub bytes_per_second: u64,
    /// Time left at that speed, if known.
    pub eta_seconds: Option<u64>,
}

/// How fast a lost disk would be rebuilt.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RebuildRate {
    /// Bytes of new shards a second, in the whole cluster.
    pub bytes_per_second: u64,
    /// The last rebuild had this rate. Otherwise it follows from the disks' measured speed and the repair share.
    pub of_last_rebuild: bool,
}

/// Outstanding drains.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrainProgress {
    /// Disks marked as draining.
    pub disks: u64,
    /// Shards still on them.
    pub shards_left: u64,
    /// Bytes of those shards.
    pub bytes_left: u64,
    /// Speed over the last minute.
    pub bytes_per_second: u64,
    /// Time left at that speed, if known.
    pub eta_seconds: Option<u64>,
}

/// How many simultaneous failures leave everything readable.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FaultTolerance {
    /// Disk failures; directories on one file system are one disk.
    pub disks: u64,
    /// Node failures.
    pub nodes: u64,
}

/// The number of file systems and nodes in use.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailureDomains {
    /// File systems for chunks.
    pub disks: u64,
    /// Nodes for chunks.
    pub nodes: u64,
    /// File systems with metadata replicas.
    pub metadata_disks: u64,
    /// Nodes with metadata replicas.
    pub metadata_nodes: u64,
}
