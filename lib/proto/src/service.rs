//! Requests and answers of the internal protocol: one enum each, so that a call inside a process
//! passes the value itself and only a socket pays for encoding.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use crate::outcome::Outcome;
use crate::{
    ask, background, backup, chunk, cold_reads, forward, members, operations, plans, read_index, root_key, site,
    verdict, volume,
};

// Large kinds are boxed: a request is moved from future to future on its way.
#[derive(Clone, PartialEq, Oneof)]
pub enum Request {
    /// To a chunkserver.
    #[prost(message, tag = "1")]
    Append(chunk::Append),
    #[prost(message, tag = "2")]
    Fence(chunk::Fence),
    #[prost(message, tag = "3")]
    Seal(chunk::Seal),
    #[prost(message, tag = "4")]
    Read(chunk::Read),
    #[prost(message, tag = "15")]
    Admit(background::Admit),
    #[prost(message, tag = "5")]
    Delete(chunk::Delete),
    #[prost(message, tag = "6")]
    ListShards(chunk::ListShards),
    #[prost(message, tag = "7")]
    Inventory(chunk::Inventory),
    /// To a chunkserver's process: take one more directory into the pool.
    #[prost(message, tag = "8")]
    AddDisk(chunk::AddDisk),
    /// To a chunkserver's process: measure the link.
    #[prost(message, tag = "18")]
    Echo(verdict::Echo),
    /// To a chunkserver: show that the disk works.
    #[prost(message, tag = "19")]
    Probe(verdict::Probe),
    /// To the metaserver's leader: a command for the log.
    #[prost(message, tag = "20")]
    Propose(Box<operations::Command>),
    /// To the leader: a linearizable read.
    #[prost(message, tag = "21")]
    Query(Box<operations::Query>),
    /// To the leader: a heartbeat of disks and sessions.
    #[prost(message, tag = "22")]
    Heartbeat(Box<plans::Heartbeat>),
    /// To the leader: plan and grant chunks.
    #[prost(message, tag = "23")]
    Grant(Box<plans::GrantRequest>),
    /// To the leader: fence and seal a chunk.
    #[prost(message, tag = "24")]
    SealChunk(plans::SealRequest),
    /// To the leader: a job for a background executor.
    #[prost(message, tag = "25")]
    LeaseJob(plans::LeaseJobRequest),
    /// Between replicas: Raft messages, opaque. If the call has a payload, Raft's replies come as the answer's payload.
    #[prost(bytes = "bytes", tag = "30")]
    Raft(Bytes),
    /// To any replica: its state and the leader it knows.
    #[prost(message, tag = "31")]
    MetaState(plans::MetaStateRequest),
    /// To the leader: add a new replica. The answer is the leader's log end, which lists the members.
    #[prost(message, tag = "32")]
    JoinReplica(plans::JoinReplica),
    /// To the leader: compare what a disk holds with what it should.
    #[prost(message, tag = "26")]
    CheckDisk(plans::CheckDisk),
    /// To the leader: the key of an encrypted volume, unwrapped.
    #[prost(message, tag = "27")]
    VolumeKey(volume::AskVolumeKey),
    /// Between replicas: a page of a snapshot that was offered.
    #[prost(message, tag = "33")]
    SnapshotPage(plans::SnapshotPage),
    /// Between replicas: the next page of a streamed snapshot.
    #[prost(message, tag = "40")]
    SnapshotRows(plans::AskSnapshotRows),
    /// Between replicas: the end of the callee's log.
    #[prost(message, tag = "34")]
    LogEnd(plans::LogEndRequest),
    /// To the leader: a replica leaves the group for good.
    #[prost(message, tag = "35")]
    LeaveReplica(members::LeaveReplica),
    /// To the node that keeps the authority: a certificate for a node that joins, or a new one for a member.
    #[prost(message, tag = "36")]
    JoinNode(members::JoinNode),
    /// To a node: a step of the exchange of the cluster's authority.
    #[prost(message, tag = "37")]
    ExchangeAuthority(members::ExchangeAuthority),
    /// To a node: a further root encryption key.
    #[prost(message, tag = "38")]
    AddRootKey(Box<root_key::AddRootKey>),
    /// To a node: whether it could lead with the root encryption key.
    #[prost(message, tag = "49")]
    HasRootKey(root_key::HasRootKey),
    /// To a node: a further node secret.
    #[prost(message, tag = "50")]
    AddNodeSecret(crate::members::NodeSecret),
    /// To the leader: a snapshot for a backup.
    #[prost(message, tag = "41")]
    BeginBackup(backup::BeginBackup),
    /// To the leader: committed entries for a backup.
    #[prost(message, tag = "42")]
    FollowLog(backup::FollowLog),
    /// To the node that owns a volume: a request of another node's client.
    #[prost(message, tag = "43")]
    ForwardVolume(Box<forward::ForwardVolume>),
    /// To the other site, on a port of its own.
    #[prost(message, tag = "44")]
    Site(Box<site::link::SiteRequest>),
    /// To a node: bytes of a blob that lies in a remote.
    #[prost(message, tag = "45")]
    ReadCold(Box<cold_reads::ReadCold>),
    /// To a node: the next certificate of a host.
    #[prost(message, tag = "39")]
    RenewHost(Box<members::RenewHost>),
    /// To a node: its replicas that do not serve. It is asked while no leader collects that.
    #[prost(message, tag = "46")]
    StoppedReplicas(plans::MetaStateRequest),
    /// To the leader, from a replica that has queries to answer.
    #[prost(message, tag = "47")]
    ReadIndex(read_index::AskReadIndex),
    /// To a follower, from a leader that confirms that it leads.
    #[prost(message, tag = "48")]
    FollowerTerm(plans::MetaStateRequest),
}

