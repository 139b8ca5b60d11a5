//! The commands of a site's workers and operators.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use super::content::{Description, RowChange};
use super::rows::{Awaited, DrillRow, Goal, Increment, PeerRow, SiteSettings, SnapshotName, Verification};
use crate::blob_name::BlobRange;
use crate::effects::AddEffects;
use crate::effects::Changes::{ByOwnRules, NoDataset};
use crate::home::Home;
use crate::level;
use crate::meta::NewBody;
use crate::root_key::RewrappedKmsKey;
use crate::rule::{ALWAYS, CommandRule, GATEWAY, GROWS, operations};
use crate::volume::Encryption;

/// The most datasets that one command names, which is also the size of a group.
pub const DATASETS_MAX: usize = crate::snapshot_request::GROUP_MAX;

operations! {
    pub struct ChangeSite {}

    /// The commands about the second site. Those that free space or change roles are accepted even when the metadata's
    /// disk is nearly full.
    pub enum SiteChange in change -> CommandRule<'_> {
        IssueToken(IssueToken) = 1 => Home::Root, level::SITES, GATEWAY, ALWAYS, NoDataset;
        Pair(Pair) = 2 => Home::Root, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Unpair(Nothing) = 3 => Home::Root, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Configure(SiteSettings) = 4 => Home::Root, level::SITES, GATEWAY, ALWAYS, NoDataset;
        NotePeer(PeerRow) = 5 => Home::Root, level::SITES, GATEWAY, ALWAYS, NoDataset;
        /// Registers one page of the cluster's buckets and volumes as datasets.
        Register(Nothing) = 6 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        /// Deletes a dataset's row, and what a standby has kept of it after the primary deleted it. It works by pages.
        Forget(Named) = 7 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        /// Takes snapshots of one instant for the peer.
        Offer(Offer) = 8 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        PinUserSnapshot(PinUserSnapshot) = 9 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Release(Release) = 10 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        CreateCopy(CreateCopy) = 11 as body => Home::Dataset, level::SITES, GATEWAY, GROWS, ByOwnRules.storing_key(&body.encryption);
        Receive(Receive) = 12 as body => Home::Dataset, level::SITES, GATEWAY,
            matches!(body.step, Some(ReceiveStep::Page(_) | ReceiveStep::Begin(_))), ByOwnRules;
        Commit(Commit) = 13 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        StoreKeys(StoreKeys) = 14 as body => Home::Everywhere, level::SITES, GATEWAY, ALWAYS,
            ByOwnRules.using_root_key(body.keys.first().map(|key| &key.row.root[..]));
        /// Asks all mounts of a tree to flush their writes.
        Flush(Named) = 15 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Demote(Demote) = 16 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Hear(Hear) = 17 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Promote(Promote) = 18 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Rejoin(Rejoin) = 19 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        /// Does a step of a role change.
        Advance(Named) = 20 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        MeasureDiverged(MeasureDiverged) = 21 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        DiscardDiverged(NamedDiverged) = 22 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        Verify(Verify) = 23 => Home::Dataset, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        BeginDrill(DrillRow) = 24 => Home::Root, level::SITES, GATEWAY, ALWAYS, NoDataset;
        CloneForDrill(CloneForDrill) = 25 as body
            => Home::Everywhere, if body.with_hashed_names.is_empty() { level::SITES } else { level::DRILL_NAMES }, GATEWAY, GROWS,
            NoDataset;
        /// Deletes a page of the drill's clones, and ends it after the last.
        EndDrill(Nothing) = 26 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, NoDataset;
        NoteAwaited(Awaited) = 27 => Home::Root, level::SITES, GATEWAY, ALWAYS, NoDataset;
        ExpectHandover(ExpectHandover) = 28 => Home::Everywhere, level::SITES, GATEWAY, ALWAYS, ByOwnRules;
        /// Makes a standby's next transfer fetch the objects that it has received without their bytes.
        FetchUnreadable(Named) = 29 => Home::Dataset, level::PROVEN_MIRROR, GATEWAY, ALWAYS, ByOwnRules;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Nothing {}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Named {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
}

/// Lets one site pair with this one. An earlier token ends.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IssueToken {
    #[prost(fixed64, tag = "1")]
    pub link: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub sealed_credentials: Bytes,
    #[prost(uint64, tag = "4")]
    pub lifetime_ms: u64,
}

