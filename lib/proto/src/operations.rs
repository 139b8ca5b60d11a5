//! One row for each command and each query of the metadata: its message and field number, its feature level, the roles
//! that may send it, and for a command its home, whether it may use the reserved space of the metadata's disk, and what it changes.

use types::ids::VolumeId;

use crate::bucket::{self, SettingEntry, SettingKind};
use crate::effects::Changes::{self, Accounts, Bucket, BucketNamed, NoDataset, Volume, VolumeNamed};
use crate::effects::{AddEffects, Effects, Mirrored, Removal};
use crate::encryption::{DEFAULT_KEY, KmsAction};
use crate::home::Home;
use crate::level::{self, FIRST};
use crate::query::{self, AskAll, health};
use crate::roles::Roles;
use crate::rows::{self, BucketKind, DeviceClass};
use crate::rule::{
    ALWAYS, AND_HOSTS, CLIENTS, CommandRule, GATEWAY, GROWS, LEADER, MEMBERS, MOUNTS, PROCESSES, QueryRule, operations,
};
use crate::snapshot_request::RequestStep;
use crate::tree::change::{self, Action, Change};
use crate::tree::delegation::ApplyQueued;
use crate::tree::lease::Leases;
use crate::tree::paths::{AskPath, ChangePath, PathChange};
use crate::tree::query::{AskCheck, AskTree};
use crate::{account, background, backup, bucket_snapshot, class, encryption, event, lifecycle, members, meta};
use crate::{
    damage, export, ledger, migration, nfs, nfs_opens, object_edits, operator_setting, remote, root_key, sealing,
    several_keys, sign_in, site, snapshot_request, space, tenant, trash, version, volume,
};

