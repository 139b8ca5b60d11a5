//! Messages of queries and of their answers, where no subject has a file of its own. [`crate::ask`] pairs them.

pub mod health;

use prost::Message;

use crate::backup::BackupProgress;
use crate::chunk::ScrubState;
use crate::members;
use crate::rows::{AccessKeyRow, DiskRow, DiskState, PartRow, UploadRow};

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskAll {}

/// The term of a metadata replica in the process that sends a query, read after the query began.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FollowerTerm {
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskBucket {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskObject {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub key: String,
    /// Absent for the latest, 0 for the null version.
    #[prost(uint64, optional, tag = "3")]
    pub version: Option<u64>,
    /// If the object is larger than this, the answer omits its blobs and chunks, and the reader asks for each blob when
    /// it reaches it. Older leaders ignore this field and always send them.
    #[prost(uint64, optional, tag = "4")]
    pub blobs_up_to_size: Option<u64>,
    /// If present, the answer also has the object's unwrapped data key. The value is the id of the bucket's origin, to
    /// which the wrapped key is bound. The key is omitted if it cannot be unwrapped, or if the leader is of an older
    /// release.
    #[prost(uint64, optional, tag = "5")]
    pub unwrap_for_origin: Option<u64>,
    /// The row in the answer lists only its first and its last blob, and none is looked up. Older leaders ignore this field.
    #[prost(bool, tag = "6")]
    pub wants_only_ends: bool,
}

/// A page of a listing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskObjects {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub prefix: String,
    #[prost(string, tag = "3")]
    pub delimiter: String,
    #[prost(string, tag = "4")]
    pub after: String,
    #[prost(uint32, tag = "5")]
    pub max: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskUploads {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub prefix: String,
    #[prost(string, tag = "3")]
    pub delimiter: String,
    #[prost(string, tag = "4")]
    pub after_key: String,
    #[prost(uint64, tag = "5")]
    pub after_upload: u64,
    #[prost(uint32, tag = "6")]
    pub max: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskParts {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(uint64, tag = "3")]
    pub upload: u64,
    #[prost(uint32, tag = "4")]
    pub after: u32,
    #[prost(uint32, tag = "5")]
    pub max: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskAccessKey {
    #[prost(string, tag = "1")]
    pub access_key: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskChunks {
    #[prost(uint64, repeated, tag = "1")]
    pub chunks: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskBlob {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub blob: u64,
}

/// The space used by the unfinished uploads of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct UnfinishedUploads {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(uint64, tag = "2")]
    pub uploads: u64,
    /// The total size of the uploads' parts.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Not all were counted.
    #[prost(bool, tag = "4")]
    pub has_more: bool,
}

/// A page of versions, by key and newest first.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskVersions {
    #[prost(message, required, tag = "1")]
    pub objects: AskObjects,
    /// Begins with the versions of the key `after` whose numbers are lower than this.
    #[prost(uint64, optional, tag = "2")]
    pub below: Option<u64>,
    /// Begins after the null version of that key, or with its latest version if it has none any more.
    #[prost(bool, tag = "3")]
    pub after_null: bool,
}

/// A row of a listing of versions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedVersion {
    #[prost(message, required, tag = "1")]
    pub object: ListedObject,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(bool, tag = "3")]
    pub is_null: bool,
    #[prost(bool, tag = "4")]
    pub is_latest: bool,
    #[prost(bool, tag = "5")]
    pub delete_marker: bool,
}

