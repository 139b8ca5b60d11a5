//! The names by which two sites know the same bytes.

use prost::Message;

/// Identifies a blob across sites, by its ids in the cluster that first stored its bytes.
#[derive(PartialOrd, Ord, Clone, Copy, PartialEq, Eq, Message)]
pub struct BlobName {
    #[prost(fixed64, tag = "1")]
    pub cluster: u64,
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    #[prost(uint64, tag = "3")]
    pub blob: u64,
    /// A check value that only the originating cluster can compute, so that a peer cannot forge the name of a blob that
    /// it was not sent.
    #[prost(fixed64, tag = "4")]
    pub check: u64,
}

/// A range of the logical bytes of a named blob.
#[derive(PartialOrd, Ord, Clone, Copy, PartialEq, Eq, Message)]
pub struct BlobRange {
    #[prost(message, required, tag = "1")]
    pub name: BlobName,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
}
