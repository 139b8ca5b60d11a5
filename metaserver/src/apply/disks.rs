//! The cluster itself: its first command, its settings and its disks.

use proto::background::SetRepairShare;
use proto::class::SetClass;
use proto::keys::{self, Counter};
use proto::level;
use proto::members::{
    ConfigureDisks, DrainDisks, NamedDisk, RaiseLevel, RemoveDisk, SetMaintenance, SetRebuildDelay, SetRedundancy,
    SetVoters,
};
use proto::meta::DropShards;
use proto::outcome::{Counted, Registered};
use proto::refusal::Refusal;
use proto::rows::{ChunkRow, ChunkState, ClassRow, ClusterRow, DiskRow, DiskState};
use proto::site::rows::SiteRow;
use types::ids::{ChunkId, DiskId, Partition};

use super::context::{Applied, Env, Stop, refuse};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

const ROOT: Partition = Partition(0);

pub(super) fn init_cluster(txn: &mut Txn<'_>, row: &ClusterRow) -> Applied {
    match txn.get::<ClusterRow>(&keys::cluster())? {
        Some(old) if old.cluster == row.cluster => return Ok(()),
        Some(_) => return refuse(Refusal::Exists, "the cluster is initialised under another id"),
        None => {}
    }
    if row.partitions == 0 || row.partitions > 65_536 || row.redundancy.policy().is_none() || row.chunk_capacity == 0 {
        return refuse(Refusal::Malformed, "cluster parameters out of bounds");
    }
    txn.put(keys::cluster(), row);
    Ok(())
}

/// Raises the feature level by one.
pub(super) fn raise_level(txn: &mut Txn<'_>, env: &Env, body: &RaiseLevel) -> Applied {
    let Some(row) = txn.get::<ClusterRow>(&keys::cluster())? else {
        return refuse(Refusal::NotInitialised, "the cluster is not initialised yet");
    };
    if body.level == row.feature_level {
        return Ok(());
    }
    if body.level != row.feature_level + 1 {
        return refuse(Refusal::Malformed, format!("the feature level is {}; it rises by one", row.feature_level));
    }
    let raised_ms = if body.level >= level::UPLOADS_EXPIRE { env.now_ms } else { 0 };
    txn.put(keys::cluster(), &ClusterRow { feature_level: body.level, raised_ms, ..row });
    if body.level == level::TENANTS {
        super::sealing::retire_derived_key(txn, env);
        super::account_storage::cover_all_services(txn)?;
    }
    if body.level == level::REVOKED_HOSTS {
        super::revoked_hosts::note_unnamed_certificates(txn, env);
    }
    if body.level == level::OWNED_BUCKETS {
        super::account_storage::index_by_owner(txn)?;
    }
    if body.level == level::GROUPS_OF_ONE_ACCOUNT {
        super::volume_groups::end_foreign_memberships(txn, env)?;
    }
    if body.level == level::STANDINGS {
        super::account_storage::count_by_standing(txn, env)?;
    }
    super::indexes::fill(txn, body.level)?;
    if body.level == level::DRILL_NAMES
        && let Some(site) = txn.get::<SiteRow>(&keys::site())?.filter(|site| site.peer.is_some())
    {
        // Buckets and volumes whose names end in `.drill` were not mirrored until now.
        txn.put(keys::site(), &site.registering_anew());
    }
    Ok(())
}

pub(super) fn set_class(txn: &mut Txn<'_>, mut cluster: ClusterRow, body: &SetClass) -> Applied {
    let is_class = (1..proto::class::NAMES.len()).contains(&(body.class as usize));
    if !is_class || body.redundancy.is_some_and(|row| row.policy().is_none()) {
        return refuse(Refusal::Malformed, "no such class or redundancy");
    }
    cluster.classes.retain(|row| row.class != body.class);
    cluster.classes.extend(body.redundancy.map(|redundancy| ClassRow {
        class: body.class,
        redundancy,
        device: body.device,
    }));
    txn.put(keys::cluster(), &cluster);
    Ok(())
}

pub(super) fn set_voters(txn: &mut Txn<'_>, cluster: ClusterRow, body: &SetVoters) -> Applied {
    if !matches!(body.voters, None | Some(3 | 5)) {
        return refuse(Refusal::Malformed, "the metadata has three or five voters");
    }
    txn.put(keys::cluster(), &ClusterRow { voters: body.voters, ..cluster });
    Ok(())
}

/// Changes the redundancy of new data. Stored data with less is transcoded in the background.
pub(super) fn set_redundancy(txn: &mut Txn<'_>, body: &SetRedundancy) -> Applied {
    if body.redundancy.policy().is_none() {
        return refuse(Refusal::Malformed, "no such redundancy");
    }
    let Some(row) = txn.get::<ClusterRow>(&keys::cluster())? else {
        return refuse(Refusal::NotInitialised, "the cluster is not initialised yet");
    };
    txn.put(keys::cluster(), &ClusterRow { redundancy: body.redundancy, ..row });
    Ok(())
}

