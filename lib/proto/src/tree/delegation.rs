//! Write delegations: a mount that is alone in a directory completes changes there by itself, and sends them afterwards.
//!
//! A delegation covers one [unit](super::lease), and is used only under the mount's read lease. Its row keeps other
//! clients from changing the unit while that lease is interrupted.

use prost::Message;

use super::change::{Caller, Change};

/// Asks for the delegation of a directory. It is refused with EAGAIN while another client uses it, or space is short.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskDelegation {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    #[prost(uint64, tag = "2")]
    pub unit: u64,
}

/// What the holder of a delegation must know of the directories above.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Delegation {
    /// 1 for the root.
    #[prost(uint32, tag = "1")]
    pub depth: u32,
    /// This directory or one above it has a quota.
    #[prost(bool, tag = "2")]
    pub has_quota: bool,
}

/// What a mount with write-back adds to the renewal of its lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WriteBackState {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The mount has received the revocations up to this number.
    #[prost(uint64, tag = "2")]
    pub received: u64,
    /// See [`AcknowledgeRevocations`].
    #[prost(uint64, tag = "3")]
    pub acknowledged: u64,
}

/// Delegations that the leader takes back. The first revocation of a lease names no unit, and revokes all delegations
/// of the mount's earlier leases.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Revocations {
    #[prost(uint64, repeated, tag = "1")]
    pub units: Vec<u64>,
    /// The number of the last of them.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
}

/// Acknowledges the revocations up to a number. Every change that the mount had completed locally when it received them
/// has been committed or discarded.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AcknowledgeRevocations {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    #[prost(uint64, tag = "2")]
    pub upto: u64,
}

/// Makes all mounts of the tree commit the changes that they have completed locally, so that the totals are exact.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RevokeAll {}

/// Applies the oldest changes of a mount's queue, all or none. Fails with EAGAIN if another client has changed
/// what one of them depends on.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ApplyQueued {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// A random, nonzero id of the mount's queue. It lets apply recognise changes that are sent again in another
    /// session.
    #[prost(fixed64, tag = "2")]
    pub queue: u64,
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<QueuedChange>,
    /// The directories that these changes make get rows as delegations of the session. Since feature level 27.
    #[prost(bool, tag = "4")]
    pub holds_new_directories: bool,
}

/// A change that a mount has completed, with all that its result depends on.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct QueuedChange {
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The leader's time, as the mount knew it.
    #[prost(uint64, tag = "2")]
    pub now_ms: u64,
    /// Of a create: a number that the mount has reserved.
    #[prost(uint64, tag = "3")]
    pub new_inode: u64,
    /// The change counters of the affected units, as they were before this change.
    #[prost(message, repeated, tag = "4")]
    pub counters: Vec<UnitCounter>,
    #[prost(oneof = "Change", tags = "10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31")]
    pub change: Option<Change>,
    /// A checksum of the names and inodes that the change depends on. If they are the same, it is applied although a counter
    /// differs. This and the next since feature level 27.
    #[prost(fixed64, optional, tag = "5")]
    pub precondition: Option<u64>,
    /// See [`ChangeTree::lost_lock_session`](super::change::ChangeTree::lost_lock_session).
    #[prost(uint64, tag = "6")]
    pub lost_lock_session: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct UnitCounter {
    #[prost(uint64, tag = "1")]
    pub unit: u64,
    /// See `Node::changes`.
    #[prost(uint64, tag = "2")]
    pub changes: u64,
}
