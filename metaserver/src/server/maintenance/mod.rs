//! The metaserver's background workers, one per file. `periodic` runs them and lists them for `bixi task list`.
//!
//! Workers are independent: each finds its work in the replicated state, so a slow or failing one delays no other, and
//! a new leader continues where the old one stopped. Steps that must follow each other are in one worker.

mod blob_release;
mod bucket_purge;
mod chunk_shortening;
mod class_count;
mod clock_store;
mod clone_filling;
mod disk_failure;
mod export_expiry;
mod inventory_check;
mod key_rewrap;
mod lifecycle_scan;
mod metadata_count;
mod move_expiry;
mod nfs_expiry;
mod orphaned_chunks;
mod periodic;
mod reserve;
mod revocation_expiry;
mod secret_resealing;
mod session_expiry;
mod session_purge;
mod shard_deletion;
mod sick_parts;
mod state_hash_check;
mod storage_meter;
mod tree_maintenance;
pub(super) mod upload_expiry;
mod usage_count;
mod volume_purge;

use platform::disk::Disk;

use self::blob_release::BlobRelease;
use self::bucket_purge::BucketPurge;
use self::chunk_shortening::ChunkShortening;
use self::class_count::ClassCount;
use self::clock_store::ClockStore;
use self::clone_filling::CloneFilling;
use self::disk_failure::DiskFailure;
use self::export_expiry::ExportExpiry;
use self::inventory_check::InventoryCheck;
use self::key_rewrap::KeyRewrap;
use self::lifecycle_scan::LifecycleScan;
use self::metadata_count::MetadataCount;
use self::move_expiry::MoveExpiry;
use self::nfs_expiry::NfsExpiry;
use self::orphaned_chunks::OrphanedChunks;
use self::reserve::Reserve;
use self::revocation_expiry::RevocationExpiry;
use self::secret_resealing::SecretResealing;
use self::session_expiry::SessionExpiry;
use self::session_purge::SessionPurge;
use self::shard_deletion::ShardDeletion;
use self::sick_parts::SickParts;
use self::state_hash_check::StateHashCheck;
use self::storage_meter::StorageMeter;
use self::tree_maintenance::TreeMaintenance;
use self::upload_expiry::UploadExpiry;
use self::usage_count::UsageCount;
use self::volume_purge::VolumePurge;
use super::keyring::Keyring;
use super::parts::Parts;

/// Starts the workers of a replica whose log and state are on `disk`. They end when the replica stops.
pub(super) fn start(parts: &Parts, disk: Disk, keyring: Keyring) {
    let Parts {
        context,
        allocator,
        scan,
        repairs,
        scheduler,
        sealer,
        inventory,
        backups,
        transitions,
        is_full,
        shares,
        ..
    } = parts;
    periodic::spawn(context, Reserve::new(disk, is_full, shares));
    periodic::spawn(context, SessionExpiry::default());
    periodic::spawn(context, SessionPurge::default());
    periodic::spawn(context, SickParts::default());
    periodic::spawn(context, DiskFailure::new(repairs, scan));
    periodic::spawn(context, OrphanedChunks::new(allocator, sealer));
    periodic::spawn(context, ChunkShortening::new(repairs, sealer));
    periodic::spawn(context, ShardDeletion::new(backups));
    periodic::spawn(context, MoveExpiry::new(allocator, scheduler));
    periodic::spawn(context, InventoryCheck::new(inventory, repairs));
    periodic::spawn(context, BucketPurge::default());
    periodic::spawn(context, BlobRelease::default());
    periodic::spawn(context, VolumePurge::default());
    periodic::spawn(context, TreeMaintenance::default());
    periodic::spawn(context, CloneFilling::new(is_full, shares));
    periodic::spawn(context, UploadExpiry::default());
    periodic::spawn(context, ClockStore::default());
    periodic::spawn(context, UsageCount::default());
    periodic::spawn(context, LifecycleScan::new(transitions));
    periodic::spawn(context, StateHashCheck::default());
    periodic::spawn(context, KeyRewrap::new(keyring));
    periodic::spawn(context, SecretResealing::default());
    periodic::spawn(context, RevocationExpiry::default());
    periodic::spawn(context, ExportExpiry::default());
    periodic::spawn(context, NfsExpiry::default());
    let classes = ClassCount::default();
    periodic::spawn(context, StorageMeter::new(classes.counted.clone(), is_full));
    periodic::spawn(context, classes);
    periodic::spawn(context, MetadataCount::new(shares));
}
