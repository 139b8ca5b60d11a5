//! Commands that give a stored object another key or more bytes. Both exist since feature level 34.
//!
//! The gateway decides rights and conditions on the object that it has read. Apply refuses the command if that object has changed.

use prost::Message;
use prost::bytes::Bytes;

use crate::level;
use crate::meta::{Conditions, NewBody};
use crate::rows::{ObjectRow, Pair, RenameToken};
use crate::version::VersionRef;

/// An object in a flat bucket takes appends until it has this many blobs, which is S3's limit of parts.
pub const BLOBS_MAX: usize = 10_000;
/// The user metadata in which rclone keeps the MD5 of an object whose ETag is none. It goes when the bytes change, or rclone would call
/// the object corrupted.
pub const MD5_OF_RCLONE: &str = "md5chksum";

/// The current object of a key, as the sender has read it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SeenObject {
    #[prost(message, required, tag = "1")]
    pub version: VersionRef,
    /// A file has no blob that identifies its bytes, and a mount can set its time back.
    #[prost(string, tag = "2")]
    pub etag: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub encryption: Bytes,
    #[prost(string, tag = "4")]
    pub storage_class: String,
    /// Since feature level 39.
    #[prost(message, optional, boxed, tag = "5")]
    pub access: Option<Box<SeenAccess>>,
}

/// The tags and grants of an object, on which the sender's right to change its bytes or its key was judged.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SeenAccess {
    #[prost(message, repeated, tag = "1")]
    pub tags: Vec<Pair>,
    #[prost(bytes = "bytes", tag = "2")]
    pub acl: Bytes,
}

/// Gives an object another key in its bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenameObject {
    #[prost(message, required, tag = "1")]
    pub source: SeenObject,
    #[prost(string, tag = "2")]
    pub key: String,
    /// The conditions on the new key.
    #[prost(message, required, tag = "3")]
    pub conditions: Conditions,
    /// The object's data key, wrapped for the new key; empty if it is not encrypted.
    #[prost(bytes = "bytes", tag = "4")]
    pub encryption: Bytes,
    #[prost(message, optional, boxed, tag = "5")]
    pub token: Option<Box<RenameToken>>,
}

/// Adds bytes at the end of an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AppendObject {
    #[prost(message, required, tag = "1")]
    pub target: SeenObject,
    #[prost(message, required, tag = "2")]
    pub body: NewBody,
    /// The ETag and the checksums of the longer object. A file gets neither, as after a write through a mount.
    #[prost(string, tag = "3")]
    pub etag: String,
    #[prost(message, repeated, tag = "4")]
    pub checksums: Vec<Pair>,
}

impl SeenObject {
    pub fn matches(&self, row: &ObjectRow) -> bool {
        self.version.matches(row)
            && self.version.version == row.id()
            && self.etag == row.meta.etag
            && self.encryption == row.meta.encryption
            && self.storage_class == row.meta.storage_class
            && self.access.as_ref().is_none_or(|access| access.matches(row))
    }

    pub(crate) fn level(&self) -> u64 {
        if self.access.is_some() { level::JUDGED_EDITS } else { level::OBJECT_EDITS }
    }
}

impl SeenAccess {
    pub fn matches(&self, row: &ObjectRow) -> bool {
        let tags = &row.meta.tags;
        self.acl == row.meta.acl && self.tags.len() == tags.len() && self.tags.iter().all(|tag| tags.contains(tag))
    }
}
