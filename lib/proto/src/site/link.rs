//! The messages between two sites. A peer may read snapshots and take over the primary role; no request destroys anything.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use super::change::{DatasetAtEpoch, Demote, Named, Nothing};
use super::content::{Description, OpenKmsKey, RowPage, Source};
use super::query::{AskDatasets, Progress};
use super::rows::{DatasetKind, LinkCredentials, PeerRow, Position, Role, SiteSettings, SnapshotName};
use crate::volume::VolumeKey;

/// What `bixi site token` prints, in base64. Its certificate can only ask to pair.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Token {
    #[prost(fixed64, tag = "1")]
    pub link: u64,
    #[prost(message, required, tag = "2")]
    pub issuer: PeerRow,
    #[prost(message, required, tag = "3")]
    pub credentials: LinkCredentials,
}

#[derive(Clone, PartialEq, Message)]
pub struct SiteRequest {
    /// The sender's cluster.
    #[prost(fixed64, tag = "20")]
    pub cluster: u64,
    /// The feature level of that cluster; 0 counts as the first with sites.
    #[prost(uint64, tag = "21")]
    pub feature_level: u64,
    /// `None` if it is of a newer release.
    #[prost(oneof = "PeerQuestion", tags = "1,2,3,4,5,6,7,8,9,10,11,12")]
    pub question: Option<PeerQuestion>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum PeerQuestion {
    #[prost(message, tag = "1")]
    Pair(PairRequest),
    /// Answers `peer`, `datasets` and `has_more`.
    #[prost(message, tag = "2")]
    Survey(AskDatasets),
    /// Answers `offers` and `keys_hash`.
    #[prost(message, tag = "3")]
    Prepare(Prepare),
    /// Pins a user's snapshot. The answer's `names` has the name under which it is pinned, and is empty if the snapshot
    /// no longer exists.
    #[prost(message, tag = "4")]
    Pin(PinRequest),
    /// Answers `rows`.
    #[prost(message, tag = "5")]
    Rows(DiffRequest),
    /// Answers `ranges`.
    #[prost(message, tag = "6")]
    Ranges(DiffRequest),
    /// The bytes are the answer's payload.
    #[prost(message, tag = "7")]
    Read(ReadRequest),
    /// Answers `hashes`.
    #[prost(message, tag = "8")]
    Hashes(HashRequest),
    /// Answers `names` with the snapshots that the site has.
    #[prost(message, tag = "9")]
    Snapshots(Named),
    /// Answers `kms_keys` and `keys_hash`.
    #[prost(message, tag = "10")]
    KmsKeys(Nothing),
    /// Answers `volume_key`.
    #[prost(message, tag = "11")]
    VolumeKey(Named),
    #[prost(message, tag = "12")]
    Demote(Demote),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PairRequest {
    #[prost(message, required, tag = "1")]
    pub joiner: PeerRow,
    #[prost(message, required, tag = "2")]
    pub settings: SiteSettings,
}

/// Confirms what the standby has, and asks for snapshots of one instant.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Prepare {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<Member>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Member {
    #[prost(message, required, tag = "1")]
    pub at: DatasetAtEpoch,
    /// The standby's newest complete snapshot. Older ones may go.
    #[prost(message, optional, tag = "2")]
    pub complete: Option<SnapshotName>,
    /// An older snapshot that the primary must keep, because the standby is verifying it.
    #[prost(message, optional, tag = "3")]
    pub verified: Option<SnapshotName>,
    /// The standby cannot read some bytes of the snapshot that was offered last, and asks for a later one.
    #[prost(bool, tag = "4")]
    pub wants_later: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotOffer {
    /// The offered snapshot. If nothing has changed, this is the standby's own newest snapshot.
    #[prost(message, required, tag = "1")]
    pub name: SnapshotName,
    /// Its local number at the primary, by which it is ordered among the users' snapshots.
    #[prost(uint64, tag = "2")]
    pub local: u64,
    /// The primary's local number for the standby's newest snapshot; 0 if the primary does not have that snapshot.
    #[prost(uint64, tag = "3")]
    pub base: u64,
    #[prost(bool, tag = "4")]
    pub is_final: bool,
    #[prost(fixed64, tag = "5")]
    pub instant: u64,
    /// If known: the snapshot holds every write that was made more than this many milliseconds before the request.
    #[prost(uint64, optional, tag = "6")]
    pub age_ms: Option<u64>,
    #[prost(message, required, tag = "7")]
    pub description: Description,
    /// Of the volume in the snapshot.
    #[prost(uint64, tag = "8")]
    pub size: u64,
    #[prost(uint64, tag = "9")]
    pub total_bytes: u64,
    /// The standby asks for snapshots at most once in this time. It limits the cost for a volume with a large index.
    #[prost(uint64, tag = "10")]
    pub pause_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PinRequest {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// See [`super::rows::UserSnapshot::local`].
    #[prost(uint64, tag = "2")]
    pub local: u64,
    /// The snapshot at which the increment to it begins.
    #[prost(message, optional, tag = "3")]
    pub reached: Option<SnapshotName>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiffRequest {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// See [`super::rows::Transfer`].
    #[prost(message, optional, tag = "2")]
    pub reached: Option<SnapshotName>,
    #[prost(message, optional, tag = "3")]
    pub base: Option<SnapshotName>,
    #[prost(message, required, tag = "4")]
    pub target: SnapshotName,
    #[prost(bool, tag = "5")]
    pub is_from_clone_base: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub cursor: Bytes,
}

/// A page of the ranges in which two snapshots of a volume differ.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RangePage {
    #[prost(message, repeated, tag = "1")]
    pub ranges: Vec<ChangedRange>,
    /// The byte at which the next page begins; absent after the last.
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ChangedRange {
    #[prost(uint64, tag = "1")]
    pub start: u64,
    #[prost(uint64, tag = "2")]
    pub len: u64,
    /// Whether the range holds data in the newer snapshot. If not, it reads as zeroes.
    #[prost(bool, tag = "3")]
    pub has_data: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadRequest {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(message, required, tag = "2")]
    pub snapshot: SnapshotName,
    #[prost(message, repeated, tag = "3")]
    pub sources: Vec<Source>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct HashRequest {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(message, required, tag = "2")]
    pub snapshot: SnapshotName,
    #[prost(message, required, tag = "3")]
    pub from: Position,
}

/// The hashes of a part of a snapshot, in order. They do not depend on where or in which pieces a site stores the bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HashPage {
    #[prost(message, repeated, tag = "1")]
    pub hashes: Vec<ContentHash>,
    /// Absent after the last page.
    #[prost(message, optional, tag = "2")]
    pub next: Option<Position>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ContentHash {
    #[prost(message, required, tag = "1")]
    pub position: Position,
    /// Empty if the bytes cannot be read.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    #[prost(uint64, tag = "3")]
    pub len: u64,
}

/// A dataset as the peer sees it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PeerDataset {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(enumeration = "DatasetKind", tag = "2")]
    pub kind: i32,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub group: String,
    #[prost(enumeration = "Role", tag = "5")]
    pub role: i32,
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    #[prost(bool, tag = "7")]
    pub is_deleted: bool,
    #[prost(message, optional, tag = "8")]
    pub newest: Option<SnapshotName>,
    /// See [`super::query::DatasetView`].
    #[prost(uint64, optional, tag = "9")]
    pub unchanged_ms: Option<u64>,
    #[prost(fixed64, tag = "10")]
    pub revision: u64,
    #[prost(message, optional, tag = "11")]
    pub began_with: Option<SnapshotName>,
    #[prost(string, tag = "12")]
    pub attached_by: String,
    /// It is deleted, and not in the trash.
    #[prost(bool, tag = "13")]
    pub is_gone: bool,
}

/// The answer to any [`PeerQuestion`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteAnswer {
    /// The answering site, with the addresses of its workers.
    #[prost(message, optional, tag = "1")]
    pub peer: Option<PeerRow>,
    #[prost(message, repeated, tag = "2")]
    pub datasets: Vec<PeerDataset>,
    #[prost(bool, tag = "3")]
    pub has_more: bool,
    /// Sent with the first page of a survey: the progress of the datasets for which the answering site is, or should
    /// be, the standby.
    #[prost(message, repeated, tag = "4")]
    pub progress: Vec<Progress>,
    #[prost(message, repeated, tag = "5")]
    pub offers: Vec<SnapshotOffer>,
    #[prost(fixed64, tag = "6")]
    pub keys_hash: u64,
    #[prost(message, repeated, tag = "7")]
    pub names: Vec<SnapshotName>,
    #[prost(message, optional, tag = "8")]
    pub rows: Option<RowPage>,
    #[prost(message, optional, tag = "9")]
    pub ranges: Option<RangePage>,
    #[prost(message, optional, tag = "10")]
    pub hashes: Option<HashPage>,
    #[prost(message, repeated, tag = "11")]
    pub kms_keys: Vec<OpenKmsKey>,
    #[prost(message, optional, tag = "12")]
    pub volume_key: Option<VolumeKey>,
    /// Sent with the first page of a survey.
    #[prost(message, optional, tag = "13")]
    pub coverage: Option<super::rows::Coverage>,
}