impl Request {
    /// What is asked, in a word, for logs.
    pub fn name(&self) -> &'static str {
        match self {
            Request::Append(_) => "append",
            Request::Fence(_) => "fence",
            Request::Seal(_) => "seal",
            Request::Read(_) => "read",
            Request::Admit(_) => "admit",
            Request::Delete(_) => "delete",
            Request::ListShards(_) => "list-shards",
            Request::Inventory(_) => "census",
            Request::AddDisk(_) => "add-disk",
            Request::Echo(_) => "echo",
            Request::Probe(_) => "probe",
            Request::Propose(_) => "propose",
            Request::Query(_) => "query",
            Request::Heartbeat(_) => "heartbeat",
            Request::Grant(_) => "grant",
            Request::SealChunk(_) => "seal-chunk",
            Request::LeaseJob(_) => "lease-job",
            Request::CheckDisk(_) => "check-disk",
            Request::VolumeKey(_) => "volume-key",
            Request::Raft(_) => "raft",
            Request::MetaState(_) => "meta-state",
            Request::JoinReplica(_) => "join-replica",
            Request::SnapshotPage(_) => "snapshot-page",
            Request::SnapshotRows(_) => "snapshot-rows",
            Request::LogEnd(_) => "log-end",
            Request::LeaveReplica(_) => "leave-replica",
            Request::JoinNode(_) => "join-node",
            Request::ExchangeAuthority(_) => "exchange-authority",
            Request::AddRootKey(_) => "add-root-key",
            Request::HasRootKey(_) => "has-root-key",
            Request::AddNodeSecret(_) => "add-node-secret",
            Request::BeginBackup(_) => "begin-backup",
            Request::FollowLog(_) => "follow-log",
            Request::ForwardVolume(_) => "forward-volume",
            Request::Site(_) => "site",
            Request::ReadCold(_) => "read-cold",
            Request::RenewHost(_) => "renew-host",
            Request::StoppedReplicas(_) => "stopped-replicas",
            Request::ReadIndex(_) => "read-index",
            Request::FollowerTerm(_) => "follower-term",
        }
    }

    /// Whether it is served whatever the caller's incarnation: a machine that joins cannot know the cluster's.
    pub fn ignores_incarnation(&self) -> bool {
        matches!(self, Request::JoinNode(members::JoinNode { renews: false, .. }))
    }
}

