//! The metadata's voters, backups and recovery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

/// Sets how many replicas of the metadata there are to be.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetVoters {
    /// The number of voting replicas, 3 or 5. Null selects five in a cluster of seven or more nodes, and three
    /// otherwise.
    pub voters: Option<u32>,
}

/// The setting now in force.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VotersSetting {
    /// The configured number of voting replicas; null if it follows from the number of nodes.
    pub voters: Option<u32>,
}

/// Requests what a host needs to keep a backup of the metadata.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssueBackupCredentials {
    /// The host's name.
    pub host: String,
}

/// Makes the cluster stop waiting for a backup that has ended.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetBackup {
    /// Its id.
    pub backup: String,
}

/// A backup of the metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetadataBackup {
    /// 16 hex digits.
    pub id: String,
    /// Its host and directory.
    pub place: String,
    /// It has its first snapshot.
    pub complete: bool,
    /// How long ago the backup was last fully up to date.
    pub behind_seconds: u64,
    /// Whether the deletion of shards waits for this backup. If it does not, a recovery from this backup may lose old
    /// data too.
    pub waited_for: bool,
}

request_without_body! {
    /// Accepts the last recovery of the metadata. The deletion of shards resumes, and the replicas from before the
    /// recovery are deleted.
    FinishRecovery
}

/// The result of finishing a recovery.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FinishedRecovery {
    /// False if there was none to finish.
    pub finished: bool,
}
