//! Keys of remotes: backups, replication and the blobs that lie there.

use types::ids::{BucketId, RemoteId};

use super::{Key, table};
use crate::remote::rows::ChainId;

/// The key of a remote's row in one of the tables from [`table::REMOTE`] on, or the prefix of its rows there.
pub fn of_remote(table: u8, remote: RemoteId) -> Vec<u8> {
    Key::table(table).u64(remote.0).0
}

pub fn chain(remote: RemoteId, id: ChainId) -> Vec<u8> {
    Key::table(table::BACKUP_CHAIN).u64(remote.0).bytes(&[id.kind as u8]).u64(id.local).0
}

/// A key or prefix in one of the tables behind [`table::TIER`].
pub fn of_tier(table: u8, remote: RemoteId, numbers: &[u64]) -> Vec<u8> {
    numbers.iter().copied().fold(Key::table(table).u64(remote.0), Key::u64).0
}

pub fn streams(bucket: BucketId) -> Vec<u8> {
    Key::table(table::STREAM).u64(bucket.0).0
}

pub fn stream(bucket: BucketId, remote: RemoteId) -> Vec<u8> {
    Key(streams(bucket)).u64(remote.0).0
}

pub fn stream_of_remote(remote: RemoteId, bucket: BucketId) -> Vec<u8> {
    Key::table(table::STREAM_OF_REMOTE).u64(remote.0).u64(bucket.0).0
}

pub fn retries(bucket: BucketId, remote: RemoteId) -> Vec<u8> {
    Key::table(table::RETRY).u64(bucket.0).u64(remote.0).0
}

/// The key of a replication retry. For one object key, the row that asks to check it again sorts first, then its
/// refused versions, oldest first.
pub fn retry(bucket: BucketId, remote: RemoteId, key: &str, refused: Option<u64>) -> Vec<u8> {
    refused.into_iter().fold(Key(retries(bucket, remote)).escaped(key.as_bytes()), Key::u64).0
}

pub fn pack_mark(remote: RemoteId, pack: &[u8]) -> Vec<u8> {
    Key::table(table::PACK_MARK).u64(remote.0).bytes(pack).0
}

pub fn remote_job(remote: RemoteId, number: u64) -> Vec<u8> {
    Key::table(table::REMOTE_JOB).u64(remote.0).u64(number).0
}
