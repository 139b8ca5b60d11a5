//! Keys of a tree's rows, relative to its prefix in the metadata. Integers are big-endian.
//!
//! | table | key | value |
//! |---|---|---|
//! | head | `00` | TreeRow |
//! | inode | `01` inode u64 | InodeRow |
//! | dentry | `02` directory u64, name (a directory's ends with `/`) | DentryRow |
//! | cookie | `03` directory u64, cookie u64, name | InodeRef |
//! | piece | `04` inode u64, end offset u64 | Piece |
//! | xattr | `05` inode u64, name | XattrRow |
//! | parts | `06` inode u64 | PartsRow |
//! | link | `10` inode u64, directory u64, name | empty; one for each name of a file that has had several |
//! | locks | `11` inode u64 | LocksRow |
//! | mount | `12` session u64 | MountRow |
//! | orphan | `13` number u64 | OrphanRow |
//! | removal | `14` directory u64 | empty; a removed directory that is being emptied |
//! | snapshot | `15` number u64 | SnapshotRow |
//! | sweep | `16` tick u64, and `01` after an internal snapshot | SweepRow |
//! | internal snapshot | `17` tick u64, holder u64 | SnapshotRow |
//! | trim of table `22` | `18` | SweepRow |
//! | absent mount | `19` session u64 | MountInfo |
//! | delegation | `1a` unit u64 | DelegationRow |
//! | delegation by session | `1b` session u64, unit u64 | empty |
//! | saved changes | `1c` id u64 | SavedChanges |
//! | old row | `20` its key escaped, tick at which it was replaced u64 | its value |
//! | old row by tick | `21` tick at which it was replaced u64, its key | OldRow |
//! | row by tick | `22` tick at which it was written u64, its key | empty |
//! | object, old version, upload, part, tombstone | `30` to `34`; stored elsewhere, see [`crate::s3_rows`] | their rows |
//! | copy of a setting | `35` kind u8 (`ff`: versioning) | its bytes |
//! | copy of a row of the accounts | `36` its key in the metadata | its bytes |
//!
//! Every value begins with the tick (u32) at which it was written. Snapshots see tables `01` to `06`, and since feature level 20
//! also `10`, `13`, `14` and `30` to `36`. "Escaped" writes `00` as `00 ff` and ends with `00 01`, which keeps the order.

use types::ids::Tick;

pub const HEAD: u8 = 0x00;
pub const INODE: u8 = 0x01;
pub const DENTRY: u8 = 0x02;
pub const COOKIE: u8 = 0x03;
pub const PIECE: u8 = 0x04;
pub const XATTR: u8 = 0x05;
pub const PARTS: u8 = 0x06;
pub const LINK: u8 = 0x10;
pub const LOCKS: u8 = 0x11;
pub const MOUNT: u8 = 0x12;
pub const ORPHAN: u8 = 0x13;
pub const REMOVAL: u8 = 0x14;
pub const SNAPSHOT: u8 = 0x15;
pub const SWEEP: u8 = 0x16;
pub const INTERNAL_SNAPSHOT: u8 = 0x17;
pub const TRIM: u8 = 0x18;
pub const ABSENT_MOUNT: u8 = 0x19;
pub const DELEGATION: u8 = 0x1a;
pub const DELEGATION_BY_SESSION: u8 = 0x1b;
pub const SAVED_CHANGES: u8 = 0x1c;
pub const OLD: u8 = 0x20;
pub const OLD_BY_TICK: u8 = 0x21;
pub const WRITTEN_BY_TICK: u8 = 0x22;
pub const OBJECT: u8 = 0x30;
pub const OLD_VERSION: u8 = 0x31;
pub const UPLOAD: u8 = 0x32;
pub const UPLOAD_PART: u8 = 0x33;
pub const TOMBSTONE: u8 = 0x34;
pub const SETTING: u8 = 0x35;
pub const ACCOUNT_ROW: u8 = 0x36;

/// The tables that every snapshot of a tree sees, in key order.
pub(crate) const FILE_TABLES: [u8; 6] = [INODE, DENTRY, COOKIE, PIECE, XATTR, PARTS];

/// Cookies of `.` and `..` are below this one.
pub const FIRST_COOKIE: u64 = 3;

/// A key, or the prefix of keys, that consists of numbers.
pub fn of(table: u8, numbers: &[u64]) -> Vec<u8> {
    named(table, numbers, &[])
}