/// Pairs this site with a peer. At the site that issued the pairing token, this consumes the token.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pair {
    #[prost(fixed64, tag = "1")]
    pub link: u64,
    #[prost(message, required, tag = "2")]
    pub peer: PeerRow,
    #[prost(message, required, tag = "3")]
    pub settings: SiteSettings,
    /// Present at the site that was given the token.
    #[prost(message, optional, tag = "4")]
    pub own: Option<IssueToken>,
    /// It only checks, and stores nothing.
    #[prost(bool, tag = "5")]
    pub is_dry_run: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Offer {
    #[prost(fixed64, repeated, tag = "1")]
    pub datasets: Vec<u64>,
    /// The id of the snapshot request by which the volumes have taken their snapshots; see [`crate::snapshot_request`].
    #[prost(fixed64, tag = "2")]
    pub request: u64,
    /// See [`SnapshotName::stamp`]. It is ignored below feature level 26.
    #[prost(fixed64, tag = "3")]
    pub stamp: u64,
}

/// Pins a user's snapshot so that the peer can read it. Releases the snapshots that were pinned earlier, except
/// `reached`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PinUserSnapshot {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub local: u64,
    #[prost(uint64, tag = "3")]
    pub reached: u64,
}

/// Ends the use of snapshots, by their local numbers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Release {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// Snapshots that are no longer offered to the peer.
    #[prost(uint64, repeated, tag = "2")]
    pub offered: Vec<u64>,
    /// Snapshots that a standby no longer keeps as history.
    #[prost(uint64, repeated, tag = "3")]
    pub history: Vec<u64>,
}

/// Makes the empty copy of a dataset of the peer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CreateCopy {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(message, required, tag = "3")]
    pub description: Description,
    /// The volume's key, wrapped by this cluster's root key.
    #[prost(message, optional, tag = "4")]
    pub encryption: Option<Encryption>,
    /// The copy is created as a clone of this site's copy of the dataset's base.
    #[prost(bool, tag = "5")]
    pub is_clone: bool,
}

