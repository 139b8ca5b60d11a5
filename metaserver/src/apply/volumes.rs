//! Volumes: their owners, the chunks of their journals, and the location of their index.
//!
//! Invariants: what an owner of a lower epoch, or of another session, asks for is refused, so the journal
//! of a volume has one writer; a chunk of a journal stays until its owner drops it or the volume is
//! deleted, however the owner ends; an index is replaced only by one that stands for more records.

use platform::injected::InjectedBug;
use proto::keys::{self, Counter};
use proto::level;
use proto::outcome::{Outcome, PageDone};
use proto::refusal::Refusal;
use proto::rows::{ChunkState, ExtentRow, SessionRow};
use proto::volume::{
    AskVolumes, AttachVolume, Checkpoint, CreateVolume, DeleteVolume, DetachVolume, Format, NoteClaim, NoteFormat,
    Provisioning, PurgeVolume, Qos, RenameVolume, ResizeVolume, SetQos, TakeChunks, VolumeChunkRow, VolumeRow,
    WantSize,
};
use types::ids::{ChunkId, Partition, SessionId, VolumeId};
use types::volume::{SIZE_MAX, account_of};

use super::account_quotas::Payer;
use super::chunks::{chunk_row, live_session};
use super::context::{Applied, Env, Stop, refuse};
use super::export_rows;
use super::txn::{Row, Txn};
use super::volume_rows::{check_name, checked_provisioning, give_back, named, numbered, owned, save, tick};
use super::{account_quotas, snapshots, volume_groups};
use crate::store::StoreFault;

/// The largest number of chunks that one command takes, drops or releases.
const PAGE: usize = 256;
/// Pieces of an index's root at most.
const ROOT_MAX: usize = 4096;

pub(super) fn create(txn: &mut Txn<'_>, env: &Env, body: &CreateVolume) -> Applied<VolumeRow> {
    check_name(env, &body.name)?;
    if body.size == 0 || body.size > SIZE_MAX || body.redundancy.policy().is_none() {
        return refuse(Refusal::Malformed, format!("a volume has 1 to {SIZE_MAX} bytes"));
    }
    if txn.get_bytes(&keys::volume(&body.name))?.is_some() {
        return refuse(Refusal::Exists, format!("there is a volume {}", body.name));
    }
    account_quotas::charge_volume(txn, Payer::of_new_volume(&body.name), 0, body.size)?;
    let id = (u64::from(env.partition.0) << 48) | txn.next(env.partition, Counter::Volume)?;
    let row = VolumeRow {
        id,
        name: body.name.clone(),
        size: body.size,
        redundancy: body.redundancy,
        created_ms: env.now_ms,
        encryption: body.encryption.clone(),
        stays_plain: body.stays_plain,
        provisioning: checked_provisioning(env, body.provisioning.as_ref())?,
        ..VolumeRow::default()
    };
    txn.put(keys::volume(&row.name), &row);
    txn.put_bytes(keys::volume_number(env.partition, VolumeId(id)), row.name.clone().into_bytes());
    Ok(row)
}

/// A volume that no provisioner has made may hold data, so it is never formatted.
pub(super) fn note_claim(txn: &mut Txn<'_>, env: &Env, body: &NoteClaim) -> Applied {
    let mut row = numbered(txn, env, body.volume())?;
    let present = row.provisioning.unwrap_or(Provisioning { format: Format::Done.into(), ..Provisioning::default() });
    row.provisioning = checked_provisioning(env, Some(&Provisioning { claim: body.claim.clone(), ..present }))?;
    row.aliases = body.alias.into_iter().fold(row.aliases, proto::alias::with_first);
    save(txn, env, &mut row);
    Ok(())
}

pub(super) fn note_format(txn: &mut Txn<'_>, env: &Env, body: &NoteFormat) -> Applied<VolumeRow> {
    let mut row = numbered(txn, env, body.volume())?;
    match &mut row.provisioning {
        Some(provisioning) if provisioning.format() <= body.format() => provisioning.set_format(body.format()),
        _ => return refuse(Refusal::VolumeBusy, format!("volume {} is not new", row.name)),
    }
    save(txn, env, &mut row);
    Ok(row)
}

