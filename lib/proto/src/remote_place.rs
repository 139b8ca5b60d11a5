//! What the rows of the cluster and of a blob say about remotes. Since feature level 23.

use std::ops::Range;

use prost::Message;

/// A blob is stored in the remote as S3 objects of this size, so that no multipart upload is needed.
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
    /// The blob's name in the remote. Each upload attempt gets a new one, so a delayed request of an earlier attempt
    /// does no harm. It is also the cipher's salt.
    #[prost(uint64, tag = "2")]
    pub name: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
    /// The coldest storage class among the objects that use the blob. It decides whether the blob stays in the remote.
    #[prost(uint32, tag = "4")]
    pub class: u32,
    /// The blob's first logical offset, which is above 0 if a tree has split it. Offsets in the remote count from there.
    /// Since feature level 35.
    #[prost(uint64, tag = "5")]
    pub start: u64,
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
    /// The logical offsets of the blob.
    pub fn range(self) -> Range<u64> {
        self.start..self.start.saturating_add(self.len)
    }

    /// Where these logical offsets of the blob lie in the remote; `None` unless all of them do.
    pub fn locate(self, logical: Range<u64>) -> Option<Range<u64>> {
        let inside = logical.start.checked_sub(self.start)?..logical.end.checked_sub(self.start)?;
        (inside.end <= self.len).then_some(inside)
    }

    pub fn piece_count(self) -> u64 {
        self.len.div_ceil(PIECE_LEN)
    }
}
