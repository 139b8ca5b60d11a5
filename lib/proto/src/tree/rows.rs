//! Rows of a tree. Their keys are in `tree::keys`.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};

use crate::rows::{MetaRow, PartBound};

/// Counters and settings of a tree, or of the snapshots of a flat bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TreeRow {
    /// Inode numbers are never reused.
    #[prost(uint64, tag = "1")]
    pub last_inode: u64,
    /// Rises with each snapshot. Every row records the tick at which it was written.
    #[prost(uint32, tag = "2")]
    pub tick: u32,
    /// Tick of the newest of the users' snapshots; 0 = none.
    #[prost(uint32, tag = "3")]
    pub newest_snapshot: u32,
    /// The mtime of `.snap`.
    #[prost(message, required, tag = "4")]
    pub snapshots_changed: Time,
    /// Orphans are numbered in the order in which they lose their last name.
    #[prost(uint64, tag = "5")]
    pub last_orphan: u64,
    /// All orphans up to this number are gone.
    #[prost(uint64, tag = "6")]
    pub purged_orphan: u64,
    /// A quota was set at some time.
    #[prost(bool, tag = "7")]
    pub has_quotas: bool,
    #[prost(message, required, tag = "8")]
    pub schedule: Schedule,
    /// When the schedule last asked for a snapshot, milliseconds since 1970.
    #[prost(uint64, tag = "9")]
    pub scheduled_ms: u64,
    /// Snapshots that wait for the mounts to flush.
    #[prost(message, repeated, tag = "10")]
    pub requested: Vec<SnapshotRow>,
    /// Counts requests for snapshots.
    #[prost(uint64, tag = "11")]
    pub last_request: u64,
    /// `.snap` is switched off. Since feature level 13.
    #[prost(bool, tag = "12")]
    pub hides_snapshots: bool,
    /// The bytes of files that only snapshots hold: the sum over [`OldRow`] and [`OrphanRow`]. Since feature level 18.
    #[prost(uint64, tag = "13")]
    pub snapshot_bytes: u64,
    /// Tick of the newest internal snapshot; 0 = none. This and the rest since feature level 20.
    #[prost(uint32, tag = "14")]
    pub newest_internal_snapshot: u32,
    /// Tick of the oldest snapshot with [`SnapshotRow::is_indexed`]; 0 = none.
    #[prost(uint32, tag = "15")]
    pub oldest_indexed_snapshot: u32,
    /// How many ticks internal snapshots have used.
    #[prost(uint32, tag = "16")]
    pub internal_ticks: u32,
    /// It is mirrored, and this site is not its primary. This and the next since feature level 21.
    #[prost(bool, tag = "17")]
    pub is_read_only: bool,
    /// Present while a diff is half applied: the tick of the snapshot that readers see; 0 = there is none yet.
    #[prost(uint32, optional, tag = "18")]
    pub reader_tick: Option<u32>,
    /// The sum of [`MountRow::delegation_count`]. Since feature level 27.
    #[prost(uint64, tag = "19")]
    pub delegation_count: u64,
    /// The sum of [`OldRow::history_bytes`]. Since feature level 27.
    #[prost(uint64, tag = "20")]
    pub history_bytes: u64,
}

/// Automatic snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Schedule {
    /// 0 = none are taken.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    /// Older automatic snapshots beyond this count are deleted.
    #[prost(uint32, tag = "2")]
    pub keep: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Time {
    /// Since 1970; may be negative.
    #[prost(sint64, tag = "1")]
    pub seconds: i64,
    #[prost(uint32, tag = "2")]
    pub nanos: u32,
}

/// What `stat` returns.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Attributes {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// File type and permission bits, as in `st_mode`.
    #[prost(uint32, tag = "2")]
    pub mode: u32,
    #[prost(uint32, tag = "3")]
    pub uid: u32,
    #[prost(uint32, tag = "4")]
    pub gid: u32,
    /// 0 for an orphan.
    #[prost(uint32, tag = "5")]
    pub links: u32,
    #[prost(uint64, tag = "6")]
    pub size: u64,
    /// The size without holes.
    #[prost(uint64, tag = "7")]
    pub stored_bytes: u64,
    /// Of a device node, in Linux's 32-bit encoding.
    #[prost(uint32, tag = "8")]
    pub device: u32,
    /// Changed only on request, never by a read.
    #[prost(message, required, tag = "9")]
    pub accessed: Time,
    #[prost(message, required, tag = "10")]
    pub modified: Time,
    #[prost(message, required, tag = "11")]
    pub changed: Time,
    /// Counts changes of a file's content or of a directory's entries.
    #[prost(uint64, tag = "12")]
    pub version: u64,
    /// Its number as an orphan; 0 = it is none.
    #[prost(uint64, tag = "13")]
    pub orphan: u64,
    /// It has an access ACL, so the mode does not tell all. Since feature level 17.
    #[prost(bool, tag = "14")]
    pub has_acl: bool,
    /// It is a directory in which mounts save changes, and which only mounts can enter. Since feature level 27.
    #[prost(bool, tag = "15")]
    pub is_lost_and_found: bool,
}