/// A row of a listing (no body).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedObject {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(uint64, tag = "3")]
    pub modified_ms: u64,
    #[prost(string, tag = "4")]
    pub etag: String,
    #[prost(string, tag = "5")]
    pub owner: String,
    #[prost(string, tag = "6")]
    pub storage_class: String,
    #[prost(string, repeated, tag = "7")]
    pub checksum_kinds: Vec<String>,
    #[prost(string, tag = "8")]
    pub checksum_type: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedUpload {
    #[prost(uint64, tag = "1")]
    pub upload: u64,
    #[prost(message, required, tag = "2")]
    pub row: UploadRow,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedPart {
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(message, required, tag = "2")]
    pub row: PartRow,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedAccessKey {
    #[prost(string, tag = "1")]
    pub access_key: String,
    #[prost(message, required, tag = "2")]
    pub row: AccessKeyRow,
}

/// A disk with its number and its last heartbeat.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiskEntry {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    #[prost(message, required, tag = "2")]
    pub row: DiskRow,
    /// It sent a heartbeat within the last seconds.
    #[prost(bool, tag = "3")]
    pub alive: bool,
    #[prost(uint64, tag = "4")]
    pub total_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub available_bytes: u64,
    #[prost(bool, tag = "6")]
    pub failed: bool,
    /// Its scrub, as last heard.
    #[prost(message, required, tag = "7")]
    pub scrub: ScrubState,
    /// Shards there that no chunk names.
    #[prost(uint64, tag = "8")]
    pub unknown_shards: u64,
    /// Which file system its directory is on, 0 = unknown.
    #[prost(uint64, tag = "9")]
    pub filesystem: u64,
    /// It is not alive because its store is still being opened.
    #[prost(bool, tag = "10")]
    pub is_starting: bool,
    /// For how much longer it is in maintenance.
    #[prost(uint64, optional, tag = "11")]
    pub maintenance_left_ms: Option<u64>,
    /// The disk has failed, or has been silent for longer than the cluster waits for it. It may be kept in use
    /// nevertheless.
    #[prost(bool, tag = "12")]
    pub is_overdue: bool,
    /// Its node sends measures, so the leader judges its speed.
    #[prost(bool, tag = "13")]
    pub is_measured: bool,
    /// The leader calls it, or its machine, slow.
    #[prost(bool, tag = "14")]
    pub is_slow: bool,
    /// See [`crate::plans::DiskReport::free_slot_bytes`].
    #[prost(uint64, tag = "15")]
    pub free_slot_bytes: u64,
    /// It is not alive because it has had no time yet to report to this leader. Older leaders do not say.
    #[prost(bool, tag = "16")]
    pub is_awaited: bool,
}

impl DiskEntry {
    /// Whether it is in use, and it is not known yet whether it works.
    pub fn is_pending(&self) -> bool {
        (self.is_awaited || self.is_starting) && self.row.state() == DiskState::In
    }

    /// Whether it is in use, sends heartbeats and has not failed.
    pub fn is_working(&self) -> bool {
        self.alive && !self.failed && self.row.state() == DiskState::In
    }

    /// Identifies its file system. A disk that reports none counts as a separate one.
    pub fn place(&self) -> (u64, u64) {
        if self.filesystem == 0 { (0, self.disk) } else { (self.filesystem, 0) }
    }
}