/// A standby's dataset, as its worker has last seen it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AtStep {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// See [`super::rows::DatasetRow::step`].
    #[prost(uint64, tag = "2")]
    pub step: u64,
    /// The epoch by which the worker owns the volume; 0 if it need not.
    #[prost(uint64, tag = "3")]
    pub volume_epoch: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Receive {
    #[prost(message, required, tag = "10")]
    pub at: AtStep,
    #[prost(oneof = "ReceiveStep", tags = "1,2,3,4,5,6,7")]
    pub step: Option<ReceiveStep>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum ReceiveStep {
    /// Applies the primary's description of the dataset. If the copy was retired, this also restores it from the trash.
    #[prost(message, tag = "1")]
    Describe(Description),
    #[prost(message, tag = "2")]
    Begin(BeginIncrement),
    #[prost(message, tag = "3")]
    Page(Page),
    #[prost(message, tag = "4")]
    EndIncrement(EndIncrement),
    /// Begins to undo the transfer.
    #[prost(message, tag = "5")]
    Undo(Nothing),
    #[prost(message, tag = "6")]
    Retire(Nothing),
    /// Like `Retire`, for a dataset that is not even in the primary's trash. Since feature level 39.
    #[prost(message, tag = "7")]
    RetireAsHistory(Nothing),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BeginIncrement {
    #[prost(message, required, tag = "1")]
    pub goal: Goal,
    /// Only for the first increment: the newest snapshot here, if the peer has it too.
    #[prost(message, optional, tag = "2")]
    pub base: Option<SnapshotName>,
    #[prost(message, required, tag = "3")]
    pub increment: Increment,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Page {
    /// Blobs that rows of this page or a later one name.
    #[prost(message, repeated, tag = "1")]
    pub blobs: Vec<NewBlob>,
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<RowChange>,
    /// See [`super::content::RowPage::clock_ms`].
    #[prost(uint64, tag = "3")]
    pub clock_ms: u64,
    /// Present if the page is complete. Until then its blobs are held.
    #[prost(message, optional, tag = "4")]
    pub end: Option<PageEnd>,
    #[prost(uint64, tag = "5")]
    pub copied_bytes: u64,
    /// The bytes of objects and parts among `rows` that the primary cannot read. Since feature level 26.
    #[prost(message, repeated, tag = "6")]
    pub unreadable: Vec<super::content::BlobUse>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NewBlob {
    #[prost(message, required, tag = "1")]
    pub range: BlobRange,
    #[prost(message, required, tag = "2")]
    pub body: NewBody,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PageEnd {
    /// Absent after the last page.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub next: Option<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EndIncrement {
    /// The request by which a volume has taken its snapshot.
    #[prost(fixed64, tag = "1")]
    pub request: u64,
}

/// Commits the snapshots that the members of a group have received, which makes them their newest ones. It applies to
/// all members or to none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Commit {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<AtStep>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoreKeys {
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<RewrappedKmsKey>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Demote {
    #[prost(message, repeated, tag = "1")]
    pub datasets: Vec<DatasetAtEpoch>,
    /// Attached volumes are taken from their owners.
    #[prost(bool, tag = "2")]
    pub detaches: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DatasetAtEpoch {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// Records that the peer has stopped writes to these datasets for a switchover.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExpectHandover {
    #[prost(message, repeated, tag = "1")]
    pub datasets: Vec<DatasetAtEpoch>,
}

/// Records that the peer has higher epochs for some datasets. The members of a group are updated together.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hear {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<PeersEpoch>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PeersEpoch {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// See [`super::rows::DatasetRow::began_with`].
    #[prost(message, optional, tag = "3")]
    pub began_with: Option<SnapshotName>,
}

/// Makes the members of a group primary, all or none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Promote {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<Promotion>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Promotion {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    /// The epoch that ends.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// In a switchover: the peer's final snapshot.
    #[prost(message, optional, tag = "3")]
    pub handover: Option<SnapshotName>,
    /// A snapshot of the history to go back to; 0 = none.
    #[prost(uint64, tag = "4")]
    pub back_to: u64,
    /// Used with `back_to`: the dataset also gets back the name, quota, limits and group that it had at this time.
    #[prost(uint64, optional, tag = "5")]
    pub at_ms: Option<u64>,
}

/// Makes the fenced members of a group standbys, all or none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rejoin {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<Rejoining>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Rejoining {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The newest snapshot that both sites have; 0 = none.
    #[prost(uint64, tag = "3")]
    pub common: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NamedDiverged {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint32, tag = "2")]
    pub number: u32,
    /// The operator discards it although versions in it have a legal hold or an event hold. An S3 client cannot lift those
    /// first, because the snapshot that keeps the versions is read-only.
    #[prost(bool, tag = "3")]
    pub releases_holds: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MeasureDiverged {
    #[prost(message, required, tag = "1")]
    pub diverged: NamedDiverged,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The snapshot that was measured. It is named because the number of a diverged state is reused if nothing had
    /// diverged in it.
    #[prost(uint64, tag = "3")]
    pub local: u64,
}

/// Asks for a verification, or stores how far one has come.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Verify {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(bool, tag = "2")]
    pub wants_repair: bool,
    #[prost(message, optional, tag = "3")]
    pub progress: Option<Verification>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct CloneForDrill {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    /// The other volumes of its group. All are cloned, or none.
    #[prost(message, repeated, tag = "3")]
    pub others: Vec<DatasetSnapshot>,
    /// The datasets whose clones get a hashed name (`drill_names`). Since feature level 24.
    #[prost(fixed64, repeated, tag = "4")]
    pub with_hashed_names: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DatasetSnapshot {
    #[prost(fixed64, tag = "1")]
    pub dataset: u64,
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
}
