//! What a site's workers and operators ask the leader, and its answers.

use prost::Message;
use prost::bytes::Bytes;

use super::content::{Description, OpenKmsKey, RowPage, Source};
use super::rows::{DatasetRow, MirrorSnapshotRow, Role, SiteRow};
use crate::blob_name::BlobRange;
use crate::bucket_snapshot::DiffPage;
use crate::meta::ChunkEntry;
use crate::tree::query::FileMap;
use crate::volume::Encryption;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskReports {
    /// The report of the worker that asks. If it is present, the answer has no `progress`.
    #[prost(message, optional, tag = "1")]
    pub report: Option<WorkerReport>,
    /// Makes all workers look at the datasets at once.
    #[prost(bool, tag = "2")]
    pub wakes: bool,
}

/// What a worker tells the leader each second. The leader keeps it in memory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WorkerReport {
    #[prost(message, required, tag = "1")]
    pub worker: WorkerState,
    #[prost(message, repeated, tag = "2")]
    pub progress: Vec<Progress>,
    /// The report was made no earlier than this time of the cluster clock. The lags in it have grown since then.
    #[prost(uint64, optional, tag = "3")]
    pub made_clock_ms: Option<u64>,
    /// The Raft term of the leader from which `made_clock_ms` came.
    #[prost(uint64, tag = "4")]
    pub term: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct WorkerState {
    /// Drawn when its process starts.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// Where the peer reaches it.
    #[prost(string, tag = "2")]
    pub address: String,
    /// It is pulling bytes, and takes a share of the bandwidth.
    #[prost(bool, tag = "3")]
    pub is_busy: bool,
    /// For how long the peer has not answered it; absent if it never has.
    #[prost(uint64, optional, tag = "4")]
    pub silence_ms: Option<u64>,
    /// Why the peer does not answer; empty while it answers.
    #[prost(string, tag = "5")]
    pub problem: String,
}

/// How far the standby of a dataset is, whichever site that is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Progress {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    /// This site's role for the dataset.
    #[prost(enumeration = "Role", tag = "3")]
    pub role: i32,
    /// Absent until the first copy is complete.
    #[prost(uint64, optional, tag = "4")]
    pub lag_ms: Option<u64>,
    /// Why it does not advance; empty if it does.
    #[prost(string, tag = "5")]
    pub problem: String,
    /// The bytes that the initial copy has transferred so far.
    #[prost(uint64, tag = "6")]
    pub copied_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub total_bytes: u64,
    #[prost(uint64, tag = "8")]
    pub bytes_per_second: u64,
    /// What the last verification has found.
    #[prost(uint64, tag = "9")]
    pub difference_count: u64,
    /// The standby has a bucket or volume of this name that is not this dataset.
    #[prost(bool, tag = "10")]
    pub is_name_taken: bool,
    /// See [`DatasetRow::awaits_handover`].
    #[prost(bool, tag = "11")]
    pub awaits_handover: bool,
    /// The primary has gone back in time, so the standby has writes that it lacks and waits for an operator.
    #[prost(bool, tag = "12")]
    pub is_ahead: bool,
    /// The number of objects that the standby has without their bytes, because the primary cannot read them.
    #[prost(uint64, tag = "13")]
    pub unreadable_count: u64,
    /// The key of the first of them.
    #[prost(string, tag = "14")]
    pub first_unreadable: String,
    /// A bucket and a volume can have the same name.
    #[prost(bool, tag = "15")]
    pub is_volume: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskDatasets {
    /// Ids above this one.
    #[prost(fixed64, tag = "1")]
    pub after: u64,
}

/// A dataset with what the leader knows about its bucket or volume.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DatasetView {
    #[prost(message, required, tag = "1")]
    pub row: DatasetRow,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The volume's group.
    #[prost(string, tag = "3")]
    pub group: String,
    /// It is in the trash or gone.
    #[prost(bool, tag = "4")]
    pub is_deleted: bool,
    #[prost(bool, tag = "5")]
    pub is_gone: bool,
    #[prost(message, optional, tag = "6")]
    pub newest: Option<MirrorSnapshotRow>,
    /// Present if the dataset is known to equal its newest snapshot: how many milliseconds ago that was last true.
    #[prost(uint64, optional, tag = "7")]
    pub unchanged_ms: Option<u64>,
    /// Differs after its description has changed.
    #[prost(fixed64, tag = "8")]
    pub revision: u64,
    /// The host that has the volume attached.
    #[prost(string, tag = "9")]
    pub attached_by: String,
    /// The volume's journal may have records that its index lacks.
    #[prost(bool, tag = "10")]
    pub is_open: bool,
    /// Mounts of the tree have yet to flush.
    #[prost(bool, tag = "11")]
    pub is_flushing: bool,
    /// A process owns the volume, if only for maintenance or a mirror.
    #[prost(bool, tag = "12")]
    pub has_live_owner: bool,
}

/// Asks for a page of an increment. Snapshots are named by their local numbers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskRows {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// Where the increment begins; 0 = at nothing.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// Where its transfer began; 0 = at nothing.
    #[prost(uint64, tag = "3")]
    pub base: u64,
    /// 0 = the rows as they are now.
    #[prost(uint64, tag = "4")]
    pub to: u64,
    /// The increment ends at a user's snapshot.
    #[prost(bool, tag = "5")]
    pub is_to_user_snapshot: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub cursor: Bytes,
}

