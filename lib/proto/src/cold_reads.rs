//! Reads of blobs that lie in remotes. They go through nodes, which have the remotes' keys and the caches.

use std::ops::Range;

use prost::{Enumeration, Message};

use crate::remote_place::{PIECE_LEN, RemotePlace};

/// A cache holds a blob in blocks of this many plain bytes.
pub const BLOCK_LEN: u64 = 1 << 20;
/// One read stays between two multiples of this, and so within one piece.
pub const READ_LEN_MAX: u64 = 4 << 20;
const _: () = assert!(PIECE_LEN.is_multiple_of(READ_LEN_MAX) && READ_LEN_MAX <= crate::PAYLOAD_LEN_MAX as u64);
/// No blob is longer than the longest file.
const BLOB_LEN_MAX: u64 = 1 << 50;
/// The address under which a node serves these reads to its own clients.
pub const OWN_NODE: &str = "local-cold-reads";

/// Whether what a read fetches from the remote enters the cache. Every read is served from the cache if it can be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum CacheUse {
    /// For work that reads everything once, and would push out what clients need.
    NoFill = 0,
    Fill = 1,
}

/// The plain bytes are the answer's payload. A read of no bytes only shows that the node answers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReadCold {
    #[prost(message, required, tag = "1")]
    pub place: RemotePlace,
    /// Counts from the first byte that the remote has of the blob.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
    #[prost(enumeration = "CacheUse", tag = "4")]
    pub cache_use: i32,
}

/// A node that serves these reads, as it describes itself in its health reports.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ColdNode {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub address: String,
    /// 0 if it has no cache, or cannot use it at all.
    #[prost(uint64, tag = "3")]
    pub cache_size: u64,
    /// What has lately gone wrong with its cache; empty if nothing has.
    #[prost(string, tag = "4")]
    pub cache_problem: String,
}

impl ReadCold {
    /// `None` unless it has bytes, and lies within the blob and between two multiples of [`READ_LEN_MAX`].
    pub fn range(&self) -> Option<Range<u64>> {
        let last = self.offset.checked_add(self.len.checked_sub(1)?)?;
        let is_inside = last < self.place.len && self.place.len <= BLOB_LEN_MAX;
        (is_inside && last / READ_LEN_MAX == self.offset / READ_LEN_MAX).then(|| self.offset..last + 1)
    }
}

/// Cuts a range at the multiples of `unit`.
pub fn cut(range: Range<u64>, unit: u64) -> impl Iterator<Item = Range<u64>> {
    let indexes = range.start / unit..range.end.div_ceil(unit);
    indexes.map(move |index| range.start.max(index * unit)..range.end.min((index + 1) * unit))
}

#[cfg(test)]
mod tests {
    use super::{READ_LEN_MAX, ReadCold, RemotePlace, cut};

    #[test]
    fn only_a_range_that_was_cut_and_lies_in_its_blob_is_read() {
        let place = RemotePlace { len: 3 * READ_LEN_MAX + 5, ..RemotePlace::default() };
        let range = |offset, len| ReadCold { place, offset, len, cache_use: 0 }.range();
        let parts = Vec::from_iter(cut(7..place.len, READ_LEN_MAX));
        assert_eq!(parts.len(), 4);
        assert!(parts.into_iter().all(|part| range(part.start, part.end - part.start) == Some(part)));
        for (offset, len) in [(0, 0), (7, READ_LEN_MAX), (place.len, 1), (u64::MAX, 1), (u64::MAX, 2), (1, u64::MAX)] {
            assert_eq!(range(offset, len), None, "{len} at {offset}");
        }
    }
}
