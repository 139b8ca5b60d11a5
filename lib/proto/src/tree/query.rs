//! Queries of a tree and their answers.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use super::change::{Caller, Dentry, SetLock};
use super::delegation::{AcknowledgeRevocations, AskDelegation, Delegation, RevokeAll};
use super::errno::Errno;
use super::lease::{AcknowledgeRecalls, AskFacts, EndLease, RenewLease, Renewal, UnitFacts};
use super::mounts::{AskLocks, AskMounts, MountsView};
use super::rows::{Attributes, Directory, Lock, Piece, Schedule, SnapshotRow, Usage};
use crate::remote_place::RemotePlace;
use crate::rows::ExtentRow;

/// A linearizable read of a tree.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskTree {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// Checked by `Lookup` and `List`.
    #[prost(message, required, tag = "2")]
    pub caller: Caller,
    /// For an operator's restore: snapshots are found even if `.snap` is switched off.
    #[prost(bool, tag = "3")]
    pub sees_hidden_snapshots: bool,
    /// From a mount with a lease.
    #[prost(message, optional, tag = "4")]
    pub facts: Option<AskFacts>,
    /// From a mount with write-back, whose own delegations a question does not revoke.
    #[prost(uint64, tag = "5")]
    pub session: u64,
    /// The sender knows [`Span::remote`]. An older mount would read such a span as zeros, and gets EIO instead.
    #[prost(bool, tag = "6")]
    pub takes_remote_spans: bool,
    #[prost(oneof = "Question", tags = "10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31")]
    pub question: Option<Question>,
}

/// What is asked of a tree.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Question {
    /// Also of `.`, `..` and `.snap`.
    #[prost(message, tag = "10")]
    Lookup(Dentry),
    #[prost(message, tag = "11")]
    Stat(AskInode),
    /// As `Stat`, with `quota_left`.
    #[prost(message, tag = "12")]
    Open(AskInode),
    #[prost(message, tag = "13")]
    List(AskEntries),
    #[prost(message, tag = "14")]
    Map(AskMap),
    #[prost(message, tag = "15")]
    Xattr(AskXattr),
    #[prost(message, tag = "16")]
    XattrNames(AskInode),
    #[prost(message, tag = "17")]
    TestLock(SetLock),
    /// Asks for the orphans and the snapshot request that a mount must answer in its next report.
    #[prost(message, tag = "18")]
    Poll(AskOrphans),
    #[prost(message, tag = "19")]
    Status(AskStatus),
    /// The directories in which an inode has a name.
    #[prost(message, tag = "20")]
    Parents(AskInode),
    #[prost(message, tag = "21")]
    Check(AskCheck),
    /// Unsupported below feature level 16.
    #[prost(message, tag = "22")]
    RenewLease(RenewLease),
    #[prost(message, tag = "23")]
    AcknowledgeRecalls(AcknowledgeRecalls),
    #[prost(message, tag = "24")]
    EndLease(EndLease),
    /// Unsupported below feature level 17.
    #[prost(message, tag = "25")]
    Delegation(AskDelegation),
    #[prost(message, tag = "26")]
    AcknowledgeRevocations(AcknowledgeRevocations),
    /// Its answer names the mounts that have not committed their changes.
    #[prost(message, tag = "27")]
    RevokeAll(RevokeAll),
    #[prost(message, tag = "28")]
    Mounts(AskMounts),
    #[prost(message, tag = "29")]
    Locks(AskLocks),
    /// Takes or keeps a place in the queue for a lock, and waits a moment. Fails with EAGAIN unless it is this waiter's turn.
    /// A lock of the kind `Unlocked` gives the place up.
    #[prost(message, tag = "30")]
    AwaitLock(SetLock),
    /// Waits a moment for other clients to want locks that a session has reserved. Fails with ENOLCK if the session has ended.
    #[prost(message, tag = "31")]
    LockRecalls(AskLockRecalls),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskLockRecalls {
    #[prost(uint64, tag = "1")]
    pub session: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskInode {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
}

/// A page of a directory in the order of cookies, beginning with `.` and `..`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskEntries {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// The cookie of the last entry seen; 0 = from the start.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    #[prost(uint32, tag = "3")]
    pub max: u32,
    #[prost(bool, tag = "4")]
    pub with_attributes: bool,
}

/// Where a range of a file is stored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskMap {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint64, tag = "3")]
    pub len: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskXattr {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskOrphans {
    /// An orphan number.
    #[prost(uint64, tag = "1")]
    pub after: u64,
}

/// Totals, snapshots and pending work.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskStatus {}

/// Starts a consistency check, or asks for its report.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskCheck {
    /// Drawn by the caller, and the same until it has the report.
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

/// The answer; only the fields of the question are filled.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TreeView {
    /// See [`TreeView::errno`].
    #[prost(uint32, tag = "1")]
    pub refusal: u32,
    /// Of the inode that was asked about.
    #[prost(message, required, tag = "2")]
    pub attributes: Attributes,
    /// Of a symbolic link.
    #[prost(bytes = "bytes", tag = "3")]
    pub target: Bytes,
    #[prost(message, optional, tag = "4")]
    pub directory: Option<Directory>,
    /// Bytes left under the tightest quota above the file.
    #[prost(uint64, optional, tag = "5")]
    pub quota_left: Option<u64>,
    #[prost(message, repeated, tag = "6")]
    pub entries: Vec<Entry>,
    #[prost(bool, tag = "7")]
    pub has_more: bool,
    #[prost(message, optional, tag = "8")]
    pub map: Option<FileMap>,
    /// An extended attribute, or the names of all, each ended by NUL.
    #[prost(bytes = "bytes", tag = "9")]
    pub value: Bytes,
    #[prost(message, optional, tag = "10")]
    pub conflict: Option<Lock>,
    #[prost(message, optional, tag = "11")]
    pub poll: Option<Poll>,
    #[prost(message, optional, tag = "12")]
    pub status: Option<TreeStatus>,
    /// Inode numbers.
    #[prost(uint64, repeated, tag = "13")]
    pub parents: Vec<u64>,
    /// Absent until the check has ended.
    #[prost(message, optional, tag = "14")]
    pub check: Option<CheckReport>,
    /// What the mount may cache. It comes with a refusal too.
    #[prost(message, repeated, tag = "15")]
    pub facts: Vec<UnitFacts>,
    #[prost(message, optional, tag = "16")]
    pub renewal: Option<Renewal>,
    #[prost(message, optional, tag = "17")]
    pub delegation: Option<Delegation>,
    #[prost(message, optional, boxed, tag = "18")]
    pub mounts: Option<Box<MountsView>>,
    /// The files whose reserved locks the mount has to give back.
    #[prost(uint64, repeated, tag = "19")]
    pub recalled_inodes: Vec<u64>,
    /// Present for the `stat` of a file by a client of NFS version 4.
    #[prost(message, optional, boxed, tag = "20")]
    pub opens: Option<Box<crate::nfs_opens::FileOpens>>,
}

