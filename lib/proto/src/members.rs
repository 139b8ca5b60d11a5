//! Adding and removing disks and nodes: commands, and the leader's answers on safety and planned moves.

use prost::Message;

use crate::background::{Wait, WaitTotal};
use crate::rows::{DeviceClass, RedundancyRow};

/// Starts or cancels the drain of disks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DrainDisks {
    #[prost(uint64, repeated, tag = "1")]
    pub disks: Vec<u64>,
    /// True starts the drain. False cancels it and puts the disks back into use.
    #[prost(bool, tag = "2")]
    pub draining: bool,
}

/// Changes what an operator has said about disks. An absent field stays as it is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConfigureDisks {
    #[prost(uint64, repeated, tag = "1")]
    pub disks: Vec<u64>,
    /// `Unknown`: as detected.
    #[prost(enumeration = "DeviceClass", optional, tag = "2")]
    pub device: Option<i32>,
    #[prost(bool, optional, tag = "3")]
    pub is_metadata_only: Option<bool>,
    #[prost(bool, optional, tag = "4")]
    pub is_slow_by_design: Option<bool>,
}

/// Sets how many replicas of the metadata there are to be: 3 or 5. Absent: by the number of nodes.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetVoters {
    #[prost(uint32, optional, tag = "1")]
    pub voters: Option<u32>,
}

/// Gives a disk up until it works again, or takes it back.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NamedDisk {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
}

/// Begins or ends a time in which the silence of disks is expected.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetMaintenance {
    #[prost(uint64, repeated, tag = "1")]
    pub disks: Vec<u64>,
    /// How long the maintenance lasts, counted from now. `None` ends it.
    #[prost(uint64, optional, tag = "2")]
    pub period_ms: Option<u64>,
}

/// Sets how long a silent disk is waited for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetRebuildDelay {
    #[prost(uint64, tag = "1")]
    pub seconds: u64,
}

/// Takes a disk out of the pool for good.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemoveDisk {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    /// The disk will not come back, so it is removed even if it holds shards that are still needed.
    #[prost(bool, tag = "2")]
    pub lost: bool,
}

/// Removes a replica from the Raft group permanently, because another one votes in its place or its node is being
/// removed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaveReplica {
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
}

/// A machine asks to join the cluster as a node, or an existing node asks to renew its certificate.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinNode {
    /// Its name: unique, and for people.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The sender is already a node, and only renews its certificate.
    #[prost(bool, tag = "2")]
    pub renews: bool,
    /// The sender has a key service or a key command, so it will not store the root key plain.
    #[prost(bool, tag = "3")]
    pub wraps_root_keys: bool,
}

/// A host asks for its next certificate, by the signed request that it would send to an admin port. The answer's payload
/// is the body of the response.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct RenewHost {
    /// The path of one of the admin routes that issue a host's credentials.
    #[prost(string, tag = "1")]
    pub path: String,
    /// Each is `name:value`.
    #[prost(string, repeated, tag = "2")]
    pub headers: Vec<String>,
    #[prost(bytes = "bytes", tag = "3")]
    pub body: prost::bytes::Bytes,
}

impl std::fmt::Debug for RenewHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RenewHost").field("path", &self.path).finish_non_exhaustive()
    }
}

/// A step in rotating the cluster's certificate authority. All nodes finish one step before any begins the next.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct ExchangeAuthority {
    /// The new authority, as it is kept in `authority.json`.
    #[prost(string, tag = "1")]
    pub authority: String,
    /// See [`exchange`].
    #[prost(uint32, tag = "2")]
    pub step: u32,
}

impl std::fmt::Debug for ExchangeAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExchangeAuthority").field("step", &self.step).finish_non_exhaustive()
    }
}

/// Steps of the exchange of an authority.
pub mod exchange {
    /// Checks that the node can take part; changes nothing.
    pub const ASK: u32 = 0;
    /// The node trusts the new authority in addition to the current one.
    pub const TRUST: u32 = 1;
    /// The node presents a certificate that the new authority has signed.
    pub const SIGN: u32 = 2;
    /// The node trusts only the new authority.
    pub const FORGET: u32 = 3;
}

/// What a node needs to take part.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct NodeJoined {
    /// Its certificates, as they are kept in `tls.json`.
    #[prost(string, tag = "1")]
    pub certificates: String,
    /// The metaserver replicas: Raft ids and addresses.
    #[prost(uint64, repeated, tag = "2")]
    pub member_ids: Vec<u64>,
    #[prost(string, repeated, tag = "3")]
    pub members: Vec<String>,
    /// The cluster's root key, as it is kept in `root-key`; empty: the operator gives it to each node.
    #[prost(string, tag = "4")]
    pub root_key: String,
    /// The cluster's certificate authority, as it is kept in `authority.json`: every node can let others in.
    #[prost(string, tag = "5")]
    pub authority: String,
    /// The cluster's incarnation.
    #[prost(uint64, tag = "6")]
    pub incarnation: u64,
    /// The cluster's feature level; 0 from older nodes.
    #[prost(uint64, tag = "7")]
    pub feature_level: u64,
    /// The other root keys of the cluster, which older backups of the metadata need.
    #[prost(string, repeated, tag = "8")]
    pub former_root_keys: Vec<String>,
    /// As far as the sender knows, the root key has never lain plain on a disk.
    #[prost(bool, tag = "9")]
    pub was_always_wrapped: bool,
    #[prost(message, repeated, tag = "10")]
    pub node_secrets: Vec<NodeSecret>,
}

