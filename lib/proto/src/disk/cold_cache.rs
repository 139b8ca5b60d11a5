//! The file of a node's cache of cold data: a label of 4096 bytes, then a ring of records. A record is a header, a block as
//! the remote stores it, and zeros up to a multiple of 4096. Integers are little-endian.
//!
//! | bytes | label | header of a record |
//! |---|---|---|
//! | 0..8 | magic `BXCACHE1` | magic `BXCBLCK1` |
//! | 8..16 | cluster | position |
//! | 16..24 | size of the file | remote |
//! | 24..32 | position of the region that is being filled | name of the blob |
//! | 32..40 | 0 | index of the block |
//! | 40..48 | 0 | length of the block |
//! | 48..56 | CRC-64/NVME of bytes 0..48 | the same |
//!
//! A position counts the bytes of all laps of the ring, so it tells a record from one that an earlier lap left in its place.

use types::checksum::crc64;
use types::ids::{ClusterId, RemoteId};

use crate::error::u64_at;

pub const HEADER_LEN: usize = 56;
const LABEL_MAGIC: &[u8; 8] = b"BXCACHE1";
const RECORD_MAGIC: &[u8; 8] = b"BXCBLCK1";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheLabel {
    pub cluster: ClusterId,
    pub size: u64,
    pub open_region: u64,
}

/// Names a block of a blob. A name is never used twice, so the bytes of a key never change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BlockKey {
    pub remote: RemoteId,
    pub name: u64,
    pub index: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheRecord {
    pub position: u64,
    pub key: BlockKey,
    pub len: u64,
}

impl CacheLabel {
    pub fn encode(self) -> Vec<u8> {
        encode(LABEL_MAGIC, [self.cluster.0, self.size, self.open_region, 0, 0])
    }

    pub fn decode(bytes: &[u8]) -> Option<CacheLabel> {
        let [cluster, size, open_region, ..] = decode(LABEL_MAGIC, bytes)?;
        Some(CacheLabel { cluster: ClusterId(cluster), size, open_region })
    }
}

impl CacheRecord {
    pub fn encode(self) -> Vec<u8> {
        encode(RECORD_MAGIC, [self.position, self.key.remote.0, self.key.name, self.key.index, self.len])
    }

    pub fn decode(bytes: &[u8]) -> Option<CacheRecord> {
        let [position, remote, name, index, len] = decode(RECORD_MAGIC, bytes)?;
        Some(CacheRecord { position, key: BlockKey { remote: RemoteId(remote), name, index }, len })
    }
}

fn encode(magic: &[u8; 8], fields: [u64; 5]) -> Vec<u8> {
    let mut out = [magic, fields.map(u64::to_le_bytes).as_flattened()].concat();
    out.extend_from_slice(&crc64(&out).to_le_bytes());
    out
}

fn decode(magic: &[u8; 8], bytes: &[u8]) -> Option<[u64; 5]> {
    let header = bytes.get(..HEADER_LEN)?;
    let fields = std::array::from_fn(|index| u64_at(header, 8 + 8 * index));
    (encode(magic, fields) == header).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::{BlockKey, CacheLabel, CacheRecord, ClusterId, HEADER_LEN, RemoteId};

    #[test]
    fn headers_are_pinned_and_every_flipped_bit_is_seen() {
        let label = CacheLabel { cluster: ClusterId(1), size: 2, open_region: 3 };
        let record = CacheRecord { position: 1, key: BlockKey { remote: RemoteId(2), name: 3, index: 4 }, len: 5 };
        let pinned = |bytes: &[u8]| [&bytes[..8], &[8, 16, 24, 32, 40].map(|offset| bytes[offset])].concat();
        assert_eq!(pinned(&label.encode()), b"BXCACHE1\x01\x02\x03\0\0");
        assert_eq!(pinned(&record.encode()), b"BXCBLCK1\x01\x02\x03\x04\x05");
        assert_eq!(CacheLabel::decode(&label.encode()), Some(label));
        assert_eq!(CacheRecord::decode(&record.encode()), Some(record));
        assert_eq!(CacheRecord::decode(&label.encode()).or(CacheRecord::decode(&record.encode()[..55])), None);
        for bit in 0..HEADER_LEN * 8 {
            let mut bad = record.encode();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(CacheRecord::decode(&bad), None, "bit {bit}");
        }
    }
}
