//! Requests between leader, nodes and replicas: heartbeats, grants, jobs, inventory checks and state hash checks.

use prost::{Enumeration, Message};

use crate::background::Rank;
use crate::chunk::ShardName;
use crate::meta::{ChunkEntry, FinishMove};
use crate::rows::{ExtentRow, RedundancyRow};
use crate::verdict::{EchoTarget, Measures, SickParts};

/// The heartbeat of a process's disks and sessions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Heartbeat {
    #[prost(uint64, repeated, tag = "1")]
    pub sessions: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    pub disks: Vec<DiskReport>,
    /// Disks whose stores are still being opened, and make progress. They serve nothing yet, but must not be declared
    /// lost. They are not in `disks`, where an older leader would take them for working ones.
    #[prost(uint64, repeated, tag = "3")]
    pub starting_disks: Vec<u64>,
    /// The sender's name. For a node it is the one in its disks' rows.
    #[prost(string, tag = "4")]
    pub node: String,
    /// Absent from processes without disks, and from older nodes.
    #[prost(message, optional, boxed, tag = "5")]
    pub measures: Option<Box<Measures>>,
    /// See [`crate::meta::RegisterSession::known_level`].
    #[prost(uint64, tag = "6")]
    pub known_level: u64,
    /// Present if the sender serves hosts.
    #[prost(message, optional, tag = "7")]
    pub revocations: Option<crate::revoked_hosts::KnownRevocations>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DiskReport {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    #[prost(uint64, tag = "2")]
    pub total_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub available_bytes: u64,
    /// Its flush failed: content must be repaired elsewhere.
    #[prost(bool, tag = "4")]
    pub failed: bool,
    /// The feature level that its process knows, 0 = the first.
    #[prost(uint64, tag = "5")]
    pub level: u64,
    /// Which file system its directory is on, 0 = unknown.
    #[prost(uint64, tag = "6")]
    pub filesystem: u64,
    /// The part of `available_bytes` in free slots, which other directories of the file system cannot use.
    #[prost(uint64, tag = "7")]
    pub free_slot_bytes: u64,
    /// Absent from older nodes.
    #[prost(message, optional, tag = "8")]
    pub reserve: Option<ReserveRoom>,
}

/// What is left of a store's reserve for the jobs that free space.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReserveRoom {
    /// Bytes of the file system, which its other directories report too.
    #[prost(uint64, tag = "1")]
    pub shared_bytes: u64,
    /// Bytes that are allocated to this directory.
    #[prost(uint64, tag = "2")]
    pub own_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeartbeatAck {
    /// Sessions of the heartbeat that have ended.
    #[prost(uint64, repeated, tag = "1")]
    pub ended: Vec<u64>,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Disks of the heartbeat that were removed from the pool: the process closes them.
    #[prost(uint64, repeated, tag = "3")]
    pub removed: Vec<u64>,
    /// The cluster's feature level.
    #[prost(uint64, tag = "4")]
    pub level: u64,
    /// Changes when the trusted certificate authorities change; a process that got its certificate from a node then
    /// renews it.
    #[prost(uint64, tag = "5")]
    pub trust: u64,
    #[prost(message, required, tag = "6")]
    pub advice: WriteAdvice,
    /// The cluster's redundancy. Older leaders omit it.
    #[prost(message, optional, tag = "7")]
    pub redundancy: Option<crate::rows::RedundancyRow>,
    /// Absent from older leaders, and from one that is too new to have heard all nodes.
    #[prost(message, optional, boxed, tag = "8")]
    pub sick_parts: Option<Box<SickParts>>,
    /// The placement counter, read behind a read barrier, if a store of the heartbeat lacks its mark.
    #[prost(uint64, optional, tag = "9")]
    pub placement_mark: Option<u64>,
    /// The nodes to which the sender measures its links next.
    #[prost(message, repeated, tag = "10")]
    pub echo_targets: Vec<EchoTarget>,
    /// Chunks of the heartbeat's session that its writers should release, so that they can be rewritten.
    #[prost(uint64, repeated, tag = "11")]
    pub chunks_to_release: Vec<u64>,
    /// `bixi reclaim` runs, so stores give their free slots back to the file system at once.
    #[prost(bool, tag = "12")]
    pub is_reclaiming: bool,
    /// Where to look for the next leader: the replicas on cluster nodes, and the nodes that may soon take the last ones
    /// over. Empty from older leaders.
    #[prost(string, repeated, tag = "20")]
    pub replicas: Vec<String>,
    /// The admin ports of a few cluster nodes. Empty from older leaders, and until a new one has heard from a node.
    #[prost(string, repeated, tag = "21")]
    pub admin_addresses: Vec<String>,
    /// Present if the sender has asked for it and has an older one. Older leaders omit it.
    #[prost(message, optional, boxed, tag = "22")]
    pub revoked_hosts: Option<Box<crate::revoked_hosts::RevokedHostsRow>>,
}