operations! {
    /// A command for the log. (session, sequence) make it exactly-once; session 0 is the leader
    /// itself, whose commands are idempotent by their conditions.
    pub struct Command {
        /// SessionId, 0 for the leader's own.
        #[prost(uint64, tag = "1")]
        pub session: u64,
        /// Rises by 1 per command of a session.
        #[prost(uint64, tag = "2")]
        pub sequence: u64,
        /// The client has received all outcomes up to this sequence number; their rows are deleted.
        #[prost(uint64, tag = "3")]
        pub floor: u64,
        #[prost(uint32, tag = "4")]
        pub partition: u32,
        /// Wall clock of the proposer, milliseconds since 1970: the source of all timestamps.
        #[prost(uint64, tag = "5")]
        pub now_ms: u64,
        /// For the events that it causes; only if the bucket has notifications.
        #[prost(message, optional, boxed, tag = "8")]
        pub origin: Option<Box<event::EventOrigin>>,
        /// The leader's reading of the cluster clock, by which periods begin and end; 0 below feature level 11.
        #[prost(uint64, tag = "9")]
        pub clock_ms: u64,
        /// The generations of bucket and account on which the gateway based its authorization of this command.
        #[prost(message, optional, tag = "6")]
        pub generations: Option<account::Generations>,
        /// Absent in the log if the leader was of a release without read leases.
        #[prost(message, optional, tag = "7")]
        pub leases: Option<Leases>,
    }

    pub enum Body in body -> CommandRule<'_> {
        // The cluster, its processes and disks.
        InitCluster(rows::ClusterRow) = 10 => Home::Root, FIRST, MEMBERS, ALWAYS, NoDataset;
        RegisterSession(meta::RegisterSession) = 11 => Home::Group, FIRST, PROCESSES, ALWAYS, NoDataset;
        EndSession(meta::EndSession) = 12 => Home::Group, FIRST, LEADER, ALWAYS, NoDataset;
        RegisterDisk(rows::DiskRow) = 13 => Home::Everywhere, FIRST, MEMBERS, ALWAYS, NoDataset;
        LoseDisk(meta::LoseDisk) = 14 => Home::Everywhere, FIRST, LEADER, ALWAYS, NoDataset;
        DrainDisks(members::DrainDisks) = 23 => Home::Root, FIRST, MEMBERS, ALWAYS, NoDataset;
        RemoveDisk(members::RemoveDisk) = 24 => Home::Everywhere, FIRST, MEMBERS, ALWAYS, NoDataset;
        SetRedundancy(members::SetRedundancy) = 25 => Home::Root, level::TRANSCODE, MEMBERS, ALWAYS, NoDataset;
        SetRepairShare(background::SetRepairShare) = 155 => Home::Root, level::REPAIR_SHARE, GATEWAY, ALWAYS, NoDataset;
        SetCompression(crate::rows::Compression) = 157 => Home::Root, level::COMPRESSION, GATEWAY, ALWAYS, NoDataset;
        RaiseLevel(members::RaiseLevel) = 26 => Home::Everywhere, FIRST, MEMBERS, ALWAYS, NoDataset;
        DropShards(meta::DropShards) = 27 => Home::Group, level::PAGES, LEADER, ALWAYS, NoDataset;
        ReleaseChunks(meta::ReleaseChunks) = 28 => Home::Group, level::PAGES, LEADER, ALWAYS, NoDataset;
        PurgeSessions(meta::PurgeSessions) = 125 => Home::Group, level::SESSIONS_PURGED, LEADER, ALWAYS, NoDataset;
        ConfigureDisks(members::ConfigureDisks) = 120 as body
            => Home::Root, if body.is_slow_by_design.is_some() { level::SICK_PARTS } else { level::DEVICE_CLASSES }, GATEWAY, ALWAYS,
            NoDataset;
        SetVoters(members::SetVoters) = 121 => Home::Root, level::SPREAD_VOTERS, GATEWAY, ALWAYS, NoDataset;
        GiveUpDisk(members::NamedDisk) = 127 => Home::Root, level::RETURNING_DISKS, LEADER, ALWAYS, NoDataset;
        TakeBackDisk(members::NamedDisk) = 128 => Home::Root, level::RETURNING_DISKS, LEADER, ALWAYS, NoDataset;
        SetMaintenance(members::SetMaintenance) = 129 => Home::Root, level::RETURNING_DISKS, GATEWAY, ALWAYS, NoDataset;
        SetRebuildDelay(members::SetRebuildDelay) = 130 => Home::Root, level::RETURNING_DISKS, GATEWAY, ALWAYS, NoDataset;
        // The metadata's backup and recovery.
        NoteBackup(backup::BackupRow) = 122 => Home::Group, level::RECOVERY, LEADER, ALWAYS, NoDataset;
        ForgetBackup(backup::ForgetBackup) = 123 => Home::Group, level::RECOVERY, GATEWAY, ALWAYS, NoDataset;
        FinishRecovery(backup::FinishRecovery) = 124 => Home::Root, level::RECOVERY, GATEWAY, ALWAYS, NoDataset;
        // Chunks.
        GrantChunks(meta::GrantChunks) = 15 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        RaiseEpoch(meta::RaiseEpoch) = 16 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        SealChunk(meta::SealChunk) = 17 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        ShortenChunk(meta::ShortenChunk) = 156 => Home::Partition, level::SHORTENED_CHUNKS, LEADER, ALWAYS, NoDataset;
        StartMove(meta::StartMove) = 18 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        FinishMove(meta::FinishMove) = 19 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        Deleted(meta::Deleted) = 20 => Home::Group, FIRST, LEADER, ALWAYS, NoDataset;
        MarkBad(meta::DiskShards) = 21 => Home::Group, FIRST, LEADER, ALWAYS, NoDataset;
        MarkAbsent(meta::DiskShards) = 131 => Home::Group, level::RETURNING_DISKS, LEADER, ALWAYS, NoDataset;
        MarkPresent(meta::DiskShards) = 132 => Home::Group, level::RETURNING_DISKS, LEADER, ALWAYS, NoDataset;
        DropUnknown(meta::DiskShards) = 22 => Home::Group, FIRST, LEADER, ALWAYS, NoDataset;
        MoveExtents(meta::MoveExtents) = 38 => Home::Partition, FIRST, MEMBERS, ALWAYS, NoDataset;
        NoteLoss(damage::NoteLoss) = 220 => Home::Partition, level::BOUNDED_DAMAGE, MEMBERS, ALWAYS, NoDataset;
        NoteExpanded(space::NoteExpanded) = 230 => Home::Partition, level::BOUNDED_DAMAGE, AND_HOSTS, ALWAYS, NoDataset;
        // Buckets and objects.
        CreateBucket(meta::CreateBucket) = 30 as body => Home::Group, level_of_bucket(body), MEMBERS, GROWS,
            NoDataset.mirroring(Mirrored::Outcome);
        DeleteBucket(meta::DeleteBucket) = 31 as body => Home::Partition, FIRST, MEMBERS, ALWAYS,
            BucketNamed(&body.name).removing(Removal::Dataset);
        PutObject(meta::PutObject) = 32 as body => Home::Partition, body.meta.level().max(body.conditions.level()), MEMBERS, GROWS,
            Bucket(body.bucket());
        WriteKeys(several_keys::WriteKeys) = 260 as body => Home::Partition, level::TABLES, GATEWAY, body.grows(), Bucket(body.bucket());
        DeleteObject(meta::DeleteObject) = 33 as body
            => Home::Partition, body.level(), MEMBERS, ALWAYS, Bucket(body.bucket());
        CreateUpload(meta::CreateUpload) = 34 as body => Home::Partition, body.meta.level(), MEMBERS, GROWS, Bucket(body.bucket());
        PutPart(meta::PutPart) = 35 as body => Home::Partition, FIRST, MEMBERS, GROWS, Bucket(body.bucket());
        CompleteUpload(meta::CompleteUpload) = 36 as body
            => Home::Partition, body.meta.level().max(body.conditions.level()), MEMBERS, ALWAYS, Bucket(body.bucket());
        AbortUpload(meta::AbortUpload) = 37 as body => Home::Partition, FIRST, MEMBERS, ALWAYS, Bucket(body.bucket());
        ExpireUpload(meta::ExpireUpload) = 39 as body => Home::Partition, level::UPLOADS_EXPIRE, LEADER, ALWAYS, Bucket(body.bucket());
        ReleaseBlobs(meta::ReleaseBlobs) = 126 => Home::Group, level::BOUNDED_DELETES, LEADER, ALWAYS, NoDataset;
        PutAccessKey(meta::PutAccessKey) = 40 as body => Home::Root, FIRST, GATEWAY, GROWS,
            if body.row.is_root { NoDataset } else { Accounts }.mirroring(Mirrored::AccessKey(&body.access_key));
        ChangeAccount(account::ChangeAccount) = 100 as body => Home::Root, level::S3_SETTINGS, GATEWAY, ALWAYS,
            Accounts.mirroring(Mirrored::Account(body));
        NoteKeyUse(account::NoteKeyUse) = 101 => Home::Root, level::S3_SETTINGS, GATEWAY, ALWAYS, NoDataset;
        RevokeSession(account::ConsoleSession) = 102 => Home::Root, level::REVOKED_SESSIONS, GATEWAY, ALWAYS, NoDataset;
        DeleteAccessKey(meta::DeleteAccessKey) = 41 as body => Home::Root, FIRST, GATEWAY, ALWAYS,
            Changes::AccountsUnlessRootKey(&body.access_key).mirroring(Mirrored::AccessKey(&body.access_key));
        CreateSealingKey(sealing::CreateSealingKey) = 135 => Home::Root, level::TENANTS, GATEWAY, ALWAYS, NoDataset;
        ResealSecrets(sealing::ResealSecrets) = 136 as body => Home::Everywhere, body.level(), LEADER, ALWAYS, NoDataset;
        BeginRotation(sealing::RotationAttempt) = 240 => Home::Root, level::SECRET_ROTATION, GATEWAY, ALWAYS, NoDataset;
        ReplaceSealingKey(sealing::ReplaceSealingKey) = 241 => Home::Root, level::SECRET_ROTATION, GATEWAY, ALWAYS, NoDataset;
        EndRotation(sealing::RotationAttempt) = 242 => Home::Root, level::SECRET_ROTATION, GATEWAY, ALWAYS, NoDataset;
        AcceptExposure(sealing::AcceptExposure) = 243 => Home::Root, level::SECRET_ROTATION, GATEWAY, ALWAYS, NoDataset;
        RevokeHosts(crate::revoked_hosts::RevokeHosts) = 244 => Home::Root, level::REVOKED_HOSTS, GATEWAY, ALWAYS, NoDataset;
        // Settings, versions and lifecycle. Lifecycle rules and released locks free space, so a full disk takes them.
        ConfigureBucket(bucket::ConfigureBucket) = 90 as body => Home::Partition, level_of_settings(&body.settings), GATEWAY, ALWAYS,
            Bucket(body.bucket());
        CopyObject(version::CopyObject) = 93 as body => Home::Partition, body.level(), GATEWAY, GROWS, Bucket(body.bucket());
        RenameObject(object_edits::RenameObject) = 210 as body => Home::Partition, body.source.level(), GATEWAY, GROWS,
            Bucket(body.source.version.bucket());
        AppendObject(object_edits::AppendObject) = 211 as body => Home::Partition, body.target.level(), GATEWAY, GROWS,
            Bucket(body.target.version.bucket());
        UpdateObject(version::UpdateObject) = 94 as body => Home::Partition, level::S3_SETTINGS, GATEWAY, ALWAYS,
            Bucket(body.target.bucket());
        Transition(version::Transition) = 96 as body => Home::Partition, level::S3_SETTINGS, GATEWAY, GROWS, Bucket(body.target.bucket());
        SetQuota(bucket::SetQuota) = 92 as body => home_of_quota(body), level_of_quota(body), GATEWAY, ALWAYS, effects_of_quota(body);
        SetClass(class::SetClass) = 97 as body
            => Home::Root, if body.device() == DeviceClass::Unknown { level::S3_SETTINGS } else { level::DEVICE_CLASSES }, GATEWAY, ALWAYS,
            NoDataset;
        AcknowledgeEvents(event::AcknowledgeEvents) = 99 => Home::Group, level::S3_SETTINGS, GATEWAY, ALWAYS, NoDataset;
        BindName(sign_in::BindName) = 232 => Home::Root, level::BOUND_NAMES, GATEWAY, ALWAYS, NoDataset;
        ReleaseName(sign_in::ReleaseName) = 233 => Home::Root, level::BOUND_NAMES, GATEWAY, ALWAYS, NoDataset;
        PutOperatorSetting(operator_setting::OperatorSetting) = 212 as body => Home::Root, body.level(), GATEWAY, ALWAYS, NoDataset;
        CountUsage(bucket::CountUsage) = 91 => Home::Partition, level::S3_SETTINGS, LEADER, ALWAYS, NoDataset;
        RunLifecycle(lifecycle::RunLifecycle) = 95 as body => Home::Partition, body.level(), LEADER, ALWAYS, Bucket(body.bucket());
        StoreClock(lifecycle::StoreClock) = 98 => Home::Group, level::S3_SETTINGS, LEADER, ALWAYS, NoDataset;
        NoteChecks(crate::periodic_check::ChecksRow) = 231 => Home::Group, level::BOUNDED_DAMAGE, LEADER, ALWAYS, NoDataset;
        // Snapshots of flat buckets, and clones of both kinds. A tree's snapshots are changed by `ManageTree`.
        ManageFlatSnapshots(change::ManageTree) = 150 as body => Home::Partition, level::BUCKET_SNAPSHOTS, GATEWAY, ALWAYS,
            effects_of_managing(body);
        CloneBucket(bucket_snapshot::CloneBucket) = 151 => Home::Partition, level::BUCKET_SNAPSHOTS, GATEWAY, GROWS, NoDataset;
        FillClone(bucket_snapshot::FillClone) = 152 as body => Home::Partition, level::BUCKET_SNAPSHOTS, LEADER, GROWS,
            NoDataset.mirroring(Mirrored::Clone(&body.name));
        CancelClone(bucket_snapshot::CancelClone) = 153 => Home::Partition, level::BUCKET_SNAPSHOTS, GATEWAY, ALWAYS, NoDataset;
        // The trash.
        TrashBucket(trash::TrashBucket) = 50 as body => Home::Partition, level::TRANSCODE, MEMBERS, ALWAYS,
            BucketNamed(&body.name).removing(Removal::Dataset);
        RestoreBucket(trash::RestoreBucket) = 51 as body
            => Home::Partition, if body.settings.is_empty() { FIRST } else { level::RESTORED_SETTINGS }, MEMBERS, ALWAYS,
            Bucket(body.bucket()).mirroring(Mirrored::Outcome);
        PurgeBucket(trash::PurgeBucket) = 52 as body => Home::Partition, FIRST, MEMBERS, ALWAYS,
            Bucket(body.bucket()).removing(Removal::FromTrash);
        PurgePage(trash::PurgePage) = 53 => Home::Partition, FIRST, LEADER, ALWAYS, NoDataset;
        TrashVolume(trash::TrashVolume) = 54 as body => Home::Root, level::VOLUME_TRASH, MEMBERS, ALWAYS,
            VolumeNamed(&body.name).removing(Removal::Dataset);
        RestoreVolume(trash::RestoreVolume) = 55 as body => Home::Root, level::VOLUME_TRASH, MEMBERS, ALWAYS,
            Volume(body.volume()).mirroring(Mirrored::Outcome);
        GiveUpVolume(trash::GiveUpVolume) = 56 as body => Home::Root, level::VOLUME_TRASH, MEMBERS, ALWAYS,
            Volume(body.volume()).removing(Removal::FromTrash);
        // Keys of encrypted objects.
        ChangeKmsKey(encryption::ChangeKmsKey) = 110 as body => home_of_kms_key(body), level::S3_SETTINGS, GATEWAY, ALWAYS,
            effects_of_kms_key(body);
        UseRootKey(root_key::UseRootKey) = 133 => Home::Root, level::ROOT_KEY_ROTATION, GATEWAY, ALWAYS, NoDataset;
        RewrapKeys(root_key::RewrapKeys) = 134 => Home::Root, level::ROOT_KEY_ROTATION, LEADER, ALWAYS, NoDataset;
        // Volumes.
        CreateVolume(volume::CreateVolume) = 60 as body
            => Home::Root, if body.stays_plain { level::COMPRESSION } else { level::VOLUMES }, MEMBERS, ALWAYS,
            NoDataset.mirroring(Mirrored::Outcome).storing_key(&body.encryption);
        DeleteVolume(volume::DeleteVolume) = 61 as body => Home::Root, FIRST, MEMBERS, ALWAYS,
            VolumeNamed(&body.name).removing(Removal::Dataset);
        PurgeVolume(volume::PurgeVolume) = 62 => Home::Root, FIRST, LEADER, ALWAYS, NoDataset;
        ResizeVolume(volume::ResizeVolume) = 63 as body => Home::Root, FIRST, AND_HOSTS, ALWAYS, VolumeNamed(&body.name);
        AttachVolume(volume::AttachVolume) = 64 as body => Home::Root,
            if body.knows_reservations { level::ISCSI } else { level_of_stripes(body.replays_stripes) }, AND_HOSTS, ALWAYS,
            if body.for_mirror || body.for_maintenance { Changes::BackgroundOwner(body) } else { VolumeNamed(&body.name) };
        DetachVolume(volume::DetachVolume) = 65 => Home::Root, FIRST, AND_HOSTS, ALWAYS, NoDataset;
        TakeChunks(volume::TakeChunks) = 66 as body => Home::Root, level_of_stripes(body.is_for_striped_changes), AND_HOSTS, ALWAYS,
            NoDataset;
        Checkpoint(volume::Checkpoint) = 67 as body => Home::Root, level_of_stripes(body.stripes_from_order.is_some()), AND_HOSTS,
            ALWAYS, NoDataset;
        WantSnapshot(volume::WantSnapshot) = 68 as body => Home::Root, level::SNAPSHOTS, MEMBERS, ALWAYS, VolumeNamed(&body.name);
        TakeSnapshot(volume::TakeSnapshot) = 69 as body => Home::Root, level::SNAPSHOTS, AND_HOSTS, ALWAYS,
            if body.request == 0 { VolumeNamed(&body.name) } else { NoDataset };
        DeleteSnapshot(volume::DeleteSnapshot) = 70 as body => Home::Root, level::SNAPSHOTS, MEMBERS, ALWAYS,
            if body.trashed == 0 { VolumeNamed(&body.name) } else { Volume(VolumeId(body.trashed)) }
                .removing(Removal::Snapshot(&body.snapshot));
        CloneVolume(volume::CloneVolume) = 71 => Home::Root, level::SNAPSHOTS, MEMBERS, ALWAYS,
            NoDataset.mirroring(Mirrored::Outcome);
        RollBack(volume::RollBack) = 72 as body => Home::Root, level::SNAPSHOTS, AND_HOSTS, ALWAYS, Volume(body.volume());
        SetQos(volume::SetQos) = 73 as body => Home::Root, level::SNAPSHOTS, MEMBERS, ALWAYS, VolumeNamed(&body.name);
        RenameVolume(volume::RenameVolume) = 74 as body => Home::Root, level::SNAPSHOTS, MEMBERS, ALWAYS,
            VolumeNamed(&body.name).mirroring(Mirrored::Outcome);
        SweepVolume(volume::SweepVolume) = 75 => Home::Root, FIRST, LEADER, ALWAYS, NoDataset;
        WantSize(volume::WantSize) = 76 as body => Home::Root, level::VOLUME_TRASH, AND_HOSTS, ALWAYS, VolumeNamed(&body.name);
        FlattenVolume(volume::FlattenVolume) = 77 as body => Home::Root, level::FLATTEN, AND_HOSTS, ALWAYS, VolumeNamed(&body.name);
        NoteHeldBytes(volume::NoteHeldBytes) = 78 => Home::Root, level::TENANTS, GATEWAY, ALWAYS, NoDataset;
        NoteFormat(volume::NoteFormat) = 79 as body => Home::Root, level::PROVISIONING, GATEWAY, ALWAYS, Volume(body.volume());
        NoteClaim(volume::NoteClaim) = 162 as body => Home::Root, level::PORTABLE_CLAIMS, GATEWAY, ALWAYS, Volume(body.volume());
        RequestSnapshots(snapshot_request::RequestSnapshots) = 160 as body => Home::Root, level::SITES,
            if matches!(body.step, Some(RequestStep::Confirm(_))) { AND_HOSTS } else { GATEWAY }, ALWAYS,
            if matches!(body.step, Some(RequestStep::Name(_))) { Changes::Volumes(&body.volumes) } else { NoDataset };
        SetVolumeGroup(snapshot_request::SetVolumeGroup) = 161 as body => Home::Root, level::SITES, GATEWAY, ALWAYS,
            Changes::Group(body);
        // The second site.
        ChangeSite(Box<site::change::ChangeSite>) = 170 as body
            => CommandRule::of_inner(&body.change, site::change::SiteChange::rule, level::SITES);
        // Remotes and their backups.
        ChangeRemote(Box<remote::change::ChangeRemote>) = 180 as body
            => CommandRule::of_inner(&body.change, remote::change::RemoteChange::rule, level::REMOTES);
        // Exports.
        CreateExport(export::CreateExport) = 140 as body => Home::Dataset, body.row.level(), GATEWAY, ALWAYS, NoDataset;
        DeleteExport(export::NamedExport) = 141 => Home::Dataset, level::EXPORTS, GATEWAY, ALWAYS, NoDataset;
        CloseExports(export::CloseExports) = 142 => Home::Dataset, level::EXPORTS, AND_HOSTS, ALWAYS, NoDataset;
        MoveExport(export::MoveExport) = 143 => Home::Partition, level::EXPORTS, GATEWAY, ALWAYS, NoDataset;
        ChangeTargetPorts(crate::iscsi::ChangeTargetPorts) = 250 => Home::Root, level::ISCSI, GATEWAY, ALWAYS, NoDataset;
        ChangeReservations(Box<crate::reservation::ChangeReservations>) = 251 => Home::Root, level::ISCSI, GATEWAY, ALWAYS, NoDataset;
        ClearReservations(volume::AskNumbered) = 252 => Home::Root, level::ISCSI, GATEWAY, ALWAYS, NoDataset;
        // Tenants and their ledger.
        SuspendAccount(tenant::SuspendAccount) = 190 as body => Home::Everywhere, level::TENANT_LIMITS, GATEWAY, ALWAYS,
            Accounts.mirroring(Mirrored::AccountQuota(&body.account));
        AddTraffic(ledger::AddTraffic) = 191 => Home::Root, level::LEDGER, GATEWAY, GROWS, NoDataset;
        AddStorage(ledger::AddStorage) = 192 => Home::Root, level::LEDGER, LEADER, GROWS, NoDataset;
        CloseHour(ledger::NamedHour) = 193 => Home::Root, level::LEDGER, GATEWAY, ALWAYS, NoDataset;
        DropHour(ledger::NamedHour) = 194 => Home::Root, level::LEDGER, GATEWAY, ALWAYS, NoDataset;

        // Clients of NFS version 4.
        RegisterNfsClient(nfs::NfsClientRow) = 200 as body => Home::Root, body.level(), GATEWAY, ALWAYS, NoDataset;
        BeginNfsSession(nfs::BeginNfsSession) = 201 as body => Home::Root, body.level(), GATEWAY, ALWAYS, NoDataset;
        EndNfsClient(nfs::NamedNfsClient) = 202 => Home::Root, level::NFS4, GATEWAY, ALWAYS, NoDataset;
        ExpireNfsLocks(nfs::NamedNfsClient) = 203 => Home::Group, level::NFS4, LEADER, ALWAYS, NoDataset;
        RecountNfsLocks(nfs::RecountNfsLocks) = 204 => Home::Group, level::NFS4, LEADER, ALWAYS, NoDataset;
        RecordNfsOpens(nfs_opens::RecordNfsOpens) = 205 => Home::Group, level::NFS_OPENS, GATEWAY, ALWAYS, NoDataset;
        SettleNfsClient(nfs::NfsCaller) = 206 => Home::Group, level::NFS_OPENS, LEADER, ALWAYS, NoDataset;
        ForgetNfsOpens(nfs_opens::ForgetNfsOpens) = 207 => Home::Group, level::NFS_OPENS, LEADER, ALWAYS, NoDataset;

        // Trees.
        ChangeTree(change::ChangeTree) = 80 as body
            => Home::Partition, body.level(), MOUNTS, body.change.as_ref().is_some_and(Change::grows),
            changes_of_tree(body);
        ManageTree(change::ManageTree) = 81 as body
            => Home::Partition, body.action.as_ref().map_or(level::TREES, Action::level), MOUNTS, ALWAYS, effects_of_managing(body);
        ChangePath(ChangePath) = 84 as body
            => Home::Partition, body.level(), GATEWAY, matches!(body.change, Some(PathChange::MakeDirectories(_))), Bucket(body.bucket());
        MaintainTree(change::MaintainTree) = 82 => Home::Partition, level::TREES, LEADER, ALWAYS, NoDataset;
        // A mount has already acknowledged these changes to applications, so they are accepted even if the metadata's
        // disk is full. A full disk ends the delegations instead.
        ApplyQueued(ApplyQueued) = 83 as body => Home::Partition, level::WRITE_BACK, MOUNTS, ALWAYS, Bucket(body.bucket());
    }
}

