//! The mounts of a tree bucket, and what they hold. Bytes of a path that are not UTF-8 are replaced.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Requests the mounts of a tree bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListMounts {
    /// The bucket.
    pub bucket: String,
}

/// The mounts of a tree bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MountList {
    /// The mounts, with the NFS gateways that have the tree open.
    pub mounts: Vec<TreeMount>,
    /// The changes that mounts could not commit, and that no operator has acknowledged.
    pub saved_changes: Vec<SavedChanges>,
}

/// A mount of a tree bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TreeMount {
    /// The number of its session. A mount gets another one after it was cut off for 30 seconds.
    pub id: u64,
    /// Its machine, or the server that is the NFS gateway.
    pub host: String,
    /// Where it is mounted on that machine; empty if it has not said so.
    pub place: String,
    /// Whether it is a server, which cannot be evicted.
    pub gateway: bool,
    /// `live`; `silent` if it has write-back and its session has ended; or `evicted`.
    pub state: String,
    /// Whether it was mounted with `-o writeback`.
    pub writeback: bool,
    /// The directories in which it may have changes that are not committed.
    pub delegations: u64,
    /// The paths of the first ten of them.
    pub delegated_paths: Vec<String>,
}

/// Changes that a mount had confirmed to programs, and could not commit.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SavedChanges {
    /// The number by which they are acknowledged.
    pub id: u64,
    /// Names the mount.
    pub mount: String,
    /// When they were saved, Unix milliseconds.
    pub saved_ms: u64,
    /// How many there are.
    pub changes: u64,
    /// The directory that holds them; empty if they could be saved nowhere.
    pub path: String,
    /// Whether that directory is on the mount's machine, and not in the tree.
    pub local: bool,
}

/// Requests a page of the locks of a tree bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListLocks {
    /// The bucket.
    pub bucket: String,
    /// The `next_after` of the page before.
    #[serde(default)]
    pub after: u64,
}

/// A page of locks. The waiters for a file follow its holders, in their order.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LockList {
    /// The locks.
    pub locks: Vec<FileLock>,
    /// Present if more may follow.
    pub next_after: Option<u64>,
}

/// A lock that is held or waited for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileLock {
    /// One path of the file; empty if it has been removed.
    pub path: String,
    /// The file's inode number.
    pub inode: u64,
    /// The id of the mount.
    pub mount: u64,
    /// The mount's machine.
    pub host: String,
    /// The process on that machine; 0 if it is not known.
    pub pid: u32,
    /// `flock`, `fcntl`, or `reserved` for a mount with write-back that decides on all locks of the file.
    pub kind: String,
    /// Whether it excludes shared locks too.
    pub exclusive: bool,
    /// The first byte.
    pub first: u64,
    /// The last byte; absent if the lock reaches to the end of the file.
    pub last: Option<u64>,
    /// Whether the process waits for it.
    pub waiting: bool,
}

/// Evicts a mount.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EvictMount {
    /// The bucket.
    pub bucket: String,
    /// The id of the mount.
    pub mount: u64,
    /// Only checks the request.
    #[serde(default)]
    pub dry_run: bool,
}

/// Acknowledges saved changes. Their files stay.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeSavedChanges {
    /// The bucket.
    pub bucket: String,
    /// Their ids.
    pub ids: Vec<u64>,
}