/// What writers should know about the cluster. They may learn it late, so nothing relies on it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WriteAdvice {
    /// There are SSDs and hard disks, so small appends should have chunks of their own.
    #[prost(bool, tag = "1")]
    pub has_mixed_devices: bool,
    /// The metadata has outgrown its share of memory or disk, so only the tiniest bodies should be stored in it.
    #[prost(bool, tag = "2")]
    pub is_state_large: bool,
    /// Less than a tenth of the pool is free, so volumes and compactions should hold as little space as they can.
    #[prost(bool, tag = "3")]
    pub is_short_of_room: bool,
    /// The leader answers [`crate::space::AskToCompact`].
    #[prost(bool, tag = "4")]
    pub admits_compactions: bool,
}

/// Asks for chunks to write.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GrantRequest {
    #[prost(message, required, tag = "1")]
    pub redundancy: RedundancyRow,
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The requesting session. The grant command carries it and the next three fields.
    #[prost(uint64, tag = "3")]
    pub session: u64,
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    #[prost(uint64, tag = "5")]
    pub floor: u64,
    #[prost(uint32, tag = "6")]
    pub partition: u32,
    /// Disks the writer has just failed on.
    #[prost(uint64, repeated, tag = "7")]
    pub avoid: Vec<u64>,
    /// Disks the writer finds slow: taken only if the others are too few.
    #[prost(uint64, repeated, tag = "9")]
    pub slow: Vec<u64>,
    /// The write serves to free space, so nearly full disks may be chosen too.
    #[prost(bool, tag = "8")]
    pub reserve: bool,
    /// The redundancy the chunks are transcoded to after their seal.
    #[prost(message, optional, tag = "10")]
    pub target_redundancy: Option<RedundancyRow>,
    /// Their storage class; 0 = none.
    #[prost(uint32, tag = "11")]
    pub class: u32,
    /// They are for small appends that a client waits for.
    #[prost(bool, tag = "12")]
    pub prefers_ssd: bool,
    /// Disks that are sick for this writer. They are treated as silent ones, unless the grant would then fail.
    #[prost(uint64, repeated, tag = "13")]
    pub sick: Vec<u64>,
    #[prost(enumeration = "StripeFallback", tag = "14")]
    pub stripe_fallback: i32,
    /// The disks of `avoid` that may well answer the next call. They are left out only where the chunk is as safe without them.
    #[prost(uint64, repeated, tag = "15")]
    pub doubtful: Vec<u64>,
    /// The writer's name in its heartbeats. A verdict on its own machine does not apply to its chunks.
    #[prost(string, tag = "16")]
    pub node: String,
}

/// What a writer wants if its stripes cannot be placed on healthy parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum StripeFallback {
    /// Stripes wherever they fit. Older writers can take nothing else.
    Stripes = 0,
    /// Chunks of copies, which are striped later.
    Copies = 1,
    /// A refusal, because it lays its bytes out differently in copies.
    Refusal = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChunkList {
    #[prost(message, repeated, tag = "1")]
    pub chunks: Vec<ChunkEntry>,
}

/// Asks the leader to fence and seal a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SealRequest {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// No later commit of this session will name the chunk.
    #[prost(bool, tag = "3")]
    pub release: bool,
}

