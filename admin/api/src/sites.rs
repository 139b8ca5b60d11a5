//! A second site: pairing, the state of the mirror, changes of roles, and drills.

use i18n::Sentence;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::{display_as_serialized, request_without_body};
use crate::bucket_snapshots::BucketChange;

/// The code of the error with which a switchover is refused until the standby has caught up.
pub const STANDBY_BEHIND: &str = "StandbyBehind";

request_without_body! {
    /// Requests the state of the pair and of each dataset.
    GetSite
}

/// This cluster as one of two sites.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteStatus {
    /// Version of this document: 1.
    pub schema: u32,
    /// The server's time, Unix milliseconds.
    pub now_ms: u64,
    /// This site; empty if it has never had a token or a peer.
    pub name: String,
    /// The other site; null unless they are paired.
    pub peer: Option<String>,
    /// Sentences that say which site is the standby and how far behind it is.
    pub summary: Vec<Sentence>,
    /// The longest lag of a dataset; null while a first copy is not complete.
    pub lag_ms: Option<u64>,
    /// Why the other site cannot be reached.
    pub link_problem: Option<String>,
    /// This site's settings.
    pub settings: SiteSettings,
    /// The drill that is going on.
    pub drill: Option<Drill>,
    /// By name.
    pub datasets: Vec<Dataset>,
}

/// How a site mirrors.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteSettings {
    /// How often a standby asks for a snapshot.
    pub every_ms: u64,
    /// For how long a standby keeps what the primary has replaced or deleted.
    pub history_ms: u64,
    /// A lag that is longer than this is reported as a finding.
    pub max_lag_ms: u64,
    /// Bytes a second that this site pulls; 0 = no limit.
    pub bandwidth: u64,
    /// Patterns of names that do not become datasets; `*` stands for any text.
    pub exclude: Vec<String>,
    /// As a standby, this site holds at most this many times an account's quota for it, history included; 0 = no limit.
    pub history_factor: u32,
}

/// New values of settings. One that is absent stays as it is, or gets its default.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsChange {
    /// At least 100; by default 2 s.
    pub every_ms: Option<u64>,
    /// By default 14 days.
    pub history_ms: Option<u64>,
    /// By default 1 minute, or three intervals if that is longer.
    pub max_lag_ms: Option<u64>,
    /// Bytes a second; by default 0, which is no limit.
    pub bandwidth: Option<u64>,
    /// Replaces all patterns.
    pub exclude: Option<Vec<String>>,
    /// By default 4; 0 for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_factor: Option<u32>,
}

/// A drill.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Drill {
    /// Unix milliseconds.
    pub began_ms: u64,
    /// Where its buckets are served under their real names.
    pub s3_address: Option<String>,
}

/// A bucket, tree or volume that is mirrored, or the accounts.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Dataset {
    /// 16 hex digits, the same at both sites.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Null while this site has no copy of it.
    pub kind: Option<DatasetKind>,
    /// The group of a volume.
    pub group: Option<String>,
    /// The role that this site has for the dataset.
    pub role: DatasetRole,
    /// It is on its way to another role, and takes no writes.
    pub changing: bool,
    /// Rises with each change of the primary.
    pub epoch: u64,
    /// The primary has deleted it, and its history remains here.
    pub deleted: bool,
    /// The standby has all writes that are older than this. Null until the first copy is complete.
    pub lag_ms: Option<u64>,
    /// Why it does not advance.
    pub problem: Option<String>,
    /// The standby has another bucket or volume of this name.
    pub name_taken: bool,
    /// The primary has gone back in time, and the standby keeps writes that it lacks until an operator decides.
    pub ahead: bool,
    /// The number of objects that the standby lacks because the primary cannot read them.
    pub unreadable_count: u64,
    /// The progress of the first full copy, present while that is running.
    pub first_copy: Option<FirstCopy>,
    /// The last comparison with the primary.
    pub verification: Verification,
    /// The sets of diverged writes that were set aside, oldest first.
    pub diverged: Vec<DivergedState>,
}

/// What a dataset is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DatasetKind {
    /// A volume.
    Volume,
    /// A flat bucket.
    Bucket,
    /// A tree bucket.
    Tree,
    /// All users, policies, access keys and KMS keys.
    Accounts,
    /// A kind of dataset that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(DatasetKind);

/// The role that a site has for one dataset.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DatasetRole {
    /// It takes the writes.
    Primary,
    /// It receives the primary's snapshots.
    Standby,
    /// It has stopped writes for a switchover.
    Demoted,
    /// It was the primary until the other site took over. A rejoin makes it the standby.
    Fenced,
    /// A role that was added in a newer server version.
    #[default]
    #[serde(other)]
    Other,
}

display_as_serialized!(DatasetRole);

/// The progress of a first copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FirstCopy {
    /// Done.
    pub copied_bytes: u64,
    /// An estimate.
    pub total_bytes: u64,
    /// The mean rate.
    pub bytes_per_second: u64,
}

