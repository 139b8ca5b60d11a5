//! File handles. Numbers of buckets and inodes are never reused, so a handle names one file for ever, on every gateway.
//!
//! | bytes  | content, big-endian                          |
//! |--------|----------------------------------------------|
//! | 0..4   | version, 1                                   |
//! | 4..12  | bucket                                       |
//! | 12..20 | inode                                        |
//! | 20..36 | HMAC-SHA256 of the bytes before, first half  |
//!
//! The MAC keeps a client from guessing the handle of a file in a directory that it cannot search.

use bytes::Buf;
use crypto::hash::hmac_sha256;
use crypto::mac::FrameMac;

const VERSION: u32 = 1;
const SIGNED_LEN: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileId {
    pub bucket: u64,
    pub inode: u64,
}

/// Makes and checks the handles of one cluster.
pub struct HandleKey(FrameMac);

impl HandleKey {
    pub fn new(cluster_secret: &[u8]) -> HandleKey {
        HandleKey(FrameMac::new(&hmac_sha256(cluster_secret, &[b"bixi nfs handle"])))
    }

    pub fn encode(&self, file: FileId) -> Vec<u8> {
        let mut handle = [&VERSION.to_be_bytes()[..], &file.bucket.to_be_bytes(), &file.inode.to_be_bytes()].concat();
        handle.extend(self.0.tag(&[&handle]));
        handle
    }

    /// `None` unless this cluster made the handle.
    pub fn decode(&self, handle: &[u8]) -> Option<FileId> {
        let (mut signed, tag) = handle.split_at_checked(SIGNED_LEN)?;
        let is_ours = self.0.verify(&[signed], tag) && signed.get_u32() == VERSION;
        is_ours.then(|| FileId { bucket: signed.get_u64(), inode: signed.get_u64() })
    }
}

#[cfg(test)]
mod tests {
    use super::{FileId, HandleKey};

    #[test]
    fn handle_keeps_its_bytes() {
        let handle = HandleKey::new(&[7; 32]).encode(FileId { bucket: 2, inode: 3 });
        assert_eq!(
            crypto::hash::hex_encode(&handle),
            "000000010000000000000002000000000000000305d33e5c1d394dc25a9867b3f5adcfd2"
        );
    }
}
