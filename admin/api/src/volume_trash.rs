//! Deleting volumes and snapshots, and the trash for volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::outcome::Disposition;
use crate::volumes::Volume;

/// Moves a detached volume to the trash, or deletes a snapshot permanently.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteVolume {
    /// A volume, or `VOLUME@SNAPSHOT`, by the volume's name or id. An id also finds a snapshot in the trash.
    pub name: String,
    /// Retention, up to 36525; 0 deletes permanently. By default the server's `--trash-days`.
    pub keep_days: Option<f64>,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
    /// Keep it in the trash beyond its retention, for as long as it has snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_for_snapshots: bool,
}

/// The volume or snapshot that would be deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeleteVolumePreview {
    /// Its name.
    pub name: String,
    /// The cluster's feature level has a trash for volumes. Absent for a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_trash: Option<bool>,
    /// Its retention. Absent for a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_seconds: Option<f64>,
}

request_without_body! {
    /// Requests the volumes in the trash.
    ListVolumeTrash
}

/// The volumes in the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeTrash {
    /// Version of this document: 1.
    pub schema: u32,
    /// The volumes.
    pub volumes: Vec<TrashedVolumeUsage>,
}

/// A volume in the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrashedVolume {
    /// `PARTITION:NUMBER`.
    pub id: String,
    /// The name it had.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// Allocated bytes.
    pub used: u64,
    /// Deletion time, Unix milliseconds.
    pub deleted_ms: u64,
    /// The time at which it is purged.
    pub kept_until_ms: u64,
    /// It is not purged while it has snapshots.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kept_for_snapshots: bool,
}

/// A volume in the trash, with its space usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrashedVolumeUsage {
    /// The volume.
    #[serde(flatten)]
    pub volume: TrashedVolume,
    /// `kept`.
    pub state: Disposition,
    /// Bytes on all disks.
    pub stored: u64,
    /// The number of its snapshots.
    pub snapshots: u64,
}

/// Restores a volume from the trash.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreVolume {
    /// The name it had, or its id.
    pub volume: String,
    /// Its new name; by default the old one.
    #[serde(default, rename = "as")]
    pub new_name: String,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// A restored volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoredVolume {
    /// The volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// The name it had.
    pub was: String,
}

/// Deletes a volume in the trash permanently.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeVolume {
    /// The name it had, or its id.
    pub volume: String,
    /// Only report what would be done.
    #[serde(default)]
    pub dry_run: bool,
}

/// A deleted volume or snapshot.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum DeletedVolume {
    /// It is in the trash.
    Kept(TrashedVolume),
    /// It is deleted permanently.
    Deleted {
        /// The name it had.
        name: String,
    },
}
