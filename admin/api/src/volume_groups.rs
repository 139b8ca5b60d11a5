//! Groups of volumes, whose snapshots are of one instant.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests the groups of volumes.
    ListVolumeGroups
}

/// The groups of volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeGroups {
    /// Version of this document: 1.
    pub schema: u32,
    /// By name.
    pub groups: Vec<VolumeGroup>,
}

/// A group of volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeGroup {
    /// Its name.
    pub name: String,
    /// Its members.
    pub volumes: Vec<String>,
}

/// Makes a group of volumes that are in no other.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateVolumeGroup {
    /// Its name.
    pub name: String,
    /// Its members.
    pub volumes: Vec<String>,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Ends a group. Its volumes and their snapshots stay.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteVolumeGroup {
    /// The group.
    pub name: String,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Gives each volume of a group a snapshot, all of one instant.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeGroupSnapshot {
    /// The group.
    pub name: String,
    /// The name of each snapshot.
    pub snapshot: String,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// In place of a group, whose name is then empty: any volumes of one account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}