/// A file, directory or other inode.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Node {
    #[prost(message, required, tag = "1")]
    pub attributes: Attributes,
    /// Of a symbolic link.
    #[prost(bytes = "bytes", tag = "2")]
    pub target: Bytes,
    #[prost(message, optional, tag = "3")]
    pub directory: Option<Directory>,
    /// Headers, ETag and checksums, if S3 wrote it. User metadata are extended attributes.
    #[prost(message, optional, tag = "4")]
    pub object: Option<MetaRow>,
    /// It has a `PartsRow`.
    #[prost(bool, tag = "5")]
    pub has_parts: bool,
    /// Length of the list of its extended attributes.
    #[prost(uint32, tag = "6")]
    pub xattr_name_bytes: u32,
    /// The verifier of an exclusive create by NFS. It is kept until the file's attributes are set.
    #[prost(uint64, optional, tag = "7")]
    pub verifier: Option<u64>,
    /// Counts the commands that have changed the unit of this number. Since feature level 16.
    #[prost(uint64, tag = "8")]
    pub changes: u64,
    /// The queue of the mount that made the last of these changes; 0 = none. This and the rest since feature level 17.
    #[prost(fixed64, tag = "9")]
    pub changed_by: u64,
    #[prost(message, optional, boxed, tag = "10")]
    pub security: Option<Box<Security>>,
    /// What it adds to `Usage::hole_bytes`; 0 for a file whose content is older than that count.
    #[prost(uint64, tag = "11")]
    pub hole_bytes: u64,
    /// An orphan that has never had a name.
    #[prost(bool, tag = "12")]
    pub is_linkable: bool,
}

/// The extended attributes that grant rights, in Linux's encodings; empty = absent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Security {
    /// The mode overrides its entries for the owner, the mask and others.
    #[prost(bytes = "vec", tag = "1")]
    pub access_acl: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub default_acl: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub capability: Vec<u8>,
}

/// What only directories have.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Directory {
    #[prost(uint64, tag = "1")]
    pub entries: u64,
    /// Of everything below it.
    #[prost(message, required, tag = "2")]
    pub usage: Usage,
    #[prost(message, required, tag = "3")]
    pub quota: Quota,
    /// S3 made it for a key below it, and removes it with its last key.
    #[prost(bool, tag = "4")]
    pub is_implicit: bool,
    /// S3 has deleted its last entry, and it stays only for mounts. Since feature level 27.
    #[prost(bool, tag = "5")]
    pub is_emptied_by_s3: bool,
}

/// Totals of a subtree. A file with several names counts at one of them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Usage {
    /// Sum of the sizes of regular files.
    #[prost(sint64, tag = "1")]
    pub bytes: i64,
    /// Inodes other than directories.
    #[prost(sint64, tag = "2")]
    pub files: i64,
    #[prost(sint64, tag = "3")]
    pub directories: i64,
    /// The part of `bytes` that takes no space.
    #[prost(sint64, tag = "4")]
    pub hole_bytes: i64,
}

/// Limits of a subtree; 0 = none.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Quota {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// Files and directories together.
    #[prost(uint64, tag = "2")]
    pub inodes: u64,
}

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DentryRow {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// Present for a file that has only ever had one name at a time, so that a listing is one scan.
    #[prost(message, optional, boxed, tag = "2")]
    pub node: Option<Box<Node>>,
}

/// An inode by its number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeRow {
    /// The directory in whose usage it counts; 0 for the root and for orphans.
    #[prost(uint64, tag = "1")]
    pub parent: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// Absent if the dentry holds it.
    #[prost(message, optional, boxed, tag = "3")]
    pub node: Option<Box<Node>>,
}

/// An inode and its file type: the value of a cookie row.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct InodeRef {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// The file type bits of its mode.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
}

/// An inode that waits to be purged.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OrphanRow {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// The file type bits of its mode.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    /// An estimate of the bytes that snapshots may keep of this orphan. The purge replaces it by the exact amount. It is at least the
    /// size of a file that an NFS client keeps.
    #[prost(uint64, tag = "3")]
    pub snapshot_bytes: u64,
    /// The nearest directory with a quota above the last name of a file, if there was one. Since feature level 41.
    #[prost(uint64, tag = "4")]
    pub quota_directory: u64,
}

/// Lists a replaced row that a snapshot sees.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OldRow {
    /// What it adds to [`TreeRow::snapshot_bytes`]; 0 for rows replaced below feature level 18.
    #[prost(uint64, tag = "1")]
    pub snapshot_bytes: u64,
    /// The size of the replaced row if a standby keeps it, with the bytes of a small file; otherwise 0. Since feature level 27.
    #[prost(uint64, tag = "2")]
    pub history_bytes: u64,
}

/// A run of a file's bytes. It is the only holder of its blob.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Piece {
    /// Offset in the file.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    #[prost(uint64, tag = "2")]
    pub len: u64,
    /// 0 = the bytes are inline.
    #[prost(uint64, tag = "3")]
    pub blob: u64,
    /// Logical offset of its first byte in the blob.
    #[prost(uint64, tag = "4")]
    pub blob_offset: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub inline: Bytes,
}

