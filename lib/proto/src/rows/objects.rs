//! Rows of objects and uploads, and of the blobs that hold their bytes.

use prost::Message;
use prost::bytes::Bytes;

use super::ExtentRow;
use crate::blob_name::BlobRange;
use crate::encryption::BlobEncryption;
use crate::lock::LockRow;
use crate::remote_place::{RemotePlace, RestoredUntil};

/// A blob that is queued for release: rows that named it have been deleted, but its reference count still includes
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct QueuedBlobRow {
    /// How many such rows.
    #[prost(uint64, tag = "1")]
    pub references: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pair {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// What a client may say about an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MetaRow {
    /// Without quotes.
    #[prost(string, tag = "1")]
    pub etag: String,
    /// Standard headers.
    #[prost(message, repeated, tag = "2")]
    pub content: Vec<Pair>,
    #[prost(message, repeated, tag = "3")]
    pub user: Vec<Pair>,
    /// Checksum kind and base64 value.
    #[prost(message, repeated, tag = "4")]
    pub checksums: Vec<Pair>,
    /// FULL_OBJECT or COMPOSITE.
    #[prost(string, tag = "5")]
    pub checksum_type: String,
    /// Empty = STANDARD.
    #[prost(string, tag = "6")]
    pub storage_class: String,
    #[prost(string, tag = "7")]
    pub owner: String,
    /// An encoded ObjectEncryption; empty if the bytes are not encrypted.
    #[prost(bytes = "bytes", tag = "8")]
    pub encryption: Bytes,
    /// Reserved: compression kind.
    #[prost(uint32, tag = "9")]
    pub compression: u32,
    /// By name.
    #[prost(message, repeated, tag = "10")]
    pub tags: Vec<Pair>,
    /// Its access control list, encoded by the gateway; empty = private.
    #[prost(bytes = "bytes", tag = "11")]
    pub acl: Bytes,
    /// Retention and holds.
    #[prost(message, optional, tag = "12")]
    pub lock: Option<LockRow>,
    /// The bucket is a copy, and its source had deleted or changed this object when the copy was made. Since feature level 24.
    #[prost(bool, tag = "13")]
    pub is_withheld: bool,
    /// The multipart upload that made the object; 0 = none. Since feature level 27.
    #[prost(uint64, tag = "14")]
    pub upload: u64,
    /// The rename that gave the object its key, if its client sent a token. Since feature level 34.
    #[prost(message, optional, boxed, tag = "15")]
    pub rename: Option<Box<RenameToken>>,
}

/// Two digests, by which a rename that is sent again is recognised.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenameToken {
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
    /// Of the source and the conditions.
    #[prost(bytes = "bytes", tag = "2")]
    pub parameters: Bytes,
}

/// Where an object's or part's bytes are: blobs one behind another.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BodyRow {
    /// Empty for no bytes.
    #[prost(message, repeated, tag = "2")]
    pub blobs: Vec<BlobRef>,
}

/// A blob as part of a body.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BlobRef {
    #[prost(uint64, tag = "1")]
    pub blob: u64,
    #[prost(uint64, tag = "2")]
    pub len: u64,
    /// Set if the bytes are encrypted; `len` then includes their tags.
    #[prost(message, optional, tag = "3")]
    pub encryption: Option<BlobEncryption>,
}

/// A blob: immutable list of extents, or tiny bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BlobRow {
    /// In logical order, without gaps. In a tree they need not begin at 0: blobs are split there.
    #[prost(message, repeated, tag = "1")]
    pub extents: Vec<ExtentRow>,
    /// The bytes themselves, when tiny; then there are no extents.
    #[prost(bytes = "bytes", tag = "2")]
    pub inline: Bytes,
    /// How many rows name it besides the first: copies of an object.
    #[prost(uint64, tag = "3")]
    pub shares: u64,
    /// Present if the blob came from another site: the range of that site's blob which this one holds from logical
    /// offset 0 on. Since feature level 21.
    #[prost(message, optional, tag = "4")]
    pub origin: Option<BlobRange>,
    /// Present if the blob's bytes lie in a remote. The blob then has extents only while it is restored or being
    /// fetched back. This field and the next exist since feature level 23.
    #[prost(message, optional, tag = "5")]
    pub remote: Option<RemotePlace>,
    #[prost(message, optional, tag = "6")]
    pub restored: Option<RestoredUntil>,
    /// If the blob came from another site: the account whose [`crate::site::rows::ReceivedBytesRow`] counts it, as
    /// `keys::account_hash`. Otherwise 0. Since feature level 26.
    #[prost(fixed64, tag = "7")]
    pub received_for: u64,
}

impl BlobRow {
    /// The blob's place, if its bytes lie only in a remote.
    pub fn cold_place(&self) -> Option<RemotePlace> {
        self.remote.filter(|_| self.extents.is_empty())
    }

    /// The logical offsets that its extents cover, if it has any.
    pub fn local_range(&self) -> Option<std::ops::Range<u64>> {
        let last = self.extents.last()?;
        Some(self.extents.first()?.logical..last.logical + last.len)
    }
}

/// A part that an object was completed from.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartBound {
    /// 1..=10000.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// Its checksum of the object's kind, in base64; empty = none.
    #[prost(string, tag = "3")]
    pub checksum: String,
}

/// A version of an object. Here and in the rows of uploads and parts, field 15 is taken: see `tree::s3_rows`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectRow {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    /// Orders the versions of a key; 0 = written before the bucket had versions.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Headers and checksums.
    #[prost(message, required, tag = "4")]
    pub meta: MetaRow,
    /// Where the bytes are.
    #[prost(message, required, tag = "5")]
    pub body: BodyRow,
    #[prost(message, repeated, tag = "6")]
    pub parts: Vec<PartBound>,
    #[prost(bool, tag = "7")]
    pub delete_marker: bool,
    /// It was written while versioning was suspended, so it is a null version despite its number.
    #[prost(bool, tag = "8")]
    pub is_suspended: bool,
    /// The cluster clock when it was written; 0 = before there was one.
    #[prost(uint64, tag = "9")]
    pub clock_ms: u64,
    /// The cluster clock when a newer version came; 0 = it is the latest.
    #[prost(uint64, tag = "10")]
    pub replaced_clock_ms: u64,
    /// A delete marker that is not replicated: a lifecycle rule has made it, or it is a replica. Since feature level 22.
    #[prost(bool, tag = "11")]
    pub stays_local: bool,
}

/// An unfinished multipart upload.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UploadRow {
    #[prost(string, tag = "1")]
    pub key: String,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    /// What the object will carry.
    #[prost(message, required, tag = "3")]
    pub meta: MetaRow,
    /// Announced checksum kind.
    #[prost(string, tag = "4")]
    pub checksum_kind: String,
    /// The cluster clock when it was created; 0 = before there was one.
    #[prost(uint64, tag = "5")]
    pub clock_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartRow {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// MD5 hex.
    #[prost(string, tag = "2")]
    pub etag: String,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub modified_ms: u64,
    /// Kind and base64 value.
    #[prost(message, repeated, tag = "4")]
    pub checksums: Vec<Pair>,
    /// Where the bytes are.
    #[prost(message, required, tag = "5")]
    pub body: BodyRow,
}
