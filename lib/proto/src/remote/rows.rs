//! The stored state of remotes and of their backups.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};
use types::names::ROOT_ACCOUNT;

use crate::rows::BucketRow;
use crate::site::rows::{DatasetKind, Moment, matches_pattern};

pub const REMOTES_MAX: usize = 64;
/// A job keeps so many of its notes, and counts the others.
pub const NOTES_MAX: usize = 200;
/// A rehearsal becomes a job of its own if no backup has brought one for this long.
pub const REHEARSAL_PERIOD_MS: u64 = 26 * 3_600_000;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteRow {
    /// A random id, chosen when the remote is added. It is also the holder id of the remote's internal snapshots.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    /// `https://HOST/BUCKET/PREFIX`, or the same with `http`.
    #[prost(string, tag = "3")]
    pub url: String,
    /// Requests go to `BUCKET.HOST`.
    #[prost(bool, tag = "4")]
    pub is_virtual_hosted: bool,
    #[prost(message, required, tag = "5")]
    pub access: RemoteAccess,
    /// It only serves restores, and may belong to another cluster.
    #[prost(bool, tag = "6")]
    pub is_read_only: bool,
    #[prost(message, required, tag = "7")]
    pub lease: RemoteLease,
    /// Present while it does not answer its worker.
    #[prost(message, optional, tag = "8")]
    pub outage: Option<Outage>,
    #[prost(message, optional, tag = "9")]
    pub plan: Option<BackupPlan>,
    #[prost(message, required, tag = "10")]
    pub record: BackupRecord,
    /// The number of its last job.
    #[prost(uint64, tag = "11")]
    pub last_job: u64,
    /// All jobs up to this number have ended.
    #[prost(uint64, tag = "12")]
    pub ended_job: u64,
    /// The number of the remote's [`super::replication::StreamRow`]s.
    #[prost(uint64, tag = "13")]
    pub stream_count: u64,
    /// An unfinished restore from this remote has already written some accounts. That cannot be undone, so the next
    /// restore continues it.
    #[prost(bool, tag = "14")]
    pub has_restored_some_accounts: bool,
    /// A class or a blob lies in it, so a worker acts on its [`super::tiering::TierRow`]. Since feature level 23.
    #[prost(bool, tag = "15")]
    pub has_tier: bool,
    /// The AES-256 key of its blobs, in hex, sealed. It never changes, so no worker can have another.
    #[prost(bytes = "bytes", tag = "16")]
    pub sealed_blob_key: Bytes,
}

impl RemoteRow {
    /// Whether the buckets of an account may replicate to it.
    pub fn is_granted_to(&self, account: &str) -> bool {
        account == ROOT_ACCOUNT || self.access.accounts.iter().any(|granted| granted == account)
    }

    /// Whether one lies within the other, as far as their URLs tell.
    pub fn overlaps(&self, other: &RemoteRow) -> bool {
        let [own, other] = [self, other].map(|remote| format!("{}/", remote.url.trim_end_matches('/')));
        own.starts_with(&other) || other.starts_with(&own)
    }
}

/// What an operator can change about a remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteAccess {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub access_key: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub sealed_secret: Bytes,
    /// Empty = the authorities that the machine trusts.
    #[prost(string, tag = "4")]
    pub ca_pem: String,
    /// Bytes a second, both ways together; 0 = no limit.
    #[prost(uint64, tag = "5")]
    pub bandwidth: u64,
    /// The tenants whose buckets may replicate to it.
    #[prost(string, repeated, tag = "6")]
    pub accounts: Vec<String>,
    /// The session token of a temporary key, sealed; empty for a permanent key. This and the later fields exist since
    /// feature level 26.
    #[prost(bytes = "bytes", tag = "7")]
    pub sealed_token: Bytes,
    /// HOST:PORT of an HTTP proxy; empty for none.
    #[prost(string, tag = "8")]
    pub proxy: String,
    /// `USER:PASSWORD` for the proxy, sealed; empty for none.
    #[prost(bytes = "bytes", tag = "9")]
    pub sealed_proxy_login: Bytes,
    /// The storage class that the other store gives to cold data; empty for its default.
    #[prost(string, tag = "10")]
    pub storage_class: String,
}

