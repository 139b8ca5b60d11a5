//! Snapshots, diffs and clones of buckets of both kinds: commands, rows and answers. All of it needs feature level 20.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};

use crate::bucket::SettingEntry;
use crate::rows::BucketRow;
use crate::tree::errno::Errno;
use crate::tree::rows::{Schedule, SnapshotRow, Totals};

/// Fills the next page of a clone. The last page gives the clone its name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FillClone {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Begins a clone. It has the kind, the owner and the versioning of its source.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CloneBucket {
    #[prost(uint64, tag = "1")]
    pub source: u64,
    /// The generation of the source from which the sender has derived `settings`.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// Absent: the source as it is now.
    #[prost(string, optional, tag = "3")]
    pub snapshot: Option<String>,
    #[prost(string, tag = "4")]
    pub name: String,
    /// Versions keep their locks only if these enable object lock.
    #[prost(message, repeated, tag = "5")]
    pub settings: Vec<SettingEntry>,
}

/// Gives up a clone that is not complete.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CancelClone {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The clone's number.
    #[prost(uint64, tag = "2")]
    pub bucket: u64,
}

/// A clone that is being filled. It reserves its name, but no request finds it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CloneRow {
    #[prost(message, required, tag = "1")]
    pub bucket: BucketRow,
    #[prost(uint64, tag = "2")]
    pub source: u64,
    /// The snapshot that was asked for, if any. It may be deleted by now.
    #[prost(string, optional, tag = "3")]
    pub snapshot: Option<String>,
    /// The tick of the internal snapshot from which the clone is filled.
    #[prost(uint32, tag = "4")]
    pub tick: u32,
    /// The totals that the clone will have when it is complete.
    #[prost(message, required, tag = "5")]
    pub totals: Totals,
    #[prost(uint64, tag = "6")]
    pub copied_rows: u64,
    /// The source's key at which the next page begins.
    #[prost(bytes = "bytes", tag = "7")]
    pub next: Bytes,
    /// The clone is made from an earlier state of the source, and withholds the objects that the source has deleted or
    /// changed since. Since feature level 24.
    #[prost(bool, tag = "8")]
    pub withholds: bool,
}

/// Asks for a [`SnapshotList`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskBucketSnapshots {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotList {
    /// The users' snapshots, oldest first, each with its totals.
    #[prost(message, repeated, tag = "1")]
    pub snapshots: Vec<SnapshotRow>,
    #[prost(message, required, tag = "2")]
    pub schedule: Schedule,
    /// Bytes that the bucket itself no longer has, and that these snapshots keep.
    #[prost(uint64, tag = "3")]
    pub held_bytes: u64,
    /// The rows of a deleted snapshot are still being dropped.
    #[prost(bool, tag = "4")]
    pub is_freeing: bool,
}

/// Asks for a page of what differs between two states of a bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskDiff {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// The older snapshot.
    #[prost(string, tag = "2")]
    pub from: String,
    /// The newer one. Absent: the bucket as it is now.
    #[prost(string, optional, tag = "3")]
    pub to: Option<String>,
    /// Compare all versions of a flat bucket, not only the current objects.
    #[prost(bool, tag = "4")]
    pub by_version: bool,
    /// [`DiffPage::next`] of the page before; empty at first.
    #[prost(bytes = "bytes", tag = "5")]
    pub cursor: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiffPage {
    /// Why there is no answer.
    #[prost(enumeration = "Errno", optional, tag = "1")]
    pub errno: Option<i32>,
    /// This page's differences. The list can be empty even though more pages follow.
    #[prost(message, repeated, tag = "2")]
    pub differences: Vec<Difference>,
    /// Absent on the last page.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub next: Option<Bytes>,
}

/// One line of a diff.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Difference {
    #[prost(enumeration = "DifferenceKind", tag = "1")]
    pub kind: i32,
    #[prost(enumeration = "Subject", tag = "2")]
    pub subject: i32,
    /// A key or a path. A directory's ends with a slash.
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
    /// The path before a rename.
    #[prost(bytes = "bytes", tag = "4")]
    pub old_name: Bytes,
    /// In the newer state, unless it was removed.
    #[prost(uint64, tag = "5")]
    pub size: u64,
    /// In a diff by version: see [`crate::rows::ObjectRow::id`].
    #[prost(uint64, optional, tag = "6")]
    pub version: Option<u64>,
    /// Which setting; absent for the bucket's versioning.
    #[prost(enumeration = "crate::bucket::SettingKind", optional, tag = "7")]
    pub setting: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum DifferenceKind {
    Added = 0,
    Removed = 1,
    /// It was written.
    Modified = 2,
    /// Only its tags, permissions, lock, times or the like differ.
    Metadata = 3,
    Renamed = 4,
}

/// What a [`Difference`] is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum Subject {
    Object = 0,
    DeleteMarker = 1,
    /// Any inode but a directory.
    File = 2,
    Directory = 3,
    Setting = 4,
    /// A user, policy, key or quota. Occurs in the diff of account changes that have diverged between two sites.
    Account = 5,
}
