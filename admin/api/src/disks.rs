//! Disks: their state, adding, draining and removing them, and checking them against the metadata.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::display_as_serialized;
use crate::outcome::Disposition;

/// A disk of the pool.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Disk {
    /// Its number.
    pub disk: u64,
    /// The node that serves it.
    pub node: String,
    /// Its directory on that node.
    pub path: String,
    /// Its failure domain.
    pub domain: String,
    /// Its condition.
    pub state: DiskCondition,
    /// It is marked as draining, whatever its condition.
    pub draining: bool,
    /// It is silent because its store is still being opened.
    pub starting: bool,
    /// It is silent because it has had no time yet to report to the metadata's leader.
    pub awaited: bool,
    /// `ssd` or `hdd`; absent if it was neither detected nor set.
    pub device_class: Option<String>,
    /// It is kept for a replica of the metadata, and takes no shards.
    pub metadata_only: bool,
    /// It or its machine is much slower than the others, so clients avoid it.
    pub slow: bool,
    /// An operator has accepted that it is slower than the others.
    pub slow_by_design: bool,
    /// Shards placed on it.
    pub shards: u64,
    /// Bytes of those shards.
    pub shard_bytes: u64,
    /// Capacity.
    pub total_bytes: u64,
    /// Free capacity.
    pub available_bytes: u64,
    /// Shards on it that no chunk references.
    pub unknown_shards: u64,
    /// Its scrub, as last reported.
    pub scrub: ScrubProgress,
    /// The end of the disk's maintenance in Unix milliseconds. Until then its data is not rebuilt even if it does not
    /// respond.
    pub maintenance_until_ms: Option<u64>,
}

impl Disk {
    /// Whether it is in use, and it is not known yet whether it works.
    pub fn is_pending(&self) -> bool {
        (self.starting || self.awaited) && self.state == DiskCondition::Silent
    }

    /// Its condition in one word, for people.
    pub fn condition(&self) -> String {
        match self {
            Disk { starting: true, .. } => "starting".to_owned(),
            Disk { awaited: true, .. } => "awaited".to_owned(),
            _ => self.state.to_string(),
        }
    }
}

/// The condition of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DiskCondition {
    /// In use.
    In,
    /// Its shards are being moved away.
    Draining,
    /// Empty and ready for removal.
    Drained,
    /// No recent heartbeat.
    Silent,
    /// Its store reports a failure.
    Failed,
    /// It was given up, and its data is rebuilt elsewhere. It is taken back if it works again.
    Lost,
    /// A value that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(DiskCondition);

impl DiskCondition {
    /// Whether the disk responds to requests.
    pub fn is_served(self) -> bool {
        matches!(self, Self::In | Self::Draining | Self::Drained)
    }
}

/// Progress of a disk's scrub.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScrubProgress {
    /// Planned duration of one round.
    pub cycle_seconds: u64,
    /// Completed rounds.
    pub rounds: u64,
    /// Bytes read in this round.
    pub done_bytes: u64,
    /// Bytes to read in this round.
    pub total_bytes: u64,
    /// Target speed.
    pub bytes_per_second: u64,
}

/// Adds a directory to the pool.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddDisk {
    /// Absolute path on the node.
    pub path: String,
    /// The node; may be empty if there is only one.
    #[serde(default)]
    pub node: String,
}

/// A new disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AddedDisk {
    /// Its number.
    pub disk: u64,
    /// The node that serves it.
    pub node: String,
    /// Its directory.
    pub path: String,
}

/// Starts or cancels a drain. Needs `disks`, `node` or both.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainDisks {
    /// Disk numbers.
    #[serde(default)]
    pub disks: Vec<u64>,
    /// Also every disk in use on this node.
    #[serde(default)]
    pub node: String,
    /// False returns the disks to service.
    pub draining: bool,
}

/// The disks whose drain was started or cancelled.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrainedDisks {
    /// Disk numbers.
    pub disks: Vec<u64>,
    /// Whether they are draining now.
    pub draining: bool,
}

/// Removes a disk from the pool permanently.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveDisk {
    /// Its number.
    pub disk: u64,
    /// Remove it although it is not drained.
    #[serde(default)]
    pub lost: bool,
}

/// A removed disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemovedDisk {
    /// Its number.
    pub disk: u64,
    /// `removed`.
    pub state: Disposition,
}

/// Compares one page of a disk's shards with the metadata.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckDisk {
    /// Its number.
    pub disk: u64,
    /// 0 for the first page, then `upto` of the previous one.
    pub after: u64,
}

/// One page of the comparison.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DiskCheckPage {
    /// Shards that the metadata expects in this page.
    pub expected: u64,
    /// The last chunk covered; 2^64 - 1 on the last page.
    pub upto: u64,
    /// Shards that differ.
    pub differences: Vec<ShardDifference>,
}

/// A shard on which disk and metadata disagree.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShardDifference {
    /// How they disagree.
    pub kind: DifferenceKind,
    /// The chunk's id.
    pub chunk: String,
    /// The shard's placement number.
    pub placement: String,
    /// The shard's index in its chunk.
    pub index: u32,
    /// Actual length of a short shard, in bytes.
    pub have: u64,
    /// Its expected length.
    pub want: u64,
}

/// How disk and metadata disagree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DifferenceKind {
    /// The disk lacks the shard.
    Missing,
    /// The shard is too short.
    Short,
    /// No chunk references the shard.
    Unknown,
    /// The metadata never issued the shard's numbers.
    #[serde(rename = "alien")]
    Foreign,
    /// The shard is corrupt.
    Damaged,
    /// A value that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(DifferenceKind);

/// Sets what cannot be detected about disks. An absent field stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigureDisks {
    /// Disk numbers.
    pub disks: Vec<u64>,
    /// `ssd`, `hdd`, or `auto` for what is detected.
    pub device_class: Option<String>,
    /// Keep them for the metadata alone; their shards move to other disks.
    pub metadata_only: Option<bool>,
    /// They are slower than the others by design, and are neither reported nor avoided for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_by_design: Option<bool>,
    /// Change nothing.
    pub dry_run: bool,
}

/// Disks that were configured.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfiguredDisks {
    /// Their numbers.
    pub disks: Vec<u64>,
}
