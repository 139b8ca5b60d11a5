//! A type for each query of the metadata, and the type of its answer.
//!
//! `meta.query(ask::Disks)` returns the disks and nothing else. On the wire every answer is a [`View`] in which only the
//! fields of its query are set.

use prost::Message;

use crate::account::{AccountPage, AskAccount, ConsoleSession, IamKeyRow};
use crate::bucket::{AccountQuota, AccountStorage, BucketUsage, SettingEntry};
use crate::bucket_snapshot::{AskBucketSnapshots, AskDiff, CloneRow, DiffPage, SnapshotList};
use crate::cold_reads::ColdNode;
use crate::damage::{self, AskDamagedChunks, AskDamagedNames, AskLossUsers};
use crate::encryption::{AskDataKey, DataKeyView, KmsKeyRow};
use crate::event::{AskEvents, EventQueueRow, EventRow};
use crate::export::{AskExports, ExportTotals, ListedExport, NodePort, ReportConnections};
use crate::ledger::{AskLedger, LedgerPage};
use crate::members::{self, AskSafety, PlanView};
use crate::meta::ChunkEntry;
use crate::migration::AskTombstones;
use crate::nfs::{AskNfsClients, NfsClientRow, NfsOwner};
use crate::operations::Ask;
use crate::operator_setting::{AskOperatorSettings, OperatorSetting};
use crate::query::health::{AskHealth, HealthView, ProcessReport};
use crate::query::{
    self, AskAccessKey, AskAll, AskBlob, AskBucket, AskChunks, AskObject, AskObjects, AskParts, AskUploads,
    AskVersions, DiskEntry, ListedAccessKey, ListedObject, ListedPart, ListedUpload, ListedVersion, StatusView,
};
use crate::remote::query::RemoteView;
use crate::remote::questions::AskRemote;
use crate::reservation::ReservationsRow;
use crate::revoked_hosts::RevokedHostsRow;
use crate::rows::{BlobRow, BucketRow, ClusterRow, ObjectRow};
use crate::sealing::{ExposureView, SealingRow};
use crate::several_keys::{AskKeys, KeysPage};
use crate::site::query::SiteView;
use crate::site::questions::AskSite;
use crate::space::{AskReclaim, AskToCompact, ReclaimView};
use crate::tenant::{Allowance, AskSuspension, ReportDemand};
use crate::trash::{AskTrashedSettings, TrashEntry, TrashedVolumeRow};
use crate::tree::paths::{AskPath, PathView};
use crate::tree::query::{AskCheck, AskTree, CheckReport, TreeView};
use crate::version::Transition;
use crate::volume::{
    AskAlias, AskNumbered, AskSnapshots, AskVolumeChunks, AskVolumes, AskWatch, SnapshotRow, VolumeChunk, VolumeRow,
};

/// A query that knows the type of its answer.
pub trait TypedQuery: Into<Ask> {
    type Answer;
    /// The leader's side: the answer as it is sent.
    fn view(answer: Self::Answer) -> View;
    /// The client's side: the answer in what was received.
    fn answer(view: View) -> Self::Answer;
}

/// A field of [`View`] that carries a part of an answer. The view has its rows in boxes, so that the fields of other queries
/// take little room.
trait Carries<Part> {
    fn carry(part: Part) -> Self;
    fn unload(self) -> Part;
}

impl<Part> Carries<Part> for Part {
    fn carry(part: Part) -> Part {
        part
    }

    fn unload(self) -> Part {
        self
    }
}

impl<Row> Carries<Option<Row>> for Option<Box<Row>> {
    fn carry(row: Option<Row>) -> Self {
        row.map(Box::new)
    }

    fn unload(self) -> Option<Row> {
        self.map(|row| *row)
    }
}

/// Defines the type of a query, named like its variant of [`Ask`].
macro_rules! query {
    ($name:ident) => {
        pub struct $name;

        impl From<$name> for Ask {
            fn from(_: $name) -> Ask {
                Ask::$name(AskAll {})
            }
        }
    };
    ($name:ident($message:ty)) => {
        pub struct $name(pub $message);

        impl From<$name> for Ask {
            fn from(query: $name) -> Ask {
                Ask::$name(query.0)
            }
        }
    };
}

