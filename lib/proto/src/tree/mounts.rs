//! What a tree records about its mounts so that they outlast an outage, and what an operator is shown of them.
//!
//! All rows here exist since feature level 27.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};

use super::rows::Lock;

/// The session of `bixi mount` is named by its machine, this, and a random number.
pub const SESSION_INFIX: &str = ":mount-";

/// The machine or the server in the name of a session.
pub fn host_of(session_name: &str) -> &str {
    session_name.rsplit_once(SESSION_INFIX).map_or(session_name, |(host, _)| host)
}

/// The first command of a mount in each of its sessions. Fails with EPERM if the mount was evicted in an earlier one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Join {
    /// The sessions that the mount has had since it last joined.
    #[prost(uint64, repeated, tag = "1")]
    pub earlier_sessions: Vec<u64>,
    #[prost(bool, tag = "2")]
    pub writes_back: bool,
    /// Where it is mounted on its machine.
    #[prost(string, tag = "3")]
    pub place: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DelegatedUnits {
    #[prost(uint64, repeated, tag = "1")]
    pub units: Vec<u64>,
}

/// A delegation. It counts for as long as its session lives.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DelegationRow {
    #[prost(uint64, tag = "1")]
    pub session: u64,
}

/// A mount as an operator sees it. It is also the row of a mount that is silent or evicted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MountInfo {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The name of its session, which begins with its machine's.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Where it is mounted on that machine; empty if it has not said so.
    #[prost(string, tag = "3")]
    pub place: String,
    #[prost(enumeration = "MountState", tag = "4")]
    pub state: i32,
    #[prost(bool, tag = "5")]
    pub writes_back: bool,
    /// The directories that are delegated to it, or were when its session ended.
    #[prost(uint64, tag = "6")]
    pub delegation_count: u64,
    /// When it was found silent or was evicted, milliseconds since 1970.
    #[prost(uint64, tag = "7")]
    pub ended_ms: u64,
    /// The paths of the first few delegated directories. They are not stored.
    #[prost(bytes = "bytes", repeated, tag = "8")]
    pub delegated_paths: Vec<Bytes>,
}

impl MountInfo {
    /// The words by which a snapshot or a message names it.
    pub fn label(&self) -> String {
        let place = if self.place.is_empty() { String::new() } else { format!(":{}", self.place) };
        format!("mount {} ({}{place})", self.session, host_of(&self.name))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum MountState {
    /// Its session lives.
    Live = 0,
    /// It has write-back and its session has ended, so it may come back with changes.
    Silent = 1,
    Evicted = 2,
}

/// Changes that a mount had confirmed to programs and could not commit. The row stays until an operator acknowledges it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SavedChanges {
    /// Drawn by the mount.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// See [`MountInfo::label`]. Set by apply, like the time.
    #[prost(string, tag = "2")]
    pub mount: String,
    #[prost(uint64, tag = "3")]
    pub noted_ms: u64,
    #[prost(uint64, tag = "4")]
    pub change_count: u64,
    /// The directory that holds them; empty if they could be saved nowhere.
    #[prost(string, tag = "5")]
    pub path: String,
    /// That directory is on the mount's machine, not in the tree.
    #[prost(bool, tag = "6")]
    pub is_local: bool,
    /// The last session in which the mount has joined the tree; 0 = that of the command.
    #[prost(uint64, tag = "7")]
    pub session: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskMounts {}

/// A page of the locks of a tree, in the order of inode numbers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskLocks {
    #[prost(uint64, tag = "1")]
    pub after_inode: u64,
}

/// A lock that is held or waited for.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LockInfo {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// One of the paths of the file; empty if it has none.
    #[prost(bytes = "bytes", tag = "2")]
    pub path: Bytes,
    #[prost(message, required, tag = "3")]
    pub lock: Lock,
    /// The name of its session.
    #[prost(string, tag = "4")]
    pub holder: String,
    #[prost(bool, tag = "5")]
    pub is_waiting: bool,
}

/// The answer to a question about mounts or locks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MountsView {
    #[prost(message, repeated, tag = "1")]
    pub mounts: Vec<MountInfo>,
    #[prost(message, repeated, tag = "2")]
    pub saved: Vec<SavedChanges>,
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockInfo>,
    /// Present if more locks follow after this inode.
    #[prost(uint64, optional, tag = "4")]
    pub next_after_inode: Option<u64>,
}