operations! {
    /// A linearizable read. [`crate::ask`] says what each one answers.
    pub struct Query {
        /// The generations of bucket and account on which the gateway based its authorization of this query.
        #[prost(message, optional, tag = "59")]
        pub generations: Option<account::Generations>,
        /// Only when asking for the cluster's row: the highest feature level that the sender knows.
        #[prost(uint64, tag = "200")]
        pub known_level: u64,
        /// Terms that followers have reported. They can save the leader its own round trip to the followers before it
        /// answers. Older leaders ignore them.
        #[prost(message, repeated, tag = "201")]
        pub follower_terms: Vec<query::FollowerTerm>,
        /// The replica that gets it may answer, even if it does not lead. Older followers refuse it like any other query.
        #[prost(bool, tag = "202")]
        pub is_for_any_replica: bool,
    }

    pub enum Ask in ask -> QueryRule {
        Bucket(query::AskBucket) = 1 => FIRST, MEMBERS;
        Buckets(AskAll) = 2 => FIRST, MEMBERS;
        Object(query::AskObject) = 3 as ask => FIRST, if ask.unwrap_for_origin.is_some() { GATEWAY } else { MEMBERS };
        Objects(query::AskObjects) = 4 => FIRST, MEMBERS;
        Keys(Box<several_keys::AskKeys>) = 180 => level::TABLES, GATEWAY;
        Uploads(query::AskUploads) = 5 => FIRST, MEMBERS;
        UnfinishedUploads(AskAll) = 22 => FIRST, MEMBERS;
        Parts(query::AskParts) = 6 => FIRST, MEMBERS;
        Blob(query::AskBlob) = 13 => FIRST, MEMBERS;
        Versions(query::AskVersions) = 50 => level::S3_SETTINGS, MEMBERS;
        Usage(AskAll) = 51 => level::S3_SETTINGS, MEMBERS;
        Events(event::AskEvents) = 49 => level::S3_SETTINGS, GATEWAY;
        Transitions(AskAll) = 52 => level::S3_SETTINGS, GATEWAY;
        CheckObjects(AskCheck) = 53 => level::S3_SETTINGS, MEMBERS;
        BucketSnapshots(bucket_snapshot::AskBucketSnapshots) = 90 => level::BUCKET_SNAPSHOTS, GATEWAY;
        Diff(Box<bucket_snapshot::AskDiff>) = 91 => level::BUCKET_SNAPSHOTS, GATEWAY;
        Clones(AskAll) = 92 => level::BUCKET_SNAPSHOTS, GATEWAY;
        // The answers hold sealed secrets.
        AccessKey(query::AskAccessKey) = 7 => FIRST, GATEWAY;
        Account(account::AskAccount) = 55 => level::S3_SETTINGS, GATEWAY;
        IamKey(query::AskAccessKey) = 56 => level::S3_SETTINGS, GATEWAY;
        RevokedSession(account::ConsoleSession) = 57 => level::REVOKED_SESSIONS, GATEWAY;
        AccessKeys(AskAll) = 8 => FIRST, GATEWAY;
        OperatorSettings(operator_setting::AskOperatorSettings) = 140 => level::OPERATOR_SETTINGS, GATEWAY;
        SealingKey(AskAll) = 63 => level::TENANTS, GATEWAY;
        Exposure(AskAll) = 160 => level::SECRET_ROTATION, GATEWAY;
        RevokedHosts(AskAll) = 161 => level::REVOKED_HOSTS, GATEWAY;
        Chunks(query::AskChunks) = 9 => FIRST, CLIENTS;
        Disks(AskAll) = 10 => FIRST, CLIENTS;
        Cluster(AskAll) = 12 => FIRST, CLIENTS;
        Status(AskAll) = 11 => FIRST, MEMBERS;
        Health(health::AskHealth) = 70 => FIRST, GATEWAY;
        Report(Box<health::ProcessReport>) = 71 as body
            => FIRST, if body.server.is_some() { Roles::ALL } else { PROCESSES };
        Safety(members::AskSafety) = 14 => FIRST, MEMBERS;
        Plan(AskAll) = 15 => FIRST, MEMBERS;
        Reclaim(space::AskReclaim) = 120 => FIRST, GATEWAY;
        MayCompact(space::AskToCompact) = 121 => FIRST, CLIENTS;
        DamagedChunks(damage::AskDamagedChunks) = 150 => FIRST, GATEWAY;
        LossUsers(damage::AskLossUsers) = 151 => FIRST, GATEWAY;
        DamagedNames(damage::AskDamagedNames) = 152 => FIRST, GATEWAY;
        Trash(AskAll) = 20 => FIRST, MEMBERS;
        HasTombstones(migration::AskTombstones) = 181 => level::FRESH_FOLLOWING, MEMBERS;
        TrashedSettings(trash::AskTrashedSettings) = 58 => level::RESTORED_SETTINGS, MEMBERS;
        TrashedVolumes(AskAll) = 21 => FIRST, MEMBERS;
        KmsKeys(AskAll) = 60 => level::S3_SETTINGS, GATEWAY;
        WrapKey(Box<encryption::AskDataKey>) = 61 => level::S3_SETTINGS, GATEWAY;
        UnwrapKey(Box<encryption::AskDataKey>) = 62 => level::S3_SETTINGS, GATEWAY;
        Volumes(volume::AskVolumes) = 30 => FIRST, AND_HOSTS;
        Volume(query::AskBucket) = 31 => FIRST, AND_HOSTS;
        VolumeChunks(volume::AskVolumeChunks) = 32 => FIRST, AND_HOSTS;
        Snapshots(volume::AskSnapshots) = 33 => FIRST, AND_HOSTS;
        WatchVolume(volume::AskWatch) = 34 => FIRST, AND_HOSTS;
        Exports(export::AskExports) = 80 => level::EXPORTS, GATEWAY;
        ExportConnections(export::ReportConnections) = 81 => level::EXPORTS, GATEWAY;
        CountExports(AskAll) = 82 => level::EXPORTS, GATEWAY;
        NvmePorts(AskAll) = 83 => level::EXPORTS, GATEWAY;
        IscsiPorts(AskAll) = 170 => level::ISCSI, GATEWAY;
        Reservations(volume::AskNumbered) = 171 => level::ISCSI, AND_HOSTS;
        NumberedVolume(volume::AskNumbered) = 84 => level::PROVISIONING, GATEWAY;
        SnapshotsNamed(query::AskBucket) = 85 => level::PROVISIONING, GATEWAY;
        AliasedVolume(volume::AskAlias) = 86 => level::PORTABLE_CLAIMS, GATEWAY;
        Allowances(tenant::ReportDemand) = 130 => level::TENANT_LIMITS, GATEWAY;
        IsInForce(tenant::AskSuspension) = 131 => level::TENANT_LIMITS, GATEWAY;
        Ledger(ledger::AskLedger) = 132 => level::LEDGER, GATEWAY;
        NfsClients(nfs::AskNfsClients) = 133 => level::NFS4, GATEWAY;
        NfsClientOf(nfs::NfsOwner) = 134 => level::NFS4, GATEWAY;
        // Some answers hold unencrypted keys.
        Site(Box<site::questions::AskSite>) = 100 => level::SITES, GATEWAY;
        Remote(Box<remote::questions::AskRemote>) = 110 => level::REMOTES, GATEWAY;
        ColdNodes(AskAll) = 141 => FIRST, MOUNTS;

        Tree(Box<AskTree>) = 40 => level::TREES, MOUNTS;
        Path(AskPath) = 41 => level::TREE_PATHS, GATEWAY;
    }
}

