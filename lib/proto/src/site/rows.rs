//! The stored state of a pair of sites.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};
use types::ids::DatasetId;

pub use super::snapshots::{HistoryPeriod, MirrorSnapshotRow, SnapshotName};
use crate::alias::Alias;
use crate::bucket::Quota;
use crate::volume::Qos;

/// The id of the dataset `accounts`, which every pair has.
pub const ACCOUNTS: DatasetId = DatasetId(1);
pub const ACCOUNTS_NAME: &str = "accounts";
/// A peer's epoch is not taken beyond this, because version numbers have 16 bits for it.
pub const EPOCH_MAX: u64 = 1 << 15;
pub const AWAITED_NAMES_MAX: usize = 100;
/// The default of [`SiteSettings::history_factor`].
pub const HISTORY_FACTOR: u32 = 4;
/// The length of [`DatasetRow::offered`].
const OFFERED_MAX: usize = 4;
/// The most objects of one dataset that a standby takes without their bytes. If more are unreadable, the transfer waits.
pub const UNREADABLE_MAX: usize = 100;
/// Uploads with lower numbers were begun before their bucket was mirrored. They stay at their site.
pub const MIRRORED_UPLOADS_FROM: u64 = 1 << 48;

/// This cluster as a site. It stays after an unpairing, as the datasets do.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteRow {
    /// Stands for the cluster in the frames and certificates of the link; 0 = there is neither a peer nor a token.
    #[prost(fixed64, tag = "1")]
    pub link: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    /// [`LinkCredentials`], sealed like the secret of an access key.
    #[prost(bytes = "bytes", tag = "3")]
    pub sealed_credentials: Bytes,
    /// When the token ends, by the cluster clock.
    #[prost(uint64, tag = "4")]
    pub token_ends_clock_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub peer: Option<PeerRow>,
    #[prost(message, required, tag = "6")]
    pub settings: SiteSettings,
    /// Buckets and volumes may exist that should be datasets and are none yet.
    #[prost(bool, tag = "7")]
    pub needs_registration: bool,
    #[prost(message, optional, tag = "8")]
    pub drill: Option<DrillRow>,
    #[prost(message, required, tag = "9")]
    pub awaited: Awaited,
    /// The key of the bucket or volume at which the registration goes on.
    #[prost(bytes = "bytes", tag = "10")]
    pub registers_from: Bytes,
}

impl SiteRow {
    /// Returns this row with the registration restarted, so that all buckets and volumes are examined again.
    pub fn registering_anew(self) -> SiteRow {
        SiteRow { needs_registration: true, registers_from: Bytes::new(), ..self }
    }

    /// Whether a drill is going on, and is not being ended.
    pub fn has_open_drill(&self) -> bool {
        self.drill.as_ref().is_some_and(|drill| drill.ending_from.is_empty())
    }
}

/// The peer's datasets that had no copy here when it last answered. A failover names them as missing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Awaited {
    /// At most [`AWAITED_NAMES_MAX`] of them.
    #[prost(message, repeated, tag = "1")]
    pub first: Vec<AwaitedDataset>,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// How the peer protects its data apart from the mirror. Since feature level 26.
    #[prost(message, optional, tag = "3")]
    pub coverage: Option<Coverage>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AwaitedDataset {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The other site.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PeerRow {
    #[prost(fixed64, tag = "1")]
    pub cluster: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    /// HOST:PORT of its nodes.
    #[prost(string, repeated, tag = "3")]
    pub addresses: Vec<String>,
    /// The authority of its certificate, in PEM.
    #[prost(string, tag = "4")]
    pub authority: String,
}

/// The certificates and secrets with which a site authenticates itself to its peer. The texts are in PEM format.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct LinkCredentials {
    #[prost(string, tag = "1")]
    pub authority: String,
    #[prost(string, tag = "2")]
    pub certificate: String,
    #[prost(string, tag = "3")]
    pub key: String,
    /// Both ends hold it.
    #[prost(bytes = "vec", tag = "4")]
    pub secret: Vec<u8>,
}