/// The lease of a remote. Only the worker that holds it may send the workers' commands.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteLease {
    /// Rises whenever a worker takes it.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// It is free once this session has ended.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// The server on which the worker runs. After a restart, that server may take the lease again without waiting.
    #[prost(string, tag = "3")]
    pub server: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Outage {
    #[prost(message, required, tag = "1")]
    pub since: Moment,
    #[prost(string, tag = "2")]
    pub problem: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupPlan {
    /// 0 = only when an operator asks.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    #[prost(message, required, tag = "2")]
    pub keep: KeepRules,
    /// Patterns of the names of datasets; none means all. `*` stands for any text.
    #[prost(string, repeated, tag = "3")]
    pub only: Vec<String>,
    /// The repository's master key in hex, sealed. The passphrase is not stored.
    #[prost(bytes = "bytes", tag = "4")]
    pub sealed_key: Bytes,
}

impl BackupPlan {
    /// The name of a group selects its volumes.
    pub fn selects(&self, name: &str, group: &str) -> bool {
        let matches =
            |pattern: &String| matches_pattern(pattern, name) || !group.is_empty() && matches_pattern(pattern, group);
        self.only.is_empty() || self.only.iter().any(matches)
    }
}

/// Which backups of a dataset are kept: a number of the most recent ones, and for each kind of period the newest backup
/// in each of the last periods that have one.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct KeepRules {
    #[prost(uint32, tag = "1")]
    pub last: u32,
    #[prost(uint32, tag = "2")]
    pub hours: u32,
    #[prost(uint32, tag = "3")]
    pub days: u32,
    #[prost(uint32, tag = "4")]
    pub weeks: u32,
    #[prost(uint32, tag = "5")]
    pub months: u32,
    #[prost(uint32, tag = "6")]
    pub years: u32,
}

/// What the jobs of a plan have achieved.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupRecord {
    /// When the plan was first set, by the cluster clock.
    #[prost(uint64, tag = "1")]
    pub planned_clock_ms: u64,
    /// When the last backup of all datasets began.
    #[prost(message, optional, tag = "2")]
    pub complete: Option<Moment>,
    /// When the last backup ended, with any result.
    #[prost(uint64, tag = "3")]
    pub attempt_clock_ms: u64,
    /// Why the last backup was incomplete; empty if it was complete.
    #[prost(string, tag = "4")]
    pub failure: String,
    #[prost(uint64, tag = "5")]
    pub pruned_clock_ms: u64,
    /// Backups have expired since the last prune.
    #[prost(bool, tag = "6")]
    pub has_garbage: bool,
    /// What was found damaged. A check of all data that finds nothing clears it.
    #[prost(string, tag = "7")]
    pub damage: String,
    /// The last complete backup was made at a standby, whose oldest copy was so far behind. This field and the next
    /// exist since feature level 26.
    #[prost(uint64, tag = "8")]
    pub lag_ms: u64,
    #[prost(message, optional, tag = "9")]
    pub rehearsal: Option<Rehearsal>,
}

/// A bucket or volume by its number, or the accounts with the number 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct ChainId {
    #[prost(enumeration = "DatasetKind", tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub local: u64,
}

/// The backups of one dataset in one remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChainRow {
    #[prost(message, required, tag = "1")]
    pub id: ChainId,
    #[prost(message, optional, tag = "2")]
    pub last: Option<CommittedBackup>,
    /// The tick or number of the internal snapshot that the last backup equals; 0 = the next one reads everything.
    #[prost(uint64, tag = "3")]
    pub base: u64,
    #[prost(message, optional, tag = "4")]
    pub pending: Option<PendingBackup>,
    /// For a mirrored dataset: its epoch when the last backup began.
    #[prost(uint64, tag = "5")]
    pub epoch: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommittedBackup {
    /// The dataset's name in it.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The id of its root tree.
    #[prost(bytes = "bytes", tag = "2")]
    pub tree: Bytes,
    /// The id of its snapshot file.
    #[prost(bytes = "bytes", tag = "3")]
    pub file: Bytes,
    /// That file's bytes, until they are known to be in the repository.
    #[prost(bytes = "bytes", tag = "4")]
    pub unwritten: Bytes,
    /// This backup repeats the previous one, only to record that no dataset has this name any more.
    #[prost(bool, tag = "5")]
    pub is_last_of_name: bool,
    /// When its snapshot was taken.
    #[prost(message, required, tag = "6")]
    pub taken: Moment,
    /// It has left out objects or files that could not be read. Since feature level 38.
    #[prost(bool, tag = "20")]
    pub is_incomplete: bool,
}

/// A backup that has begun.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PendingBackup {
    /// The tick or number of its internal snapshot; 0 for the accounts.
    #[prost(uint64, tag = "1")]
    pub snapshot: u64,
    #[prost(message, required, tag = "2")]
    pub taken: Moment,
    /// The job that took the snapshot.
    #[prost(uint64, tag = "3")]
    pub job: u64,
    /// Identifies the instant of the snapshot. All volumes of a group that were captured together have the same value.
    #[prost(fixed64, tag = "4")]
    pub instant: u64,
    /// The number of volumes that share `instant`.
    #[prost(uint32, tag = "5")]
    pub member_count: u32,
    #[prost(message, optional, tag = "6")]
    pub checkpoint: Option<BackupCheckpoint>,
    /// At a standby: how much older than `taken` the data may be. Since feature level 26.
    #[prost(uint64, tag = "7")]
    pub lag_ms: u64,
}

/// The point from which an interrupted backup resumes. A prune keeps the tree that it names.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupCheckpoint {
    #[prost(bytes = "bytes", tag = "1")]
    pub tree: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub cursor: Bytes,
    /// The snapshot from which its diff begins; 0 = none.
    #[prost(uint64, tag = "3")]
    pub base: u64,
}

