//! Files and directories of tree buckets. A path is relative to the bucket's root, and follows no symbolic link.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trees::TreeTotals;

/// Requests the usage and the limits of a directory.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetDirectory {
    /// The bucket.
    pub bucket: String,
    /// The directory; by default the root.
    #[serde(default)]
    pub path: String,
}

/// What lies below a directory, and its limits.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DirectoryUsage {
    /// The sum of its files' sizes.
    pub bytes: u64,
    /// Inodes other than directories.
    pub files: u64,
    /// Directories.
    pub directories: u64,
    /// The limit of `bytes`; 0 = none.
    pub quota_bytes: u64,
    /// The limit of files and directories together; 0 = none.
    pub quota_inodes: u64,
}

/// Sets the limits of a directory. A limit that is not given stays; 0 removes it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetDirectoryQuota {
    /// The bucket.
    pub bucket: String,
    /// The directory; by default the root.
    #[serde(default)]
    pub path: String,
    /// The most bytes.
    pub bytes: Option<u64>,
    /// The most files and directories.
    pub inodes: Option<u64>,
}

/// Removes a file, or a directory with everything in it, in one step.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveTreePath {
    /// The bucket.
    pub bucket: String,
    /// A path inside the bucket, without `.`, `..` or `.snap`.
    pub path: String,
    /// Only count the files.
    #[serde(default)]
    pub dry_run: bool,
}

/// What was removed, or would be.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemovedTreePath {
    /// Inodes other than directories.
    pub files: u64,
}

/// Replaces a file or directory by its version in a snapshot.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreTreePath {
    /// The bucket.
    pub bucket: String,
    /// The snapshot's name.
    pub snapshot: String,
    /// A path inside the bucket, without `.`, `..` or `.snap`.
    pub path: String,
    /// A random number that names this restore. With it the response comes within seconds; send it to the same server again,
    /// with `resume`, until `done` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Only ask about the restore with this `id`, and start none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resume: bool,
    /// Only check that the snapshot has the path.
    #[serde(default)]
    pub dry_run: bool,
}

/// A tree bucket during or after a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoredTreePath {
    /// Its totals.
    #[serde(flatten)]
    pub tree: TreeTotals,
    /// The restore has ended.
    pub done: bool,
}

/// Whether a path names something inside a bucket that can be removed or restored.
pub fn is_inside(path: &str) -> bool {
    path.trim_matches('/').split('/').all(|name| !matches!(name, "" | "." | ".." | ".snap"))
}