impl std::fmt::Debug for LinkCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LinkCredentials(..)")
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteSettings {
    /// How often a standby asks for a snapshot.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    /// For how long a standby keeps what the primary has replaced or deleted.
    #[prost(uint64, tag = "2")]
    pub history_ms: u64,
    /// A mirroring lag above this is reported as a health finding.
    #[prost(uint64, tag = "3")]
    pub max_lag_ms: u64,
    /// Bytes a second that this site pulls; 0 = no limit.
    #[prost(uint64, tag = "4")]
    pub bandwidth: u64,
    /// Patterns of names that do not become datasets. `*` stands for any text.
    #[prost(string, repeated, tag = "5")]
    pub excluded: Vec<String>,
    /// A standby stops receiving an account's data while it holds more than this many times the account's quota; 0 = no
    /// limit. If it is absent, [`HISTORY_FACTOR`] holds. Since feature level 26.
    #[prost(uint32, optional, tag = "6")]
    pub history_factor: Option<u32>,
}

impl SiteSettings {
    pub fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|pattern| matches_pattern(pattern, name))
    }
}

/// `*` stands for any text.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(head).and_then(|name| name.strip_suffix(tail));
    between.and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1))).is_some()
}

/// A drill that is going on.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DrillRow {
    #[prost(uint64, tag = "1")]
    pub began_ms: u64,
    /// Where the clones are served under their real names; empty if nowhere.
    #[prost(string, tag = "2")]
    pub s3_address: String,
    /// While the drill is being ended: the key of the clone, bucket or volume at which the cleanup resumes.
    #[prost(bytes = "bytes", tag = "3")]
    pub ending_from: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum DatasetKind {
    Volume = 0,
    Bucket = 1,
    Tree = 2,
    /// Its rows are copies of those of accounts and keys, under the number of a bucket that has no name.
    Accounts = 3,
}

/// What a site is for one dataset. Only a primary takes writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum Role {
    Standby = 0,
    Primary = 1,
    /// It has stopped writes for a switchover, and never resumes by itself.
    Demoted = 2,
    /// It has heard of a higher epoch, and may hold writes that the new primary lacks.
    Fenced = 3,
}

/// A bucket, tree or volume that is mirrored, or the accounts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DatasetRow {
    /// The same at both sites.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(enumeration = "DatasetKind", tag = "2")]
    pub kind: i32,
    /// The number of its bucket or volume here.
    #[prost(uint64, tag = "3")]
    pub local: u64,
    #[prost(enumeration = "Role", tag = "4")]
    pub role: i32,
    /// Rises with each promotion. The site with the lower cluster id takes the odd ones.
    #[prost(uint64, tag = "5")]
    pub epoch: u64,
    /// The cluster with which it was last mirrored.
    #[prost(fixed64, tag = "6")]
    pub peer: u64,
    /// Counts the commands that have changed the dataset at a standby. Each command names the count that it expects, so
    /// none is applied late or twice.
    #[prost(uint64, tag = "7")]
    pub step: u64,
    /// [`MirrorSnapshotRow::local`] of its newest complete snapshot; 0 = none.
    #[prost(uint64, tag = "8")]
    pub newest: u64,
    #[prost(message, optional, tag = "9")]
    pub transfer: Option<Transfer>,
    #[prost(message, optional, tag = "10")]
    pub role_change: Option<RoleChange>,
    /// The newest snapshot that this site had when it became primary.
    #[prost(message, optional, tag = "11")]
    pub began_with: Option<SnapshotName>,
    #[prost(message, repeated, tag = "12")]
    pub diverged: Vec<Diverged>,
    /// The number of the diverged state that was created last.
    #[prost(uint32, tag = "13")]
    pub diverged_made: u32,
    /// The primary has deleted it. The copy lies in the trash until the history ends.
    #[prost(message, optional, tag = "14")]
    pub retired: Option<Moment>,
    /// CRC-64 of the description that was applied last.
    #[prost(fixed64, tag = "15")]
    pub description_hash: u64,
    #[prost(message, required, tag = "16")]
    pub verification: Verification,
    /// The last epoch in which the peer has stopped writes for a switchover to this site.
    #[prost(uint64, tag = "17")]
    pub handover_epoch: u64,
    /// Oldest first.
    #[prost(message, repeated, tag = "18")]
    pub former: Vec<FormerProperties>,
    /// The last snapshots that this site has offered as the primary, oldest first. It remembers them after their
    /// deletion. This field and the next exist since feature level 26.
    #[prost(message, repeated, tag = "19")]
    pub offered: Vec<SnapshotName>,
    /// The objects in a standby's newest snapshot whose bytes the primary could not read.
    #[prost(message, repeated, tag = "20")]
    pub unreadable: Vec<UnreadableRow>,
}