/// Asks where bytes of a bucket's snapshot lie. A map may end before its source does.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskMaps {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    #[prost(message, repeated, tag = "3")]
    pub sources: Vec<Source>,
    /// In place of a dataset: the bucket whose internal snapshot it is. Since feature level 22.
    #[prost(uint64, tag = "4")]
    pub bucket: u64,
}

/// Asks which of these bytes this site has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskBlobs {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(message, repeated, tag = "2")]
    pub wanted: Vec<WantedBlob>,
}

#[derive(PartialOrd, Ord, Clone, Copy, PartialEq, Eq, Message)]
pub struct WantedBlob {
    #[prost(message, required, tag = "1")]
    pub range: BlobRange,
    /// A piece can name a part of a blob, but no inline bytes. An object or a part names a whole one.
    #[prost(bool, tag = "2")]
    pub is_for_piece: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskDiverged {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint32, tag = "2")]
    pub number: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub cursor: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportKeys {
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<OpenKmsKey>,
    /// The keys come from a backup, so they are added even at the site that is the primary of the accounts. Since
    /// feature level 22.
    #[prost(bool, tag = "2")]
    pub is_restore: bool,
}

/// Carries the answer to any of the [`super::questions`], which say what each one has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteView {
    #[prost(message, optional, tag = "1")]
    pub(super) site: Option<SiteRow>,
    /// Those that have reported in the last seconds.
    #[prost(message, repeated, tag = "2")]
    pub(super) workers: Vec<WorkerState>,
    #[prost(message, repeated, tag = "3")]
    pub(super) progress: Vec<Progress>,
    #[prost(message, repeated, tag = "4")]
    pub(super) datasets: Vec<DatasetView>,
    #[prost(bool, tag = "5")]
    pub(super) has_more: bool,
    /// Oldest first.
    #[prost(message, repeated, tag = "6")]
    pub(super) snapshots: Vec<MirrorSnapshotRow>,
    #[prost(message, optional, tag = "7")]
    pub(super) description: Option<Description>,
    #[prost(uint64, tag = "8")]
    pub(super) total_bytes: u64,
    /// A hash that changes whenever a KMS key gets a new version.
    #[prost(fixed64, tag = "9")]
    pub(super) keys_hash: u64,
    /// Absent if a snapshot is gone.
    #[prost(message, optional, tag = "10")]
    pub(super) rows: Option<RowPage>,
    /// One map for each requested source, though the list may stop before the last one. Empty if the snapshot no longer
    /// exists.
    #[prost(message, repeated, tag = "11")]
    pub(super) maps: Vec<FileMap>,
    #[prost(message, repeated, tag = "12")]
    pub(super) chunks: Vec<ChunkEntry>,
    #[prost(bool, repeated, tag = "13")]
    pub(super) is_present: Vec<bool>,
    #[prost(message, optional, tag = "14")]
    pub(super) diff: Option<DiffPage>,
    #[prost(message, repeated, tag = "15")]
    pub(super) kms_keys: Vec<OpenKmsKey>,
    #[prost(message, optional, tag = "16")]
    pub(super) encryption: Option<Encryption>,
    /// The cluster clock.
    #[prost(uint64, tag = "17")]
    pub clock_ms: u64,
    /// A counter that changes with each request that sets [`AskReports::wakes`].
    #[prost(uint64, tag = "18")]
    pub(super) wake_count: u64,
    /// The leader's Raft term.
    #[prost(uint64, tag = "19")]
    pub term: u64,
    /// With `maps`: the partition of the blobs.
    #[prost(uint32, tag = "20")]
    pub(super) partition: u32,
    #[prost(message, optional, tag = "21")]
    pub(super) coverage: Option<super::rows::Coverage>,
    #[prost(message, optional, tag = "22")]
    pub(super) history_use: Option<HistoryUse>,
    #[prost(string, repeated, tag = "23")]
    pub(super) deleted_keys: Vec<String>,
}

/// What the monitor judges of a pair.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteHealth {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Empty after an unpairing.
    #[prost(string, tag = "2")]
    pub peer: String,
    #[prost(uint64, tag = "3")]
    pub max_lag_ms: u64,
    /// For how long no worker has had an answer from the peer, or there has been no worker.
    #[prost(uint64, tag = "4")]
    pub silence_ms: u64,
    #[prost(bool, tag = "5")]
    pub has_workers: bool,
    /// Why the link is down.
    #[prost(string, tag = "6")]
    pub problem: String,
    #[prost(message, repeated, tag = "7")]
    pub progress: Vec<Progress>,
    #[prost(message, required, tag = "8")]
    pub coverage: super::rows::Coverage,
    /// As the peer has last told it.
    #[prost(message, required, tag = "9")]
    pub peer_coverage: super::rows::Coverage,
}

/// What a standby holds for the account that owns a dataset.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HistoryUse {
    #[prost(string, tag = "1")]
    pub account: String,
    /// The bytes that were received for the account's buckets, and those that only the history of its volumes holds.
    #[prost(uint64, tag = "2")]
    pub held_bytes: u64,
    /// The account's quota times the site's history factor.
    #[prost(uint64, tag = "3")]
    pub limit_bytes: u64,
}
