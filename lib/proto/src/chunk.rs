//! Messages to chunkservers.

use prost::Message;

/// Names a shard exactly; every request to a chunkserver carries it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ShardName {
    #[prost(uint64, tag = "1")]
    pub placement: u64,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
    /// Index in the chunk.
    #[prost(uint32, tag = "3")]
    pub index: u32,
}

/// Appends the payload at exactly `offset` of the shard. Acked when written and flushed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Append {
    #[prost(message, required, tag = "1")]
    pub shard: ShardName,
    /// Must equal the stored epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Must equal the shard's length, bytes.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// The write serves to free space and may use the disk's reserve.
    #[prost(bool, tag = "4")]
    pub reserve: bool,
    /// Background work: it yields to clients' requests.
    #[prost(bool, tag = "5")]
    pub background: bool,
    /// The payload only holds the place of bytes that are given up, and reads of it fail. Since feature level 38.
    #[prost(bool, tag = "6")]
    pub is_hole: bool,
}

/// Raises the epoch, durably, then answers the length. Creates the shard, empty, if it is absent.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Fence {
    #[prost(message, required, tag = "1")]
    pub shard: ShardName,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// Fixes the length for ever (it was decided in Raft).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Seal {
    #[prost(message, required, tag = "1")]
    pub shard: ShardName,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Shard bytes.
    #[prost(uint64, tag = "3")]
    pub len: u64,
}

/// Reads `len` bytes at `offset` of the shard; they come as payload, verified.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Read {
    #[prost(message, required, tag = "1")]
    pub shard: ShardName,
    /// Shard bytes.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// Bytes, at most 1 MiB.
    #[prost(uint32, tag = "3")]
    pub len: u32,
    /// Background work: it yields to clients' requests.
    #[prost(bool, tag = "4")]
    pub background: bool,
}

/// Deletes shards; the metaserver has decided so.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Delete {
    #[prost(uint64, repeated, tag = "1")]
    pub placements: Vec<u64>,
}

/// Answer to [`Append`], [`Fence`], [`Seal`]: the state of the shard.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ShardState {
    /// Durable length, bytes.
    #[prost(uint64, tag = "1")]
    pub len: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The shard lost an unflushed tail at a restart, or was created by the fence. Its length is then only a lower
    /// bound.
    #[prost(bool, tag = "3")]
    pub cut: bool,
    #[prost(bool, tag = "4")]
    pub sealed: bool,
    /// The length comes from recovery and no append has confirmed it since: it lacks any writes that the disk lost.
    #[prost(bool, tag = "5")]
    pub from_disk: bool,
    /// In the answer to a fence: the shard is empty, and its store has run since before it was granted. So no append to
    /// it was ever acknowledged, whatever `cut` and `from_disk` say.
    #[prost(bool, tag = "6")]
    pub is_never_written: bool,
}

/// Asks which shards the store holds.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ListShards {
    /// Only placements above this one.
    #[prost(uint64, tag = "1")]
    pub after: u64,
}

/// A page of shards, by placement.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ShardList {
    #[prost(message, repeated, tag = "1")]
    pub shards: Vec<ShardName>,
    #[prost(bool, tag = "2")]
    pub more: bool,
}

/// Asks what a store holds of a range of chunks, which shards it has found damaged, and how far
/// its scrub is.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Inventory {
    /// Chunks above this one.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// The last chunk to list, inclusive. Nothing is listed if it is not above `after`.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
    /// The cluster's repair share, from which the store derives that of its scrub.
    #[prost(uint32, optional, tag = "40")]
    pub repair_share: Option<u32>,
}

/// A shard as a store holds it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HeldShard {
    #[prost(message, required, tag = "1")]
    pub name: ShardName,
    /// Durable length, bytes.
    #[prost(uint64, tag = "2")]
    pub len: u64,
}

/// Answer to [`Inventory`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InventoryPage {
    /// The shards of chunks up to `upto`, by chunk.
    #[prost(message, repeated, tag = "1")]
    pub shards: Vec<HeldShard>,
    /// The last chunk that this page covers. It is below the requested one if the page would otherwise be too large.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
    /// Shards with bytes that failed their checksum or could not be read.
    #[prost(message, repeated, tag = "3")]
    pub damaged: Vec<ShardName>,
    #[prost(message, required, tag = "4")]
    pub scrub: ScrubState,
    /// The bytes of whole pieces that the disk transfers in a second of its time, once that is measured.
    #[prost(uint64, optional, tag = "40")]
    pub piece_bytes_per_s: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ScrubState {
    /// The duration of one whole scrub round, in seconds; 0 if the scrub does not run.
    #[prost(uint64, tag = "1")]
    pub cycle_s: u64,
    /// Bytes of this round read so far.
    #[prost(uint64, tag = "2")]
    pub done_bytes: u64,
    /// Bytes of this round.
    #[prost(uint64, tag = "3")]
    pub total_bytes: u64,
    /// Bytes a second aimed at.
    #[prost(uint64, tag = "4")]
    pub rate_bytes: u64,
    /// Rounds finished since the process started.
    #[prost(uint64, tag = "5")]
    pub rounds: u64,
    /// How long ago the last round ended. Absent during a store's first round, and from older nodes.
    #[prost(uint64, optional, tag = "6")]
    pub ended_ago_ms: Option<u64>,
    /// The present round takes much longer than it should.
    #[prost(bool, tag = "7")]
    pub is_overdue: bool,
    /// How long a round should take: the cycle, or longer if the disk holds too much for that. 0 from older nodes.
    #[prost(uint64, tag = "8")]
    pub period_ms: u64,
}

/// Asks a process to take a directory of its machine into the pool, now and at every start.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AddDisk {
    /// Absolute.
    #[prost(string, tag = "1")]
    pub path: String,
}

/// Answer to [`AddDisk`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DiskAdded {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
}
