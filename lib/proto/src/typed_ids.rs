//! Gives the ids in messages their types.
//!
//! A protobuf field can only be a number. As prost does for enumerations, each field in this table gets a method of the same name
//! that returns its type: `command.bucket` is a `u64`, and `command.bucket()` is a [`BucketId`]. Functions take only the types.

use types::ids::{BucketId, DatasetId, RemoteId, Tick, VolumeId};

macro_rules! typed_ids {
    ($($($module:ident)::+ { $($field:ident: $id:ident),+ })*) => {$(
        impl crate::$($module)::+ {$(
            #[inline]
            pub fn $field(&self) -> $id {
                $id(self.$field)
            }
        )+}
    )*};
}

typed_ids! {
    account::Generations { bucket: BucketId }
    bucket::ConfigureBucket { bucket: BucketId }
    bucket::CountUsage { bucket: BucketId }
    bucket::SetQuota { bucket: BucketId }
    bucket_snapshot::CloneBucket { source: BucketId }
    bucket_snapshot::CancelClone { bucket: BucketId }
    bucket_snapshot::CloneRow { source: BucketId, tick: Tick }
    bucket_snapshot::AskBucketSnapshots { bucket: BucketId }
    bucket_snapshot::AskDiff { bucket: BucketId }
    encryption::ChangeKmsKey { bucket: BucketId }
    encryption::AskDataKey { bucket: BucketId }
    export::VolumeTarget { volume: VolumeId }
    export::DirectoryTarget { bucket: BucketId }
    export::CloseExports { volume: VolumeId }
    forward::Resume { volume: VolumeId }
    forward::Forwarded { volume: VolumeId }
    iscsi::ChangeTargetPorts { volume: VolumeId }
    reservation::ChangeReservations { volume: VolumeId }
    lifecycle::RunLifecycle { bucket: BucketId }
    meta::PutObject { bucket: BucketId }
    meta::DeleteObject { bucket: BucketId }
    meta::CreateUpload { bucket: BucketId }
    meta::PutPart { bucket: BucketId }
    meta::CompleteUpload { bucket: BucketId }
    meta::AbortUpload { bucket: BucketId }
    meta::ExpireUpload { bucket: BucketId }
    migration::AskTombstones { bucket: BucketId }
    query::AskObject { bucket: BucketId }
    query::AskObjects { bucket: BucketId }
    several_keys::AskKeys { bucket: BucketId }
    several_keys::WriteKeys { bucket: BucketId }
    query::AskUploads { bucket: BucketId }
    query::AskParts { bucket: BucketId }
    query::UnfinishedUploads { bucket: BucketId }
    remote::change::ChangeRemote { remote: RemoteId }
    remote::query::BackupDiff { bucket: BucketId, from: Tick, to: Tick }
    remote::questions::AskRemote { remote: RemoteId }
    remote::replication::StreamRow { bucket: BucketId, remote: RemoteId, base: Tick }
    remote::replication::Round { snapshot: Tick }
    remote::replication::ChangeStream { bucket: BucketId }
    remote::replication::Advance { snapshot: Tick }
    remote::replication::AskStatus { bucket: BucketId }
    remote::rows::RemoteRow { id: RemoteId }
    remote_place::RemoteClass { remote: RemoteId }
    remote_place::RemotePlace { remote: RemoteId }
    root_key::RewrappedVolume { volume: VolumeId }
    rows::BucketRow { id: BucketId }
    rows::BucketOrigin { id: BucketId }
    site::change::Named { dataset: DatasetId }
    site::change::PinUserSnapshot { dataset: DatasetId }
    site::change::Release { dataset: DatasetId }
    site::change::CreateCopy { dataset: DatasetId }
    site::change::AtStep { dataset: DatasetId }
    site::change::DatasetAtEpoch { dataset: DatasetId }
    site::change::PeersEpoch { dataset: DatasetId }
    site::change::Promotion { dataset: DatasetId }
    site::change::Rejoining { dataset: DatasetId }
    site::change::NamedDiverged { dataset: DatasetId }
    site::change::Verify { dataset: DatasetId }
    site::change::CloneForDrill { dataset: DatasetId }
    site::change::DatasetSnapshot { dataset: DatasetId }
    site::content::CloneBase { dataset: DatasetId }
    site::link::PinRequest { dataset: DatasetId }
    site::link::DiffRequest { dataset: DatasetId }
    site::link::ReadRequest { dataset: DatasetId }
    site::link::HashRequest { dataset: DatasetId }
    site::link::PeerDataset { id: DatasetId }
    site::query::Progress { dataset: DatasetId }
    site::query::AskRows { dataset: DatasetId }
    site::query::AskMaps { dataset: DatasetId, bucket: BucketId }
    site::query::AskBlobs { dataset: DatasetId }
    site::query::AskDiverged { dataset: DatasetId }
    site::rows::AwaitedDataset { id: DatasetId }
    site::rows::DatasetRow { id: DatasetId }
    trash::RestoreBucket { bucket: BucketId }
    trash::AskTrashedSettings { bucket: BucketId }
    trash::PurgeBucket { bucket: BucketId }
    trash::PurgePage { bucket: BucketId }
    trash::RestoreVolume { volume: VolumeId }
    trash::GiveUpVolume { volume: VolumeId }
    tree::change::ChangeTree { bucket: BucketId }
    tree::change::ManageTree { bucket: BucketId }
    tree::change::MaintainTree { bucket: BucketId }
    tree::delegation::ApplyQueued { bucket: BucketId }
    tree::lease::Units { bucket: BucketId }
    tree::paths::AskPath { bucket: BucketId }
    tree::paths::ChangePath { bucket: BucketId }
    tree::query::AskTree { bucket: BucketId }
    tree::rows::TreeRow { tick: Tick, newest_snapshot: Tick, newest_internal_snapshot: Tick, oldest_indexed_snapshot: Tick }
    tree::rows::SnapshotRow { tick: Tick }
    version::VersionRef { bucket: BucketId }
    version::CopyObject { bucket: BucketId }
    volume::NoteClaim { volume: VolumeId }
    volume::NoteFormat { volume: VolumeId }
    volume::AskNumbered { volume: VolumeId }
    volume::NoteHeldBytes { volume: VolumeId }
    volume::AskVolumeKey { volume: VolumeId }
    volume::PurgeVolume { volume: VolumeId }
    volume::DetachVolume { volume: VolumeId }
    volume::TakeChunks { volume: VolumeId }
    volume::Checkpoint { volume: VolumeId }
    volume::RollBack { volume: VolumeId }
    volume::SweepVolume { volume: VolumeId }
    volume::AskSnapshots { volume: VolumeId }
    volume::AskVolumeChunks { volume: VolumeId }
    volume::VolumeRow { id: VolumeId }
    volume::Base { volume: VolumeId }
}

/// Gives both readings of a field `local`, which holds a bucket or a volume. The kind beside it says which.
macro_rules! bucket_or_volume {
    ($($($module:ident)::+),*) => {$(
        impl crate::$($module)::+ {
            /// The bucket, unless this is a volume.
            pub fn bucket(&self) -> BucketId {
                BucketId(self.local)
            }

            /// The volume, if this is one.
            pub fn volume(&self) -> VolumeId {
                VolumeId(self.local)
            }
        }
    )*};
}

bucket_or_volume!(site::rows::DatasetRow, remote::rows::ChainId);
