//! Versions of objects: commands that name one.
//!
//! A `version` field is absent for the latest version, [`NULL`] for the null version, and otherwise a version's number.

use prost::Message;
use prost::bytes::Bytes;
use types::ids::BucketId;

use crate::level;
use crate::lock::Retention;
use crate::meta::{Conditions, NewBody};
use crate::rows::{BodyRow, MetaRow, ObjectRow, Pair};

/// Names the null version, whatever its number is.
pub const NULL: u64 = 0;
/// The most blobs of an object that is copied by reference.
pub const SHARED_BLOBS_MAX: usize = 1024;

/// Identifies an object version as the sender read it. The command is refused if the version has other content by now.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VersionRef {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// 0 for an empty object.
    #[prost(uint64, tag = "4")]
    pub first_blob: u64,
    #[prost(uint64, tag = "5")]
    pub modified_ms: u64,
}

/// Makes an object that shares the blobs of another one in the same partition, or a file that shares those of another in its tree.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CopyObject {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(message, required, tag = "3")]
    pub meta: MetaRow,
    #[prost(message, required, tag = "4")]
    pub source: VersionRef,
    #[prost(message, required, tag = "5")]
    pub conditions: Conditions,
    /// The source's ETag if that is a file, which can change without its time. Since feature level 41.
    #[prost(string, tag = "6")]
    pub file_etag: String,
}

impl CopyObject {
    pub(crate) fn level(&self) -> u64 {
        if self.file_etag.is_empty() { crate::level::S3_SETTINGS } else { crate::level::SHARED_COLD_BYTES }
    }
}

/// Tags, by name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TagSet {
    #[prost(message, repeated, tag = "1")]
    pub tags: Vec<Pair>,
}

/// What can change in a version; absent fields stay.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectUpdate {
    #[prost(message, optional, tag = "1")]
    pub tags: Option<TagSet>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub acl: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub encryption: Option<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub retention: Option<Retention>,
    #[prost(bool, optional, tag = "5")]
    pub legal_hold: Option<bool>,
    /// Bypasses governance retention. The gateway has checked that the caller is allowed to.
    #[prost(bool, tag = "6")]
    pub bypass_governance: bool,
}

/// Changes a version without making a new one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UpdateObject {
    #[prost(message, required, tag = "1")]
    pub target: VersionRef,
    #[prost(message, required, tag = "2")]
    pub update: ObjectUpdate,
}

/// Moves a version to another class, if that is still due.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Transition {
    #[prost(message, required, tag = "1")]
    pub target: VersionRef,
    #[prost(uint32, tag = "2")]
    pub class: u32,
    #[prost(uint64, tag = "3")]
    pub day_ms: u64,
    /// A copy of each of its blobs; an empty one for a blob that is inline.
    #[prost(message, repeated, tag = "4")]
    pub bodies: Vec<NewBody>,
}

impl ObjectRow {
    /// Whether no newer version or delete marker has replaced it.
    pub fn is_latest(&self) -> bool {
        self.replaced_clock_ms == 0
    }

    /// What names this version in commands and queries.
    pub fn id(&self) -> u64 {
        if self.is_suspended { NULL } else { self.version }
    }
}

impl BodyRow {
    /// Identifies the bytes up to the first append, since blob numbers are never reused; 0 if there are none.
    pub fn first_blob(&self) -> u64 {
        self.blobs.first().map_or(0, |part| part.blob)
    }
}

impl VersionRef {
    pub fn of(bucket: BucketId, key: &str, row: &ObjectRow) -> VersionRef {
        VersionRef {
            bucket: bucket.0,
            key: key.to_owned(),
            version: row.id(),
            first_blob: row.body.first_blob(),
            modified_ms: row.modified_ms,
        }
    }

    /// Whether this is the row that was seen.
    pub fn matches(&self, row: &ObjectRow) -> bool {
        !row.delete_marker && row.body.first_blob() == self.first_blob && row.modified_ms == self.modified_ms
    }
}

impl MetaRow {
    /// The feature level that knows all of its fields that are set.
    pub fn level(&self) -> u64 {
        let is_plain = self.tags.is_empty() && self.acl.is_empty() && self.encryption.is_empty() && self.lock.is_none();
        if is_plain { level::FIRST } else { level::S3_SETTINGS }
    }
}

impl Conditions {
    /// See [`MetaRow::level`].
    pub fn level(&self) -> u64 {
        if self.size.is_some() || self.modified_s.is_some() || self.imported.is_some() {
            level::S3_SETTINGS
        } else if self.not_etag.is_empty() {
            level::FIRST
        } else {
            level::OTHER_ETAG
        }
    }
}