/// The comparison of a standby's copy with the primary.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Verification {
    /// Whether a comparison, or the repair of the differences that it found, is due or running.
    pub running: bool,
    /// When the last one ended; null if none has.
    pub ended_ms: Option<u64>,
    /// What it has read at each site.
    pub compared_bytes: u64,
    /// Rows or blocks that differ.
    pub difference_count: u64,
}

/// Writes that a rejoin, or a failover to an earlier time, has set aside.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DivergedState {
    /// Counts from 1 in each dataset.
    pub number: u32,
    /// The snapshot that keeps them.
    pub snapshot: String,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// Versions, files or entries of accounts; 0 in a volume.
    pub objects: u64,
    /// Null until it is measured.
    pub bytes: Option<u64>,
}

/// Makes a token with which one other site can pair with this one. It ends any earlier token.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssueSiteToken {
    /// What this site is called; by default its last name, or its address.
    pub name: Option<String>,
    /// By default a day.
    pub lifetime_ms: Option<u64>,
}

/// A token for one pairing. The cluster that uses it receives all data and keys.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SiteToken {
    /// For `bixi site pair`.
    pub token: String,
    /// Unix milliseconds.
    pub expires_ms: u64,
}

/// Makes this site the standby of the site that has issued the token.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PairSite {
    /// The token.
    pub token: String,
    /// What this site is called; by default its last name, or its address.
    pub name: Option<String>,
    /// The settings that both sites begin with.
    #[serde(default)]
    pub settings: SettingsChange,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The other site.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerSite {
    /// Its name.
    pub peer: String,
}

/// Changes this site's settings.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigureSite {
    /// What changes.
    pub settings: SettingsChange,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Ends the link between the sites without informing the other site. Datasets keep their roles and their history.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnpairSite {
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Has a standby compare its copies with the primary. The result appears in the site's status.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginVerification {
    /// Names of datasets or of groups of volumes; all if empty.
    #[serde(default)]
    pub datasets: Vec<String>,
    /// Fetch anew what differs.
    #[serde(default)]
    pub repair: bool,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Has the primary stop writes. This site takes over when it has all of them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SwitchOver {
    /// Names of datasets or of groups of volumes; all if empty.
    #[serde(default)]
    pub datasets: Vec<String>,
    /// Detach volumes that are attached at the primary.
    #[serde(default)]
    pub detach: bool,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Makes this site the primary without the other's consent.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FailOver {
    /// Names of datasets or of groups of volumes; all if empty.
    #[serde(default)]
    pub datasets: Vec<String>,
    /// Go back to this time, in Unix milliseconds.
    pub at_ms: Option<u64>,
    /// Fail over even if the primary responds.
    #[serde(default)]
    pub force: bool,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Makes fenced datasets standbys. Each keeps the writes that the other site never got.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RejoinSite {
    /// Names of datasets or of groups of volumes; all if empty.
    #[serde(default)]
    pub datasets: Vec<String>,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Makes writable clones `NAME.drill` of a standby's copies.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartDrill {
    /// Names of datasets or of groups of volumes; all if empty.
    #[serde(default)]
    pub datasets: Vec<String>,
    /// Clone the state of this time, in Unix milliseconds.
    pub at_ms: Option<u64>,
    /// HOST:PORT of this server at which the clones are served under their real names.
    pub s3_address: Option<String>,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Deletes a drill's clones.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StopDrill {
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The datasets that a request has begun to change. The site's status shows when they are done.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatasetOutcomes {
    /// Version of this document: 1.
    pub schema: u32,
    /// One entry for each dataset that the request selected.
    pub datasets: Vec<DatasetOutcome>,
}

/// What becomes of one dataset.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatasetOutcome {
    /// The dataset's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Why it is left as it was.
    pub obstacle: Option<String>,
    /// After a failover or in a drill: it has everything that was written before this time.
    pub complete_before_ms: Option<u64>,
    /// In a drill: the name of its clone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clone_name: Option<String>,
}

/// Requests a page of the writes that were set aside.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListDiverged {
    /// The dataset.
    pub name: String,
    /// Its id, if several have this name.
    pub id: Option<String>,
    /// Which of its diverged states; by default the newest.
    pub number: Option<u32>,
    /// `next` of the page before.
    pub cursor: Option<String>,
}

/// A page of the writes that were set aside.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DivergedPage {
    /// The diverged state.
    pub number: u32,
    /// The diverged changes, if the dataset is a bucket, a tree or the accounts.
    pub changes: Vec<BucketChange>,
    /// The diverged byte ranges, if the dataset is a volume.
    pub ranges: Vec<DivergedRange>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}

/// Bytes of a volume that were written or trimmed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DivergedRange {
    /// The first byte.
    pub start: u64,
    /// How many.
    pub length: u64,
    /// They read as zeroes.
    pub trimmed: bool,
}

/// Deletes writes that were set aside, for good.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiscardDiverged {
    /// The dataset.
    pub name: String,
    /// Its id, if several have this name.
    pub id: Option<String>,
    /// Which of its diverged states; by default the newest.
    pub number: Option<u32>,
    /// Delete the writes even if object versions among them have a legal hold or an event hold.
    #[serde(default)]
    pub release_holds: bool,
    /// Check, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}