fn level_of_bucket(body: &meta::CreateBucket) -> u64 {
    match body.kind() {
        _ if body.has_tables => level::TABLES,
        _ if body.takes_any_partition => level::VOLUMES_APART,
        _ if body.real_name.is_some() => level::DRILL_NAMES,
        _ if !body.settings.is_empty() => level_of_settings(&body.settings),
        BucketKind::Tree => level::TREES,
        BucketKind::Flat => FIRST,
    }
}

fn level_of_settings(settings: &[SettingEntry]) -> u64 {
    let level_of = |entry: &SettingEntry| match entry.kind() {
        SettingKind::MovedFrom => level::MOVES_IN_PLACE,
        SettingKind::Website => level::WEBSITES,
        SettingKind::CopiedFrom => level::BUCKET_COPIES,
        SettingKind::PolicyBindings => level::BOUND_PRINCIPALS,
        _ => level::S3_SETTINGS,
    };
    settings.iter().map(level_of).max().unwrap_or(level::S3_SETTINGS)
}

fn effects_of_managing(body: &change::ManageTree) -> Effects<'_> {
    match &body.action {
        Some(Action::DeleteSnapshot(snapshot)) => Bucket(body.bucket()).removing(Removal::Snapshot(&snapshot.name)),
        Some(Action::Evict(_) | Action::AcknowledgeSaved(_)) => NoDataset.into(),
        _ => Bucket(body.bucket()).into(),
    }
}

