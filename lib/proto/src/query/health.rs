//! Health reports, from each process to the leader, and the leader's summary of them.
//!
//! They are queries and nothing of them is stored, so they need no feature level. An older leader refuses them.

use prost::Message;
use types::latency::Histogram;

/// What a process tells the leader every second.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProcessReport {
    /// A random number that identifies this run of the process.
    #[prost(uint64, tag = "1")]
    pub process: u64,
    /// Its clients' requests since the start.
    #[prost(message, required, tag = "2")]
    pub requests: RequestCounts,
    /// Absent for a host that only mounts trees or attaches volumes.
    #[prost(message, optional, tag = "3")]
    pub server: Option<ServerReport>,
}

/// Counts by the buckets of `types::latency`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RequestCounts {
    #[prost(uint64, repeated, tag = "1")]
    pub s3: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub volumes: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    pub files: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FailingWorker {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub problem: String,
    #[prost(uint64, tag = "3")]
    pub failing_for_ms: u64,
}

/// The state of a server process.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ServerReport {
    #[prost(string, tag = "1")]
    pub node: String,
    #[prost(string, tag = "2")]
    pub host: String,
    /// Where other nodes reach it, if its disks do not say so.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Where its admin API listens.
    #[prost(string, tag = "4")]
    pub admin: String,
    #[prost(string, tag = "5")]
    pub version: String,
    /// The highest feature level that it knows.
    #[prost(uint64, tag = "6")]
    pub level: u64,
    #[prost(uint64, tag = "7")]
    pub started_ms: u64,
    /// How far its wall clock is ahead of the leader's, at least.
    #[prost(sint64, tag = "8")]
    pub clock_ahead_ms: i64,
    /// When its certificates expire, in Unix seconds; 0 = it has none.
    #[prost(uint64, tag = "9")]
    pub gateway_certificate_s: u64,
    #[prost(uint64, tag = "10")]
    pub node_certificate_s: u64,
    #[prost(uint64, tag = "11")]
    pub authority_certificate_s: u64,
    #[prost(message, repeated, tag = "12")]
    pub stores: Vec<StoreReport>,
    /// Keys of accounts that signed a request since the last report.
    #[prost(string, repeated, tag = "13")]
    pub used_keys: Vec<String>,
    /// What its volumes have written to open chunks, whose rows get a length only when they are sealed.
    #[prost(uint64, tag = "14")]
    pub unsealed_volume_bytes: u64,
    /// Of its background workers whose last step has failed, the one that has failed for longest.
    #[prost(message, optional, tag = "15")]
    pub failing_worker: Option<FailingWorker>,
    /// Present if it serves reads of cold data.
    #[prost(message, optional, tag = "16")]
    pub cold_node: Option<crate::cold_reads::ColdNode>,
    #[prost(message, repeated, tag = "17")]
    pub stopped_replicas: Vec<StoppedReplica>,
    /// Absent from older nodes.
    #[prost(message, optional, tag = "18")]
    pub protection: Option<crate::protection::ProtectionReport>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoppedReplicas {
    #[prost(message, repeated, tag = "1")]
    pub replicas: Vec<StoppedReplica>,
}

/// A replica of the metadata that does not serve, although its process runs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoppedReplica {
    /// Its data directory.
    #[prost(string, tag = "1")]
    pub dir: String,
    /// The error, with the file and the offset if they are known.
    #[prost(string, tag = "2")]
    pub why: String,
    /// Its files are damaged. Otherwise its disk fails as a whole, is full, or an entry cannot be applied.
    #[prost(bool, tag = "3")]
    pub is_damaged: bool,
    /// It is set aside, and waits for the other replicas to refill it.
    #[prost(bool, tag = "4")]
    pub awaits_refill: bool,
}

/// A check that is repeated for ever, such as the comparison of the replicas' states.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PeriodicCheck {
    /// Its name in `bixi task list`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// For a check of one disk.
    #[prost(uint64, optional, tag = "2")]
    pub disk: Option<u64>,
    #[prost(uint64, tag = "3")]
    pub period_ms: u64,
    /// How long ago it last ran to its end, if that is known.
    #[prost(uint64, optional, tag = "4")]
    pub ended_ago_ms: Option<u64>,
    #[prost(bool, tag = "5")]
    pub is_overdue: bool,
}

/// The drive and the latency of a store. Unknown values are empty or 0.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoreReport {
    #[prost(uint64, tag = "1")]
    pub store: u64,
    #[prost(string, tag = "2")]
    pub device: String,
    #[prost(string, tag = "3")]
    pub bay: String,
    #[prost(string, tag = "4")]
    pub serial: String,
    #[prost(string, tag = "5")]
    pub model: String,
    /// The 99th percentile of read latency over the last minute.
    #[prost(uint64, tag = "6")]
    pub read_p99_us: u64,
    /// The median of the last seconds in which there were reads.
    #[prost(uint64, tag = "7")]
    pub typical_read_us: u64,
    #[prost(uint64, tag = "8")]
    pub typical_write_us: u64,
    /// Absent from older nodes, and until it is first measured.
    #[prost(message, optional, tag = "9")]
    pub space: Option<crate::space::DirectorySpace>,
}

