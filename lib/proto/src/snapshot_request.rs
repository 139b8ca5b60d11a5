//! Snapshots of volumes that have no name yet: those for a mirror, and those of one instant of a group. Since feature level 21.
//!
//! ```text
//! Ask -> each owner takes its snapshot and completes no write -> Release -> each owner goes on, and confirms -> Name
//! ```
//!
//! Without a hold the middle is left out. An owner that is not released within a second goes on and confirms nothing.

use prost::{Message, Oneof};

use crate::leader_time::LeaderTime;

/// The most volumes of a group.
pub const GROUP_MAX: usize = 64;

/// The one request that a volume has at a time. The next one deletes its snapshot, unless that was put to use.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SnapshotRequest {
    /// A random id, chosen by the sender of the request.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub asked_clock_ms: u64,
    /// Other volumes are asked for the same instant.
    #[prost(bool, tag = "3")]
    pub is_of_group: bool,
    /// The number of the snapshot; 0 until it is taken.
    #[prost(uint64, tag = "4")]
    pub snapshot: u64,
    /// The volume's epoch then.
    #[prost(uint64, tag = "5")]
    pub epoch: u64,
    /// An owner with clients has taken it, and holds their writes back.
    #[prost(bool, tag = "6")]
    pub is_held: bool,
    /// All volumes have their snapshots.
    #[prost(bool, tag = "7")]
    pub is_released: bool,
    /// This volume has completed no write between its snapshot and the release.
    #[prost(bool, tag = "8")]
    pub is_confirmed: bool,
}

impl SnapshotRequest {
    pub fn is_done(&self) -> bool {
        self.snapshot != 0 && (self.is_confirmed || !self.is_of_group)
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct RequestSnapshots {
    #[prost(fixed64, tag = "10")]
    pub id: u64,
    #[prost(uint64, repeated, tag = "11")]
    pub volumes: Vec<u64>,
    #[prost(oneof = "RequestStep", tags = "1,2,3,4")]
    pub step: Option<RequestStep>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum RequestStep {
    #[prost(message, tag = "1")]
    Ask(NoArgument),
    #[prost(message, tag = "2")]
    Release(NoArgument),
    /// Sent by the owner of the one volume.
    #[prost(message, tag = "3")]
    Confirm(OwnerEpoch),
    /// Gives the requested snapshots a name, which turns them into users' snapshots.
    #[prost(message, tag = "4")]
    Name(GivenName),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NoArgument {}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OwnerEpoch {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct GivenName {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Makes a group of these volumes, or ends it if there are none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetVolumeGroup {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(string, repeated, tag = "2")]
    pub volumes: Vec<String>,
}

/// What an owner tells the leader with each watch, so that an idle volume needs no snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OwnerProgress {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The last record that it has completed.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// The owner read `sequence` no earlier than this time. Absent in the owner's first watch request.
    #[prost(message, optional, tag = "3")]
    pub made: Option<LeaderTime>,
}