/// Adds a disk. The same store again only updates where it is reached. Another store at the same node and path may
/// mean that the old content is gone, or that it is not mounted: the leader finds out what needs it. Before
/// [`level::KEEPS_REPLACED`] the old disk was lost at once.
pub(super) fn register_disk(txn: &mut Txn<'_>, env: &Env, row: &DiskRow) -> Applied<Registered> {
    let mut lost = Vec::new();
    for (key, value) in txn.scan_prefix(&[keys::table::DISK], usize::MAX)? {
        let old = DiskRow::from_bytes(&value)?;
        let number = keys::last_u64(&key).unwrap_or(0);
        if old.store == row.store {
            if old.removed {
                return refuse(Refusal::Disk, "this disk was removed; wipe the directory to join anew");
            }
            if !old.holds_shards() {
                return refuse(Refusal::Disk, "this store was declared lost; wipe the directory to join anew");
            }
            // The registering process cannot change what the cluster decided about the disk.
            let DiskRow { node, domain, address, path, replica, detected_device, .. } = row.clone();
            let new = DiskRow { node, domain, address, path, replica, detected_device, ..old };
            if old != new {
                txn.put(key, &new);
            }
            return Ok(Registered { id: number });
        }
        let is_lost = env.level < level::KEEPS_REPLACED;
        if is_lost && old.node == row.node && old.path == row.path && old.state() == DiskState::In {
            lost.push(number);
        }
    }
    for disk in lost {
        lose_disk(txn, env, disk)?;
    }
    let number = txn.next(ROOT, Counter::Disk)?;
    let new = DiskRow { state: DiskState::In.into(), draining: false, removed: false, ..row.clone() };
    txn.put(keys::disk(DiskId(number)), &new);
    Ok(Registered { id: number })
}

/// Starts or cancels the drain of disks, all of them or none.
pub(super) fn drain(txn: &mut Txn<'_>, body: &DrainDisks) -> Applied {
    change_each(txn, &body.disks, |row| row.draining = body.draining)
}

pub(super) fn configure(txn: &mut Txn<'_>, body: &ConfigureDisks) -> Applied {
    change_each(txn, &body.disks, |row| {
        row.chosen_device = body.device.unwrap_or(row.chosen_device);
        row.is_metadata_only = body.is_metadata_only.unwrap_or(row.is_metadata_only);
        row.is_slow_by_design = body.is_slow_by_design.unwrap_or(row.is_slow_by_design);
    })
}

pub(super) fn set_maintenance(txn: &mut Txn<'_>, env: &Env, body: &SetMaintenance) -> Applied {
    let until = body.period_ms.map(|period_ms| env.clock_after(period_ms));
    change_each(txn, &body.disks, |row| row.maintenance_until_clock_ms = until)
}

pub(super) fn set_rebuild_delay(txn: &mut Txn<'_>, cluster: ClusterRow, body: &SetRebuildDelay) -> Applied {
    txn.put(keys::cluster(), &ClusterRow { rebuild_delay_s: Some(body.seconds), ..cluster });
    Ok(())
}

pub(super) fn set_repair_share(txn: &mut Txn<'_>, cluster: ClusterRow, body: &SetRepairShare) -> Applied {
    txn.put(keys::cluster(), &ClusterRow { repair_share: Some(body.percent), ..cluster });
    Ok(())
}

pub(super) fn set_compression(txn: &mut Txn<'_>, cluster: ClusterRow, setting: proto::rows::Compression) -> Applied {
    txn.put(keys::cluster(), &ClusterRow { compression_setting: Some(setting), ..cluster });
    Ok(())
}

/// Gives a disk up until it returns. Chunks keep listing their shards on it, and later commands mark those as absent.
pub(super) fn give_up(txn: &mut Txn<'_>, body: &NamedDisk) -> Applied {
    change_each(txn, &[body.disk], |row| {
        row.set_state(DiskState::Lost);
        row.may_return = true;
        row.maintenance_until_clock_ms = None;
    })
}

/// Takes a disk that was given up into use again. Its shards stay marked until the inventory check has seen them.
pub(super) fn take_back(txn: &mut Txn<'_>, body: &NamedDisk) -> Applied {
    let key = keys::disk(DiskId(body.disk));
    let Some(row) = txn.get::<DiskRow>(&key)?.filter(|row| row.may_return) else {
        return refuse(Refusal::Disk, "the disk is in use, or is gone for good");
    };
    txn.put(key, &DiskRow { state: DiskState::In.into(), may_return: false, ..row });
    Ok(())
}

