//! Snapshots and clones: which chunks of a journal stay for them.
//!
//! A snapshot is the index as it was after a record. Its row is written at once; its index is stored by the next
//! checkpoint. Chunks that the volume's own index no longer needs stay while a snapshot may need them. Ticks decide
//! that: a chunk lives from being taken until being dropped, and a snapshot needs the chunks that lived between its
//! creation and the moment its index was stored. A clone keeps its base snapshot, nameless if that was deleted, and a
//! deleted volume keeps the chunks of such snapshots.

use proto::counter::StoredCounter;
use proto::keys::{self, Counter};
use proto::level;
use proto::outcome::PageDone;
use proto::refusal::Refusal;
use proto::rows::{ChunkState, ExtentRow};
use proto::trash::TrashedVolumeRow;
use proto::volume::{
    Base, Checkpoint, CloneVolume, DeleteSnapshot, FlattenVolume, Held, NoteHeldBytes, Pin, RollBack, SnapshotRow,
    SweepRow, SweepVolume, TakeSnapshot, VolumeChunkRow, VolumeRow, WantSnapshot,
};
use types::ids::{ChunkId, VolumeId};
use types::volume::{SIZE_MAX, VolumeName, account_of, split_account};

use super::account_quotas::Payer;
use super::chunks::chunk_row;
use super::context::{Applied, Env, Stop, refuse};
use super::txn::{Row, Txn};
use super::volume_rows::{
    check_name, checked_provisioning, give_back, named, named_or_trashed, numbered, owned, save, save_in_place, tick,
};
use super::{account_quotas, export_rows};
use crate::store::StoreFault;

/// Snapshots of a volume at most: each checkpoint looks at all of them.
const SNAPSHOTS_MAX: usize = 4096;
/// Snapshots that an owner is asked for at once.
const WANTED_MAX: usize = 256;
/// Chunks or snapshots that one command looks through.
const PAGE: usize = 256;

/// The snapshots of a volume, by number; also those that only clones know.
pub(super) fn of(txn: &Txn<'_>, volume: VolumeId) -> Result<Vec<SnapshotRow>, StoreFault> {
    let rows = txn.scan_prefix(&keys::snapshots(volume), usize::MAX)?;
    rows.iter().map(|(_, value)| SnapshotRow::from_bytes(value)).collect()
}

/// A page of a volume's snapshots behind a number.
pub(crate) fn page_after(txn: &Txn<'_>, volume: VolumeId, after: u64) -> Result<Vec<SnapshotRow>, StoreFault> {
    let from = keys::snapshot(volume, after.saturating_add(1));
    let rows = txn.scan_prefix_from(&keys::snapshots(volume), &from, PAGE)?;
    rows.iter().map(|(_, value)| SnapshotRow::from_bytes(value)).collect()
}

fn of_name(txn: &Txn<'_>, row: &VolumeRow, name: &str) -> Result<SnapshotRow, Stop> {
    match of(txn, row.id())?.into_iter().find(|snapshot| !snapshot.hidden && snapshot.name == name) {
        Some(snapshot) => Ok(snapshot),
        None => refuse(Refusal::NoVolume, format!("there is no snapshot {}@{name}", row.name)),
    }
}

/// Whether a volume can have one more snapshot, of this name.
pub(super) fn check_new(txn: &Txn<'_>, row: &VolumeRow, name: &str) -> Result<Vec<SnapshotRow>, Stop> {
    if let Err(error) = VolumeName::new(name) {
        return refuse(Refusal::Malformed, error.to_string().replacen("volume name", "snapshot name", 1));
    }
    let all = of(txn, row.id())?;
    if all.iter().any(|snapshot| !snapshot.hidden && snapshot.name == name) {
        return refuse(Refusal::Exists, format!("there is a snapshot {}@{name}", row.name));
    }
    if all.iter().filter(|snapshot| !snapshot.is_internal()).count() >= SNAPSHOTS_MAX {
        return refuse(Refusal::Malformed, format!("a volume has at most {SNAPSHOTS_MAX} snapshots"));
    }
    Ok(all)
}

