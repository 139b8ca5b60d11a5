//! One row for each command and each query of the metadata: its feature level, the roles that may send it, and whether
//! it may use the reserved space of the metadata's disk. An operation without a row does not compile.

use crate::bucket::{SettingEntry, SettingKind};
use crate::level::{self, FIRST};
use crate::meta::{Body, CreateBucket};
use crate::query::Ask;
use crate::roles::Roles;
use crate::rows::BucketKind;
use crate::tree::change::{Action, Change};

/// What holds for a command or a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rule {
    /// The feature level since which the cluster knows it. Some of its fields may need a higher one.
    pub level: u64,
    /// The roles that may send it.
    pub callers: Roles,
    /// It makes the metadata larger, so it is refused while the disk of the metadata is nearly full.
    pub grows: bool,
}

/// Only the leading metaserver itself.
const LEADER: Roles = Roles::NONE;
/// Servers of the S3 API, of volumes and of files.
const GATEWAY: Roles = Roles::GATEWAY;
/// Servers that store data or pass it on.
const MEMBERS: Roles = Roles::CHUNK.and(Roles::GATEWAY);
/// These, and hosts of virtual machines, which may do to volumes what a device does and nothing else.
const AND_HOSTS: Roles = MEMBERS.and(Roles::VOLUME);
/// Gateways, and hosts that mount tree buckets.
const MOUNTS: Roles = GATEWAY.and(Roles::MOUNT);
/// All that read and write chunks.
const CLIENTS: Roles = AND_HOSTS.and(Roles::MOUNT);

/// Whether a command is refused when the metadata's disk is nearly full.
const GROWS: bool = true;
const ALWAYS: bool = false;

macro_rules! rules {
    ($kind:ident: $($name:ident $(($body:ident))? => $level:expr, $callers:expr, $grows:expr;)*) => {
        impl $kind {
            /// What holds for it.
            pub fn rule(&self) -> Rule {
                match self {
                    $($kind::$name($($body,)? ..) => Rule { level: $level, callers: $callers, grows: $grows },)*
                }
            }

            /// What it is called.
            pub fn name(&self) -> &'static str {
                match self {
                    $($kind::$name(_) => stringify!($name),)*
                }
            }
        }
    };
}