impl Piece {
    /// The logical offsets of its bytes in its blob.
    pub fn in_blob(&self) -> std::ops::Range<u64> {
        self.blob_offset..self.blob_offset.saturating_add(self.len)
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct XattrRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub value: Bytes,
}

/// The parts of a file that a multipart upload made.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartsRow {
    #[prost(message, repeated, tag = "1")]
    pub parts: Vec<PartBound>,
}

/// What a lock excludes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum LockKind {
    /// Nothing: a request of this kind unlocks.
    Unlocked = 0,
    /// Exclusive locks of other owners.
    Shared = 1,
    /// All locks of other owners.
    Exclusive = 2,
}

/// An advisory lock. It ends with its session.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lock {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The process or open file within the session.
    #[prost(uint64, tag = "2")]
    pub owner: u64,
    /// Locks of `flock` and of `fcntl` do not see each other.
    #[prost(bool, tag = "3")]
    pub is_flock: bool,
    /// 0 unlocked, 1 shared, 2 exclusive.
    #[prost(enumeration = "LockKind", tag = "4")]
    pub kind: i32,
    #[prost(uint64, tag = "5")]
    pub first: u64,
    /// Inclusive.
    #[prost(uint64, tag = "6")]
    pub last: u64,
    #[prost(uint32, tag = "7")]
    pub pid: u32,
    /// It stands for all locks of the session on this file, and excludes every lock of another. Since feature level 17.
    #[prost(bool, tag = "8")]
    pub is_reservation: bool,
    /// The reservation belongs to no delegation, and its mount asks the leader for recalls. Since feature level 31.
    #[prost(bool, tag = "9")]
    pub is_recallable: bool,
    /// Above 0: the export through which an NFS client took it, and with which it ends. Since feature level 33.
    #[prost(uint64, tag = "10")]
    pub export: u64,
}

impl Lock {
    /// NFS does not tell `flock` from `fcntl`, so such a lock conflicts with both.
    pub fn is_of_nfs(&self) -> bool {
        self.session >= crate::nfs::FIRST_HOLDER
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LocksRow {
    #[prost(message, repeated, tag = "1")]
    pub locks: Vec<Lock>,
}

/// What a mount has last reported.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MountRow {
    /// The mount promises never to open an orphan up to this number again, except those in `open_orphans`.
    #[prost(uint64, tag = "1")]
    pub orphans_upto: u64,
    /// Inode numbers.
    #[prost(uint64, repeated, tag = "2")]
    pub open_orphans: Vec<u64>,
    /// It has flushed its writes for snapshot requests up to this one.
    #[prost(uint64, tag = "3")]
    pub flushed_request: u64,
    /// It may have completed changes that are not committed. Set by `ReserveInodes`, and kept by reports.
    #[prost(bool, tag = "4")]
    pub writes_back: bool,
    /// The directories that are delegated to it. This and the next are kept by reports, and exist since feature level 27.
    #[prost(uint64, tag = "5")]
    pub delegation_count: u64,
    /// Where it is mounted on its machine.
    #[prost(string, tag = "6")]
    pub place: String,
    /// The mount names this session when it comes back in another. Since feature level 27.
    #[prost(bool, tag = "7")]
    pub has_joined: bool,
}

/// A snapshot of a whole bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotRow {
    #[prost(string, tag = "1")]
    pub name: String,
    /// It sees rows written up to this tick.
    #[prost(uint32, tag = "2")]
    pub tick: u32,
    #[prost(uint64, tag = "3")]
    pub created_ms: u64,
    #[prost(bool, tag = "4")]
    pub is_automatic: bool,
    /// [`TreeRow::internal_ticks`] when it was taken. This and the rest since feature level 20.
    #[prost(uint32, tag = "5")]
    pub internal_ticks: u32,
    /// Every row that was written after it is in the index by tick.
    #[prost(bool, tag = "6")]
    pub is_indexed: bool,
    /// Stored only for a flat bucket. A tree's are in its root directory.
    #[prost(message, optional, tag = "7")]
    pub totals: Option<Totals>,
    /// The first few mounts that did not flush for it. Since feature level 27.
    #[prost(string, repeated, tag = "8")]
    pub missed_mounts: Vec<String>,
}

impl SnapshotRow {
    /// The number that identifies a user's snapshot in the top 23 bits of inode numbers. Internal snapshots do not use
    /// up such numbers.
    pub fn number(&self) -> u32 {
        self.tick.saturating_sub(self.internal_ticks)
    }
}

/// What a snapshot holds.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Totals {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// Current and old versions, or files and directories.
    #[prost(uint64, tag = "2")]
    pub objects: u64,
}

/// The progress of dropping the old rows that a deleted snapshot has left behind.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SweepRow {
    /// The key at which the next page begins.
    #[prost(bytes = "bytes", tag = "1")]
    pub next: Bytes,
}