pub(super) fn want(txn: &mut Txn<'_>, env: &Env, body: &WantSnapshot) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    row.wanted.retain(|name| *name != body.snapshot);
    if !body.withdraw {
        check_new(txn, &row, &body.snapshot)?;
        account_quotas::admit_snapshot(txn, &row)?;
        if row.wanted.len() >= WANTED_MAX {
            return refuse(Refusal::VolumeBusy, "its owner is asked for too many snapshots already");
        }
        row.wanted.push(body.snapshot.clone());
    }
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn take(txn: &mut Txn<'_>, env: &Env, body: &TakeSnapshot) -> Applied<(VolumeRow, SnapshotRow)> {
    let mut row = named(txn, env, &body.name)?;
    if body.epoch > 0 {
        row = owned(txn, env, row.id(), body.epoch)?;
    } else if row.has_owner() || row.epoch > 0 && !row.clean {
        return refuse(Refusal::VolumeBusy, format!("only {} knows what volume {} holds", row.owner, row.name));
    }
    let sequence = if body.epoch > 0 { body.sequence } else { row.sequence };
    let all = check_new(txn, &row, &body.snapshot)?;
    if sequence < row.sequence || all.iter().any(|snapshot| snapshot.sequence > sequence) {
        return refuse(Refusal::Malformed, "a snapshot of a moment that is past");
    }
    if !row.wanted.contains(&body.snapshot) {
        account_quotas::admit_snapshot(txn, &row)?;
    }
    row.wanted.retain(|name| *name != body.snapshot);
    let snapshot = freeze(txn, env, &mut row, sequence, &body.snapshot)?;
    save(txn, env, &mut row);
    Ok((row, snapshot))
}

/// Writes the row of a snapshot after the record `sequence`; without a name, of an internal one. The caller saves the volume's row.
pub(super) fn freeze(
    txn: &mut Txn<'_>,
    env: &Env,
    row: &mut VolumeRow,
    sequence: u64,
    name: &str,
) -> Applied<SnapshotRow> {
    row.snapshots_made += 1;
    let now = tick(env, row);
    let kept = if sequence == row.sequence { index_of(txn, row)? } else { None };
    let ready = kept.is_some();
    let (root, used) = kept.unwrap_or_default();
    let snapshot = SnapshotRow {
        number: row.snapshots_made,
        name: name.to_owned(),
        sequence,
        size: row.size,
        created_ms: env.now_ms,
        ready,
        root,
        used,
        frozen_tick: now,
        ready_tick: if ready { now } else { 0 },
        hidden: name.is_empty(),
        clones: 0,
        upto_order: row.next_order,
        is_alone: ready && row.is_alone,
        held: None,
        pin: if name.is_empty() { Pin::Sending } else { Pin::Unpinned }.into(),
        backups: 0,
        doubtful_bytes: if ready { row.doubtful_bytes } else { 0 },
        aliases: Vec::new(),
    };
    txn.put(keys::snapshot(row.id(), snapshot.number), &snapshot);
    Ok(snapshot)
}

/// Says what a mirror needs a snapshot for. A hidden one goes when nothing needs it. The volume may be in the trash, or deleted.
pub(super) fn set_pin(txn: &mut Txn<'_>, env: &Env, volume: VolumeId, number: u64, pin: Pin) -> Applied {
    let key = keys::snapshot(volume, number);
    let Some(mut snapshot) = txn.get::<SnapshotRow>(&key)? else { return Ok(()) };
    snapshot.set_pin(pin);
    if snapshot.is_needed() || !snapshot.hidden {
        txn.put(key, &snapshot);
        return Ok(());
    }
    txn.delete(key);
    // A sweep reads the rows of all the volume's chunks, which is too much for every snapshot of a mirror.
    let frees_nothing = |row: &VolumeRow| row.last_drop_tick < snapshot.frozen_tick && !row.is_alone;
    if !snapshot.is_internal() || !numbered(txn, env, volume).is_ok_and(|row| frees_nothing(&row)) {
        has_to_sweep(txn, env, volume)?;
    }
    if snapshot.held.is_some() {
        release_base(txn, env, volume, &snapshot)?;
    }
    Ok(())
}

/// A volume's stored index and the bytes it maps; for a clone without an index yet, those of its base.
fn index_of(txn: &Txn<'_>, row: &VolumeRow) -> Result<Option<(Vec<ExtentRow>, u64)>, Stop> {
    match row.base_to_read() {
        Some(base) => {
            let snapshot = txn.get::<SnapshotRow>(&keys::snapshot(base.volume(), base.snapshot))?;
            Ok(snapshot.filter(|snapshot| snapshot.ready).map(|snapshot| (snapshot.root, snapshot.used)))
        }
        None => Ok(Some((row.root.clone(), row.used))),
    }
}

/// Gives the snapshots taken at the checkpoint's record their index. Returns all snapshots of the volume.
pub(super) fn checkpointed(
    txn: &mut Txn<'_>,
    env: &Env,
    row: &VolumeRow,
    body: &Checkpoint,
    now: u64,
) -> Result<Vec<SnapshotRow>, Stop> {
    let mut all = of(txn, row.id())?;
    for snapshot in all.iter_mut().filter(|snapshot| !snapshot.ready) {
        if snapshot.sequence < body.sequence {
            return refuse(Refusal::Malformed, format!("the index of {}@{} comes first", row.name, snapshot.name));
        }
        if snapshot.sequence == body.sequence {
            snapshot.ready = true;
            snapshot.ready_tick = now;
            snapshot.root = body.root.clone();
            snapshot.used = body.used;
            snapshot.doubtful_bytes = if env.level >= level::BOUNDED_DAMAGE { body.doubtful_bytes } else { 0 };
            snapshot.is_alone = body.is_alone && env.level >= level::FLATTEN;
            txn.put(keys::snapshot(row.id(), snapshot.number), &*snapshot);
        }
    }
    Ok(all)
}

/// The volume's own index needs the chunk no more. It goes unless a snapshot may need it.
pub(super) fn drop_chunk(
    txn: &mut Txn<'_>,
    env: &Env,
    volume: VolumeId,
    chunk: ChunkId,
    snapshots: &[SnapshotRow],
    now: u64,
) -> Result<(), Stop> {
    let key = keys::volume_chunk(volume, chunk);
    let row = chunk_row(txn, chunk.0)?;
    // Such a chunk was allocated in advance and never written.
    let is_empty = row.state() != ChunkState::Open && row.sealed_len == 0;
    let snapshots = if is_empty && env.level >= level::IDLE_MAINTENANCE { &[] } else { snapshots };
    match txn.get::<VolumeChunkRow>(&key)? {
        Some(taken) if !taken.is_dropped() && snapshots.iter().any(|snapshot| snapshot.needs(&taken)) => {
            txn.put(key, &VolumeChunkRow { dropped: now.max(1), ..taken });
            Ok(())
        }
        Some(taken) if taken.is_dropped() => refuse(Refusal::Chunk, format!("chunk {chunk} was dropped already")),
        _ => give_back(txn, volume, chunk),
    }
}

/// Schedules a sweep of the volume's chunks. A running pass is finished and then repeated, not restarted, because
/// snapshots may be deleted faster than a pass completes.
fn has_to_sweep(txn: &mut Txn<'_>, env: &Env, volume: VolumeId) -> Applied {
    let key = keys::sweep(keys::partition_of(volume), volume);
    let running = txn.get::<SweepRow>(&key)?.filter(|row| row.after > 0 && env.level >= level::SITES);
    txn.put(key, &running.map_or_else(SweepRow::default, |row| SweepRow { repeats: true, ..row }));
    Ok(())
}

pub(super) fn delete(txn: &mut Txn<'_>, env: &Env, body: &DeleteSnapshot) -> Applied<(VolumeRow, SnapshotRow)> {
    let mut row = named_or_trashed(txn, env, &body.name, body.trashed)?;
    let mut snapshot = of_name(txn, &row, &body.snapshot)?;
    export_rows::require_none(txn, &row, Some(snapshot.number))?;
    let key = keys::snapshot(row.id(), snapshot.number);
    if snapshot.is_needed() {
        snapshot.hidden = true;
        txn.put(key, &snapshot);
    } else {
        txn.delete(key);
        pass_held_back(txn, &mut row, &snapshot)?;
        has_to_sweep(txn, env, row.id())?;
        // Chunks that compaction spared for this snapshot may be compacted now.
        row.is_untidy |= env.level >= level::IDLE_MAINTENANCE;
    }
    save_in_place(txn, env, &mut row)?;
    Ok((row, snapshot))
}

/// Adds the held bytes of a deleted snapshot to its predecessor, which may hold the same data. They count there until
/// the predecessor is measured again.
fn pass_held_back(txn: &mut Txn<'_>, row: &mut VolumeRow, deleted: &SnapshotRow) -> Applied {
    let Some(Held { bytes, .. }) = deleted.held else { return Ok(()) };
    count_held(txn, row, bytes, 0)?;
    let Some(mut earlier) =
        of(txn, row.id())?.into_iter().rfind(|one| one.number < deleted.number && !one.is_internal())
    else {
        return Ok(());
    };
    let before = earlier.held.unwrap_or_default().bytes;
    let held = Held { bytes: before.saturating_add(bytes).min(earlier.used), ..Held::default() };
    earlier.held = Some(held);
    txn.put(keys::snapshot(row.id(), earlier.number), &earlier);
    count_held(txn, row, before, held.bytes)
}

/// Calls `pass_held_back` for a hidden snapshot that has lost its last clone. If its volume is deleted, the sweep
/// recounts the bytes instead.
fn release_base(txn: &mut Txn<'_>, env: &Env, volume: VolumeId, deleted: &SnapshotRow) -> Applied {
    let in_trash = keys::trashed_volume(env.partition, volume);
    if let Some(mut trashed) = txn.get::<TrashedVolumeRow>(&in_trash)? {
        pass_held_back(txn, &mut trashed.volume, deleted)?;
        txn.put(in_trash, &trashed);
    } else if txn.get_bytes(&keys::volume_number(env.partition, volume))?.is_some() {
        let mut row = numbered(txn, env, volume)?;
        pass_held_back(txn, &mut row, deleted)?;
        save(txn, env, &mut row);
    }
    Ok(())
}

/// Counts for a tenant's deleted volume the snapshots that clones still read, up to `limit_bytes`. Otherwise a chain of clones
/// could keep any number of bytes outside the quota.
pub(super) fn count_bases(txn: &mut Txn<'_>, row: &mut VolumeRow, limit_bytes: u64) -> Applied {
    let mut bytes = 0_u64;
    if split_account(&row.name).0.is_some() {
        bytes = of(txn, row.id())?.iter().filter(|one| one.clones > 0).fold(0, |sum, one| sum.saturating_add(one.used));
    }
    let before = row.snapshot_bytes;
    if before == bytes.min(limit_bytes) { Ok(()) } else { count_held(txn, row, before, bytes.min(limit_bytes)) }
}

/// Stores how many bytes a snapshot holds. The volume's revision is not raised, since its owner does not need to know.
pub(super) fn note_held(txn: &mut Txn<'_>, env: &Env, body: &NoteHeldBytes) -> Applied {
    let mut row = numbered(txn, env, body.volume())?;
    let key = keys::snapshot(body.volume(), body.snapshot);
    let Some(mut snapshot) = txn.get::<SnapshotRow>(&key)? else {
        return refuse(Refusal::NoVolume, "there is no such snapshot");
    };
    count_held(txn, &mut row, snapshot.held.replace(body.held).unwrap_or_default().bytes, body.held.bytes)?;
    txn.put(key, &snapshot);
    txn.put(keys::volume(&row.name), &row);
    Ok(())
}

/// Counts that a snapshot holds `after` bytes in place of `before`, even beyond the quota.
fn count_held(txn: &mut Txn<'_>, row: &mut VolumeRow, before: u64, after: u64) -> Applied {
    row.snapshot_bytes = txn.counters.replaced(StoredCounter::SnapshotBytes, row.snapshot_bytes, before, after);
    account_quotas::change_other(txn, Payer::of_volume(row), before, after)?;
    Ok(())
}

pub(super) fn clone(txn: &mut Txn<'_>, env: &Env, body: &CloneVolume) -> Applied<VolumeRow> {
    let parent = named_or_trashed(txn, env, &body.from, body.trashed)?;
    let snapshot = of_name(txn, &parent, &body.snapshot)?;
    // Only an owner could store its index, and a volume in the trash has none.
    if body.trashed != 0 && !snapshot.ready {
        return refuse(Refusal::VolumeBusy, format!("restore volume {} to clone this snapshot", parent.name));
    }
    check_name(env, &body.name)?;
    let size = if body.size == 0 { snapshot.size } else { body.size };
    if size < snapshot.size || size > SIZE_MAX {
        return refuse(
            Refusal::Malformed,
            format!("the snapshot has {} bytes, and a volume {SIZE_MAX}", snapshot.size),
        );
    }
    let redundancy = body.redundancy.unwrap_or(parent.redundancy);
    if redundancy.policy().is_none() {
        return refuse(Refusal::Malformed, "that redundancy is unknown here");
    }
    if txn.get_bytes(&keys::volume(&body.name))?.is_some() {
        return refuse(Refusal::Exists, format!("there is a volume {}", body.name));
    }
    account_quotas::charge_volume(txn, Payer::of_new_volume(&body.name), 0, size)?;
    let provisioning = checked_provisioning(env, body.provisioning.as_ref())?;
    // Otherwise a tenant could escape the operator's limits by a clone.
    let is_tenants_own = split_account(&parent.name).0.is_some_and(|account| account == account_of(&body.name));
    let qos = parent.qos.and_then(|qos| qos.ceiling).filter(|_| is_tenants_own).map(Into::into);
    let row = VolumeRow { name: body.name.clone(), size, redundancy, provisioning, qos, ..VolumeRow::default() };
    make_clone(txn, env, &parent, snapshot, row)
}

/// Stores `row` as a clone of a snapshot. The caller has checked its name and charged its account.
pub(super) fn make_clone(
    txn: &mut Txn<'_>,
    env: &Env,
    parent: &VolumeRow,
    mut snapshot: SnapshotRow,
    row: VolumeRow,
) -> Applied<VolumeRow> {
    snapshot.clones = txn.counters.raised(StoredCounter::SnapshotClones, snapshot.clones.into(), 1) as u32;
    txn.put(keys::snapshot(parent.id(), snapshot.number), &snapshot);
    let id = (u64::from(env.partition.0) << 48) | txn.next(env.partition, Counter::Volume)?;
    let name = if snapshot.is_internal() { parent.name.clone() } else { format!("{}@{}", parent.name, snapshot.name) };
    let mut row = VolumeRow {
        id,
        created_ms: env.now_ms,
        used: snapshot.used,
        doubtful_bytes: snapshot.doubtful_bytes,
        was_in_doubt: snapshot.doubtful_bytes > 0,
        base: Some(Base { volume: parent.id, snapshot: snapshot.number, name }),
        encryption: parent.encryption.clone(),
        stays_plain: parent.stays_plain,
        ..row
    };
    txn.put_bytes(keys::volume_number(env.partition, VolumeId(id)), row.name.clone().into_bytes());
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn flatten(txn: &mut Txn<'_>, env: &Env, body: &FlattenVolume) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    if row.base.is_none() {
        return refuse(Refusal::Malformed, format!("volume {} reads nothing of another one", row.name));
    }
    row.is_flattening = !body.stop && !row.is_alone;
    save(txn, env, &mut row);
    Ok(row)
}

/// After snapshots were deleted: releases a clone's base if they were the last to need it.
fn let_go_if_alone(txn: &mut Txn<'_>, env: &Env, volume: VolumeId, snapshots: &[SnapshotRow]) -> Result<(), Stop> {
    let name = txn.get_bytes(&keys::volume_number(env.partition, volume))?;
    let Some(name) = name.and_then(|name| String::from_utf8(name).ok()) else { return Ok(()) };
    let mut row = named(txn, env, &name)?;
    if row.is_alone && snapshots.iter().all(|snapshot| snapshot.is_alone) {
        let_go(txn, env, &mut row)?;
        save(txn, env, &mut row);
    }
    Ok(())
}

/// Releases a clone's base snapshot.
pub(super) fn let_go(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow) -> Result<(), Stop> {
    let Some(base) = row.base.take() else { return Ok(()) };
    (row.is_alone, row.is_flattening, row.borrowed) = (false, false, 0);
    let key = keys::snapshot(base.volume(), base.snapshot);
    let Some(mut snapshot) = txn.get::<SnapshotRow>(&key)? else { return Ok(()) };
    snapshot.clones = txn.counters.lowered(StoredCounter::SnapshotClones, snapshot.clones.into(), 1) as u32;
    if snapshot.hidden && !snapshot.is_needed() {
        txn.delete(key);
        has_to_sweep(txn, env, base.volume())?;
        if snapshot.held.is_some() {
            release_base(txn, env, base.volume(), &snapshot)?;
        }
    } else {
        txn.put(key, &snapshot);
    }
    Ok(())
}

pub(super) fn roll_back(txn: &mut Txn<'_>, env: &Env, body: &RollBack) -> Applied<(VolumeRow, SnapshotRow)> {
    let mut row = owned(txn, env, body.volume(), body.epoch)?;
    let snapshot = of_name(txn, &row, &body.snapshot)?;
    if of(txn, row.id())?.iter().any(|snapshot| !snapshot.ready) || body.sequence < row.sequence {
        return refuse(Refusal::VolumeBusy, "the indexes of its snapshots are kept first");
    }
    if body.from_order < row.from_order {
        return refuse(Refusal::Malformed, "an older place in the journal");
    }
    account_quotas::charge_volume(txn, Payer::of_volume(&row), row.size, snapshot.size)?;
    (row.sequence, row.from_order) = (body.sequence, body.from_order);
    return_to(txn, env, &mut row, &snapshot)?;
    Ok((row, snapshot))
}

/// Gives a volume the index and the size of a snapshot, and saves its row. The caller says where its journal goes on.
pub(super) fn return_to(txn: &mut Txn<'_>, env: &Env, row: &mut VolumeRow, snapshot: &SnapshotRow) -> Applied {
    // Dropped chunks that the snapshot needs become part of the volume's own index again.
    for (key, value) in txn.scan_prefix(&keys::volume_chunks(row.id()), usize::MAX)? {
        let taken = VolumeChunkRow::from_bytes(&value)?;
        if taken.is_dropped() && snapshot.needs(&taken) {
            txn.put(key, &VolumeChunkRow { dropped: 0, ..taken });
        }
    }
    tick(env, row);
    row.resumable_epoch = None;
    row.stripes_from_order = None;
    row.root = snapshot.root.clone();
    row.used = snapshot.used;
    row.doubtful_bytes = snapshot.doubtful_bytes;
    row.is_alone = snapshot.is_alone;
    row.size = snapshot.size;
    save(txn, env, row);
    Ok(())
}

/// Drops the chunks that a closed volume has taken since the snapshot to which it has just returned.
pub(super) fn drop_chunks_after(txn: &mut Txn<'_>, env: &Env, row: &VolumeRow, snapshot: &SnapshotRow) -> Applied {
    let all = of(txn, row.id())?;
    for (key, value) in txn.scan_prefix(&keys::volume_chunks(row.id()), usize::MAX)? {
        let taken = VolumeChunkRow::from_bytes(&value)?;
        if !taken.is_dropped() && !snapshot.needs(&taken) {
            drop_chunk(txn, env, row.id(), ChunkId(keys::last_u64(&key).unwrap_or(0)), &all, row.ticks)?;
        }
    }
    Ok(())
}

/// Frees a page of the chunks that neither the volume nor a snapshot needs.
pub(super) fn sweep(txn: &mut Txn<'_>, env: &Env, body: &SweepVolume) -> Applied<PageDone> {
    let key = keys::sweep(env.partition, body.volume());
    let deleted: Option<VolumeRow> = txn.get(&keys::deleted_volume(env.partition, body.volume()))?;
    let cursor = match txn.get::<SweepRow>(&key)? {
        Some(cursor) => cursor,
        None if deleted.as_ref().is_some_and(|row| !row.parked) => SweepRow::default(),
        None => return refuse(Refusal::NoVolume, "that volume is not swept"),
    };
    let mut snapshots = of(txn, body.volume())?;
    if deleted.is_some() && drop_snapshots(txn, body.volume(), &snapshots) {
        txn.put(key, &cursor);
        return Ok(PageDone { id: body.volume, has_more: true });
    }
    snapshots.retain(|snapshot| deleted.is_none() || snapshot.hidden);
    let from = keys::volume_chunk(body.volume(), ChunkId(cursor.after.saturating_add(1)));
    let rows = txn.scan_prefix_from(&keys::volume_chunks(body.volume()), &from, PAGE)?;
    let mut after = cursor.after;
    for (chunk_key, value) in &rows {
        let taken = VolumeChunkRow::from_bytes(value)?;
        after = keys::last_u64(chunk_key).unwrap_or(after);
        let is_needed = snapshots.iter().any(|snapshot| snapshot.needs(&taken));
        if !is_needed && (taken.is_dropped() || deleted.is_some()) {
            give_back(txn, body.volume(), ChunkId(after))?;
        }
    }
    if rows.len() == PAGE || cursor.repeats {
        txn.put(key, &if rows.len() == PAGE { SweepRow { after, ..cursor } } else { SweepRow::default() });
        return Ok(PageDone { id: body.volume, has_more: true });
    }
    txn.delete(key);
    if let Some(mut row) = deleted {
        let key = keys::deleted_volume(env.partition, row.id());
        let counted_bytes = row.snapshot_bytes;
        count_bases(txn, &mut row, counted_bytes)?;
        if snapshots.is_empty() {
            let_go(txn, env, &mut row)?;
            txn.delete(key);
        } else {
            row.parked = true;
            txn.put(key, &row);
        }
    } else {
        let_go_if_alone(txn, env, body.volume(), &snapshots)?;
    }
    Ok(PageDone { id: body.volume, has_more: false })
}

/// Deletes a page of a deleted volume's snapshots; those that clones need only lose their names. Returns whether there
/// were any.
fn drop_snapshots(txn: &mut Txn<'_>, volume: VolumeId, snapshots: &[SnapshotRow]) -> bool {
    let is_kept = |snapshot: &&SnapshotRow| !snapshot.hidden || snapshot.backups > 0 || snapshot.pin() != Pin::Unpinned;
    let named: Vec<&SnapshotRow> = snapshots.iter().filter(is_kept).take(PAGE).collect();
    for snapshot in &named {
        let key = keys::snapshot(volume, snapshot.number);
        if snapshot.clones > 0 {
            txn.put(key, &SnapshotRow { hidden: true, pin: Pin::Unpinned.into(), backups: 0, ..(*snapshot).clone() });
        } else {
            txn.delete(key);
        }
    }
    !named.is_empty()
}