impl std::fmt::Debug for NodeJoined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeJoined").field("members", &self.members).finish_non_exhaustive()
    }
}

/// Raises the cluster's feature level by one: older programs are shut out from then on.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RaiseLevel {
    #[prost(uint64, tag = "1")]
    pub level: u64,
}

/// Changes the redundancy of new data; data with less is transcoded in the background.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetRedundancy {
    #[prost(message, required, tag = "1")]
    pub redundancy: RedundancyRow,
}

/// Whether disks and nodes can be removed at once, now.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskSafety {
    #[prost(uint64, repeated, tag = "1")]
    pub disks: Vec<u64>,
    /// Names of processes, metaservers too.
    #[prost(string, repeated, tag = "2")]
    pub nodes: Vec<String>,
}

/// The answer to [`AskSafety`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Safety {
    /// No data is lost and metadata keeps its majority.
    #[prost(bool, tag = "1")]
    pub safe: bool,
    /// Why, in one line.
    #[prost(string, tag = "2")]
    pub reason: String,
    /// Chunks that could not be read any more, and bytes of users in them.
    #[prost(uint64, tag = "3")]
    pub chunks_lost: u64,
    #[prost(uint64, tag = "4")]
    pub bytes_lost: u64,
    /// Chunks that would lack shards but stay readable, and bytes to be written to mend them.
    #[prost(uint64, tag = "5")]
    pub chunks_degraded: u64,
    #[prost(uint64, tag = "6")]
    pub bytes_to_repair: u64,
    /// The number of responding metaserver replicas that would remain. The next fields give the total, and the size of
    /// a majority.
    #[prost(uint64, tag = "7")]
    pub replicas_left: u64,
    #[prost(uint64, tag = "8")]
    pub replicas: u64,
    #[prost(uint64, tag = "9")]
    pub majority: u64,
    /// A named disk or node that does not exist.
    #[prost(string, tag = "10")]
    pub unknown: String,
}

/// What the cluster would move now.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlanView {
    /// The first moves, in the order in which they begin.
    #[prost(message, repeated, tag = "1")]
    pub moves: Vec<PlannedMove>,
    /// All moves, by reason.
    #[prost(message, repeated, tag = "2")]
    pub totals: Vec<PlanTotal>,
    /// Seconds until all is done; 0 = nothing to do.
    #[prost(uint64, tag = "3")]
    pub eta_s: u64,
    /// The speed that the estimate assumes, bytes of new shards a second.
    #[prost(uint64, tag = "4")]
    pub bytes_per_s: u64,
    /// There may be more work, which has not been found yet.
    #[prost(bool, tag = "5")]
    pub is_counting: bool,
    /// Why chunks wait. This includes those for which no move can be planned yet.
    #[prost(message, repeated, tag = "6")]
    pub waits: Vec<WaitTotal>,
}

/// Values of [`PlannedMove::why`] and [`PlanTotal::why`].
pub mod why {
    /// A shard is lacking or bad.
    pub const REPAIR: u32 = 1;
    /// Its disk is drained.
    pub const DRAIN: u32 = 2;
    /// A failure domain holds more shards of a chunk than it must.
    pub const SPREAD: u32 = 3;
    /// Its disk is much fuller than another.
    pub const BALANCE: u32 = 4;
    /// A mostly dead chunk's live bytes go elsewhere.
    pub const COMPACT: u32 = 5;
    /// A full chunk of copies is turned into stripes.
    pub const TRANSCODE: u32 = 6;
    /// An aged chunk is compressed.
    pub const COMPRESS: u32 = 7;
}

/// Shards of one chunk that will be moved together.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlannedMove {
    /// See [`why`].
    #[prost(uint32, tag = "1")]
    pub why: u32,
    #[prost(uint64, tag = "2")]
    pub chunk: u64,
    /// Bytes of new shards.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Disks whose shards are replaced; empty where there is none any more.
    #[prost(uint64, repeated, tag = "4")]
    pub sources: Vec<u64>,
    /// Disks of the new shards; empty for a compaction, or if no disk can take them now.
    #[prost(uint64, repeated, tag = "5")]
    pub targets: Vec<u64>,
    /// It has begun.
    #[prost(bool, tag = "6")]
    pub under_way: bool,
    /// Absent if nothing holds it up, and from older leaders.
    #[prost(enumeration = "Wait", optional, tag = "7")]
    pub wait: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PlanTotal {
    /// See [`why`].
    #[prost(uint32, tag = "1")]
    pub why: u32,
    #[prost(uint64, tag = "2")]
    pub moves: u64,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// How many of these moves cannot begin because no disk can take their shards now.
    #[prost(uint64, tag = "4")]
    pub blocked: u64,
}

/// What a disk holds according to the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DiskLoad {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    /// Shards that are needed, and their bytes.
    #[prost(uint64, tag = "2")]
    pub shards: u64,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// A secret that only nodes have. It wraps the sealing keys of one generation. As a request, it asks a node to keep it durably.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[prost(skip_debug)]
pub struct NodeSecret {
    /// Several secrets have the same generation if a rotation was interrupted. The metadata uses at most one of them.
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub secret: Vec<u8>,
}

impl std::fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSecret").field("generation", &self.generation).finish_non_exhaustive()
    }
}

/// Why a question about leaving disks has no answer yet.
pub const STILL_COUNTING: &str = "the chunks of these disks are still being counted; ask again in a moment";