/// A key that ends with a name.
pub fn named(table: u8, numbers: &[u64], name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(2 + 8 * numbers.len() + name.len());
    key.push(table);
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key.extend_from_slice(name);
    key
}

/// The number at `index` of a key; 0 if the key is shorter.
pub fn number(key: &[u8], index: usize) -> u64 {
    name(key, index).first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// What follows the first `numbers` numbers of a key.
pub fn name(key: &[u8], numbers: usize) -> &[u8] {
    key.get(1 + 8 * numbers..).unwrap_or_default()
}

/// The slash after a directory's name makes a depth-first walk return keys in S3's order (`a-b` before `a/b`).
pub(crate) fn dentry(parent: u64, name: &[u8], mode: u32) -> Vec<u8> {
    let mut key = named(DENTRY, &[parent], name);
    key.extend(crate::mode::is_directory(mode).then_some(b'/'));
    key
}

pub(crate) fn cookie(parent: u64, name: &[u8]) -> Vec<u8> {
    named(COOKIE, &[parent, cookie_of(name)], name)
}

/// A name's position in its directory. The hash is a cryptographic one, so that a user cannot hide another's file behind an
/// equal cookie.
pub fn cookie_of(name: &[u8]) -> u64 {
    let hash = crypto::hash::sha256(name);
    FIRST_COOKIE + (u64::from_be_bytes(std::array::from_fn(|index| hash[index])) >> 2)
}

/// The smallest key above `key`.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(crate) fn table(key: &[u8]) -> u8 {
    key.first().copied().unwrap_or(HEAD)
}

/// Whether snapshots of feature level 20 and later see the table.
pub fn is_seen_by_snapshots(table: u8) -> bool {
    matches!(table, INODE..=PARTS | LINK | ORPHAN | REMOVAL | OBJECT..=ACCOUNT_ROW)
}

/// Whether this is a table of unfinished uploads, which only internal snapshots see. In a user's snapshot no client
/// could read such an upload, yet its parts would be kept for as long as the snapshot.
pub fn is_of_uploads(table: u8) -> bool {
    matches!(table, UPLOAD | UPLOAD_PART)
}

/// A row's entry in one of the two indexes by tick.
pub(crate) fn by_tick(index: u8, tick: Tick, key: &[u8]) -> Vec<u8> {
    named(index, &[tick.into()], key)
}

/// The reverse of [`by_tick`].
pub(crate) fn parse_by_tick(entry: &[u8]) -> (Tick, &[u8]) {
    (Tick(u32::try_from(number(entry, 0)).unwrap_or(u32::MAX)), name(entry, 1))
}

/// The prefix of the old rows of all keys that begin with `prefix`.
pub(crate) fn old_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut old = vec![OLD];
    for byte in prefix {
        old.push(*byte);
        old.extend((*byte == 0).then_some(0xff));
    }
    old
}

pub(crate) fn old(key: &[u8], replaced: u64) -> Vec<u8> {
    [&old_prefix(key)[..], &[0, 1], &replaced.to_be_bytes()].concat()
}

/// The reverse of [`old`].
pub(crate) fn parse_old(old: &[u8]) -> (Vec<u8>, u64) {
    let mut escaped = old.get(1..old.len().saturating_sub(10)).unwrap_or_default().iter();
    let mut key = Vec::new();
    while let Some(byte) = escaped.next() {
        key.push(*byte);
        if *byte == 0 {
            escaped.next();
        }
    }
    (key, old.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)))
}

/// The key of a sweep over all old rows, which deletes none and stops counting those whose bytes a later row has too.
pub(crate) fn recount() -> Vec<u8> {
    named(SWEEP, &[0], &[2])
}

#[cfg(test)]
mod tests {
    use crate::mode;

    #[test]
    fn bytes_of_keys_are_pinned() {
        assert_eq!(super::dentry(1, b"a", mode::DIRECTORY), b"\x02\0\0\0\0\0\0\0\x01a/");
        assert_eq!(super::number(&super::cookie(1, b"abc"), 1), 3 + (0xba78_16bf_8f01_cfea_u64 >> 2));
        let old = super::old(b"\x04\0a", 7);
        assert_eq!(old, b"\x20\x04\0\xffa\0\x01\0\0\0\0\0\0\0\x07");
        assert_eq!(super::parse_old(&old), (b"\x04\0a".to_vec(), 7));
    }
}