/// Counts for `bixi status`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StatusView {
    #[prost(uint64, tag = "1")]
    pub healthy: u64,
    #[prost(uint64, tag = "2")]
    pub crowded: u64,
    #[prost(uint64, tag = "3")]
    pub degraded: u64,
    #[prost(uint64, tag = "4")]
    pub lost: u64,
    #[prost(uint64, tag = "5")]
    pub leader: u64,
    #[prost(uint64, tag = "6")]
    pub term: u64,
    #[prost(uint64, tag = "7")]
    pub applied: u64,
    #[prost(uint64, repeated, tag = "8")]
    pub voters: Vec<u64>,
    #[prost(string, tag = "9")]
    pub leader_name: String,
    /// Hash of the applied state (asked only by tests; 0 otherwise).
    #[prost(uint64, tag = "10")]
    pub state_hash: u64,
    /// The number of further disk losses that every chunk survives; 255 if there are no chunks.
    #[prost(uint32, tag = "11")]
    pub survives: u32,
    #[prost(uint64, tag = "12")]
    pub live_bytes: u64,
    /// Chunks that still lack a shard and can be repaired, and bytes to be written for that.
    #[prost(uint64, tag = "13")]
    pub repair_chunks: u64,
    #[prost(uint64, tag = "14")]
    pub repair_bytes: u64,
    /// Speed over the last minute, and seconds left at it; 0 = unknown.
    #[prost(uint64, tag = "15")]
    pub repair_bytes_per_s: u64,
    #[prost(uint64, tag = "16")]
    pub repair_eta_s: u64,
    /// Shards that are damaged or gone and not replaced yet.
    #[prost(uint64, tag = "17")]
    pub bad_shards: u64,
    /// Disks that hold shards.
    #[prost(message, repeated, tag = "18")]
    pub loads: Vec<members::DiskLoad>,
    /// Speed at which drained disks were emptied over the last minute, and seconds left at it; 0 = unknown.
    #[prost(uint64, tag = "19")]
    pub drain_bytes_per_s: u64,
    #[prost(uint64, tag = "20")]
    pub drain_eta_s: u64,
    /// The leader and the voters that answered it recently.
    #[prost(uint64, repeated, tag = "21")]
    pub answering: Vec<u64>,
    /// Any data is stored, the trash included.
    #[prost(bool, tag = "22")]
    pub is_used: bool,
    /// The leader's disk is nearly full: only commands that free space are accepted.
    #[prost(bool, tag = "23")]
    pub is_full: bool,
    /// Absent without readable chunks, and from older leaders.
    #[prost(message, optional, boxed, tag = "24")]
    pub exposure: Option<Box<health::Exposure>>,
    /// How long ago the scan began that gave the totals.
    #[prost(uint64, tag = "25")]
    pub counted_age_ms: u64,
    /// The counts are incomplete, older than a change of the disks, or made before all disks were known; new ones are on
    /// their way.
    #[prost(bool, tag = "26")]
    pub is_counting: bool,
    /// Rows of the state that the leader has read on its reactor.
    #[prost(uint64, tag = "27")]
    pub rows_read: u64,
    #[prost(message, repeated, tag = "28")]
    pub backups: Vec<BackupProgress>,
    /// For how much longer no shard is deleted, after a recovery.
    #[prost(uint64, optional, tag = "29")]
    pub keeps_shards_ms: Option<u64>,
    /// How long a silent disk is waited for. Older leaders do not say.
    #[prost(uint64, optional, tag = "30")]
    pub rebuild_delay_s: Option<u64>,
    /// Absent while nothing has been measured, and from older leaders.
    #[prost(message, optional, tag = "40")]
    pub rebuild_rate: Option<crate::background::RebuildRate>,
    /// Absent from older leaders, and until the first count has ended.
    #[prost(message, optional, boxed, tag = "41")]
    pub space: Option<Box<crate::space::SpaceView>>,
    /// Chunks whose health is not known yet. Older leaders do not say, and count them as degraded or lost.
    #[prost(uint64, optional, tag = "42")]
    pub unknown: Option<u64>,
    /// Chunks whose disks work, but that may have lost bytes which are needed. Older leaders count them as lost.
    #[prost(uint64, tag = "43")]
    pub damaged: u64,
    /// Volumes with blocks that a lost record may have changed.
    #[prost(uint64, tag = "44")]
    pub doubtful_volumes: u64,
}

impl StatusView {
    /// The chunks of every health.
    pub fn chunk_count(&self) -> u64 {
        self.healthy + self.crowded + self.degraded + self.lost + self.damaged + self.unknown.unwrap_or(0)
    }

    pub fn has_damaged_data(&self) -> bool {
        self.damaged + self.doubtful_volumes > 0
    }
}

impl AskObjects {
    /// The common prefix under which this listing groups the key, if any.
    pub fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        common_prefix(key, &self.prefix, &self.delimiter)
    }
}

/// A key up to the first delimiter after the prefix, if there is one.
pub fn common_prefix<'a>(key: &'a str, prefix: &str, delimiter: &str) -> Option<&'a str> {
    if delimiter.is_empty() {
        return None;
    }
    let at = key.get(prefix.len()..)?.find(delimiter)?;
    key.get(..prefix.len() + at + delimiter.len())
}
