//! Read leases: what a mount may cache of a tree, and how the leader takes it back before a change.
//!
//! A *unit* is what is cached and recalled as one: a directory with its names and the files that have only ever had one name, or
//! a file that has had several. It has the number of that inode.

use std::time::Duration;

use prost::Message;
use prost::bytes::Bytes;
use types::ids::BucketId;

use super::delegation::{Revocations, WriteBackState};
use super::rows::{Attributes, Security};

/// How long a mount may use its cache after it has asked for a renewal.
pub const LEASE: Duration = Duration::from_secs(1);
/// How long the leader respects a lease after that request has arrived. The difference covers clocks that run at different rates.
pub const LEASE_AT_LEADER: Duration = Duration::from_millis(1250);

/// The part of a command that concerns caches. It is outside the command's hash, since each attempt may have another.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Leases {
    /// The sender's lease; 0 = none. It is not recalled, and learns the changes from the outcome.
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    /// Set by the leader: the units that no other mount has cached. Apply refuses a command that would change any other
    /// unit.
    #[prost(message, optional, tag = "2")]
    pub recalled: Option<Units>,
}

/// Units of one tree.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Units {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// Ascending.
    #[prost(uint64, repeated, tag = "2")]
    pub units: Vec<u64>,
    #[prost(bool, tag = "3")]
    pub is_whole_tree: bool,
}

impl Units {
    pub fn whole_tree(bucket: BucketId) -> Units {
        Units { bucket: bucket.0, units: Vec::new(), is_whole_tree: true }
    }

    /// Whether all of `other` is among these.
    pub fn contains(&self, other: &Units) -> bool {
        let has_each = || other.units.iter().all(|unit| self.units.binary_search(unit).is_ok());
        self.bucket == other.bucket && (self.is_whole_tree || !other.is_whole_tree && has_each())
    }

    /// Adds more units of the same tree.
    pub fn extend(&mut self, more: &Units) {
        self.is_whole_tree |= more.is_whole_tree;
        self.units.extend(&more.units);
        self.units.sort_unstable();
        self.units.dedup();
    }
}

/// Asks that the answer to a question come with facts to cache.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskFacts {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    /// Also a whole page of the directory, after this cookie.
    #[prost(uint64, optional, tag = "2")]
    pub page_after: Option<u64>,
}

/// Facts about a unit that a mount may cache. They are valid at one value of the unit's change counter, and need not be
/// complete.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UnitFacts {
    #[prost(uint64, tag = "1")]
    pub unit: u64,
    /// See `Node::changes`.
    #[prost(uint64, tag = "2")]
    pub changes: u64,
    #[prost(message, repeated, tag = "3")]
    pub names: Vec<NameFact>,
    /// The unit's own inode is among them, unless it has lost its last name.
    #[prost(message, repeated, tag = "4")]
    pub inodes: Vec<InodeFact>,
    /// In an outcome: inodes that the command has taken out of the unit.
    #[prost(uint64, repeated, tag = "5")]
    pub left: Vec<u64>,
    /// The range of directory cookies for which `names` is complete.
    #[prost(message, optional, tag = "6")]
    pub listed: Option<Cookies>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NameFact {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// 0 = the name does not exist.
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// The file type bits of its mode.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeFact {
    #[prost(message, required, tag = "1")]
    pub attributes: Attributes,
    /// Of a symbolic link.
    #[prost(bytes = "bytes", tag = "2")]
    pub target: Bytes,
    /// The inode has extended attributes other than those in `security`.
    #[prost(bool, tag = "3")]
    pub has_xattrs: bool,
    /// Of a directory: its `..`.
    #[prost(uint64, tag = "4")]
    pub parent: u64,
    #[prost(message, optional, boxed, tag = "5")]
    pub security: Option<Box<Security>>,
}

/// Positions in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Cookies {
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// Inclusive; `u64::MAX` at the directory's end.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
}

/// Renews a lease, and waits a moment for recalls.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RenewLease {
    /// 0 = the mount has none.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    /// The mount has received the recalls up to this number.
    #[prost(uint64, tag = "2")]
    pub received: u64,
    #[prost(message, optional, tag = "3")]
    pub write_back: Option<WriteBackState>,
}

/// The answer to [`RenewLease`]. The mount drops the recalled units before it relies on the renewal.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Renewal {
    /// The lease's id, whose high half is the leader's term. If it differs from the id in the request, the mount must
    /// drop its whole cache.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub recalled_units: Vec<u64>,
    /// The number of the last of these recalls.
    #[prost(uint64, tag = "3")]
    pub upto: u64,
    /// The revocations of delegations that the mount has not received yet, if there are any.
    #[prost(message, optional, tag = "4")]
    pub revocations: Option<Revocations>,
    /// The leader's time, milliseconds since 1970.
    #[prost(uint64, tag = "5")]
    pub now_ms: u64,
}

/// Says that neither the mount nor its kernel holds any more what the recalls with these numbers asked for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AcknowledgeRecalls {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// Inclusive.
    #[prost(uint64, tag = "3")]
    pub upto: u64,
}

/// Gives a lease up after an unmount, so that no change waits for it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EndLease {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}