/// An executor asks for work.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseJobRequest {
    #[prost(string, tag = "1")]
    pub executor: String,
    /// The move that the executor worked on last, and whether it succeeded.
    #[prost(message, optional, tag = "2")]
    pub done: Option<FinishMove>,
    /// The chunk whose live extents were moved last, 0 = none.
    #[prost(uint64, tag = "3")]
    pub compacted: u64,
    /// The executor can run several jobs at once. One that cannot asks only while it runs none.
    #[prost(bool, tag = "4")]
    pub is_parallel: bool,
    /// The executor's jobs whose results it has not reported yet. The leader aborts all other jobs that it gave to this
    /// executor.
    #[prost(message, repeated, tag = "5")]
    pub running: Vec<RunningJob>,
    /// The executor pauses for clients on the disks of its jobs, because it or their stores do not know admission.
    #[prost(bool, tag = "6")]
    pub serves_clients: bool,
    /// What is left of its memory for jobs. Only executors that ask the stores for admission state it.
    #[prost(uint64, optional, tag = "7")]
    pub free_memory_bytes: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RunningJob {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    /// None for a compaction.
    #[prost(uint64, optional, tag = "2")]
    pub move_id: Option<u64>,
    /// Rises while the job goes on or waits for admission, which renews its lease.
    #[prost(uint64, tag = "3")]
    pub steps: u64,
    /// The store that it asked last serves clients, and so limits it to its share.
    #[prost(bool, tag = "4")]
    pub yields_to_clients: bool,
}

/// A background job for an executor. If the chunk's row has a pending move, the executor builds the move's shards from
/// the existing ones, with another redundancy if the move says so. If the job lists extents, the executor stores their
/// bytes elsewhere and has the metadata point to the copies.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Job {
    /// None = nothing to do.
    #[prost(message, optional, tag = "1")]
    pub chunk: Option<ChunkEntry>,
    /// The live extents of a mostly dead chunk.
    #[prost(message, repeated, tag = "2")]
    pub live: Vec<LiveExtent>,
    /// Further jobs of the same answer.
    #[prost(message, repeated, tag = "3")]
    pub more: Vec<Job>,
    /// The leader supports parallel jobs: it reads `LeaseJobRequest::running`. An older leader aborts an executor's job
    /// as soon as the executor asks for another.
    #[prost(bool, tag = "4")]
    pub is_parallel: bool,
    /// Older leaders do not state it.
    #[prost(enumeration = "Rank", optional, tag = "5")]
    pub rank: Option<i32>,
    /// The cluster's repair share, if it is set. It applies to running jobs too.
    #[prost(uint32, optional, tag = "6")]
    pub repair_share: Option<u32>,
    /// The move frees more space than it takes, so its shards may use the stores' reserve.
    #[prost(bool, tag = "7")]
    pub frees_room: bool,
    /// The compaction may pad its last stripe. Below [`crate::level::COMPRESSION`], a seal could cut into that stripe.
    #[prost(bool, tag = "8")]
    pub may_pad: bool,
    #[prost(enumeration = "crate::damage::OnLoss", tag = "9")]
    pub on_loss: i32,
}

/// An extent and its blob.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LiveExtent {
    #[prost(uint64, tag = "1")]
    pub blob: u64,
    #[prost(message, required, tag = "2")]
    pub extent: ExtentRow,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MetaStateRequest {}

/// The status that a metaserver replica, leader or not, reports about itself.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MetaState {
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    #[prost(uint64, tag = "2")]
    pub leader: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(uint64, tag = "4")]
    pub applied: u64,
    /// Hash of its state after applying entry `hashed_at`; 0 = it could not be read.
    #[prost(uint64, tag = "5")]
    pub state_hash: u64,
    /// Its name, for display.
    #[prost(string, tag = "6")]
    pub name: String,
    /// It may have lost votes or entries, and takes no part in Raft until it has recovered.
    #[prost(bool, tag = "7")]
    pub is_recovering: bool,
    /// The feature level that it knows, 0 = the first.
    #[prost(uint64, tag = "8")]
    pub level: u64,
    /// The last entry at which all replicas hash their states; 0 = none since its start.
    #[prost(uint64, tag = "9")]
    pub hashed_at: u64,
    /// Its last hashes, for replicas that take longer over theirs. Empty from older nodes.
    #[prost(message, repeated, tag = "30")]
    pub recent_hashes: Vec<StateHash>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StateHash {
    /// The entry after which the state was hashed.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// 0 = the state could not be read.
    #[prost(uint64, tag = "2")]
    pub hash: u64,
}

