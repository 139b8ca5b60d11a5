//! Snapshots, diffs and clones of buckets, flat ones and trees alike.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::outcome::RenamedPolicies;

/// Requests the snapshots of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListBucketSnapshots {
    /// The bucket.
    pub bucket: String,
}

/// Takes a snapshot of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeBucketSnapshot {
    /// The bucket.
    pub bucket: String,
    /// The snapshot's name.
    pub name: String,
}

/// Deletes a snapshot of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteBucketSnapshot {
    /// The bucket.
    pub bucket: String,
    /// The snapshot's name.
    pub name: String,
}

/// Sets the automatic snapshots of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleBucketSnapshots {
    /// The bucket.
    pub bucket: String,
    /// The period, at least 1000; 0 = none are taken.
    pub every_ms: u64,
    /// How many stay, 1 to 1023.
    pub keep: u32,
}

/// The snapshots of a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketSnapshots {
    /// Version of this document: 1.
    pub schema: u32,
    /// The bucket.
    pub bucket: String,
    /// Oldest first.
    pub snapshots: Vec<BucketSnapshot>,
    /// The period of automatic snapshots; 0 = none.
    pub every_ms: u64,
    /// How many automatic snapshots stay; 0 if that was never set.
    pub keep: u32,
    /// Bytes that the bucket itself no longer has, and that its snapshots keep.
    pub held_bytes: u64,
    /// The space of deleted snapshots is still being freed.
    pub freeing: bool,
    /// The clones that are being filled from the bucket.
    pub clones: Vec<BucketClone>,
}

/// A snapshot of a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketSnapshot {
    /// Its name.
    pub name: String,
    /// Creation time, Unix milliseconds.
    pub created_ms: u64,
    /// Whether the snapshot was taken automatically by the schedule.
    pub automatic: bool,
    /// The first few mounts that did not answer when it was taken. It may lack their last changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missed_mounts: Vec<String>,
    /// The bucket's size then.
    pub bytes: u64,
    /// The number of object versions (current and old) in the snapshot, or for a tree bucket the number of files and
    /// directories.
    pub objects: u64,
}

/// Requests a page of what differs between two states of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiffBucket {
    /// The bucket.
    pub bucket: String,
    /// The older snapshot.
    pub from: String,
    /// The newer snapshot. Without it, the bucket as it is now.
    pub to: Option<String>,
    /// Compare all versions, not only the current objects.
    #[serde(default)]
    pub versions: bool,
    /// `next` of the page before.
    pub cursor: Option<String>,
}

/// A page of a diff.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketDiff {
    /// In no particular order. It can be empty although more follows.
    pub changes: Vec<BucketChange>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}

/// One line of a diff.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketChange {
    /// What has happened.
    pub change: ChangeKind,
    /// The kind of thing that has changed.
    pub kind: ChangedThing,
    /// The key, the path, or the setting. Bytes of a path that are not UTF-8 are written as `\xNN`.
    pub name: String,
    /// The path before a rename.
    pub old_name: Option<String>,
    /// Its bytes in the newer state, or before it was removed.
    pub size_bytes: u64,
    /// Only in a diff of versions.
    pub version_id: Option<String>,
}

/// What has happened to a key, a path or a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// It is new.
    Added,
    /// It is gone.
    Removed,
    /// It was written.
    Modified,
    /// Only its tags, permissions, lock, times or the like differ.
    Metadata,
    /// It has another path.
    Renamed,
    /// A kind of change that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

/// What a line of a diff is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangedThing {
    /// An object or a version.
    Object,
    /// A delete marker.
    DeleteMarker,
    /// Anything in a tree but a directory.
    File,
    /// A directory.
    Directory,
    /// A setting of the bucket.
    Setting,
    /// A user, policy or key, among the diverged writes of the dataset `accounts`.
    Account,
    /// A kind of thing that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

/// Begins a clone of a bucket. If the same clone is being filled already, it reports on that.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloneBucket {
    /// The source.
    pub bucket: String,
    /// The snapshot of the source to clone. If absent, the current state of the source is cloned.
    pub snapshot: Option<String>,
    /// The new bucket.
    pub name: String,
    /// Leave object lock, retention and legal holds out.
    #[serde(default)]
    pub without_locks: bool,
    /// Only check that the source and its snapshot exist, and that the name is free.
    #[serde(default)]
    pub dry_run: bool,
}

/// Asks how far a clone is.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetBucketClone {
    /// The source.
    pub bucket: String,
    /// The new bucket.
    pub name: String,
    /// The clone's `id`.
    pub id: String,
}

/// Gives up a clone that is still being filled.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelBucketClone {
    /// The source.
    pub bucket: String,
    /// The new bucket.
    pub name: String,
    /// Only check that there is such a clone.
    #[serde(default)]
    pub dry_run: bool,
}

/// A clone and its progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketClone {
    /// The new bucket.
    pub name: String,
    /// An id that distinguishes this clone from other clones with the same name. Empty in a dry run.
    pub id: String,
    /// The bucket is complete and can be used.
    pub done: bool,
    /// The size that it will have; 0 once it is done.
    pub bytes: u64,
    /// The part of its rows that is copied, from 0 to 1. It is an estimate.
    pub share: f64,
    /// The policies that contain the name of the source. Present only in the response to the request that begins the
    /// clone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<RenamedPolicies>,
}