/// Asks for status, disks, the cluster's row and [`HealthView`] in one call.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskHealth {
    /// Chunk counts may be a minute old while they show no damage.
    #[prost(bool, tag = "1")]
    pub is_background: bool,
}

/// What only the leader knows. The answer to a report has just `now_ms`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HealthView {
    /// The leader's wall clock.
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    /// Of the servers that reported within the last seconds.
    #[prost(message, repeated, tag = "2")]
    pub servers: Vec<ServerReport>,
    #[prost(message, required, tag = "3")]
    pub last_minute: RequestCounts,
    /// All requests that were reported in this Raft term.
    #[prost(message, required, tag = "4")]
    pub in_term: RequestCounts,
    /// The voters.
    #[prost(message, repeated, tag = "5")]
    pub replicas: Vec<ReplicaProgress>,
    /// The access keys that were used in the last few minutes.
    #[prost(message, repeated, tag = "6")]
    pub key_uses: Vec<KeyUse>,
    /// It is not known yet whether some disk or voter works. Older nodes then ignore the whole answer.
    #[prost(bool, tag = "7")]
    pub is_settling: bool,
    /// No new chunk can be placed, because disks are full.
    #[prost(bool, tag = "8")]
    pub lacks_space: bool,
    /// No new chunk can be placed, because too few disks work.
    #[prost(bool, tag = "9")]
    pub lacks_disks: bool,
    /// The different feature levels that the processes of live disks know.
    #[prost(uint64, repeated, tag = "10")]
    pub levels: Vec<u64>,
    /// Voters and learners that refuse the snapshot which they need.
    #[prost(message, repeated, tag = "20")]
    pub replicas_without_room: Vec<ReplicaWithoutRoom>,
    /// Present if the cluster has been paired.
    #[prost(message, optional, tag = "21")]
    pub site: Option<crate::site::query::SiteHealth>,
    #[prost(message, repeated, tag = "22")]
    pub remotes: Vec<crate::remote::query::RemoteHealth>,
    /// The first few trees in which a mount has saved changes that no operator has acknowledged.
    #[prost(string, repeated, tag = "23")]
    pub trees_with_saved_changes: Vec<String>,
    /// The sick disks, machines and links.
    #[prost(message, repeated, tag = "24")]
    pub verdicts: Vec<crate::verdict::Verdict>,
    /// The first few mounts and attachments of older programs, while files that are due for a remote wait for them.
    #[prost(string, repeated, tag = "25")]
    pub awaited_by_cold_files: Vec<String>,
    /// Of a check that each disk has, the one that has ended longest ago.
    #[prost(message, repeated, tag = "26")]
    pub checks: Vec<PeriodicCheck>,
    /// The first targets for events that buckets name, and that no node has.
    #[prost(string, repeated, tag = "27")]
    pub lacking_targets: Vec<String>,
    /// Absent from older leaders.
    #[prost(message, optional, tag = "28")]
    pub secrets: Option<crate::protection::SecretsHealth>,
}

/// A replica whose file system cannot hold a snapshot beside its state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicaWithoutRoom {
    #[prost(string, tag = "1")]
    pub address: String,
    #[prost(uint64, tag = "2")]
    pub lacking_bytes: u64,
}

/// How closely a voter follows the leader.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicaProgress {
    #[prost(string, tag = "1")]
    pub address: String,
    #[prost(bool, tag = "2")]
    pub is_answering: bool,
    /// Committed entries that it lacks.
    #[prost(uint64, tag = "3")]
    pub entries_behind: u64,
    /// The age of the oldest of these, at least.
    #[prost(uint64, tag = "4")]
    pub lag_ms: u64,
    /// It is not answering because this leader has had no time yet to hear from it.
    #[prost(bool, tag = "5")]
    pub is_awaited: bool,
}

/// The last use of an access key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyUse {
    #[prost(string, tag = "1")]
    pub access_key: String,
    #[prost(uint64, tag = "2")]
    pub used_ms: u64,
}

/// Which failures the readable chunks survive, judged by where their shards are.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Exposure {
    /// The number of file systems that may fail, whichever they are, without making a chunk unreadable.
    #[prost(uint64, tag = "1")]
    pub filesystems: u64,
    /// The number of nodes that may fail, whichever they are, without making a chunk unreadable.
    #[prost(uint64, tag = "2")]
    pub nodes: u64,
    /// Nodes without which a chunk is unreadable.
    #[prost(string, repeated, tag = "3")]
    pub needed_nodes: Vec<String>,
}

impl RequestCounts {
    /// From the histograms of S3, volumes and files.
    pub fn of(histograms: [Histogram; 3]) -> RequestCounts {
        let [s3, volumes, files] = histograms.map(|histogram| histogram.counts().to_vec());
        RequestCounts { s3, volumes, files }
    }

    /// The histograms of S3, volumes and files.
    pub fn histograms(&self) -> [Histogram; 3] {
        [&self.s3, &self.volumes, &self.files].map(|counts| Histogram::of(counts))
    }

    /// What was counted after `earlier`.
    pub fn since(&self, earlier: &RequestCounts) -> [Histogram; 3] {
        let now = self.histograms();
        let earlier = earlier.histograms();
        std::array::from_fn(|service| now[service].since(&earlier[service]))
    }
}