rules! { Body:
    // The cluster, its processes and disks.
    InitCluster     => FIRST, MEMBERS, ALWAYS;
    RegisterSession => FIRST, CLIENTS, ALWAYS;
    EndSession      => FIRST, LEADER, ALWAYS;
    RegisterDisk    => FIRST, MEMBERS, ALWAYS;
    LoseDisk        => FIRST, LEADER, ALWAYS;
    DrainDisks      => FIRST, MEMBERS, ALWAYS;
    RemoveDisk      => FIRST, MEMBERS, ALWAYS;
    SetRedundancy   => level::TRANSCODE, MEMBERS, ALWAYS;
    RaiseLevel      => FIRST, MEMBERS, ALWAYS;
    DropShards      => level::PAGES, LEADER, ALWAYS;
    ReleaseChunks   => level::PAGES, LEADER, ALWAYS;
    // Chunks.
    GrantChunks     => FIRST, LEADER, ALWAYS;
    RaiseEpoch      => FIRST, LEADER, ALWAYS;
    SealChunk       => FIRST, LEADER, ALWAYS;
    StartMove       => FIRST, LEADER, ALWAYS;
    FinishMove      => FIRST, LEADER, ALWAYS;
    Deleted         => FIRST, LEADER, ALWAYS;
    MarkBad         => FIRST, LEADER, ALWAYS;
    DropUnknown     => FIRST, LEADER, ALWAYS;
    MoveExtents     => FIRST, MEMBERS, ALWAYS;
    // Buckets and objects.
    CreateBucket(body) => level_of_bucket(body), MEMBERS, GROWS;
    DeleteBucket    => FIRST, MEMBERS, ALWAYS;
    PutObject(body) => body.meta.level().max(body.conditions.level()), MEMBERS, GROWS;
    DeleteObject(body) => if body.version.is_some() { level::S3_SETTINGS } else { body.conditions.level() }, MEMBERS, ALWAYS;
    CreateUpload(body) => body.meta.level(), MEMBERS, GROWS;
    PutPart         => FIRST, MEMBERS, GROWS;
    CompleteUpload(body) => body.meta.level().max(body.conditions.level()), MEMBERS, ALWAYS;
    AbortUpload     => FIRST, MEMBERS, ALWAYS;
    ExpireUpload    => level::UPLOADS_EXPIRE, LEADER, ALWAYS;
    PutAccessKey    => FIRST, GATEWAY, GROWS;
    ChangeAccount   => level::S3_SETTINGS, GATEWAY, ALWAYS;
    NoteKeyUse      => level::S3_SETTINGS, GATEWAY, ALWAYS;
    RevokeSession   => level::REVOKED_SESSIONS, GATEWAY, ALWAYS;
    DeleteAccessKey => FIRST, GATEWAY, ALWAYS;
    // Settings, versions and lifecycle. Lifecycle rules and released locks free space, so a full disk takes them.
    ConfigureBucket(body) => level_of_settings(&body.settings), GATEWAY, ALWAYS;
    CopyObject      => level::S3_SETTINGS, GATEWAY, GROWS;
    UpdateObject    => level::S3_SETTINGS, GATEWAY, ALWAYS;
    Transition      => level::S3_SETTINGS, GATEWAY, GROWS;
    SetQuota        => level::S3_SETTINGS, GATEWAY, ALWAYS;
    SetClass        => level::S3_SETTINGS, GATEWAY, ALWAYS;
    AcknowledgeEvents => level::S3_SETTINGS, GATEWAY, ALWAYS;
    CountUsage      => level::S3_SETTINGS, LEADER, ALWAYS;
    RunLifecycle    => level::S3_SETTINGS, LEADER, ALWAYS;
    StoreClock      => level::S3_SETTINGS, LEADER, ALWAYS;
    // The trash.
    TrashBucket     => level::TRANSCODE, MEMBERS, ALWAYS;
    RestoreBucket(body) => if body.settings.is_empty() { FIRST } else { level::RESTORED_SETTINGS }, MEMBERS, ALWAYS;
    PurgeBucket     => FIRST, MEMBERS, ALWAYS;
    PurgePage       => FIRST, LEADER, ALWAYS;
    TrashVolume     => level::VOLUME_TRASH, MEMBERS, ALWAYS;
    RestoreVolume   => level::VOLUME_TRASH, MEMBERS, ALWAYS;
    GiveUpVolume    => level::VOLUME_TRASH, MEMBERS, ALWAYS;
    // Keys of encrypted objects.
    ChangeKmsKey    => level::S3_SETTINGS, GATEWAY, ALWAYS;
    // Volumes.
    CreateVolume    => level::VOLUMES, MEMBERS, ALWAYS;
    DeleteVolume    => FIRST, MEMBERS, ALWAYS;
    PurgeVolume     => FIRST, LEADER, ALWAYS;
    ResizeVolume    => FIRST, AND_HOSTS, ALWAYS;
    AttachVolume    => FIRST, AND_HOSTS, ALWAYS;
    DetachVolume    => FIRST, AND_HOSTS, ALWAYS;
    TakeChunks      => FIRST, AND_HOSTS, ALWAYS;
    Checkpoint      => FIRST, AND_HOSTS, ALWAYS;
    WantSnapshot    => level::SNAPSHOTS, MEMBERS, ALWAYS;
    TakeSnapshot    => level::SNAPSHOTS, AND_HOSTS, ALWAYS;
    DeleteSnapshot  => level::SNAPSHOTS, MEMBERS, ALWAYS;
    CloneVolume     => level::SNAPSHOTS, MEMBERS, ALWAYS;
    RollBack        => level::SNAPSHOTS, AND_HOSTS, ALWAYS;
    SetQos          => level::SNAPSHOTS, MEMBERS, ALWAYS;
    RenameVolume    => level::SNAPSHOTS, MEMBERS, ALWAYS;
    SweepVolume     => FIRST, LEADER, ALWAYS;
    WantSize        => level::VOLUME_TRASH, AND_HOSTS, ALWAYS;
    FlattenVolume   => level::FLATTEN, AND_HOSTS, ALWAYS;
    // Trees.
    ChangeTree(body) => level::TREES, MOUNTS, body.change.as_ref().is_some_and(Change::grows);
    ManageTree(body) => body.action.as_ref().map_or(level::TREES, Action::level), MOUNTS, ALWAYS;
    MaintainTree    => level::TREES, LEADER, ALWAYS;
}