// Large kinds are boxed, as above.
#[derive(Clone, PartialEq, Oneof)]
pub enum Answer {
    #[prost(message, tag = "1")]
    Failed(Failure),
    #[prost(message, tag = "2")]
    Shard(chunk::ShardState),
    /// The bytes are the frame's payload.
    #[prost(message, tag = "3")]
    Data(Done),
    #[prost(message, tag = "4")]
    Done(Done),
    #[prost(message, tag = "15")]
    Admit(background::AdmitAnswer),
    #[prost(message, tag = "5")]
    ShardList(chunk::ShardList),
    #[prost(message, tag = "6")]
    InventoryPage(chunk::InventoryPage),
    #[prost(message, tag = "7")]
    DiskAdded(chunk::DiskAdded),
    #[prost(message, tag = "20")]
    Outcome(Box<Outcome>),
    #[prost(message, tag = "21")]
    View(Box<ask::View>),
    #[prost(message, tag = "22")]
    HeartbeatAck(Box<plans::HeartbeatAck>),
    #[prost(message, tag = "23")]
    Chunks(plans::ChunkList),
    #[prost(message, tag = "24")]
    Job(Box<plans::Job>),
    #[prost(message, tag = "25")]
    MetaState(plans::MetaState),
    #[prost(message, tag = "26")]
    DiskChecked(plans::DiskChecked),
    #[prost(message, tag = "27")]
    LogEnd(plans::LogEnd),
    #[prost(message, tag = "28")]
    NodeJoined(members::NodeJoined),
    #[prost(message, tag = "29")]
    VolumeKey(volume::VolumeKey),
    /// The rows are the frame's payload.
    #[prost(message, tag = "40")]
    SnapshotRows(plans::SnapshotRows),
    #[prost(message, tag = "41")]
    BackupSnapshot(backup::BackupSnapshot),
    #[prost(message, tag = "42")]
    LogBatch(backup::LogBatch),
    #[prost(message, tag = "43")]
    Forwarded(Box<forward::Forwarded>),
    #[prost(message, tag = "44")]
    Site(Box<site::link::SiteAnswer>),
    #[prost(message, tag = "45")]
    StoppedReplicas(crate::query::health::StoppedReplicas),
    #[prost(message, tag = "46")]
    ReadIndex(read_index::ReadIndex),
    #[prost(message, tag = "47")]
    FollowerTerm(crate::query::FollowerTerm),
}

/// An acknowledgement without data.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Done {
    /// For background work: this disk is also serving clients.
    #[prost(bool, tag = "1")]
    pub busy: bool,
}

/// Error classes: what the caller does next.
pub mod class {
    /// The same request again, a little later.
    pub const RETRY: u32 = 1;
    /// The same request to another replica or shard.
    pub const ELSEWHERE: u32 = 2;
    /// Refetch the route (layout, leader, epoch), then again.
    pub const REFETCH: u32 = 3;
    /// It can never succeed.
    pub const GIVE_UP: u32 = 4;
}

