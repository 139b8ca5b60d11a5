//! What leader, executors and stores agree on about background work: pieces, ranks, shares, and the reasons for a wait.

use std::ops::RangeInclusive;

use prost::{Enumeration, Message};
use types::redundancy::Redundancy;

use crate::rows::{ChunkRow, RedundancyRow};

/// The most bytes of one read or append.
pub const REQUEST_BYTES: u64 = 1 << 20;
/// A piece is up to four adjacent requests. They are admitted together, so that a hard disk seeks once for all of them.
pub const PIECE_BYTES: u64 = 4 * REQUEST_BYTES;
/// The disk time of writing a piece, flushing it and reading it back, counted in reads.
const TARGET_READS: u64 = 3;

/// The percentage of a disk's time that repair gets beside clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RepairShare(u32);

impl RepairShare {
    pub const PERCENTS: RangeInclusive<u32> = 5..=90;

    /// The share that a row or a message states, within its limits. Without one, the default applies.
    pub fn stated(percent: Option<u32>) -> RepairShare {
        RepairShare(percent.unwrap_or(30).clamp(*Self::PERCENTS.start(), *Self::PERCENTS.end()))
    }

    pub fn percent(self) -> u32 {
        self.0
    }

    /// The bytes of new shards a second that disks rebuild beside clients, if together they can read `bytes_per_s`.
    pub fn rebuild_rate(self, bytes_per_s: u64, policy: Redundancy) -> u64 {
        bytes_per_s / 100 * u64::from(self.0) / (policy.needed() as u64 + TARGET_READS)
    }

    /// The thousandths of a disk's time that work of this rank gets.
    pub fn thousandths(self, rank: Rank) -> u32 {
        match rank {
            Rank::Routine => self.0 * 10 / 3,
            Rank::Repair => self.0 * 10,
            Rank::Urgent => (self.0 * 2).min(*Self::PERCENTS.end()) * 10,
        }
    }
}

impl Default for RepairShare {
    fn default() -> RepairShare {
        RepairShare::stated(None)
    }
}

/// Sets the cluster's [`RepairShare`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetRepairShare {
    #[prost(uint32, tag = "1")]
    pub percent: u32,
}

/// How much background work matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum Rank {
    /// The scrub, and all jobs that have no higher rank.
    Routine = 0,
    /// Repairs, drains, and compactions of a full pool.
    Repair = 1,
    /// Repairs of chunks that have no shard to spare.
    Urgent = 2,
}

/// Asks a store for the turn of one piece. The requests of the piece follow with the same request id.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Admit {
    #[prost(enumeration = "Rank", tag = "1")]
    pub rank: i32,
    /// See [`RepairShare`].
    #[prost(uint32, optional, tag = "2")]
    pub repair_share: Option<u32>,
    /// The bytes of its requests together.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// How long it has waited in earlier calls, which keeps its place in the queue.
    #[prost(uint64, tag = "4")]
    pub waited_ms: u64,
}

/// Answer to [`Admit`]. It comes within half a second, and a caller that is not admitted yet asks again.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AdmitAnswer {
    #[prost(bool, tag = "1")]
    pub is_admitted: bool,
    /// How long the store has held this call. The rest of its latency is that of the network.
    #[prost(uint64, tag = "2")]
    pub held_ms: u64,
    /// The disk serves clients, so the share applies.
    #[prost(bool, tag = "3")]
    pub has_clients: bool,
}

/// The most bytes that an executor holds for a job that builds `targets` shards of a chunk: the pieces that it reads,
/// those that it computes from them, and those that it writes meanwhile. A compaction has no targets.
pub fn job_memory(row: &ChunkRow, targets: usize, target_redundancy: Option<RedundancyRow>) -> u64 {
    let policies = row.redundancy.policy().into_iter().chain(target_redundancy.and_then(|target| target.policy()));
    let read: usize = policies.map(|policy| policy.needed()).sum();
    row.sealed_len.min(PIECE_BYTES) * (read + 2 * targets.max(1)) as u64
}

/// What a move waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum Wait {
    /// Other moves come first on its disks.
    Turn = 0,
    /// No disk can take its new shards.
    Room = 1,
    /// Its last attempt has failed, and the next follows after a pause.
    Retry = 2,
    /// A new leader has not heard from all disks yet.
    Heartbeats = 3,
    /// A former leader has leased it, and no executor has reported it yet.
    FormerLeader = 4,
    /// Its executor reports no progress.
    Executor = 5,
    /// It runs, within the share of the disks' time that clients leave it.
    Clients = 6,
    /// The chunk is still open.
    Seal = 7,
    /// Too few of the chunk's shards can be read.
    Shards = 8,
    /// A shard is on a silent disk, which may still return.
    RebuildDelay = 9,
}

/// The chunks that wait for one reason.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WaitTotal {
    #[prost(enumeration = "Wait", tag = "1")]
    pub wait: i32,
    #[prost(uint64, tag = "2")]
    pub chunks: u64,
}

/// How fast the cluster would rebuild a disk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RebuildRate {
    /// Bytes of new shards a second.
    #[prost(uint64, tag = "1")]
    pub bytes_per_s: u64,
    /// The last rebuild had this rate. Otherwise it follows from the disks' measured speed and the share.
    #[prost(bool, tag = "2")]
    pub is_of_last_rebuild: bool,
}