fn change_each(txn: &mut Txn<'_>, disks: &[u64], change: impl Fn(&mut DiskRow)) -> Applied {
    for disk in disks {
        let key = keys::disk(DiskId(*disk));
        let row = txn.get::<DiskRow>(&key)?.filter(|row| row.state() == DiskState::In);
        let Some(mut row) = row else { return refuse(Refusal::NoDisk, format!("there is no disk {disk} in use")) };
        change(&mut row);
        txn.put(key, &row);
    }
    Ok(())
}

/// Takes a disk out of the pool. Refused while a shard there is needed, unless it is lost.
pub(super) fn remove(txn: &mut Txn<'_>, env: &Env, body: &RemoveDisk) -> Applied {
    let key = keys::disk(DiskId(body.disk));
    let Some(row) = txn.get::<DiskRow>(&key)? else {
        return refuse(Refusal::NoDisk, format!("there is no disk {}", body.disk));
    };
    if row.state() == DiskState::In
        && !body.lost
        && let Some(why) = why_not_drained(txn, body.disk, &row)?
    {
        return refuse(Refusal::Disk, why);
    }
    lose_disk(txn, env, body.disk)?;
    if let Some(row) = txn.get::<DiskRow>(&key)? {
        txn.put(key, &DiskRow { removed: true, draining: false, ..row });
    }
    Ok(())
}

/// Says why a disk cannot be removed yet; `None` if it is fully drained. This reads the rows of all the disk's chunks.
pub(crate) fn why_not_drained(txn: &Txn<'_>, disk: u64, row: &DiskRow) -> Result<Option<String>, StoreFault> {
    let mut needed = 0;
    for (key, _) in txn.scan_prefix(&keys::disk_chunks(DiskId(disk)), usize::MAX)? {
        let chunk = txn.get::<ChunkRow>(&keys::chunk(ChunkId(keys::last_u64(&key).unwrap_or(0))))?;
        needed += u64::from(chunk.is_some_and(|chunk| is_needed(&chunk, disk)));
    }
    let what = if row.draining { "is not drained yet" } else { "is in use; drain it first" };
    Ok((needed > 0).then(|| format!("disk {disk} {what}: it holds {needed} shards")))
}

/// Whether a chunk has data on a disk or is about to. An open chunk counts: it may hold bytes that are not committed
/// yet.
pub(crate) fn is_needed(row: &ChunkRow, disk: u64) -> bool {
    let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
    let is_there = row.shards.iter().chain(pending).any(|shard| shard.disk == disk);
    is_there && (row.state() == ChunkState::Open || row.sealed_len > 0)
}

/// Declares a disk's content lost for good. Its chunks drop their shards there: at once, or from [`level::PAGES`] on in later
/// commands.
pub(super) fn lose_disk(txn: &mut Txn<'_>, env: &Env, disk: u64) -> Applied {
    let key = keys::disk(DiskId(disk));
    let Some(mut row) = txn.get::<DiskRow>(&key)? else { return refuse(Refusal::Disk, "no such disk") };
    if !row.holds_shards() {
        return Ok(());
    }
    row.set_state(DiskState::Lost);
    row.may_return = false;
    txn.put(key, &row);
    if env.level < level::PAGES {
        drop_some(txn, disk, ChunkId(0), usize::MAX)?;
    }
    Ok(())
}

/// The next page of what a lost disk held.
pub(super) fn drop_shards(txn: &mut Txn<'_>, body: &DropShards) -> Applied<Counted> {
    let row = txn.get::<DiskRow>(&keys::disk(DiskId(body.disk)))?;
    if row.is_none_or(|row| row.holds_shards()) {
        return refuse(Refusal::Disk, "the disk is not lost");
    }
    Ok(Counted { count: drop_some(txn, body.disk, ChunkId(body.from_chunk), body.most as usize)? })
}

/// Returns how many rows there were.
fn drop_some(txn: &mut Txn<'_>, disk: u64, from: ChunkId, most: usize) -> Result<u64, Stop> {
    let chunks = txn.scan_prefix_from(&keys::disk_chunks(DiskId(disk)), &keys::disk_chunk(DiskId(disk), from), most)?;
    for (key, _) in &chunks {
        let Some(chunk) = keys::last_u64(key) else { continue };
        super::chunks::drop_disk(txn, ChunkId(chunk), disk)?;
    }
    // The disk is lost, so its pending shard deletions are dropped too.
    let deletes = txn.scan_prefix(&keys::deletes(DiskId(disk)), most - chunks.len())?;
    let count = (chunks.len() + deletes.len()) as u64;
    deletes.into_iter().for_each(|(key, _)| txn.delete(key));
    Ok(count)
}
