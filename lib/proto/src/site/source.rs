//! Where the bytes of a snapshot lie at the site that sends it.

use prost::Message;

/// Bytes of a snapshot at the site that sends it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Source {
    /// A blob of an object or a part; 0 = none.
    #[prost(uint64, tag = "1")]
    pub blob: u64,
    /// See [`crate::blob_name::BlobName::check`].
    #[prost(fixed64, tag = "2")]
    pub check: u64,
    /// The inode of a file; 0 for none. If `blob` is 0 too, the bytes belong to a volume.
    #[prost(uint64, tag = "3")]
    pub inode: u64,
    #[prost(uint64, tag = "4")]
    pub offset: u64,
    #[prost(uint64, tag = "5")]
    pub len: u64,
}