/// Why backups do not use a pack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum PackFate {
    /// A prune deletes it.
    Deleting = 0,
    /// It is missing or has other bytes. It stays while it has the only copy of a blob.
    Damaged = 1,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PackMark {
    #[prost(bytes = "bytes", tag = "1")]
    pub pack: Bytes,
    #[prost(enumeration = "PackFate", tag = "2")]
    pub fate: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum JobKind {
    Backup = 0,
    Prune = 1,
    Check = 2,
    /// It reads the trees, but no data.
    QuickCheck = 3,
    Restore = 4,
    /// It reads a sample of the backups as a restore would. Since feature level 26.
    Rehearsal = 5,
}

/// Work on a remote's repository. The jobs of a remote run one at a time, in order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JobRow {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(enumeration = "JobKind", tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub asked_ms: u64,
    #[prost(message, optional, tag = "4")]
    pub restore: Option<RestoreOrder>,
    #[prost(message, optional, tag = "5")]
    pub began: Option<Moment>,
    #[prost(message, required, tag = "6")]
    pub progress: JobCounters,
    /// The path of the last dataset that a restore has finished. It takes them in that order.
    #[prost(string, tag = "7")]
    pub restored_upto: String,
    #[prost(bool, tag = "8")]
    pub is_cancelled: bool,
    #[prost(uint64, optional, tag = "9")]
    pub ended_ms: Option<u64>,
    /// Why it did not reach its end.
    #[prost(string, tag = "10")]
    pub error: String,
    /// No operator has asked for it.
    #[prost(bool, tag = "11")]
    pub is_scheduled: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreOrder {
    /// As in [`BackupPlan`]. It is dropped when the job ends.
    #[prost(bytes = "bytes", tag = "1")]
    pub sealed_key: Bytes,
    /// The ids of the snapshot files, if datasets were named. Otherwise all are restored.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub files: Vec<Bytes>,
    /// Another name for the only dataset.
    #[prost(string, tag = "3")]
    pub new_name: String,
    /// No later backup is used.
    #[prost(uint64, tag = "4")]
    pub at_ms: u64,
    /// If present, the repository is read as it was at this time, using the old object versions in its S3 bucket.
    #[prost(uint64, optional, tag = "5")]
    pub as_of_ms: Option<u64>,
    /// KMS keys that this cluster has deleted come back too. Since feature level 26.
    #[prost(bool, tag = "6")]
    pub restores_deleted_keys: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct JobCounters {
    /// The dataset or the step that it is at.
    #[prost(string, tag = "1")]
    pub activity: String,
    #[prost(uint64, tag = "2")]
    pub done_bytes: u64,
    /// An estimate of the bytes to process, since the size of a diff is not known in advance.
    #[prost(uint64, tag = "3")]
    pub total_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub done_datasets: u64,
    #[prost(uint64, tag = "5")]
    pub total_datasets: u64,
    /// Written to the remote.
    #[prost(uint64, tag = "6")]
    pub sent_bytes: u64,
    /// Of the packs that it has deleted there.
    #[prost(uint64, tag = "7")]
    pub freed_bytes: u64,
    #[prost(uint64, tag = "8")]
    pub expired_backups: u64,
    /// At most [`NOTES_MAX`].
    #[prost(message, repeated, tag = "9")]
    pub notes: Vec<JobNote>,
    /// The number of problems found, including those beyond the limit of `notes`.
    #[prost(uint64, tag = "10")]
    pub problem_count: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct JobNote {
    /// Empty if it is about the repository.
    #[prost(string, tag = "1")]
    pub dataset: String,
    #[prost(string, tag = "2")]
    pub text: String,
    #[prost(bool, tag = "3")]
    pub is_problem: bool,
}

/// The dataset that a remote's worker is restoring. A bucket reserves its name, but no request finds it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreRow {
    #[prost(message, required, tag = "1")]
    pub id: ChainId,
    /// The name that the dataset gets when the restore is complete. Until then a volume has a temporary name.
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, optional, tag = "3")]
    pub bucket: Option<BucketRow>,
    #[prost(uint64, tag = "4")]
    pub job: u64,
    /// Present if a bucket gets another name. Since feature level 24.
    #[prost(message, optional, tag = "5")]
    pub copy: Option<RestoredCopy>,
}

/// A bucket that is restored under another name. It withholds the objects that its source does not have now.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RestoredCopy {
    /// The bucket that was backed up, if this cluster has it.
    #[prost(uint64, optional, tag = "1")]
    pub source: Option<u64>,
}

/// The last attempts to restore a sample of the backups from the remote alone.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rehearsal {
    #[prost(message, optional, tag = "1")]
    pub succeeded: Option<Moment>,
    #[prost(uint64, tag = "2")]
    pub attempt_clock_ms: u64,
    /// Why the last attempt has failed; empty if it has succeeded.
    #[prost(string, tag = "3")]
    pub failure: String,
}