/// The mounts of a standby may lock files, and report which they have open.
fn changes_of_tree(body: &change::ChangeTree) -> Changes<'_> {
    match body.change {
        Some(Change::Report(_) | Change::SetLock(_) | Change::ReserveLocks(_) | Change::ReturnLocks(_)) => NoDataset,
        Some(Change::Join(_) | Change::ReturnDelegations(_) | Change::NoteSaved(_)) => NoDataset,
        _ => Bucket(body.bucket()),
    }
}

fn level_of_stripes(concerns_stripes: bool) -> u64 {
    if concerns_stripes { level::STRIPED_CHANGES } else { FIRST }
}

fn level_of_quota(body: &bucket::SetQuota) -> u64 {
    let has_rates = body.quota.requests_per_s != 0 || body.quota.bytes_per_s != 0;
    if has_rates || body.account == tenant::NEW_ACCOUNTS { level::TENANT_LIMITS } else { level::S3_SETTINGS }
}

/// An account's quota begins with a count of all that the account has.
fn home_of_quota(body: &bucket::SetQuota) -> Home {
    if body.bucket == 0 { Home::Everywhere } else { Home::Partition }
}

/// The uses of a key lie with their buckets.
fn home_of_kms_key(body: &encryption::ChangeKmsKey) -> Home {
    if matches!(body.action(), KmsAction::Use | KmsAction::Delete) { Home::Everywhere } else { Home::Root }
}

fn effects_of_quota(body: &bucket::SetQuota) -> Effects<'_> {
    if body.bucket == 0 {
        Accounts.mirroring(Mirrored::AccountQuota(&body.account))
    } else {
        Bucket(body.bucket()).into()
    }
}

/// A bucket that is written at this site needs to use keys and to create the default one, whichever site has the accounts.
fn effects_of_kms_key(body: &encryption::ChangeKmsKey) -> Effects<'_> {
    let creates = body.action() == KmsAction::Create;
    let changes =
        if body.action() == KmsAction::Use || creates && body.name == DEFAULT_KEY { NoDataset } else { Accounts };
    changes.mirroring(Mirrored::KmsKey(&body.name)).using_root_key(creates.then_some(&body.root))
}
