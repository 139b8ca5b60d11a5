//! What Bixi adds to the nodes of a restic repository. Later releases must read all of it.

use prost::Message;
use prost::bytes::Bytes;

use crate::bucket::SettingEntry;
use crate::rows::Versioning;
use crate::site::content::{Description, OpenKmsKey};
use crate::site::rows::Moment;
use crate::volume::VolumeKey;

/// What a dataset has beside its rows and bytes. It lies in the node of its kind, in the root of a backup.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Manifest {
    /// The feature level of the cluster that made the backup. A cluster at a lower level would drop fields of the rows
    /// when restoring them.
    #[prost(uint64, tag = "1")]
    pub feature_level: u64,
    #[prost(message, required, tag = "2")]
    pub description: Description,
    /// When the backup's snapshot was taken. Ages and object locks in the rows are relative to this reading of the
    /// cluster clock.
    #[prost(message, required, tag = "3")]
    pub taken: Moment,
    #[prost(message, repeated, tag = "4")]
    pub settings: Vec<SettingEntry>,
    #[prost(enumeration = "Versioning", tag = "5")]
    pub versioning: i32,
    /// See [`crate::rows::BucketRow::epoch`].
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    #[prost(message, repeated, tag = "7")]
    pub kms_keys: Vec<OpenKmsKey>,
    #[prost(message, optional, tag = "8")]
    pub volume_key: Option<VolumeKey>,
    /// The objects and files that are left out, because their bytes could not be read.
    #[prost(message, repeated, tag = "9")]
    pub left_out: Vec<LeftOut>,
}

/// The field `bixi` of a node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeRows {
    /// Of an object: its version. Of a file: its inode, dentry, extended attributes and parts.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<ArchivedRow>,
    /// Of a file with holes: where it has data.
    #[prost(message, repeated, tag = "2")]
    pub data: Vec<ByteRange>,
}

/// A row by its key in `tree::keys`, without its tick.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ArchivedRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ByteRange {
    #[prost(uint64, tag = "1")]
    pub start: u64,
    #[prost(uint64, tag = "2")]
    pub end: u64,
}

/// An object or a file that a backup lacks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeftOut {
    /// Its key or name, for people.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The row of an object, by which the next backup tries it again.
    #[prost(message, optional, tag = "2")]
    pub row: Option<ArchivedRow>,
}
