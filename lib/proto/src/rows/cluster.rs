//! Rows of the cluster itself: its settings, sessions, keys and counters.

use prost::Message;
use prost::bytes::Bytes;

use super::{DeviceClass, RedundancyRow};
use crate::remote_place::RemoteClass;

/// A session: one process start that may hold grants and send commands.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionRow {
    /// Process name, for display.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Commands at or below are acknowledged by the client.
    #[prost(uint64, tag = "2")]
    pub floor: u64,
    #[prost(bool, tag = "3")]
    pub ended: bool,
    /// Its outcomes outlive it, so that a mount with write-back learns after an outage what was applied. This and the next since
    /// feature level 27.
    #[prost(bool, tag = "4")]
    pub keeps_outcomes: bool,
    /// The cluster clock at which the outcomes of an ended session may be deleted.
    #[prost(uint64, tag = "5")]
    pub kept_until_clock_ms: u64,
    /// The highest feature level that its program knows; 0 if that is unknown. Since feature level 30.
    #[prost(uint64, tag = "6")]
    pub known_level: u64,
}

/// The outcome of a command, kept until the client has acknowledged it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OutcomeRow {
    /// CRC-64 of the command's body.
    #[prost(uint64, tag = "1")]
    pub body_hash: u64,
    /// The encoded outcome.
    #[prost(bytes = "bytes", tag = "2")]
    pub outcome: Bytes,
}

/// An access key. The secret is sealed with a key derived from the cluster secret.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccessKeyRow {
    #[prost(string, tag = "1")]
    pub user: String,
    /// nonce (12 bytes) and AES-256-GCM ciphertext.
    #[prost(bytes = "bytes", tag = "2")]
    pub sealed_secret: Bytes,
    #[prost(bool, tag = "3")]
    pub is_root: bool,
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// It was mirrored, and is a root key of this other cluster; 0 = no. Since feature level 21.
    #[prost(fixed64, tag = "5")]
    pub root_of: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CounterRow {
    /// The last number given out.
    #[prost(uint64, tag = "1")]
    pub last: u64,
}

/// What the cluster is; written by its first command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClusterRow {
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    /// Decides which commands and fields may be written.
    #[prost(uint64, tag = "2")]
    pub feature_level: u64,
    /// Logical partitions, fixed.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Default policy.
    #[prost(message, required, tag = "4")]
    pub redundancy: RedundancyRow,
    /// Logical bytes of a chunk.
    #[prost(uint64, tag = "5")]
    pub chunk_capacity: u64,
    #[prost(uint64, tag = "6")]
    pub cell_size: u64,
    /// When the feature level rose last, milliseconds since 1970; 0 = not since level 9.
    #[prost(uint64, tag = "7")]
    pub raised_ms: u64,
    /// The storage classes that have a redundancy of their own.
    #[prost(message, repeated, tag = "8")]
    pub classes: Vec<ClassRow>,
    /// How many replicas of the metadata an operator wants; absent: by the number of nodes.
    #[prost(uint32, optional, tag = "9")]
    pub voters: Option<u32>,
    /// The cluster's incarnation: 0 at first, and raised by every recovery of the metadata.
    #[prost(uint64, tag = "10")]
    pub incarnation: u64,
    /// After a recovery no shard is deleted until this reading of the cluster clock.
    #[prost(uint64, optional, tag = "11")]
    pub keeps_shards_until_clock_ms: Option<u64>,
    /// How long a silent disk is waited for, if an operator has set it.
    #[prost(uint64, optional, tag = "12")]
    pub rebuild_delay_s: Option<u64>,
    /// The name of the root encryption key; empty if it was never replaced.
    #[prost(bytes = "vec", tag = "13")]
    pub root_key: Vec<u8>,
    /// Present while some keys may still be wrapped by an earlier root key. It rises whenever another such key may have
    /// been stored.
    #[prost(uint64, optional, tag = "14")]
    pub rewrap_round: Option<u64>,
    /// The cluster has been paired with a second site, so apply checks this site's role for each dataset that a command
    /// changes. Since feature level 21.
    #[prost(bool, tag = "15")]
    pub has_datasets: bool,
    /// Since feature level 23.
    #[prost(message, repeated, tag = "16")]
    pub remote_classes: Vec<RemoteClass>,
    /// The last counter that would have left its range. Since feature level 24.
    #[prost(message, optional, boxed, tag = "17")]
    pub saturated_counter: Option<Box<SaturatedCounter>>,
    /// Repair's percentage of a disk's time, if an operator has set it. Since feature level 28.
    #[prost(uint32, optional, tag = "40")]
    pub repair_share: Option<u32>,
    /// Absent in an upgraded cluster until an operator sets it. Since feature level 30.
    #[prost(message, optional, tag = "41")]
    pub compression_setting: Option<Compression>,
}

impl ClusterRow {
    pub fn compression(&self) -> Compression {
        self.compression_setting.unwrap_or(Compression::OF_UPGRADED_CLUSTERS)
    }
}

/// Whether aged chunks are compressed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Compression {
    #[prost(bool, tag = "1")]
    pub is_on: bool,
    /// A chunk is due this long after its writer has released it.
    #[prost(uint64, tag = "2")]
    pub after_s: u64,
}

impl Compression {
    pub const OF_NEW_CLUSTERS: Compression = Compression { is_on: true, after_s: 3600 };
    pub const OF_UPGRADED_CLUSTERS: Compression = Compression { is_on: false, ..Compression::OF_NEW_CLUSTERS };
}

/// The redundancy of a storage class, and the disks that it prefers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClassRow {
    #[prost(uint32, tag = "1")]
    pub class: u32,
    #[prost(message, required, tag = "2")]
    pub redundancy: RedundancyRow,
    #[prost(enumeration = "DeviceClass", tag = "3")]
    pub device: i32,
}

/// The cluster clock, as last stored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClockRow {
    /// It begins at the wall clock and stands still while there is no leader.
    #[prost(uint64, tag = "1")]
    pub clock_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SaturatedCounter {
    /// What it counts, in words for an operator.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}
