//! The commands of operators and workers about a remote.

use prost::bytes::Bytes;
use prost::{Message, Oneof};
use types::ids::RemoteId;

use super::archive::{ArchivedRow, Manifest};
use super::replication::{ChangeStream, StreamChange};
use super::rows::{
    BackupCheckpoint, BackupPlan, ChainId, CommittedBackup, JobCounters, JobRow, PackMark, RemoteAccess, RemoteRow,
    RestoredCopy,
};
use super::tiering::{ChangeTier, RestoreObject, SetClassRemote, TierChange};
use crate::effects::AddEffects;
use crate::effects::Changes::{ByOwnRules, NoDataset};
use crate::home::Home;
use crate::level;
use crate::meta::NewBody;
use crate::rule::{ALWAYS, CommandRule, GATEWAY, GROWS, operations};
use crate::site::change::Nothing;
use crate::site::rows::Moment;
use crate::volume::Encryption;

/// The most packs that one command names.
pub const MARKS_MAX: usize = 1000;

operations! {
    pub struct ChangeRemote {
        #[prost(fixed64, tag = "50")]
        pub remote: u64,
        /// The number of the lease, in a worker's command.
        #[prost(uint64, tag = "51")]
        pub lease: u64,
    }

    /// The commands about a remote. Those with a number of 20 or above are accepted only from the worker that holds the
    /// remote's lease.
    pub enum RemoteChange in change -> CommandRule<'_> {
        Add(RemoteRow) = 1 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        SetAccess(RemoteAccess) = 2 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Removes the remote. Each command deletes one page of its rows.
        Remove(Nothing) = 3 => Home::Everywhere, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        SetPlan(BackupPlan) = 4 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Releases the internal snapshots of one page of datasets. After the last page it ends the backup plan.
        EndPlan(Nothing) = 5 => Home::Everywhere, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Answers the job's number.
        AskJob(JobRow) = 6 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Cancels all of the remote's jobs that have not ended.
        Cancel(Nothing) = 7 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Answers the lease's number.
        TakeLease(TakeLease) = 8 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        SetClass(SetClassRemote) = 9 => Home::Everywhere, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        RestoreObject(RestoreObject) = 10 => Home::Partition, level::TIERING, GATEWAY, ALWAYS, NoDataset;
        SetAddress(RemoteAddress) = 11 => Home::Root, level::REMOTE_OPTIONS, GATEWAY, ALWAYS, NoDataset;
        /// Forgets a page of the cold data in a remote that is gone for good, so that the remote can be removed.
        GiveUpColdData(Nothing) = 12 => Home::Everywhere, level::REMOTE_OPTIONS, GATEWAY, ALWAYS, NoDataset;
        NoteContact(NoteContact) = 20 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Begins a job or says how far it is. Refused if it is cancelled.
        Report(JobReport) = 21 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        EndJob(EndJob) = 22 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Begins a backup by taking snapshots of the given datasets at the same instant.
        BeginBackup(BeginBackup) = 23 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        SaveCheckpoint(SaveCheckpoint) = 24 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        CommitBackup(CommitBackup) = 25 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        NoteWritten(ChainId) = 26 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Drops the dataset's internal snapshots, so that its next backup reads everything.
        DropSnapshots(ChainId) = 27 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        DropChain(ChainId) = 28 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        Mark(PackMarks) = 29 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        Unmark(PackMarks) = 30 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        NoteFindings(NoteFindings) = 31 => Home::Root, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        BeginRestore(BeginRestore) = 32 as body => Home::Everywhere, level::REMOTES, GATEWAY, GROWS,
            ByOwnRules.storing_key(&body.encryption);
        RestoreRows(RestoreRows) = 33 => Home::Everywhere, level::REMOTES, GATEWAY, GROWS, ByOwnRules;
        FinishRestore(FinishRestore) = 34 => Home::Everywhere, level::REMOTES, GATEWAY, ALWAYS, ByOwnRules;
        /// Deletes what a restore has written, if one is under way.
        DiscardRestore(Nothing) = 35 => Home::Everywhere, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Gives up the backup that is under way.
        DropPending(ChainId) = 36 => Home::Dataset, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Records why a rehearsal has failed, or with an empty text that it has succeeded.
        NoteRehearsal[string String] = 39 => Home::Root, level::PROVEN_BACKUPS, GATEWAY, ALWAYS, NoDataset;
        Replicate(ChangeStream) = 37 as body => CommandRule::of_inner(&body.change, StreamChange::rule, level::REMOTES);
        Tier(ChangeTier) = 38 as body => CommandRule::of_inner(&body.change, TierChange::rule, level::TIERING);
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct TakeLease {
    #[prost(string, tag = "1")]
    pub server: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteContact {
    /// Empty if the remote has answered.
    #[prost(string, tag = "1")]
    pub problem: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct JobReport {
    #[prost(uint64, tag = "1")]
    pub job: u64,
    #[prost(message, required, tag = "2")]
    pub progress: JobCounters,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct EndJob {
    #[prost(message, required, tag = "1")]
    pub report: JobReport,
    /// Why the job stopped early; empty if it ran to its end.
    #[prost(string, tag = "2")]
    pub error: String,
    /// Of a backup: why it lacks a dataset; empty if it has all.
    #[prost(string, tag = "3")]
    pub failure: String,
    /// A job may count an earlier backup of a dataset instead of making a new one. This is the time of the oldest such
    /// backup.
    #[prost(message, optional, tag = "4")]
    pub oldest_counted: Option<Moment>,
    /// See [`super::rows::BackupRecord::lag_ms`].
    #[prost(uint64, tag = "5")]
    pub lag_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BeginBackup {
    #[prost(uint64, tag = "1")]
    pub job: u64,
    /// One dataset, or the volumes of a group.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<ChainId>,
    /// The request by which volumes have taken their snapshots; 0 at their standby.
    #[prost(fixed64, tag = "3")]
    pub request: u64,
    #[prost(fixed64, tag = "4")]
    pub instant: u64,
    /// At a standby: the lag that its workers have last reported for these datasets.
    #[prost(uint64, optional, tag = "5")]
    pub lag_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SaveCheckpoint {
    #[prost(message, required, tag = "1")]
    pub chain: ChainId,
    #[prost(message, required, tag = "2")]
    pub checkpoint: BackupCheckpoint,
    /// The pending snapshot.
    #[prost(uint64, tag = "3")]
    pub snapshot: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommitBackup {
    #[prost(message, required, tag = "1")]
    pub chain: ChainId,
    #[prost(message, required, tag = "2")]
    pub backup: CommittedBackup,
    /// The internal snapshot of the pending backup. Not set if this backup only records that no dataset has this name
    /// any more.
    #[prost(uint64, tag = "3")]
    pub snapshot: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PackMarks {
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<PackMark>,
}

/// Changes those fields of [`super::rows::BackupRecord`] that are present.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NoteFindings {
    #[prost(string, optional, tag = "1")]
    pub damage: Option<String>,
    /// `false` also says that a prune has ended now.
    #[prost(bool, optional, tag = "2")]
    pub has_garbage: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BeginRestore {
    #[prost(uint64, tag = "1")]
    pub job: u64,
    /// Describes the dataset as it is to be restored. It has no keys, because commands never carry unencrypted keys.
    #[prost(message, required, tag = "2")]
    pub manifest: Manifest,
    /// The volume's key, wrapped by this cluster's root key.
    #[prost(message, optional, tag = "3")]
    pub encryption: Option<Encryption>,
    /// Present if a bucket gets another name. Since feature level 24.
    #[prost(message, optional, tag = "4")]
    pub copy: Option<RestoredCopy>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RestoreRows {
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<RestoreItem>,
    /// What the clock of the cluster that wrote the backup would read now.
    #[prost(uint64, tag = "2")]
    pub clock_ms: u64,
    /// The number of the bucket.
    #[prost(uint64, tag = "3")]
    pub local: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct RestoreItem {
    #[prost(oneof = "RestoreAction", tags = "1,2,3,4,5,6")]
    pub action: Option<RestoreAction>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum RestoreAction {
    /// Makes a blob, which is held for the next row that names any.
    #[prost(message, tag = "1")]
    Store(NewBody),
    #[prost(message, tag = "2")]
    Write(ArchivedRow),
    /// Releases the blobs that are held.
    #[prost(message, tag = "3")]
    Release(Nothing),
    /// Removes all names of a file or directory whose content is lost.
    #[prost(uint64, tag = "4")]
    Omit(u64),
    /// Sets the link count of a file after some of its names could not be restored. If the name that carries the file's
    /// rows is among the lost ones, the other names are removed too.
    #[prost(uint64, tag = "5")]
    CountNames(u64),
    /// Since feature level 26.
    #[prost(message, tag = "6")]
    Discount(LackingEntries),
}

/// What a directory counts although its backup does not have it, because it was unreadable or restic has removed it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LackingEntries {
    #[prost(uint64, tag = "1")]
    pub directory: u64,
    #[prost(uint64, tag = "2")]
    pub entry_count: u64,
    #[prost(uint64, tag = "3")]
    pub subdirectory_count: u64,
    /// The usage of those entries, with all that was below them.
    #[prost(message, required, tag = "4")]
    pub usage: crate::tree::rows::Usage,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FinishRestore {
    #[prost(uint64, tag = "1")]
    pub local: u64,
    /// See [`JobRow::restored_upto`].
    #[prost(string, tag = "2")]
    pub path: String,
    /// A volume joins its group when it is complete.
    #[prost(string, tag = "3")]
    pub group: String,
    /// The volume's rate limits. They also take effect only when the restore is complete.
    #[prost(message, optional, tag = "4")]
    pub qos: Option<crate::volume::Qos>,
}

/// The name of a volume that is being restored, without its account.
pub fn name_while_restored(remote: RemoteId) -> String {
    format!("restoring-{remote:016x}")
}

impl PackMarks {
    pub fn of(packs: &[[u8; 32]], fate: super::rows::PackFate) -> PackMarks {
        let mark = |pack: &[u8; 32]| PackMark { pack: Bytes::copy_from_slice(pack), fate: fate.into() };
        PackMarks { marks: packs.iter().map(mark).collect() }
    }
}

/// Where a remote lies now; see [`RemoteRow`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteAddress {
    #[prost(string, tag = "1")]
    pub url: String,
    #[prost(bool, tag = "2")]
    pub is_virtual_hosted: bool,
    #[prost(message, required, tag = "3")]
    pub access: RemoteAccess,
}