rules! { Ask:
    Bucket            => FIRST, MEMBERS, ALWAYS;
    Buckets           => FIRST, MEMBERS, ALWAYS;
    Object            => FIRST, MEMBERS, ALWAYS;
    Objects           => FIRST, MEMBERS, ALWAYS;
    Uploads           => FIRST, MEMBERS, ALWAYS;
    UnfinishedUploads => FIRST, MEMBERS, ALWAYS;
    Parts             => FIRST, MEMBERS, ALWAYS;
    Blob              => FIRST, MEMBERS, ALWAYS;
    Versions          => level::S3_SETTINGS, MEMBERS, ALWAYS;
    Usage             => level::S3_SETTINGS, MEMBERS, ALWAYS;
    Events            => level::S3_SETTINGS, GATEWAY, ALWAYS;
    Transitions       => level::S3_SETTINGS, GATEWAY, ALWAYS;
    CheckObjects      => level::S3_SETTINGS, MEMBERS, ALWAYS;
    // The answers hold sealed secrets.
    AccessKey         => FIRST, GATEWAY, ALWAYS;
    Account           => level::S3_SETTINGS, GATEWAY, ALWAYS;
    IamKey            => level::S3_SETTINGS, GATEWAY, ALWAYS;
    RevokedSession    => level::REVOKED_SESSIONS, GATEWAY, ALWAYS;
    AccessKeys        => FIRST, GATEWAY, ALWAYS;
    Chunks            => FIRST, CLIENTS, ALWAYS;
    Disks             => FIRST, CLIENTS, ALWAYS;
    Cluster           => FIRST, CLIENTS, ALWAYS;
    Status            => FIRST, MEMBERS, ALWAYS;
    Health            => FIRST, GATEWAY, ALWAYS;
    Report(body)      => FIRST, if body.server.is_some() { Roles::ALL } else { CLIENTS }, ALWAYS;
    Safety            => FIRST, MEMBERS, ALWAYS;
    Plan              => FIRST, MEMBERS, ALWAYS;
    Trash             => FIRST, MEMBERS, ALWAYS;
    TrashedSettings   => level::RESTORED_SETTINGS, MEMBERS, ALWAYS;
    TrashedVolumes    => FIRST, MEMBERS, ALWAYS;
    KmsKeys           => level::S3_SETTINGS, GATEWAY, ALWAYS;
    WrapKey           => level::S3_SETTINGS, GATEWAY, ALWAYS;
    UnwrapKey         => level::S3_SETTINGS, GATEWAY, ALWAYS;
    Volumes           => FIRST, AND_HOSTS, ALWAYS;
    Volume            => FIRST, AND_HOSTS, ALWAYS;
    VolumeChunks      => FIRST, AND_HOSTS, ALWAYS;
    Snapshots         => FIRST, AND_HOSTS, ALWAYS;
    WatchVolume       => FIRST, AND_HOSTS, ALWAYS;
    Tree              => level::TREES, MOUNTS, ALWAYS;
}

fn level_of_bucket(body: &CreateBucket) -> u64 {
    match body.kind() {
        _ if !body.settings.is_empty() => level_of_settings(&body.settings),
        BucketKind::Tree => level::TREES,
        BucketKind::Flat => FIRST,
    }
}

fn level_of_settings(settings: &[SettingEntry]) -> u64 {
    let binds = settings.iter().any(|entry| entry.kind == i32::from(SettingKind::PolicyBindings));
    if binds { level::BOUND_PRINCIPALS } else { level::S3_SETTINGS }
}
