//! A volume's index as its owner stores it in the journal: pages, and a root that lists them.

use prost::Message;

/// A page of a volume's index, which maps 4 MiB of the volume to chunks. The lists describe extents in order, without
/// overlaps. They are equally long, except that the last two may be empty.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexPage {
    /// First bytes, counted from the page's first.
    #[prost(uint32, repeated, tag = "1")]
    pub starts: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    pub lens: Vec<u32>,
    #[prost(uint64, repeated, tag = "3")]
    pub chunks: Vec<u64>,
    /// Logical bytes of the chunk.
    #[prost(uint32, repeated, tag = "4")]
    pub offsets: Vec<u32>,
    /// Where bytes were first written, if they were moved since; chunk 0: not moved, or unknown.
    #[prost(uint64, repeated, tag = "5")]
    pub origin_chunks: Vec<u64>,
    #[prost(uint32, repeated, tag = "6")]
    pub origin_offsets: Vec<u32>,
}

/// Where a page lies.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PageRow {
    /// The page's number: its first byte / 4 MiB.
    #[prost(uint64, tag = "1")]
    pub page: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
    #[prost(uint32, tag = "3")]
    pub offset: u32,
    /// Bytes of the encoded page.
    #[prost(uint32, tag = "4")]
    pub len: u32,
}

/// How much of a chunk the volume's index still refers to.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LiveRow {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    /// Bytes that extents name.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexRoot {
    #[prost(message, repeated, tag = "1")]
    pub pages: Vec<PageRow>,
    #[prost(message, repeated, tag = "2")]
    pub live: Vec<LiveRow>,
    /// The ranges that a lost record may have changed. Reads of them fail. Since feature level 38.
    #[prost(message, optional, tag = "3")]
    pub doubtful: Option<crate::damage::Ranges>,
}