pub(crate) fn is_held(txn: &Txn<'_>, row: &VolumeRow) -> Result<bool, StoreFault> {
    let session = txn.get::<SessionRow>(&keys::session(Partition(0), SessionId(row.session)))?;
    Ok(row.has_owner() && session.is_some_and(|session| !session.ended))
}

/// Whether a live session serves the volume.
pub(crate) fn is_attached(txn: &Txn<'_>, row: &VolumeRow) -> Result<bool, StoreFault> {
    Ok(!row.is_maintained && is_held(txn, row)?)
}

/// Takes the volume from a maintenance owner.
fn without_maintainer(row: VolumeRow) -> VolumeRow {
    if row.is_maintained { VolumeRow { session: 0, is_maintained: false, clean: false, ..row } } else { row }
}

/// Takes the volume from any owner, which learns it by its watch. The next one seals the journal.
pub(super) fn take_from_owner(row: &mut VolumeRow) {
    if row.has_owner() {
        (row.session, row.is_maintained, row.clean) = (0, false, false);
    }
    (row.wanted, row.wanted_size) = (Vec::new(), None);
}

/// Rows of volumes as queries return them.
pub(crate) fn view(txn: &Txn<'_>, mut rows: Vec<VolumeRow>) -> Result<Vec<VolumeRow>, StoreFault> {
    for row in &mut rows {
        row.is_abandoned = row.has_owner() && !is_held(txn, row)?;
    }
    Ok(rows)
}

pub(crate) fn list(txn: &Txn<'_>, ask: &AskVolumes) -> Result<Vec<VolumeRow>, StoreFault> {
    let max = ask.max.map_or(usize::MAX, |max| max as usize);
    view(txn, txn.find(&keys::after(&keys::volume(&ask.after)), max, |row| Ok(ask.accepts(row)))?)
}

/// The volume of a name, if nothing stands against its deletion.
pub(super) fn free_to_delete(txn: &Txn<'_>, env: &Env, name: &str) -> Result<VolumeRow, Stop> {
    let row = named(txn, env, name)?;
    export_rows::require_none(txn, &row, None)?;
    if is_attached(txn, &row)? {
        return refuse(Refusal::VolumeBusy, format!("volume {} is attached by {}", row.name, row.owner));
    }
    if snapshots::of(txn, row.id())?.iter().any(|snapshot| !snapshot.ready && snapshot.clones > 0) {
        let text = format!("a clone needs a snapshot of {} whose index is not kept yet: attach it once", row.name);
        return refuse(Refusal::VolumeBusy, text);
    }
    Ok(without_maintainer(row))
}

/// Deletes the rows that find the volume by name and by number.
pub(super) fn forget(txn: &mut Txn<'_>, env: &Env, row: &VolumeRow) {
    txn.delete(keys::volume(&row.name));
    txn.delete(keys::volume_number(env.partition, row.id()));
}

/// Queues an unreachable volume, so that the leader frees its chunks.
pub(super) fn begin_to_delete(txn: &mut Txn<'_>, env: &Env, mut row: VolumeRow) -> Applied<VolumeRow> {
    let charged_bytes = row.charged_bytes();
    account_quotas::charge_volume(txn, Payer::of_volume(&row), row.size, 0)?;
    snapshots::count_bases(txn, &mut row, charged_bytes)?;
    // Without the key its chunks are unreadable at once, however late they are freed. Clones hold their own copy of the
    // key.
    let row = VolumeRow { deleting: true, encryption: None, ..row };
    txn.put(keys::deleted_volume(env.partition, row.id()), &row);
    if row.reservations_revision > 0 {
        txn.delete(keys::reservations(row.id()));
    }
    if env.level >= level::PROVISIONING {
        // A sweep that is under way has passed chunks that the volume needed then, so it begins again.
        txn.delete(keys::sweep(env.partition, row.id()));
    }
    Ok(row)
}

pub(super) fn delete(txn: &mut Txn<'_>, env: &Env, body: &DeleteVolume) -> Applied<VolumeRow> {
    let row = free_to_delete(txn, env, &body.name)?;
    forget(txn, env, &row);
    begin_to_delete(txn, env, row)
}

