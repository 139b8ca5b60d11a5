//! Keys of the clients of NFS version 4.

use super::{Key, table};
use crate::nfs::LockedFile;
use crate::nfs_opens::{KeptFileRow, NfsOpenKey};

pub const CLIENTS: [u8; 2] = [table::NFS, 0];
const HOLDERS: [u8; 2] = [table::NFS, 1];
pub(super) const ACCOUNTS: [u8; 2] = [table::NFS, 2];
pub const LOCKED_FILES: [u8; 2] = [table::NFS, 3];
pub const LAST_HOLDER: [u8; 2] = [table::NFS, 4];
pub const OPENS: [u8; 2] = [table::NFS, 5];
pub const DENIALS: [u8; 2] = [table::NFS, 6];
pub const KEPT_FILES: [u8; 2] = [table::NFS, 7];

pub fn client(id: u64) -> Vec<u8> {
    Key(CLIENTS.into()).u64(id).0
}

pub fn holder(number: u64) -> Vec<u8> {
    Key(HOLDERS.into()).u64(number).0
}

pub fn account(name: &str) -> Vec<u8> {
    Key(ACCOUNTS.into()).bytes(name.as_bytes()).0
}

pub fn locked_file(file: &LockedFile) -> Vec<u8> {
    Key(LOCKED_FILES.into()).u64(file.holder).u64(file.export).u64(file.bucket).u64(file.inode).0
}

/// `table` is [`OPENS`] or [`DENIALS`].
pub fn open(table: [u8; 2], open: &NfsOpenKey) -> Vec<u8> {
    Key(opens_of_holder(table, open.bucket, open.inode, open.holder)).u64(open.export).u64(open.owner).0
}

pub fn opens_of_holder(table: [u8; 2], bucket: u64, inode: u64, holder: u64) -> Vec<u8> {
    Key(opens_of_file(table, bucket, inode)).u64(holder).0
}

pub fn opens_of_file(table: [u8; 2], bucket: u64, inode: u64) -> Vec<u8> {
    Key(table.into()).u64(bucket).u64(inode).0
}

pub fn kept_file(file: &KeptFileRow) -> Vec<u8> {
    Key(kept_below(file.bucket, file.directory)).u64(file.inode).0
}

pub fn kept_below(bucket: u64, directory: u64) -> Vec<u8> {
    Key(KEPT_FILES.into()).u64(bucket).u64(directory).0
}