/// A replica that starts empty asks to be let in, in place of an older one at the same address.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinReplica {
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(uint64, tag = "3")]
    pub replaces: u64,
}

/// Asks the leader for the next page of a streamed snapshot; it comes as payload.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskSnapshotRows {
    /// The number of the transfer, from the offer.
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// The page's first key: empty, or `next` of the answer before.
    #[prost(bytes = "vec", tag = "2")]
    pub from: Vec<u8>,
}

/// Answer to [`AskSnapshotRows`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotRows {
    /// The first key of the next page; absent with the last page.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub next: Option<Vec<u8>>,
    /// The hash over all rows up to the end of this page.
    #[prost(fixed64, tag = "2")]
    pub hash: u64,
}

/// Asks the leader for a page of a snapshot that it has offered as a count of pages; it comes as payload.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SnapshotPage {
    /// Raft index of the snapshot.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Which page, from 0.
    #[prost(uint64, tag = "2")]
    pub page: u64,
}

/// Asks the leader to compare a page of what a disk holds with what it should hold.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CheckDisk {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    /// Chunks above this one.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}

/// Answer to [`CheckDisk`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiskChecked {
    #[prost(message, repeated, tag = "1")]
    pub differences: Vec<Difference>,
    /// Where the next page begins; `u64::MAX` = there is none.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
    /// Shards that the page's chunks should have there.
    #[prost(uint64, tag = "3")]
    pub expected: u64,
}

/// Values of [`Difference::kind`].
pub mod difference {
    /// A chunk names the shard, the disk does not hold it.
    pub const MISSING: u32 = 1;
    /// The disk holds less of it than was acknowledged.
    pub const SHORT: u32 = 2;
    /// No chunk names it: left over from what was deleted.
    pub const UNKNOWN: u32 = 3;
    /// Foreign: this cluster never allocated its numbers.
    pub const ALIEN: u32 = 4;
    /// Its bytes failed their checksum or could not be read.
    pub const DAMAGED: u32 = 5;
}

/// A shard that is not on its disk as the metadata says.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Difference {
    #[prost(message, required, tag = "1")]
    pub shard: ShardName,
    /// See [`difference`].
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    /// For a short shard: the length that the disk holds. The next field is the length that it should hold.
    #[prost(uint64, tag = "3")]
    pub have: u64,
    #[prost(uint64, tag = "4")]
    pub want: u64,
}

/// A recovering replica asks for the end of another's log and reports its own, so that a leader does not count more
/// entries as stored there than there are.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LogEndRequest {
    /// The asking replica.
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    /// Index of an entry that it holds durably; a leader resumes replication there.
    #[prost(uint64, tag = "2")]
    pub last_index: u64,
}

/// The end of a replica's log, including entries that are not durable yet.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LogEnd {
    /// The answering replica.
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    /// Random number of its process start.
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(uint64, tag = "4")]
    pub last_term: u64,
    #[prost(uint64, tag = "5")]
    pub last_index: u64,
    /// Highest index that it has applied.
    #[prost(uint64, tag = "6")]
    pub applied: u64,
    /// The voters at that index.
    #[prost(uint64, repeated, tag = "7")]
    pub voters: Vec<u64>,
    /// Addresses of all members at that index, in the order of `member_ids`.
    #[prost(string, repeated, tag = "8")]
    pub members: Vec<String>,
    /// Raft ids of all members.
    #[prost(uint64, repeated, tag = "9")]
    pub member_ids: Vec<u64>,
}
