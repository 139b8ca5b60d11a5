//! What the rows of the cluster and of a blob say about remotes. Since feature level 23.

use prost::Message;

/// A blob lies in the remote in objects of this many of its bytes, so that no upload has parts.
pub const PIECE_LEN: u64 = 16 << 20;

/// A storage class whose objects move to a remote.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemoteClass {
    #[prost(uint32, tag = "1")]
    pub class: u32,
    #[prost(fixed64, tag = "2")]
    pub remote: u64,
}

/// Where a blob lies in a remote.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemotePlace {
    #[prost(fixed64, tag = "1")]
    pub remote: u64,
    /// No two attempts have the same, so a late request can harm nothing. It is also the salt of the cipher.
    #[prost(uint64, tag = "2")]
    pub name: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
    /// The coldest of the objects that name the blob. It decides whether the blob stays there.
    #[prost(uint32, tag = "4")]
    pub class: u32,
}

/// Until when RestoreObject wants a blob to be local.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RestoredUntil {
    #[prost(uint64, tag = "1")]
    pub clock_ms: u64,
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}

impl RemotePlace {
    pub fn piece_count(self) -> u64 {
        self.len.div_ceil(PIECE_LEN)
    }
}
