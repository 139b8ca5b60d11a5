//! The metadata's voters, backups and recovery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

/// Sets how many replicas of the metadata there are to be.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetVoters {
    /// 3 or 5. Null: five from seven nodes on, else three.
    pub voters: Option<u32>,
}

/// The setting now in force.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VotersSetting {
    /// As in the request.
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
    /// How long ago it last held everything.
    pub behind_seconds: u64,
    /// Deletions wait for it. If not, a recovery from it may lose old data too.
    pub waited_for: bool,
}

request_without_body! {
    /// Accepts the last recovery: shards are deleted again, and so are the old replicas.
    FinishRecovery
}

/// The result of finishing a recovery.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FinishedRecovery {
    /// False if there was none to finish.
    pub finished: bool,
}
