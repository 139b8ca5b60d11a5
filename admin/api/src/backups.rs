//! Backups of buckets, trees, volumes and accounts in remotes, and their restore.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::body::{display_as_serialized, request_without_body};
use crate::outcome::RenamedPolicies;
use crate::remotes::Remote;
use crate::sites::DatasetKind;

request_without_body! {
    /// Requests the plan and the jobs of each remote.
    GetBackups
}

/// The backups of this cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupStatus {
    /// Version of this document: 1.
    pub schema: u32,
    /// The server's time, Unix milliseconds.
    pub now_ms: u64,
    /// By name.
    pub remotes: Vec<RemoteBackups>,
}

/// The backups in one remote.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemoteBackups {
    /// The remote.
    pub remote: Remote,
    /// Null if no backups go there.
    pub plan: Option<BackupPlan>,
    /// When the last backup of all datasets began. At a standby it is earlier by the lag of the data.
    pub last_complete_ms: Option<u64>,
    /// Whether the last complete backup began more than two backup intervals ago.
    pub overdue: bool,
    /// Why the last backup was not complete.
    pub failure: Option<String>,
    /// A description of the damage that was found in the repository, if any.
    pub damage: Option<String>,
    /// When a sample of the backups was last read back from the remote alone, as a restore would read it.
    pub last_rehearsal_ms: Option<u64>,
    /// Why the last such rehearsal has failed.
    pub rehearsal_failure: Option<String>,
    /// The jobs that are waiting or running, and the most recent finished ones, oldest first.
    pub jobs: Vec<BackupJob>,
}

/// What is backed up, how often, and for how long it is kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupPlan {
    /// The interval between backups in milliseconds; 0 means that backups run only on request.
    pub every_ms: u64,
    /// Which backups of a dataset stay.
    pub keep: KeepRules,
    /// Patterns of the names of datasets; none means all. `*` stands for any text.
    pub only: Vec<String>,
}

/// The retention rules that decide which backups of a dataset are kept. The newest backup is always kept. If any rule
/// by hours, days, weeks, months or years is set, all backups of the last day are kept too. A count of 0 is left out of
/// the JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeepRules {
    /// Keeps this many of the most recent backups.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub last: u32,
    /// Keeps the newest backup of each hour, for this many hours that have a backup.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub hours: u32,
    /// Keeps the newest backup of each day (UTC), for this many days that have a backup.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub days: u32,
    /// Keeps the newest backup of each week, for this many weeks that have a backup.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub weeks: u32,
    /// Keeps the newest backup of each month, for this many months that have a backup.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub months: u32,
    /// Keeps the newest backup of each year, for this many years that have a backup.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub years: u32,
}

/// A response may have rules of a newer version. In a request, a misspelt rule would let backups expire.
fn known_rules<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<KeepRules>, D::Error> {
    const NAMES: [&str; 6] = ["last", "hours", "days", "weeks", "months", "years"];
    let Some(mut counts) = Option::<BTreeMap<String, u32>>::deserialize(deserializer)? else { return Ok(None) };
    let [last, hours, days, weeks, months, years] = NAMES.map(|name| counts.remove(name).unwrap_or(0));
    match counts.keys().next() {
        Some(name) => Err(serde::de::Error::unknown_field(name, &NAMES)),
        None => Ok(Some(KeepRules { last, hours, days, weeks, months, years })),
    }
}

/// Sets the plan of a remote. What is absent stays as it is, or gets its default.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetBackupPlan {
    /// Where the backups go.
    pub remote: String,
    /// The interval between backups in milliseconds: at least 1,000, or 0 for backups on request only. The default is a
    /// day.
    pub every_ms: Option<u64>,
    /// By default 7 days, 4 weeks and 12 months.
    #[serde(deserialize_with = "known_rules")]
    pub keep: Option<KeepRules>,
    /// Patterns for the names of the datasets to back up. They replace all earlier patterns.
    pub only: Option<Vec<String>>,
    /// Opens the repository, or protects a new one. The first plan of a remote needs it.
    pub passphrase: Option<String>,
    /// Only check.
    pub dry_run: bool,
}

/// The plan that was set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PlanOutcome {
    /// With the defaults filled in.
    pub plan: BackupPlan,
    /// Whether a new repository is created because the remote had none.
    pub new_repository: bool,
    /// The patterns that select no dataset now. No backup is complete while there is one.
    pub unmatched: Vec<String>,
}

/// Ends the plan of a remote. Its backups stay.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StopBackups {
    /// The remote.
    pub remote: String,
    /// Only check.
    pub dry_run: bool,
}