// The two macros below change fields of a view and never take it apart. Otherwise the code of each query would drop all other
// fields one by one.

/// Queries whose answer is one field of the view.
macro_rules! single_answers {
    ($($name:ident $(($message:ty))? -> $field:ident: $kind:ty;)*) => {$(
        query!($name $(($message))?);

        impl TypedQuery for $name {
            type Answer = $kind;

            fn view($field: $kind) -> View {
                let mut view = View::default();
                view.$field = Carries::carry($field);
                view
            }

            fn answer(mut view: View) -> $kind {
                std::mem::take(&mut view.$field).unload()
            }
        }
    )*};
}

/// Queries whose answer is a struct of several fields of the view.
macro_rules! struct_answers {
    ($($(#[$doc:meta])* $name:ident $(($message:ty))? -> $answer:ident { $($field:ident: $kind:ty),* $(,)? })*) => {$(
        query!($name $(($message))?);

        $(#[$doc])*
        #[derive(Default, Debug)]
        pub struct $answer {
            $(pub $field: $kind,)*
        }

        impl TypedQuery for $name {
            type Answer = $answer;

            fn view(answer: $answer) -> View {
                let mut view = View::default();
                $(view.$field = Carries::carry(answer.$field);)*
                view
            }

            fn answer(mut view: View) -> $answer {
                $answer { $($field: std::mem::take(&mut view.$field).unload(),)* }
            }
        }
    )*};
}

single_answers! {
    Buckets -> buckets: Vec<BucketRow>;
    UnfinishedUploads -> unfinished_uploads: Vec<query::UnfinishedUploads>;
    // The lifecycle transitions that are due, without the objects' bodies. The caller carries them out.
    Transitions -> transitions: Vec<Transition>;
    // `None` until the check has ended.
    CheckObjects(AskCheck) -> check: Option<CheckReport>;
    AccessKey(AskAccessKey) -> access_keys: Vec<ListedAccessKey>;
    AccessKeys -> access_keys: Vec<ListedAccessKey>;
    SealingKey -> sealing: Option<SealingRow>;
    Exposure -> exposure: Option<ExposureView>;
    RevokedHosts -> revoked_hosts: Option<RevokedHostsRow>;
    Exports(AskExports) -> exports: Vec<ListedExport>;
    ExportConnections(ReportConnections) -> deleted_exports: Vec<u64>;
    CountExports -> export_totals: Option<ExportTotals>;
    Path(AskPath) -> path: Option<PathView>;
    ColdNodes -> cold_nodes: Vec<ColdNode>;
    NvmePorts -> node_ports: Vec<NodePort>;
    IscsiPorts -> node_ports: Vec<NodePort>;
    Reservations(AskNumbered) -> reservations: Option<ReservationsRow>;
    Allowances(ReportDemand) -> allowances: Vec<Allowance>;
    IsInForce(AskSuspension) -> is_in_force: bool;
    Ledger(AskLedger) -> ledger: Option<LedgerPage>;
    NfsClients(AskNfsClients) -> nfs_clients: Vec<NfsClientRow>;
    OperatorSettings(AskOperatorSettings) -> operator_settings: Vec<OperatorSetting>;
    NfsClientOf(NfsOwner) -> nfs_clients: Vec<NfsClientRow>;
    // The numbers of the volumes that have a snapshot of this name.
    SnapshotsNamed(AskBucket) -> volume_numbers: Vec<u64>;
    Account(AskAccount) -> account: Option<AccountPage>;
    IamKey(AskAccessKey) -> iam_key: Option<IamKeyRow>;
    RevokedSession(ConsoleSession) -> is_revoked: bool;
    Chunks(AskChunks) -> chunks: Vec<ChunkEntry>;
    Disks -> disks: Vec<DiskEntry>;
    Cluster -> cluster: Option<ClusterRow>;
    Status -> status: Option<StatusView>;
    Report(Box<ProcessReport>) -> health: Option<Box<HealthView>>;
    Safety(AskSafety) -> safety: Option<members::Safety>;
    Plan -> plan: Option<PlanView>;
    Reclaim(AskReclaim) -> reclaim: Option<ReclaimView>;
    MayCompact(AskToCompact) -> may_compact: bool;
    DamagedChunks(AskDamagedChunks) -> chunks: Vec<ChunkEntry>;
    LossUsers(AskLossUsers) -> loss_users: Option<Box<damage::LossUsers>>;
    DamagedNames(AskDamagedNames) -> check: Option<CheckReport>;
    Trash -> trash: Vec<TrashEntry>;
    HasTombstones(AskTombstones) -> has_tombstones: bool;
    TrashedSettings(AskTrashedSettings) -> settings: Vec<SettingEntry>;
    BucketSnapshots(AskBucketSnapshots) -> bucket_snapshots: Option<Box<SnapshotList>>;
    Diff(Box<AskDiff>) -> diff: Option<Box<DiffPage>>;
    Clones -> clones: Vec<CloneRow>;
    Site(Box<AskSite>) -> site: Option<Box<SiteView>>;
    Remote(Box<AskRemote>) -> remote: Option<Box<RemoteView>>;
    TrashedVolumes -> trashed_volumes: Vec<TrashedVolumeRow>;
    KmsKeys -> kms_keys: Vec<KmsKeyRow>;
    WrapKey(Box<AskDataKey>) -> data_key: Option<Box<DataKeyView>>;
    UnwrapKey(Box<AskDataKey>) -> data_key: Option<Box<DataKeyView>>;
    Volumes(AskVolumes) -> volumes: Vec<VolumeRow>;
    Volume(AskBucket) -> volumes: Vec<VolumeRow>;
    WatchVolume(AskWatch) -> volumes: Vec<VolumeRow>;
    VolumeChunks(AskVolumeChunks) -> volume_chunks: Vec<VolumeChunk>;
    Snapshots(AskSnapshots) -> snapshots: Vec<SnapshotRow>;
}

struct_answers! {
    /// At most one of the lists has a row.
    NumberedVolume(AskNumbered) -> VolumeOrTrashed { volumes: Vec<VolumeRow>, trashed_volumes: Vec<TrashedVolumeRow> }
    /// The volumes that have the alias, those in the trash last, and whether any volume has come from the alias's cluster.
    AliasedVolume(AskAlias) -> AliasView { volume_numbers: Vec<u64>, is_cluster_known: bool }
    Bucket(AskBucket) -> BucketView { bucket: Option<BucketRow>, settings: Vec<SettingEntry>, is_site_own: bool }
    /// An object, its blobs in the order of its body, and the chunks that those name, each once. A file of a tree has
    /// its first pieces in `tree` in place of `blobs`. A data key comes only on request.
    Object(AskObject) -> ObjectView {
        object: Option<ObjectRow>,
        blobs: Vec<BlobRow>,
        chunks: Vec<ChunkEntry>,
        tree: Option<Box<TreeView>>,
        data_key: Option<Box<DataKeyView>>,
        omitted_blob_count: u32,
    }
    /// The blob, unless it is gone, and the chunks that it names.
    Keys(Box<AskKeys>) -> KeysView { keys: Option<KeysPage>, chunks: Vec<ChunkEntry> }
    Blob(AskBlob) -> BlobView { blobs: Vec<BlobRow>, chunks: Vec<ChunkEntry> }
    /// The answer of a tree, and the chunks that it names.
    Tree(Box<AskTree>) -> TreeAnswer { tree: Option<Box<TreeView>>, chunks: Vec<ChunkEntry> }
    Objects(AskObjects) -> ObjectListing {
        listed: Vec<ListedObject>,
        prefixes: Vec<String>,
        truncated: bool,
        next_after: String,
    }
    Versions(AskVersions) -> VersionListing {
        versions: Vec<ListedVersion>,
        prefixes: Vec<String>,
        truncated: bool,
        next_after: String,
    }
    Uploads(AskUploads) -> UploadListing { uploads: Vec<ListedUpload>, prefixes: Vec<String>, truncated: bool }
    /// The upload, if it exists, and a page of its parts.
    Parts(AskParts) -> PartListing { uploads: Vec<ListedUpload>, parts: Vec<ListedPart>, truncated: bool }
    Usage -> UsageView { usage: Vec<BucketUsage>, account_quotas: Vec<AccountQuota>, account_storage: Vec<AccountStorage> }
    Events(AskEvents) -> EventPage { events: Vec<EventRow>, event_queue: Option<EventQueueRow> }
    /// The state of the cluster from which the health monitor derives its findings.
    Health(AskHealth) -> ClusterView {
        cluster: Option<ClusterRow>,
        status: Option<StatusView>,
        disks: Vec<DiskEntry>,
        health: Option<Box<HealthView>>,
    }
}

impl View {
    /// The part of the view that answers a query on a tree. It is mutable so that the leader can take facts out of it.
    pub fn tree_mut(&mut self) -> Option<&mut TreeView> {
        self.tree.as_deref_mut()
    }

    /// Adds the data key to an answer that has an object.
    pub fn add_data_key(&mut self, key_of: impl FnOnce(&ObjectRow) -> Option<DataKeyView>) {
        self.data_key = self.object.as_deref().and_then(key_of).map(Box::new);
    }
}

/// The answer to any query, as it is sent.
#[derive(Clone, PartialEq, Message)]
pub struct View {
    #[prost(message, optional, boxed, tag = "1")]
    bucket: Option<Box<BucketRow>>,
    #[prost(message, repeated, tag = "2")]
    buckets: Vec<BucketRow>,
    #[prost(message, optional, boxed, tag = "3")]
    object: Option<Box<ObjectRow>>,
    #[prost(message, repeated, tag = "4")]
    blobs: Vec<BlobRow>,
    #[prost(message, repeated, tag = "5")]
    chunks: Vec<ChunkEntry>,
    #[prost(message, repeated, tag = "6")]
    listed: Vec<ListedObject>,
    #[prost(string, repeated, tag = "7")]
    prefixes: Vec<String>,
    #[prost(bool, tag = "8")]
    truncated: bool,
    #[prost(string, tag = "9")]
    next_after: String,
    #[prost(message, repeated, tag = "10")]
    uploads: Vec<ListedUpload>,
    #[prost(message, repeated, tag = "11")]
    parts: Vec<ListedPart>,
    #[prost(message, repeated, tag = "12")]
    access_keys: Vec<ListedAccessKey>,
    #[prost(message, optional, boxed, tag = "60")]
    account: Option<Box<AccountPage>>,
    #[prost(message, optional, boxed, tag = "61")]
    iam_key: Option<Box<IamKeyRow>>,
    #[prost(message, repeated, tag = "13")]
    disks: Vec<DiskEntry>,
    #[prost(message, optional, boxed, tag = "14")]
    status: Option<Box<StatusView>>,
    #[prost(message, optional, boxed, tag = "15")]
    cluster: Option<Box<ClusterRow>>,
    #[prost(message, optional, boxed, tag = "16")]
    safety: Option<Box<members::Safety>>,
    #[prost(message, optional, boxed, tag = "17")]
    plan: Option<Box<PlanView>>,
    #[prost(message, optional, boxed, tag = "130")]
    reclaim: Option<Box<ReclaimView>>,
    #[prost(bool, tag = "131")]
    may_compact: bool,
    #[prost(bool, tag = "181")]
    has_tombstones: bool,
    #[prost(message, optional, boxed, tag = "150")]
    loss_users: Option<Box<damage::LossUsers>>,
    /// See [`AskObject::wants_only_ends`].
    #[prost(uint32, tag = "151")]
    omitted_blob_count: u32,
    #[prost(message, optional, boxed, tag = "180")]
    keys: Option<Box<KeysPage>>,
    #[prost(message, repeated, tag = "20")]
    trash: Vec<TrashEntry>,
    /// There is no bucket of the number that was asked for.
    #[prost(bool, tag = "21")]
    pub no_bucket: bool,
    /// The query named an old generation, and was not answered.
    #[prost(bool, tag = "62")]
    pub old_generation: bool,
    #[prost(bool, tag = "63")]
    is_revoked: bool,
    #[prost(message, repeated, tag = "22")]
    trashed_volumes: Vec<TrashedVolumeRow>,
    #[prost(message, repeated, tag = "23")]
    unfinished_uploads: Vec<query::UnfinishedUploads>,
    #[prost(message, repeated, tag = "30")]
    volumes: Vec<VolumeRow>,
    #[prost(message, repeated, tag = "31")]
    volume_chunks: Vec<VolumeChunk>,
    #[prost(message, repeated, tag = "32")]
    snapshots: Vec<SnapshotRow>,
    #[prost(message, optional, boxed, tag = "40")]
    tree: Option<Box<TreeView>>,
    #[prost(message, repeated, tag = "50")]
    settings: Vec<SettingEntry>,
    #[prost(message, repeated, tag = "51")]
    versions: Vec<ListedVersion>,
    #[prost(message, repeated, tag = "52")]
    usage: Vec<BucketUsage>,
    #[prost(message, repeated, tag = "53")]
    account_quotas: Vec<AccountQuota>,
    #[prost(message, repeated, tag = "56")]
    account_storage: Vec<AccountStorage>,
    #[prost(message, optional, boxed, tag = "64")]
    sealing: Option<Box<SealingRow>>,
    #[prost(message, optional, boxed, tag = "160")]
    exposure: Option<Box<ExposureView>>,
    #[prost(message, optional, boxed, tag = "161")]
    revoked_hosts: Option<Box<RevokedHostsRow>>,
    #[prost(message, repeated, tag = "90")]
    exports: Vec<ListedExport>,
    #[prost(uint64, repeated, tag = "91")]
    deleted_exports: Vec<u64>,
    #[prost(message, optional, boxed, tag = "92")]
    export_totals: Option<Box<ExportTotals>>,
    #[prost(message, repeated, tag = "93")]
    node_ports: Vec<NodePort>,
    #[prost(message, optional, boxed, tag = "171")]
    reservations: Option<Box<ReservationsRow>>,
    #[prost(uint64, repeated, tag = "94")]
    volume_numbers: Vec<u64>,
    #[prost(message, optional, boxed, tag = "100")]
    bucket_snapshots: Option<Box<SnapshotList>>,
    #[prost(message, optional, boxed, tag = "101")]
    diff: Option<Box<DiffPage>>,
    #[prost(message, repeated, tag = "102")]
    clones: Vec<CloneRow>,
    #[prost(message, optional, boxed, tag = "110")]
    site: Option<Box<SiteView>>,
    #[prost(message, optional, boxed, tag = "120")]
    remote: Option<Box<RemoteView>>,
    #[prost(message, repeated, tag = "54")]
    transitions: Vec<Transition>,
    #[prost(message, repeated, tag = "70")]
    kms_keys: Vec<KmsKeyRow>,
    #[prost(message, optional, boxed, tag = "71")]
    data_key: Option<Box<DataKeyView>>,
    #[prost(message, optional, boxed, tag = "55")]
    check: Option<Box<CheckReport>>,
    #[prost(message, repeated, tag = "58")]
    events: Vec<EventRow>,
    #[prost(message, optional, boxed, tag = "59")]
    event_queue: Option<Box<EventQueueRow>>,
    #[prost(message, optional, boxed, tag = "80")]
    health: Option<Box<HealthView>>,
    #[prost(bool, tag = "121")]
    is_site_own: bool,
    #[prost(message, repeated, tag = "140")]
    allowances: Vec<Allowance>,
    #[prost(bool, tag = "141")]
    is_in_force: bool,
    #[prost(message, optional, boxed, tag = "142")]
    ledger: Option<Box<LedgerPage>>,
    #[prost(bool, tag = "143")]
    is_cluster_known: bool,
    #[prost(message, repeated, tag = "144")]
    nfs_clients: Vec<NfsClientRow>,
    #[prost(message, repeated, tag = "145")]
    operator_settings: Vec<OperatorSetting>,
    #[prost(message, repeated, tag = "146")]
    cold_nodes: Vec<ColdNode>,
    #[prost(message, optional, boxed, tag = "147")]
    path: Option<Box<PathView>>,
    /// In the answer to a lookup: the next ones should go to any replica, to spare the leader's reactor.
    #[prost(bool, tag = "200")]
    pub is_leader_busy: bool,
}

impl View {
    pub fn of_missing_bucket() -> View {
        View { no_bucket: true, ..View::default() }
    }

    pub fn of_old_generation() -> View {
        View { old_generation: true, ..View::default() }
    }
}