/// Finer kinds of failure that callers tell apart.
pub mod code {
    pub const OTHER: u32 = 0;
    /// Not the leader; `hint` names the likely one.
    pub const NOT_LEADER: u32 = 1;
    /// Append under an older epoch than stored, or a newer one.
    pub const FENCED: u32 = 2;
    pub const SEALED: u32 = 3;
    /// Offset is not the shard's length.
    pub const WRONG_OFFSET: u32 = 4;
    /// No such placement here.
    pub const NO_SHARD: u32 = 5;
    /// Bytes fail their checksum; not served.
    pub const ROT: u32 = 6;
    pub const DISK: u32 = 7;
    pub const FULL: u32 = 8;
    /// Queues or memory budget exhausted.
    pub const BUSY: u32 = 9;
    /// Beyond the shard's length.
    pub const BEYOND: u32 = 10;
    /// Session unknown or ended.
    pub const NO_SESSION: u32 = 11;
    /// Sent to the wrong cluster or store.
    pub const WRONG_TARGET: u32 = 12;
    pub const BAD_REQUEST: u32 = 13;
    /// The caller's certificate does not hold a role that may ask this.
    pub const NOT_PERMITTED: u32 = 14;
    /// The request conflicts with the current state.
    pub const CONFLICT: u32 = 15;
    /// The leader no longer has these entries: take a snapshot.
    pub const LOG_GONE: u32 = 16;
    /// The metadata was recovered since the caller started.
    pub const SUPERSEDED: u32 = 17;
    /// The volume is not attached here, or the link to it is closed.
    pub const NO_LINK: u32 = 18;
    /// The other site no longer has the snapshot.
    pub const NO_SNAPSHOT: u32 = 19;
    /// The standby has a snapshot that the primary has never taken.
    pub const WENT_BACK: u32 = 20;
    /// The primary cannot read stored bytes of a snapshot, or a node cannot read a blob from its remote.
    pub const UNREADABLE: u32 = 21;
    /// The command changes a directory that is delegated to a mount, which has not given it back yet.
    pub const DELEGATED: u32 = 22;
    /// The shard has a hole there: no shard had these bytes when it was written.
    pub const GIVEN_UP: u32 = 23;
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Failure {
    /// See [`class`].
    #[prost(uint32, tag = "1")]
    pub class: u32,
    /// See [`code`].
    #[prost(uint32, tag = "2")]
    pub code: u32,
    #[prost(string, tag = "3")]
    pub text: String,
    /// A number whose meaning depends on the code: the Raft id of the likely leader; the stored offset or epoch, for a
    /// wrong offset or a fenced append; the missing bytes, if there is no room for a snapshot; or 1, if a
    /// full disk is about to get room.
    #[prost(uint64, tag = "4")]
    pub hint: u64,
    /// The address of the likely leader, if it runs on a cluster node. Empty from older replicas.
    #[prost(string, tag = "10")]
    pub leader_address: String,
    /// Where the damage or the hole ends that begins at `hint`; 0 from older stores.
    #[prost(uint64, tag = "11")]
    pub damage_end: u64,
}

impl Failure {
    /// A refusal of the given class and code.
    pub fn new(class: u32, code: u32, text: impl Into<String>) -> Failure {
        Failure { class, code, text: text.into(), ..Failure::default() }
    }

    /// The leader's refusal for lack of space. Older clients give up in either case.
    pub fn full(text: impl Into<String>, is_room_coming: bool) -> Failure {
        Failure { hint: is_room_coming.into(), ..Failure::new(class::RETRY, code::FULL, text) }
    }

    /// Whether it is for lack of space that the cluster is freeing, so that a retry may soon succeed.
    pub fn is_room_coming(&self) -> bool {
        (self.class, self.code, self.hint) == (class::RETRY, code::FULL, 1)
    }
}

/// A request on the wire.
#[derive(Clone, PartialEq, Message)]
pub struct RequestMessage {
    /// What is asked; absent = unknown to this build.
    #[prost(
        oneof = "Request",
        tags = "1,2,3,4,5,6,7,8,15,18,19,20,21,22,23,24,25,26,27,30,31,32,33,34,35,36,37,38,39,40,41,42,43,44,45,46,47,48,49,50"
    )]
    pub body: Option<Request>,
    /// The caller's incarnation of the cluster; see [`crate::incarnation`].
    #[prost(uint64, tag = "100")]
    pub incarnation: u64,
    /// Sent in place of a body. The caller has stopped waiting for this earlier call, so the server need not send its answer.
    /// This message has no answer either, but older programs refuse it as an unknown request.
    #[prost(uint64, optional, tag = "101")]
    pub abandoned_call: Option<u64>,
}

/// An answer on the wire.
#[derive(Clone, PartialEq, Message)]
pub struct AnswerMessage {
    #[prost(oneof = "Answer", tags = "1,2,3,4,5,6,7,15,20,21,22,23,24,25,26,27,28,29,40,41,42,43,44,45,46,47")]
    pub body: Option<Answer>,
    /// The incarnation in which the answering process has started.
    #[prost(uint64, tag = "100")]
    pub incarnation: u64,
}
