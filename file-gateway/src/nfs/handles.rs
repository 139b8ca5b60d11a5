//! File handles. Numbers of buckets and inodes are never reused, so a handle names one file for ever, on every gateway.
//!
//! | bytes | content, big-endian                                   |
//! |-------|-------------------------------------------------------|
//! | 4     | version: 1 for a plain name, 2 for an export          |
//! | 8     | in version 2 only: the export                         |
//! | 8     | bucket                                                |
//! | 8     | inode                                                 |
//! | 16    | HMAC-SHA256 of the bytes before, first half           |
//!
//! The MAC keeps a client from guessing the handle of a file in a directory that it cannot search.

use bytes::Buf;
use crypto::hash::hmac_sha256;
use crypto::mac::FrameMac;
use types::ids::BucketId;

const OF_PLAIN_NAME: [u8; 4] = 1_u32.to_be_bytes();
const OF_EXPORT: [u8; 4] = 2_u32.to_be_bytes();
/// The bytes of bucket and inode.
const FILE_LEN: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileId {
    pub bucket: BucketId,
    pub inode: u64,
}

/// Makes and checks the handles of one export, or those of a cluster's plain names.
pub struct HandleKey {
    mac: FrameMac,
    /// The bytes with which every handle of this key begins.
    head: Vec<u8>,
}

impl HandleKey {
    pub fn new(cluster_secret: &[u8]) -> HandleKey {
        let mac = FrameMac::new(&hmac_sha256(cluster_secret, &[b"bixi nfs handle"]));
        HandleKey { mac, head: OF_PLAIN_NAME.to_vec() }
    }

    pub fn of_export(key: &[u8; 32], export: u64) -> HandleKey {
        HandleKey { mac: FrameMac::new(key), head: [&OF_EXPORT[..], &export.to_be_bytes()].concat() }
    }

    pub fn encode(&self, file: FileId) -> Vec<u8> {
        let mut handle = [&self.head[..], &file.bucket.0.to_be_bytes(), &file.inode.to_be_bytes()].concat();
        handle.extend(self.mac.tag(&[&handle]));
        handle
    }

    /// `None` unless this key made the handle.
    pub fn decode(&self, handle: &[u8]) -> Option<FileId> {
        let (signed, tag) = handle.split_at_checked(self.head.len() + FILE_LEN)?;
        let mut file = signed.strip_prefix(&self.head[..]).filter(|_| self.mac.verify(&[signed], tag))?;
        Some(FileId { bucket: BucketId(file.get_u64()), inode: file.get_u64() })
    }
}

/// The export that a handle claims to be of.
pub fn export_of(handle: &[u8]) -> Option<u64> {
    handle.strip_prefix(&OF_EXPORT)?.first_chunk().map(|id| u64::from_be_bytes(*id))
}

#[cfg(test)]
mod tests {
    use types::ids::BucketId;

    use super::{FileId, HandleKey, export_of};

    #[test]
    fn a_handle_opens_only_its_own_export() {
        let file = FileId { bucket: BucketId(2), inode: 3 };
        let handle = HandleKey::of_export(&[7; 32], 5).encode(file);
        assert_eq!((export_of(&handle), HandleKey::of_export(&[7; 32], 5).decode(&handle)), (Some(5), Some(file)));
        let moved = [&handle[..11], &[6], &handle[12..]].concat();
        assert_eq!(HandleKey::of_export(&[7; 32], 6).decode(&moved), None);
        assert_eq!(HandleKey::new(&[7; 32]).decode(&handle), None);
    }

    #[test]
    fn handle_keeps_its_bytes() {
        let handle = HandleKey::new(&[7; 32]).encode(FileId { bucket: BucketId(2), inode: 3 });
        assert_eq!(
            crypto::hash::hex_encode(&handle),
            "000000010000000000000002000000000000000305d33e5c1d394dc25a9867b3f5adcfd2"
        );
    }
}