pub(super) fn rename(txn: &mut Txn<'_>, env: &Env, body: &RenameVolume) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    check_name(env, &body.to)?;
    if is_attached(txn, &row)? {
        return refuse(Refusal::VolumeBusy, format!("volume {} is attached by {}", row.name, row.owner));
    }
    if txn.get_bytes(&keys::volume(&body.to))?.is_some() {
        return refuse(Refusal::Exists, format!("there is a volume {}", body.to));
    }
    if account_of(&row.name) != account_of(&body.to) {
        export_rows::require_none(txn, &row, None)?;
    }
    account_quotas::move_volume(txn, &row, &body.to)?;
    txn.delete(keys::volume(&row.name));
    row = without_maintainer(row);
    row.name = body.to.clone();
    volume_groups::leave_if_foreign(env, &mut row);
    row.is_of_drill &= env.level < level::DRILL_NAMES;
    txn.put_bytes(keys::volume_number(env.partition, row.id()), row.name.clone().into_bytes());
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn set_qos(txn: &mut Txn<'_>, env: &Env, body: &SetQos) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    row.qos = match row.qos.and_then(|qos| qos.ceiling).filter(|_| body.keeps_ceiling) {
        None => body.qos,
        Some(ceiling) if ceiling.allows(body.qos.unwrap_or_default()) => {
            body.qos.map(|qos| Qos { ceiling: Some(ceiling), ..qos })
        }
        Some(_) => return refuse(Refusal::VolumeBusy, "the operator has set tighter limits"),
    };
    save(txn, env, &mut row);
    Ok(row)
}

/// Frees a page of the chunks of a deleted volume.
pub(super) fn purge(txn: &mut Txn<'_>, env: &Env, body: &PurgeVolume) -> Applied<PageDone> {
    let key = keys::deleted_volume(env.partition, body.volume());
    if txn.get_bytes(&key)?.is_none() {
        return refuse(Refusal::NoVolume, "that volume is not being deleted");
    }
    let rows = txn.scan_prefix(&keys::volume_chunks(body.volume()), PAGE)?;
    for (key, _) in &rows {
        if let Some(chunk) = keys::last_u64(key) {
            give_back(txn, body.volume(), ChunkId(chunk))?;
        }
    }
    let has_more = rows.len() == PAGE;
    if !has_more {
        txn.delete(key);
    }
    Ok(PageDone { id: body.volume, has_more })
}