impl TreeView {
    pub fn failed(errno: Errno) -> TreeView {
        TreeView { refusal: errno.code(), ..TreeView::default() }
    }

    pub fn of_mounts(mounts: MountsView) -> TreeView {
        TreeView { mounts: Some(Box::new(mounts)), ..TreeView::default() }
    }

    /// Why the question has no answer; EIO for a reason that this release does not know.
    pub fn errno(&self) -> Option<Errno> {
        (self.refusal != 0).then(|| Errno::of_code(self.refusal).unwrap_or(Errno::Io))
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// The file type bits of its mode.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    /// Its position: a hash of the name below 2^63, valid for ever and on every gateway.
    #[prost(uint64, tag = "4")]
    pub cookie: u64,
    #[prost(message, optional, tag = "5")]
    pub attributes: Option<Attributes>,
}

/// The pieces of a range, in order and cut to it. What they leave out reads as zeros.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileMap {
    #[prost(message, repeated, tag = "1")]
    pub spans: Vec<Span>,
    /// How far the map reaches: the end of the range or file, or less if there are too many pieces.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// Changes when a piece in the range does.
    #[prost(uint64, tag = "3")]
    pub fingerprint: u64,
}

/// A piece and where its bytes are.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Span {
    #[prost(message, required, tag = "1")]
    pub piece: Piece,
    /// `logical` is the offset in the file.
    #[prost(message, repeated, tag = "2")]
    pub extents: Vec<ExtentRow>,
    /// Present in place of extents if the piece's blob lies only in a remote.
    #[prost(message, optional, boxed, tag = "3")]
    pub remote: Option<Box<RemotePlace>>,
}

/// The orphans and the snapshot request that a mount must answer in its next report.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Poll {
    /// Inode numbers.
    #[prost(uint64, repeated, tag = "1")]
    pub orphans: Vec<u64>,
    /// The orphan number up to which that list is complete.
    #[prost(uint64, tag = "2")]
    pub orphans_upto: u64,
    /// The number of the request that waits for mounts to flush; 0 = none.
    #[prost(uint64, tag = "3")]
    pub snapshot_request: u64,
}

/// A tree as a whole.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TreeStatus {
    #[prost(message, required, tag = "1")]
    pub usage: Usage,
    /// Oldest first.
    #[prost(message, repeated, tag = "2")]
    pub snapshots: Vec<SnapshotRow>,
    /// Not taken yet.
    #[prost(message, repeated, tag = "3")]
    pub requested: Vec<SnapshotRow>,
    #[prost(message, required, tag = "4")]
    pub schedule: Schedule,
    /// Sessions that have it mounted.
    #[prost(uint64, repeated, tag = "5")]
    pub mounts: Vec<u64>,
    /// Files without a name whose space has not come back yet, counted up to 10,000.
    #[prost(uint64, tag = "6")]
    pub orphans: u64,
    /// Orphans that a mount has open.
    #[prost(uint64, tag = "7")]
    pub open_orphans: u64,
    /// Removed subtrees or deleted snapshots are still being worked off.
    #[prost(bool, tag = "8")]
    pub is_freeing: bool,
    /// `.snap` is switched off.
    #[prost(bool, tag = "9")]
    pub hides_snapshots: bool,
}

/// What a consistency check has found.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckReport {
    #[prost(uint64, tag = "1")]
    pub problem_count: u64,
    /// The first 100.
    #[prost(string, repeated, tag = "2")]
    pub problems: Vec<String>,
    /// Orphans that no live mount holds back, and that the leader has yet to purge.
    #[prost(uint64, tag = "3")]
    pub unheld_orphans: u64,
    /// Directories that hold more than their quota.
    #[prost(uint64, tag = "4")]
    pub over_quota: u64,
    /// What the tree's rows take in a Raft snapshot.
    #[prost(uint64, tag = "5")]
    pub metadata_bytes: u64,
    /// Versions whose bytes are nowhere: their remote was given up, or they came from a primary that could not read them.
    #[prost(uint64, tag = "6")]
    pub lost_count: u64,
    /// The first 100 of them, as `BUCKET/KEY`.
    #[prost(string, repeated, tag = "7")]
    pub lost: Vec<String>,
    /// The answer to [`crate::damage::AskDamagedNames`].
    #[prost(message, optional, tag = "30")]
    pub damaged: Option<crate::damage::DamagedNames>,
}