/// What a dataset has outside its snapshots, and a failover to an earlier time brings back.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Properties {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Of a bucket.
    #[prost(message, required, tag = "2")]
    pub quota: Quota,
    /// This and the next are of a volume.
    #[prost(message, optional, tag = "3")]
    pub qos: Option<Qos>,
    #[prost(string, tag = "4")]
    pub group: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FormerProperties {
    #[prost(message, required, tag = "1")]
    pub properties: Properties,
    /// When the standby learnt that these properties had been replaced, by its wall clock.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
}

impl DatasetRow {
    /// Whether the peer has stopped writes, and this site has not taken over yet.
    pub fn awaits_handover(&self) -> bool {
        self.role() == Role::Standby && self.handover_epoch != 0 && self.handover_epoch == self.epoch
    }

    /// The properties that the dataset had at this time; `None` if they have not changed since.
    pub fn properties_at(&self, at_ms: u64) -> Option<&Properties> {
        self.former.iter().find(|former| at_ms < former.until_ms).map(|former| &former.properties)
    }

    /// Remembers that this site, as the primary, offers a snapshot.
    pub fn note_offered(&mut self, name: SnapshotName) {
        if name.epoch != 0 && !self.offered.contains(&name) {
            self.offered.drain(..self.offered.len().saturating_sub(OFFERED_MAX - 1));
            self.offered.push(name);
        }
    }

    /// Whether the peer may ask for its snapshots.
    pub fn is_sending(&self) -> bool {
        matches!(self.role(), Role::Primary | Role::Demoted)
    }

    /// Whether a diff may be applied to it.
    pub fn is_receiving(&self) -> bool {
        self.role() == Role::Standby && self.role_change.is_none() && self.retired.is_none()
    }
}

/// An instant by both clocks of a site.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Moment {
    #[prost(uint64, tag = "1")]
    pub unix_ms: u64,
    #[prost(uint64, tag = "2")]
    pub clock_ms: u64,
}

/// A standby's progress from its newest snapshot to the next one. The transfer has one increment for each user's
/// snapshot in between, and a final increment.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Transfer {
    #[prost(message, required, tag = "1")]
    pub goal: Goal,
    /// The snapshot at which the last increment has ended, or the first one begins. Absent: there is none in common.
    #[prost(message, optional, tag = "2")]
    pub reached: Option<SnapshotName>,
    /// The value that `reached` had before the first increment.
    #[prost(message, optional, tag = "3")]
    pub base: Option<SnapshotName>,
    #[prost(message, optional, tag = "4")]
    pub increment: Option<Increment>,
    /// The last increment has ended. For a volume this is the number of the snapshot that waits for the commit.
    #[prost(uint64, optional, tag = "5")]
    pub received: Option<u64>,
    #[prost(uint64, tag = "6")]
    pub copied_bytes: u64,
    /// What [`DatasetRow::unreadable`] becomes at the commit.
    #[prost(message, repeated, tag = "7")]
    pub unreadable: Vec<UnreadableRow>,
}

