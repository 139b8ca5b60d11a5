//! What the workers and operators of remotes ask the leader, and its answers.

use prost::Message;
use prost::bytes::Bytes;

use super::archive::{ArchivedRow, Manifest};
use super::replication::{ReplicationHealth, ReplicationStatus, RetryRow, StreamView, VersionPair};
use super::rows::{BackupRecord, ChainId, ChainRow, JobRow, Outage, PackMark, RemoteRow, RestoreRow};
use super::tiering::{ArchiveState, FreedName, TierEntry, TierRow, TierView};

/// Two internal snapshots of a bucket, by their ticks.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BackupDiff {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// The tick of the older snapshot. With 0 the diff has all rows of the newer one.
    #[prost(uint32, tag = "2")]
    pub from: u32,
    #[prost(uint32, tag = "3")]
    pub to: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskPieces {
    #[prost(message, required, tag = "1")]
    pub diff: BackupDiff,
    #[prost(uint64, tag = "2")]
    pub inode: u64,
}

/// A dataset that can be backed up.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupSource {
    #[prost(message, required, tag = "1")]
    pub id: ChainId,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub group: String,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// This site is the dataset's standby, so a backup is made from the newest snapshot that it has received
    /// completely.
    #[prost(bool, tag = "5")]
    pub is_standby: bool,
}

/// The row of an object or an old version in two snapshots, without ticks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VersionChange {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub before: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub after: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FilePage {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<FileChange>,
    /// The locations, in the newer snapshot, of the directories above the changed names.
    #[prost(message, repeated, tag = "2")]
    pub places: Vec<InodePlace>,
    /// The locations, in the older snapshot, of the inodes in `places` and of the directories above them.
    #[prost(message, repeated, tag = "3")]
    pub former_places: Vec<InodePlace>,
}

/// A name that was added or removed, or whose inode has changed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileChange {
    #[prost(message, required, tag = "1")]
    pub place: InodePlace,
    /// See [`super::archive::NodeRows`]; none if the name was removed.
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<ArchivedRow>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodePlace {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// 0 for the root, and for a removed directory that is still being emptied.
    #[prost(uint64, tag = "2")]
    pub parent: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
}

/// A run of a file's bytes.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PieceRange {
    #[prost(uint64, tag = "1")]
    pub start: u64,
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// It was written after the older snapshot.
    #[prost(bool, tag = "3")]
    pub is_new: bool,
}

/// Carries the answer to any of the [`super::questions`], which say what each one has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteView {
    /// The cluster clock.
    #[prost(uint64, tag = "1")]
    pub clock_ms: u64,
    /// Absent on the last page.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) next: Option<Bytes>,
    /// The dataset or its snapshot no longer exists.
    #[prost(bool, tag = "3")]
    pub is_gone: bool,
    #[prost(message, repeated, tag = "4")]
    pub(super) remotes: Vec<RemoteRow>,
    /// The remotes whose lease a live session holds.
    #[prost(fixed64, repeated, tag = "5")]
    pub(super) leased: Vec<u64>,
    /// Oldest first.
    #[prost(message, repeated, tag = "6")]
    pub(super) jobs: Vec<JobRow>,
    #[prost(message, optional, tag = "7")]
    pub(super) restore: Option<RestoreRow>,
    #[prost(message, repeated, tag = "8")]
    pub(super) chains: Vec<ChainRow>,
    #[prost(message, repeated, tag = "9")]
    pub(super) marks: Vec<PackMark>,
    #[prost(message, repeated, tag = "10")]
    pub(super) sources: Vec<BackupSource>,
    #[prost(message, optional, tag = "11")]
    pub(super) manifest: Option<Manifest>,
    #[prost(message, repeated, tag = "12")]
    pub(super) versions: Vec<VersionChange>,
    #[prost(message, required, tag = "13")]
    pub(super) files: FilePage,
    #[prost(message, repeated, tag = "14")]
    pub(super) pieces: Vec<PieceRange>,
    /// The rows of the accounts, in the form in which they are mirrored to a second site.
    #[prost(message, repeated, tag = "15")]
    pub(super) account_rows: Vec<ArchivedRow>,
    #[prost(message, repeated, tag = "16")]
    pub(super) streams: Vec<StreamView>,
    #[prost(message, repeated, tag = "17")]
    pub(super) retries: Vec<RetryRow>,
    #[prost(message, repeated, tag = "18")]
    pub(super) history: Vec<VersionPair>,
    #[prost(enumeration = "ReplicationStatus", tag = "19")]
    pub(super) status: i32,
    #[prost(message, optional, tag = "20")]
    pub(super) tier: Option<TierView>,
    #[prost(message, repeated, tag = "21")]
    pub(super) tier_entries: Vec<TierEntry>,
    #[prost(message, repeated, tag = "22")]
    pub(super) freed: Vec<FreedName>,
    #[prost(message, optional, tag = "23")]
    pub(super) archive: Option<ArchiveState>,
}

/// What the monitor judges of a remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteHealth {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub outage: Option<Outage>,
    /// Present if it has a plan; see [`super::rows::BackupPlan::every_ms`].
    #[prost(uint64, optional, tag = "3")]
    pub every_ms: Option<u64>,
    #[prost(message, required, tag = "4")]
    pub record: BackupRecord,
    /// The cluster clock.
    #[prost(uint64, tag = "5")]
    pub clock_ms: u64,
    /// Present if buckets replicate to it.
    #[prost(message, optional, tag = "6")]
    pub replication: Option<ReplicationHealth>,
    #[prost(message, optional, tag = "7")]
    pub tier: Option<TierRow>,
}

impl RemoteHealth {
    pub fn of(remote: &RemoteRow, streams: &[StreamView], clock_ms: u64) -> RemoteHealth {
        RemoteHealth {
            name: remote.name.clone(),
            outage: remote.outage.clone(),
            every_ms: remote.plan.as_ref().map(|plan| plan.every_ms),
            record: remote.record.clone(),
            clock_ms,
            tier: None,
            replication: (!streams.is_empty())
                .then(|| ReplicationHealth::of(streams, remote.outage.is_some(), clock_ms)),
        }
    }

    /// The age of the last complete backup, or without one that of the plan.
    pub fn backup_age_ms(&self) -> u64 {
        let since_ms = self.record.complete.map_or(self.record.planned_clock_ms, |began| began.clock_ms);
        self.clock_ms.saturating_sub(since_ms).saturating_add(self.record.lag_ms)
    }

    /// Whether a backup is overdue. The check allows each backup to run for as long as the plan's interval.
    pub fn is_overdue(&self) -> bool {
        const SLACK_MS: u64 = 10_000;
        let every_ms = self.every_ms.filter(|every_ms| *every_ms != 0);
        every_ms.is_some_and(|every_ms| self.backup_age_ms() > every_ms.saturating_mul(2).saturating_add(SLACK_MS))
    }
}

/// Versions of a key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskHistory {
    #[prost(message, required, tag = "1")]
    pub diff: BackupDiff,
    #[prost(string, tag = "2")]
    pub key: String,
    /// Only versions with a number below this one are returned.
    #[prost(uint64, tag = "3")]
    pub below: u64,
    #[prost(uint32, tag = "4")]
    pub max: u32,
}
