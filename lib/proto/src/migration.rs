//! Moving in from another S3 store.

use prost::Message;
use prost::bytes::Bytes;

/// Versions written here are numbered above this, imported ones below. So an import never hides a client's write.
/// An object that was written without versioning has the number 0, and gets this one when its key's first import arrives.
pub const IMPORTED_BELOW: u64 = 1 << 55;

/// The context for which a source's secret key is sealed.
pub const SEALED_FOR: &str = "migration source";

/// Whether a version's number is that of an import.
pub fn is_imported(number: u64) -> bool {
    (1..IMPORTED_BELOW).contains(&number)
}

/// Makes a write or a delete the import of a version or a delete marker.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Imported {
    /// Its place among the versions of its key.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// When the other store wrote it.
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    #[prost(bool, tag = "3")]
    pub is_null: bool,
}

/// The store from which a bucket is being copied.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceRow {
    #[prost(string, tag = "1")]
    pub url: String,
    #[prost(string, tag = "2")]
    pub region: String,
    #[prost(string, tag = "3")]
    pub access_key: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub sealed_secret: Bytes,
    /// Empty = the authorities that the machine trusts.
    #[prost(string, tag = "5")]
    pub ca_pem: String,
    /// When the migration of the bucket from this source began; 0 if unknown.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
    /// The bucket's name in the source store; empty if it equals the local name. The two differ if the local bucket was
    /// restored from the trash under another name.
    #[prost(string, tag = "7")]
    pub bucket: String,
    /// At `since_ms` the bucket had no tombstones, followed no other store, and had not been moved from another one. Tombstones have
    /// no time, so only then is each known to concern this source.
    #[prost(bool, tag = "8")]
    pub began_without_tombstones: bool,
}

/// Asks whether a bucket remembers deletes that clients made while it followed a store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskTombstones {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}

/// The stores in which a move has begun to delete the originals of a bucket's objects.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MovedFrom {
    #[prost(string, repeated, tag = "1")]
    pub urls: Vec<String>,
}