pub(super) fn resize(txn: &mut Txn<'_>, env: &Env, body: &ResizeVolume) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    let is_owner = row.epoch == body.epoch && row.session == env.session.0 && row.has_owner();
    if body.size == 0 || body.size > SIZE_MAX {
        return refuse(Refusal::Malformed, format!("a volume has 1 to {SIZE_MAX} bytes"));
    }
    if body.size < row.size && !is_owner {
        return refuse(Refusal::VolumeBusy, "only who has a volume attached can shrink it");
    }
    account_quotas::charge_volume(txn, Payer::of_volume(&row), row.size, body.size)?;
    row.size = body.size;
    if is_owner {
        row.wanted_size = None;
    }
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn want_size(txn: &mut Txn<'_>, env: &Env, body: &WantSize) -> Applied<VolumeRow> {
    let mut row = named(txn, env, &body.name)?;
    if body.epoch > 0 {
        row = owned(txn, env, row.id(), body.epoch)?;
        let asked = row.wanted_size.map(|wanted| wanted.size);
        if asked.is_none() || body.wanted.is_some_and(|wanted| Some(wanted.size) != asked) {
            return refuse(Refusal::VolumeBusy, "nobody asks for that size any more");
        }
    } else if !row.has_owner() && body.wanted.is_some() {
        return refuse(Refusal::VolumeBusy, format!("nobody has volume {} attached", row.name));
    }
    row.wanted_size = body.wanted;
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn attach(txn: &mut Txn<'_>, env: &Env, body: &AttachVolume) -> Applied<Outcome> {
    live_session(txn, env.session)?;
    let mut row = named(txn, env, &body.name)?;
    if env.level >= level::SAME_VOLUME && body.only_volume > 0 && row.id != body.only_volume {
        return refuse(Refusal::VolumeFenced, format!("volume {} is another one now", row.name));
    }
    if body.export != 0 && !row.exports.contains(&body.export) {
        return refuse(Refusal::NoExport, "there is no such export");
    }
    let is_free = match body.for_maintenance {
        _ if body.for_mirror => true,
        // An owner that vanished without detaching may come back and must find the volume unchanged.
        true => {
            let is_left = row.session == env.session.0 || !is_held(txn, &row)?;
            !row.has_owner() || row.is_maintained && is_left || body.follows_vanished && !is_held(txn, &row)?
        }
        false => body.take_over || row.session == env.session.0 || !is_attached(txn, &row)?,
    };
    if !is_free {
        let text = format!("volume {} is attached by {}", row.name, row.owner);
        let mut outcome = Outcome::refused(Refusal::VolumeBusy, text);
        outcome.volume = Some(Box::new(row));
        return Ok(outcome);
    }
    if env.level >= level::SNAPSHOTS && body.only_epoch > 0 && !row.can_resume(body.only_epoch) {
        return refuse(Refusal::VolumeFenced, format!("volume {} was attached by {} since", row.name, row.owner));
    }
    if row.stripes_from_order.is_some() && !body.replays_stripes {
        let text = format!(
            "volume {} has writes in stripes, which this version of bixi cannot replay. Upgrade bixi on this machine",
            row.name
        );
        return refuse(Refusal::VolumeBusy, text);
    }
    let serves_blindly = !body.knows_reservations && !body.for_maintenance;
    if row.is_shared_disk() && serves_blindly && !txn.injected(InjectedBug::OlderOwnerAdmitted) {
        let text = format!(
            "volume {} has an export for iSCSI or reservations, which this version of bixi does not know. Upgrade bixi on this machine",
            row.name
        );
        return refuse(Refusal::VolumeBusy, text);
    }
    if txn.injected(InjectedBug::ExportEndsWithEpoch) {
        export_rows::finish_closing(txn, &mut row, |_| true)?;
    }
    row.resumable_epoch = match body.for_maintenance && !body.for_mirror {
        true if body.follows_vanished && row.has_owner() && !row.is_maintained => Some(row.epoch),
        true => row.resumable_epoch,
        false => None,
    };
    row.epoch += 1;
    row.is_held_back &= !body.is_forced;
    row.session = env.session.0;
    row.clean = false;
    row.is_maintained = body.for_maintenance;
    if !body.for_maintenance {
        row.owner = body.owner.clone();
    }
    // A pending request to shrink the volume was meant for the previous owner and may be stale, so it is dropped.
    row.wanted_size = None;
    save(txn, env, &mut row);
    Ok(row.into())
}

pub(super) fn detach(txn: &mut Txn<'_>, env: &Env, body: &DetachVolume) -> Applied<VolumeRow> {
    let mut row = owned(txn, env, body.volume(), body.epoch)?;
    for chunk in body.unused.iter().take(PAGE) {
        // Chunks that were never written are released at once, since no snapshot can need them.
        if txn.get_bytes(&keys::volume_chunk(row.id(), ChunkId(*chunk)))?.is_some() {
            give_back(txn, row.id(), ChunkId(*chunk))?;
        }
    }
    // Closing exports are finished only if the index covers all writes. If the owner detaches with writes in flight,
    // the next owner finishes them after sealing the journal.
    if row.sequence == body.sequence {
        export_rows::finish_closing(txn, &mut row, |_| true)?;
    }
    row.session = 0;
    row.is_maintained = false;
    row.is_untidy = body.is_untidy;
    row.clean = env.level >= level::SNAPSHOTS && row.sequence == body.sequence;
    if row.clean && row.stripes_from_order.take().is_some() {
        // An older program may attach it again. From the start in the copies it would read all stripes since then.
        row.from_order = row.next_order;
    }
    row.wanted.clear();
    row.wanted_size = None;
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn take_chunks(txn: &mut Txn<'_>, env: &Env, body: &TakeChunks) -> Applied<VolumeRow> {
    let mut row = owned(txn, env, body.volume(), body.epoch)?;
    if body.chunks.is_empty() || body.chunks.len() > PAGE {
        return refuse(Refusal::Malformed, "1 to 256 chunks are taken at once");
    }
    let born = tick(env, &mut row);
    for chunk in &body.chunks {
        let id = ChunkId(*chunk);
        let mut chunk = chunk_row(txn, *chunk)?;
        let key = keys::volume_chunk(row.id(), id);
        let is_free = chunk.session == env.session.0 && !chunk.released && chunk.live_bytes == 0;
        if !is_free || chunk.state() != ChunkState::Open || txn.get_bytes(&key)?.is_some() {
            return refuse(Refusal::Chunk, format!("chunk {id} is not this session's, or in use"));
        }
        // Only the volume's owner knows which bytes are live, so the metadata counts the whole chunk as live.
        chunk.live_bytes = chunk.capacity;
        chunk.of_volume = true;
        chunk.stays_plain = env.level >= level::COMPRESSION && (row.stays_plain || row.encryption.is_some());
        txn.put(keys::chunk(id), &chunk);
        let is_for_moves = body.is_for_moves && env.level >= level::BOUNDED_DAMAGE;
        let is_for_striped_changes = body.is_for_striped_changes;
        let order = row.next_order;
        txn.put(
            key,
            &VolumeChunkRow { order, bytes: chunk.capacity, born, dropped: 0, is_for_moves, is_for_striped_changes },
        );
        row.stripes_from_order = row.stripes_from_order.or(is_for_striped_changes.then_some(order));
        row.next_order += 1;
    }
    save(txn, env, &mut row);
    Ok(row)
}

pub(super) fn checkpoint(txn: &mut Txn<'_>, env: &Env, body: &Checkpoint) -> Applied<VolumeRow> {
    let mut row = owned(txn, env, body.volume(), body.epoch)?;
    if body.sequence < row.sequence
        || body.from_order < row.from_order
        || body.root.len() > ROOT_MAX
        || body.drop.len() > PAGE
    {
        return refuse(Refusal::Malformed, "an older index, too many pieces, or too many chunks at once");
    }
    for piece in &body.root {
        let ExtentRow { chunk, offset, len, .. } = *piece;
        let is_kept = !body.drop.contains(&chunk)
            && txn
                .get::<VolumeChunkRow>(&keys::volume_chunk(row.id(), ChunkId(chunk)))?
                .is_some_and(|row| !row.is_dropped())
            && offset.saturating_add(len) <= chunk_row(txn, chunk)?.capacity;
        if !is_kept {
            return refuse(Refusal::Chunk, "the index lies in a chunk that is not the volume's");
        }
    }
    let now = tick(env, &mut row);
    let kept = snapshots::checkpointed(txn, env, &row, body, now)?;
    for chunk in &body.drop {
        snapshots::drop_chunk(txn, env, row.id(), ChunkId(*chunk), &kept, now)?;
    }
    if env.level >= level::SITES && !body.drop.is_empty() {
        row.last_drop_tick = now;
    }
    row.root = body.root.clone();
    row.sequence = body.sequence;
    row.used = body.used;
    if env.level >= level::BOUNDED_DAMAGE {
        row.doubtful_bytes = body.doubtful_bytes;
        row.was_in_doubt |= body.doubtful_bytes > 0;
    }
    row.from_order = body.from_order;
    // The index may be of a moment before the first chunk of stripes was taken.
    row.stripes_from_order = row.stripes_from_order.map(|order| order.max(body.stripes_from_order.unwrap_or(order)));
    if row.base.is_some() && env.level >= level::FLATTEN {
        row.is_alone = body.is_alone;
        row.borrowed = body.borrowed;
        row.is_flattening &= !body.is_alone;
    }
    if body.is_alone && kept.iter().all(|snapshot| snapshot.is_alone) {
        snapshots::let_go(txn, env, &mut row)?;
    }
    save(txn, env, &mut row);
    Ok(row)
}

/// The chunks of a volume behind `after`, a page of them.
pub(crate) fn chunks_after(
    txn: &Txn<'_>,
    volume: VolumeId,
    after: u64,
) -> Result<Vec<proto::volume::VolumeChunk>, crate::store::StoreFault> {
    let from = keys::volume_chunk(volume, ChunkId(after.saturating_add(1)));
    let rows = txn.scan_prefix_from(&keys::volume_chunks(volume), &from, PAGE)?;
    let chunk = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let chunk = keys::last_u64(key).unwrap_or(0);
        Ok(proto::volume::VolumeChunk { chunk, row: VolumeChunkRow::from_bytes(value)? })
    };
    rows.iter().map(chunk).collect()
}