/// The snapshot at which a transfer ends.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Goal {
    #[prost(message, required, tag = "1")]
    pub name: SnapshotName,
    #[prost(bool, tag = "2")]
    pub is_final: bool,
    #[prost(fixed64, tag = "3")]
    pub instant: u64,
    /// See [`MirrorSnapshotRow`].
    #[prost(uint64, tag = "4")]
    pub asked_ms: u64,
    #[prost(uint64, tag = "5")]
    pub taken_ms: u64,
    /// An estimate of the bytes that an initial copy has to transfer.
    #[prost(uint64, tag = "6")]
    pub total_bytes: u64,
}

/// One diff of a transfer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Increment {
    #[prost(message, required, tag = "1")]
    pub target: SnapshotName,
    /// Present if the target is a user's snapshot.
    #[prost(message, optional, tag = "2")]
    pub user_snapshot: Option<UserSnapshot>,
    /// For a volume: its size in the target snapshot.
    #[prost(uint64, tag = "3")]
    pub size: u64,
    /// The diff of a new clone of a volume begins at its base snapshot.
    #[prost(bool, tag = "4")]
    pub is_from_clone_base: bool,
    /// A volume has data but no common snapshot, so hashes are compared.
    #[prost(bool, tag = "5")]
    pub compares: bool,
    /// Where the next page begins.
    #[prost(bytes = "bytes", tag = "6")]
    pub cursor: Bytes,
    /// The last page is applied.
    #[prost(bool, tag = "7")]
    pub is_sent: bool,
}

/// A snapshot that a user or a schedule has taken. Name and time identify it at both sites.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserSnapshot {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    #[prost(bool, tag = "3")]
    pub is_automatic: bool,
    /// Its tick or number at the site that lists it.
    #[prost(uint64, tag = "4")]
    pub local: u64,
    /// For a volume: its size in this snapshot.
    #[prost(uint64, tag = "5")]
    pub size: u64,
    /// For a volume: its numbers at both sites. Since feature level 32.
    #[prost(message, repeated, tag = "6")]
    pub aliases: Vec<Alias>,
}

impl UserSnapshot {
    pub fn is_same(&self, other: &UserSnapshot) -> bool {
        (&self.name, self.created_ms) == (&other.name, other.created_ms)
    }
}

/// The steps that a dataset goes through before it has another role. It takes neither writes nor diffs meanwhile.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RoleChange {
    #[prost(enumeration = "Role", tag = "1")]
    pub role: i32,
    /// The present state is kept as a diverged snapshot, after a half-received diff is undone.
    #[prost(bool, tag = "2")]
    pub keeps_present: bool,
    /// The snapshot to return to after that; 0 = none.
    #[prost(uint64, tag = "3")]
    pub back_to: u64,
    /// Where the return of a bucket goes on.
    #[prost(bytes = "bytes", tag = "4")]
    pub cursor: Bytes,
}

/// Writes that a rejoin, or a failover to an earlier time, has left behind in a snapshot. Only an operator discards
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Diverged {
    /// Its snapshot is called `diverged-NUMBER`.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// The tick or number of that snapshot.
    #[prost(uint64, tag = "2")]
    pub local: u64,
    /// The snapshot from which it differs; 0 = there was none in common.
    #[prost(uint64, tag = "3")]
    pub base: u64,
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// Absent until a volume's difference is measured.
    #[prost(uint64, optional, tag = "5")]
    pub bytes: Option<u64>,
    /// Versions, files or entries of accounts that it has and its base lacks.
    #[prost(uint64, tag = "6")]
    pub objects: u64,
    /// Rows of any kind that differ.
    #[prost(uint64, tag = "7")]
    pub rows: u64,
    /// An upper bound, by the cluster clock, on the end of every object lock retention among the diverged versions.
    #[prost(uint64, tag = "8")]
    pub locked_until_clock_ms: u64,
    /// Those of the versions that have a legal hold or an event hold.
    #[prost(uint64, tag = "9")]
    pub holds: u64,
}

