//! The state of S3 replication. Its rules are set through S3.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::{display_as_serialized, request_without_body};

request_without_body! {
    /// Requests how far each bucket is replicated.
    GetReplication
}

/// All buckets with replication rules.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicationList {
    /// Version of this document: 1.
    pub schema: u32,
    /// By remote and bucket.
    pub buckets: Vec<BucketReplication>,
}

/// The replication of one bucket to one remote.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketReplication {
    /// The source.
    pub bucket: String,
    /// The destination.
    pub remote: String,
    /// What it does.
    pub state: ReplicationState,
    /// The age of the changes that it is sending.
    pub lag_ms: u64,
    /// The bytes of the object versions that the replication has examined in its current round.
    pub done_bytes: u64,
    /// The bytes to examine in the current round; null unless the round scans the whole bucket.
    pub total_bytes: Option<u64>,
    /// Versions that were refused. They are tried again each hour.
    pub failed_count: u64,
    /// Why it stands still.
    pub problem: Option<String>,
}

/// What the replication of a bucket does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationState {
    /// It has dealt with all versions.
    Idle,
    /// There are changes.
    Sending,
    /// It waits until the bucket has left the trash.
    InTrash,
    /// It waits until this site is the primary.
    Standby,
    /// A state that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(ReplicationState);

/// Lists the versions of a bucket that a remote has not taken.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListFailedVersions {
    /// The destination.
    pub remote: String,
    /// The source.
    pub bucket: String,
    /// `next` of the page before.
    pub cursor: Option<String>,
}

/// A page of refused versions. It may be empty although another follows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailedVersions {
    /// By key.
    pub versions: Vec<FailedVersion>,
    /// Null on the last page.
    pub next: Option<String>,
}

/// A version whose replication status is `FAILED`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailedVersion {
    /// Its key.
    pub key: String,
    /// Its id in the source.
    pub version_id: String,
    /// Why the version was refused, in English.
    pub why: String,
}
