//! Keys of the clients of NFS version 4.

use super::{Key, table};
use crate::nfs::LockedFile;

pub const CLIENTS: [u8; 2] = [table::NFS, 0];
const HOLDERS: [u8; 2] = [table::NFS, 1];
const ACCOUNTS: [u8; 2] = [table::NFS, 2];
pub const LOCKED_FILES: [u8; 2] = [table::NFS, 3];
pub const LAST_HOLDER: [u8; 2] = [table::NFS, 4];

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