/// What a job does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Backs all datasets up.
    Backup,
    /// Deletes expired backups and the data that no other backup needs.
    Prune,
    /// Reads the whole repository.
    Check,
    /// Reads the directory trees of the repository, but no file data.
    QuickCheck,
    /// Restores datasets.
    Restore,
    /// Reads a random sample of the newest backups, as a restore would.
    Rehearsal,
    /// A kind of job that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(JobKind);

/// Asks for a backup, a prune or a check. The jobs of a remote run in turn.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StartBackupJob {
    /// The remote.
    pub remote: String,
    /// The kind of job to start; any kind except `restore`.
    pub kind: JobKind,
}

/// A job that was asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StartedJob {
    /// Its number among the jobs of its remote.
    pub job: u64,
}

/// Cancels the jobs of a remote that wait or run.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CancelBackupJobs {
    /// The remote.
    pub remote: String,
}

/// Work on a remote's repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupJob {
    /// The job's number. Each remote numbers its jobs separately.
    pub number: u64,
    /// What it does.
    pub kind: JobKind,
    /// When it was asked for, Unix milliseconds.
    pub asked_ms: u64,
    /// Null while it waits.
    pub began_ms: Option<u64>,
    /// Null until it has ended.
    pub ended_ms: Option<u64>,
    /// The dataset or the step that it is at.
    pub activity: String,
    /// Bytes that it has read.
    pub done_bytes: u64,
    /// An estimate of the bytes that the job has to read, since the size of a diff is not known in advance.
    pub total_bytes: u64,
    /// Datasets that it has dealt with.
    pub done_datasets: u64,
    /// The number of datasets that the job has to process in total.
    pub total_datasets: u64,
    /// Bytes that it has written to the remote.
    pub sent_bytes: u64,
    /// Bytes of the packs that it has deleted there.
    pub freed_bytes: u64,
    /// Backups that it has deleted because they had expired.
    pub expired_backups: u64,
    /// The job's messages, at most 200.
    pub notes: Vec<JobNote>,
    /// How many things the job could not do or found damaged, including those that have no entry in `notes`.
    pub problem_count: u64,
    /// Why it did not reach its end.
    pub error: Option<String>,
}

/// A message that a job has reported.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobNote {
    /// The dataset that the message is about; null if it is about the repository.
    pub dataset: Option<String>,
    /// In English.
    pub text: String,
    /// Something is damaged or was not done.
    pub problem: bool,
}

/// Lists the backups in a remote.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListBackups {
    /// The remote.
    pub remote: String,
    /// Needed unless the remote has a plan.
    pub passphrase: Option<String>,
    /// Read the repository as it was at this time, from the versions in its bucket.
    pub as_of_ms: Option<u64>,
}

/// The backups in a remote.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupList {
    /// Version of this document: 1.
    pub schema: u32,
    /// By kind and name, the oldest first.
    pub backups: Vec<Backup>,
    /// Snapshot files that cannot be read.
    pub problems: Vec<String>,
}

/// One dataset at one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Backup {
    /// restic's id of the snapshot.
    pub id: String,
    /// The dataset.
    pub name: String,
    /// The kind of the dataset.
    pub kind: DatasetKind,
    /// restic's path of it.
    pub path: String,
    /// The backup contains everything that was written before this time, in Unix milliseconds.
    pub time_ms: u64,
    /// The approximate size of the dataset in bytes.
    pub bytes: u64,
    /// The group of volumes that the dataset belongs to, if it is a volume in a group.
    pub group: Option<String>,
    /// Whether the dataset had been deleted or renamed by this time. If so, this entry repeats its last backup.
    pub deleted: bool,
    /// The number of objects or files that it lacks because they could not be read.
    pub left_out_count: u64,
}

/// Begins a restore. It overwrites nothing.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreBackups {
    /// The remote.
    pub remote: String,
    /// Datasets or groups; none means all that existed at the time.
    pub datasets: Vec<String>,
    /// The name to restore the dataset under, if only one dataset is restored.
    pub new_name: Option<String>,
    /// Only backups that are not later than this time are used, in Unix milliseconds.
    pub at_ms: Option<u64>,
    /// Read the repository as it was at this time, from the versions in its bucket.
    pub as_of_ms: Option<u64>,
    /// Needed unless the remote has a plan.
    pub passphrase: Option<String>,
    /// Bring back the KMS keys that this cluster has deleted. They then open the objects of all buckets again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub with_deleted_keys: bool,
    /// Only choose the backups.
    pub dry_run: bool,
}

/// A restore that was asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StartedRestore {
    /// Null in a dry run.
    pub job: Option<u64>,
    /// The backups that it takes.
    pub backups: Vec<Backup>,
    /// The policies that contain the bucket's old name. Present only if a bucket is restored under a new name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<RenamedPolicies>,
}