impl Diverged {
    pub fn snapshot_name(&self) -> String {
        format!("diverged-{}", self.number)
    }

    /// Whether a user's snapshot was taken after the base, so that the peer never had it.
    pub fn covers(&self, local: u64) -> bool {
        self.base < local && local <= self.local
    }
}

/// The comparison of a standby's contents with the primary's.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Verification {
    /// When one was last asked for; it is due while that is later than `ended_ms`.
    #[prost(uint64, tag = "1")]
    pub asked_ms: u64,
    #[prost(bool, tag = "2")]
    pub wants_repair: bool,
    /// The snapshot that is being compared; 0 = none.
    #[prost(uint64, tag = "3")]
    pub snapshot: u64,
    /// Where the comparison goes on.
    #[prost(message, required, tag = "4")]
    pub position: Position,
    #[prost(uint64, tag = "5")]
    pub ended_ms: u64,
    #[prost(uint64, tag = "6")]
    pub compared_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub difference_count: u64,
    /// The positions of the first differences that were found.
    #[prost(message, repeated, tag = "8")]
    pub differences: Vec<Position>,
    /// A repair is requested: the next transfer has no base snapshot, and fetches the bytes at the differing positions
    /// again.
    #[prost(bool, tag = "9")]
    pub is_repairing: bool,
    /// The number of verifications that have ended. While it is 0, `ended_ms` is the time at which the copy was made.
    #[prost(uint32, tag = "10")]
    pub ended_count: u32,
    /// When the last one ended, by the cluster clock. Apply sets it, since feature level 38.
    #[prost(uint64, optional, tag = "11")]
    pub ended_clock_ms: Option<u64>,
}

impl Verification {
    pub fn is_due(&self) -> bool {
        self.asked_ms > self.ended_ms
    }
}

/// A place in the contents of a dataset.
#[derive(PartialOrd, Ord, Clone, PartialEq, Eq, Message)]
pub struct Position {
    /// A row of a bucket; empty in a volume.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// A byte of the volume, or in what the row holds.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// An object or a part that a standby has received without its bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UnreadableRow {
    /// The key of its row.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The bytes that the primary has failed to read. The standby asks for them again from time to time.
    #[prost(message, required, tag = "2")]
    pub source: super::source::Source,
}

/// The size of the blobs that this site has received for an account and still has. Since feature level 26.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReceivedBytesRow {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
}

/// What a site protects by other means than the mirror, and what it does not mirror.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Coverage {
    /// The first of the buckets and volumes that are neither datasets nor excluded.
    #[prost(string, repeated, tag = "1")]
    pub unmirrored: Vec<String>,
    #[prost(uint64, tag = "2")]
    pub unmirrored_count: u64,
    /// The remotes that have a backup plan.
    #[prost(string, repeated, tag = "3")]
    pub backup_remotes: Vec<String>,
    /// The datasets that have replication rules at this site, at most [`AWAITED_NAMES_MAX`].
    #[prost(fixed64, repeated, tag = "4")]
    pub replicated: Vec<u64>,
    /// This site has become the primary of the accounts by a switchover or a failover.
    #[prost(bool, tag = "5")]
    pub has_taken_over: bool,
    /// Stored since feature level 39, as is the next.
    #[prost(bool, tag = "6")]
    pub has_group_mappings: bool,
    /// The numbers of the storage classes that the operator has set.
    #[prost(uint32, repeated, tag = "7")]
    pub classes: Vec<u32>,
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name) in
            [("tmp-*", "tmp-"), ("*", "a"), ("a*b*c", "a-c-b-c"), ("*/scratch", "acme/scratch"), ("a", "a")]
        {
            assert!(matches_pattern(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("tmp-*", "my-tmp-1"), ("a*a", "a"), ("a*b*c", "a-c"), ("a", "ab")] {
            assert!(!matches_pattern(pattern, name), "{pattern} {name}");
        }
    }
}
