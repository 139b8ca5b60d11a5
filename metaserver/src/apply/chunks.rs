//! Chunks: grant, fence, seal, move, delete. The invariants are listed in ARCHITECTURE.md.

use platform::injected::InjectedBug;
use proto::chunk::ShardName;
use proto::keys::{self, Counter};
use proto::level;
use proto::meta::{
    ChunkEntry, Deleted, DiskShards, FinishMove, GrantChunks, RaiseEpoch, ReleaseChunks, SealChunk, ShortenChunk,
    StartMove,
};
use proto::outcome::{EpochRaised, MoveStarted, Outcome};
use proto::refusal::Refusal;
use proto::rows::{
    ChunkRow, ChunkState, CounterRow, DeleteRow, DiskRow, DiskState, MoveRow, RedundancyRow, SessionRow, ShardRow,
};
use types::ids::{ChunkId, DiskId, Partition, PlacementId, SessionId};

use super::context::{Applied, Env, Stop, refuse};
use super::txn::Txn;
use crate::store::StoreFault;

const ROOT: Partition = Partition(0);
/// Chunks of one grant.
const GRANT_MAX: usize = 64;

pub(super) fn chunk_row(txn: &Txn<'_>, chunk: u64) -> Result<ChunkRow, Stop> {
    match txn.get(&keys::chunk(ChunkId(chunk)))? {
        Some(row) => Ok(row),
        None => refuse(Refusal::Chunk, format!("chunk {} does not exist", ChunkId(chunk))),
    }
}

pub(super) fn live_session(txn: &Txn<'_>, session: SessionId) -> Result<(), Stop> {
    match txn.get::<SessionRow>(&keys::session(ROOT, session))? {
        Some(row) if !row.ended => Ok(()),
        _ => refuse(Refusal::NoSession, format!("session {session} is unknown or has ended")),
    }
}

fn in_use(txn: &Txn<'_>, disk: u64) -> Result<bool, Stop> {
    let row = txn.get::<DiskRow>(&keys::disk(DiskId(disk)))?;
    Ok(row.is_some_and(|row| row.state() == DiskState::In))
}

fn holds_shards(txn: &Txn<'_>, disk: u64) -> Result<bool, Stop> {
    let row = txn.get::<DiskRow>(&keys::disk(DiskId(disk)))?;
    Ok(row.is_some_and(|row| row.holds_shards()))
}

/// Whether a new shard may go there.
fn takes_shards(txn: &Txn<'_>, disk: u64) -> Result<bool, Stop> {
    let row = txn.get::<DiskRow>(&keys::disk(DiskId(disk)))?;
    Ok(row.is_some_and(|row| row.takes_shards()))
}

pub(super) fn grant(txn: &mut Txn<'_>, env: &Env, body: &GrantChunks) -> Applied<Vec<ChunkEntry>> {
    live_session(txn, SessionId(body.session))?;
    let Some(policy) = body.redundancy.policy() else { return refuse(Refusal::Malformed, "no such redundancy") };
    if body.target_redundancy.is_some_and(|target| target.policy().is_none()) {
        return refuse(Refusal::Malformed, "no such redundancy to become");
    }
    if body.chunks.is_empty() || body.chunks.len() > GRANT_MAX || body.capacity == 0 {
        return refuse(Refusal::Malformed, "grant of 0 or more than 64 chunks");
    }
    let mut granted = Vec::new();
    for planned in &body.chunks {
        if planned.disks.len() != policy.shards() {
            return refuse(Refusal::Malformed, "a disk for each shard is needed");
        }
        let mut shards = Vec::new();
        for (index, disk) in planned.disks.iter().enumerate() {
            // A disk may have been drained since the leader chose it for this grant.
            let is_strict = env.level >= level::NO_GRANT_ON_DRAINED;
            if !(if is_strict { takes_shards(txn, *disk)? } else { in_use(txn, *disk)? }) {
                return refuse(Refusal::Disk, format!("disk {} takes no new shards", DiskId(*disk)));
            }
            let placement = txn.next(ROOT, Counter::Placement)?;
            shards.push(ShardRow { index: index as u32, placement, disk: *disk, ..ShardRow::default() });
        }
        let chunk = ChunkId::new(env.partition, txn.next(env.partition, Counter::Chunk)?);
        let row = ChunkRow {
            redundancy: body.redundancy.into(),
            cell_size: body.cell_size,
            capacity: body.capacity,
            epoch: 1,
            state: ChunkState::Open.into(),
            session: body.session,
            shards,
            target_redundancy: body.target_redundancy,
            class: body.class,
            ..ChunkRow::default()
        };
        for shard in &row.shards {
            txn.put_bytes(keys::disk_chunk(DiskId(shard.disk), chunk), Vec::new());
        }
        txn.put_bytes(keys::open_chunk(SessionId(body.session), chunk), Vec::new());
        txn.put(keys::chunk(chunk), &row);
        granted.push(ChunkEntry { chunk: chunk.0, row });
    }
    Ok(granted)
}

/// Releases chunks whose sessions have ended.
pub(super) fn release(txn: &mut Txn<'_>, env: &Env, body: &ReleaseChunks) -> Applied {
    for chunk in &body.chunks {
        let Some(mut row) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(*chunk)))? else { continue };
        let session = txn.get::<SessionRow>(&keys::session(ROOT, SessionId(row.session)))?;
        if !row.released && session.is_some_and(|session| session.ended) {
            mark_released(&mut row, env);
            settle(txn, ChunkId(*chunk), row)?;
        }
    }
    Ok(())
}

fn mark_released(row: &mut ChunkRow, env: &Env) {
    if !std::mem::replace(&mut row.released, true) && env.level >= level::COMPRESSION {
        row.released_clock_s = env.clock_ms / 1000;
    }
}

pub(super) fn raise_epoch(txn: &mut Txn<'_>, body: &RaiseEpoch) -> Applied<Outcome> {
    let mut row = chunk_row(txn, body.chunk)?;
    if row.state() != ChunkState::Open {
        let mut outcome = Outcome::refused(Refusal::Chunk, "not open");
        outcome.chunks.push(ChunkEntry { chunk: body.chunk, row });
        return Ok(outcome);
    }
    row.epoch += 1;
    txn.put(keys::chunk(ChunkId(body.chunk)), &row);
    Ok(EpochRaised { epoch: row.epoch, chunks: vec![ChunkEntry { chunk: body.chunk, row }] }.into())
}

pub(super) fn seal(txn: &mut Txn<'_>, env: &Env, body: &SealChunk) -> Applied<ChunkEntry> {
    let chunk = ChunkId(body.chunk);
    let mut row = chunk_row(txn, body.chunk)?;
    if row.state() != ChunkState::Open {
        if body.release {
            mark_released(&mut row, env);
        }
        return settle(txn, chunk, row);
    }
    if row.epoch != body.epoch {
        return refuse(Refusal::Epoch, format!("epoch is {}", row.epoch));
    }
    let Some(policy) = row.redundancy.policy() else { return refuse(Refusal::Malformed, "chunk without a policy") };
    let mut kept = Vec::new();
    let mut dropped = Vec::new();
    for shard in row.shards.iter().copied() {
        // A disk that was declared lost meanwhile holds nothing, whatever it answered.
        let good = body.keep.contains(&shard.placement) && in_use(txn, shard.disk)?;
        if good { kept.push(shard) } else { dropped.push(shard) }
    }
    // Shards that have lost the end of committed bytes still have the rest.
    let short = if env.level >= level::BOUNDED_DAMAGE { &body.keep_short[..] } else { &[] };
    if kept.len() + dropped.iter().filter(|shard| short.contains(&shard.placement)).count() < policy.needed() {
        // Too few shards are left to read the chunk. It may be sealed empty only if nothing refers to it. Any later
        // commit is then refused, because it lies beyond the sealed length.
        if env.level < level::EMPTY_SEALS || body.len > 0 || row.live_bytes > 0 {
            return refuse(Refusal::Chunk, "fewer shards than a read needs");
        }
        row.committed_len = 0;
    }
    let logical = body.len.saturating_mul(policy.needed() as u64);
    if logical < row.committed_len {
        return refuse(
            Refusal::Chunk,
            format!("seal at {logical} is below a committed extent ending at {}", row.committed_len),
        );
    }
    row.set_state(ChunkState::Sealed);
    row.sealed_len = body.len;
    if body.release {
        mark_released(&mut row, env);
    }
    row.shards = kept;
    for shard in std::mem::take(&mut dropped) {
        let is_absent = body.keep_absent.contains(&shard.placement);
        if (is_absent || body.keep_short.contains(&shard.placement)) && holds_shards(txn, shard.disk)? {
            row.shards.push(ShardRow { bad: true, is_absent: is_absent && !shard.bad, ..shard });
        } else {
            dropped.push(shard);
        }
    }
    row.shards.sort_by_key(|shard| shard.index);
    for shard in dropped {
        forget_shard(txn, chunk, &row.shards, shard)?;
    }
    settle(txn, chunk, row)
}

/// No committed extent is cut, and one that is committed later must lie within the new length.
pub(super) fn shorten(txn: &mut Txn<'_>, body: &ShortenChunk) -> Applied<ChunkEntry> {
    let mut row = chunk_row(txn, body.chunk)?;
    let Some(policy) = row.redundancy.policy() else { return refuse(Refusal::Malformed, "chunk without a policy") };
    if !awaits_shortening(&row) || row.sealed_len != body.sealed_len || body.len >= row.sealed_len {
        return refuse(Refusal::Chunk, "the chunk has changed");
    }
    if body.len.saturating_mul(policy.needed() as u64) < row.committed_len {
        return refuse(Refusal::Chunk, format!("a committed extent ends at {}", row.committed_len));
    }
    row.sealed_len = body.len;
    settle(txn, ChunkId(body.chunk), row)
}

/// Whether a sealed chunk can only be read with the help of bad shards, which may be shorter, and no job is trying that. All
/// bytes of a compressed chunk were acknowledged, and its table is at its end.
pub(crate) fn awaits_shortening(row: &ChunkRow) -> bool {
    let good = row.shards.iter().filter(|shard| !shard.bad).count();
    let needs_bad =
        row.redundancy.policy().is_some_and(|policy| (good + 1..=row.shards.len()).contains(&policy.needed()));
    row.state() == ChunkState::Sealed && row.pending_move.is_none() && row.frames.is_none() && needs_bad
}

/// Queues the deletion of a shard that left the layout, also on a disk that may return.
fn forget_shard(txn: &mut Txn<'_>, chunk: ChunkId, remaining: &[ShardRow], shard: ShardRow) -> Result<(), Stop> {
    if holds_shards(txn, shard.disk)? {
        let row = DeleteRow { disk: shard.disk, chunk: chunk.0 };
        txn.put(keys::delete(DiskId(shard.disk), PlacementId(shard.placement)), &row);
    }
    if !remaining.iter().any(|other| other.disk == shard.disk) {
        txn.delete(keys::disk_chunk(DiskId(shard.disk), chunk));
    }
    Ok(())
}

/// Writes a chunk's row and what follows from it: the chunk is marked for deletion when nothing can refer to it any
/// more, and listed for repair when it has fewer good shards than its policy asks for, a move is under way, or it has
/// lost bytes that matter.
pub(super) fn settle(txn: &mut Txn<'_>, chunk: ChunkId, mut row: ChunkRow) -> Result<ChunkEntry, Stop> {
    let shards_wanted = row.redundancy.policy().map_or(0, |policy| policy.shards());
    let released = row.released || txn.injected(InjectedBug::ReclaimOfLiveSession);
    if row.state() == ChunkState::Sealed && released && row.live_bytes == 0 {
        row.set_state(ChunkState::Deleting);
        let mut gone = std::mem::take(&mut row.shards);
        if let Some(pending) = row.pending_move.take() {
            gone.extend(pending.shards);
        }
        for shard in gone {
            forget_shard(txn, chunk, &[], shard)?;
        }
    }
    // Listed until it is released: the end of the session must find it.
    if row.state() != ChunkState::Open && row.released {
        txn.delete_if_present(keys::open_chunk(SessionId(row.session), chunk))?;
    }
    if row.state() == ChunkState::Deleting {
        txn.delete_if_present(keys::missing(chunk))?;
        txn.delete(keys::chunk(chunk));
    } else {
        // A chunk without bytes has nothing to rebuild; it goes when its writer releases it.
        let good = row.shards.iter().filter(|shard| !shard.bad).count();
        let lacks = row.state() == ChunkState::Sealed && row.sealed_len > 0 && good < shards_wanted;
        if lacks || row.pending_move.is_some() || row.has_harmful_loss() {
            txn.put_bytes(keys::missing(chunk), Vec::new());
        } else {
            txn.delete_if_present(keys::missing(chunk))?;
        }
        txn.put(keys::chunk(chunk), &row);
    }
    Ok(ChunkEntry { chunk: chunk.0, row })
}

/// A disk is lost: the chunk has no shard there any more.
pub(super) fn drop_disk(txn: &mut Txn<'_>, chunk: ChunkId, disk: u64) -> Result<(), Stop> {
    txn.delete(keys::disk_chunk(DiskId(disk), chunk));
    let Some(mut row) = txn.get::<ChunkRow>(&keys::chunk(chunk))? else { return Ok(()) };
    if row.state() == ChunkState::Open {
        // Before the seal shards are only dropped by the seal itself; the leader seals it soon.
        return Ok(());
    }
    row.shards.retain(|shard| shard.disk != disk);
    if row.pending_move.as_ref().is_some_and(|pending| pending.shards.iter().any(|shard| shard.disk == disk))
        && let Some(pending) = row.pending_move.take()
    {
        for shard in pending.shards {
            forget_shard(txn, chunk, &row.shards, shard)?;
        }
    }
    settle(txn, chunk, row)?;
    Ok(())
}

pub(super) fn start_move(txn: &mut Txn<'_>, body: &StartMove) -> Applied<MoveStarted> {
    let mut row = chunk_row(txn, body.chunk)?;
    if row.state() != ChunkState::Sealed || row.pending_move.is_some() || body.shards.is_empty() {
        return refuse(Refusal::Chunk, "not sealed, or a move is pending");
    }
    let transcode = match &body.target_redundancy {
        Some(target_redundancy) => Some(check_transcode(&row, target_redundancy, &body.shards)?),
        None => None,
    };
    let policy = transcode.map_or(row.redundancy.policy(), |(target_redundancy, _)| target_redundancy.policy());
    if body.compresses
        && (transcode.is_none() || policy != row.redundancy.policy() || row.frames.is_some() || row.stays_plain)
    {
        return refuse(Refusal::Chunk, "a chunk is compressed once, and keeps its redundancy");
    }
    let count = policy.map_or(0, |policy| policy.shards());
    let mut shards = Vec::new();
    for shard in &body.shards {
        if shard.index as usize >= count || !takes_shards(txn, shard.disk)? {
            return refuse(Refusal::Disk, "no such shard or disk");
        }
        let placement = txn.next(ROOT, Counter::Placement)?;
        txn.put_bytes(keys::disk_chunk(DiskId(shard.disk), ChunkId(body.chunk)), Vec::new());
        shards.push(ShardRow { placement, bad: false, is_absent: false, ..*shard });
    }
    let id = txn.next(ROOT, Counter::Move)?;
    row.pending_move = Some(MoveRow {
        id,
        shards,
        target_redundancy: transcode.map(|(target_redundancy, _)| target_redundancy),
        sealed_len: transcode.map_or(0, |(_, len)| len),
        compresses: body.compresses,
    });
    let entry = settle(txn, ChunkId(body.chunk), row)?;
    Ok(MoveStarted { id, chunks: vec![entry] })
}

/// Checks a transcode and returns the new redundancy and shard length. The writer must have released the chunk, and
/// `shards` must be the whole new layout.
fn check_transcode(
    row: &ChunkRow,
    target_redundancy: &RedundancyRow,
    shards: &[ShardRow],
) -> Result<(RedundancyRow, u64), Stop> {
    let policies = row.redundancy.policy().zip(target_redundancy.policy());
    let Some((now, then)) = policies.filter(|_| row.released && row.sealed_len > 0) else {
        return refuse(Refusal::Chunk, "not to be laid out anew, or not released");
    };
    if !shards.iter().map(|shard| shard.index as usize).eq(0..then.shards()) {
        return refuse(Refusal::Malformed, "all shards of the new layout are needed, in order");
    }
    let stored_len = row.frames.map_or(row.sealed_len.saturating_mul(now.needed() as u64), |frames| frames.stored_len);
    Ok((RedundancyRow::from(then), then.shard_len(stored_len, row.cell_size)))
}

pub(super) fn finish_move(txn: &mut Txn<'_>, body: &FinishMove) -> Applied<ChunkEntry> {
    let chunk = ChunkId(body.chunk);
    let mut row = chunk_row(txn, body.chunk)?;
    let any = txn.injected(InjectedBug::MoveNotPending);
    let Some(pending) = row.pending_move.take_if(|pending| pending.id == body.id || any) else {
        return refuse(Refusal::Chunk, "that move is not pending");
    };
    for shard in pending.shards.iter().filter(|_| body.commit) {
        // If a target disk was lost, the commit would delete the old shard although its replacement is gone.
        if !in_use(txn, shard.disk)? {
            return refuse(Refusal::Chunk, "a disk of that move was lost meanwhile");
        }
    }
    let frames = body.frames.filter(|frames| frames.logical_len == row.logical_len() && frames.stored_len > 0);
    let commits = body.commit && (!pending.compresses || frames.is_some());
    row.stays_plain |= pending.compresses && body.is_incompressible;
    let gone: Vec<ShardRow> = if let Some(target_redundancy) = pending.target_redundancy.filter(|_| commits) {
        // Extents name logical bytes, which stay where they are.
        if let Some((frames, policy)) = frames.zip(target_redundancy.policy()).filter(|_| pending.compresses) {
            row.set_layout(target_redundancy, Some(frames));
            row.sealed_len = policy.shard_len(frames.stored_len, row.cell_size);
        } else {
            row.set_layout(target_redundancy, row.frames);
            row.sealed_len = pending.sealed_len;
            row.target_redundancy = None;
        }
        if txn.injected(InjectedBug::OlderProgramsFindPolicy) {
            row.redundancy = target_redundancy.into();
        }
        std::mem::replace(&mut row.shards, pending.shards)
    } else if commits {
        let moved = |shard: &ShardRow| pending.shards.iter().any(|new| new.index == shard.index);
        let (old, kept): (Vec<ShardRow>, Vec<ShardRow>) = row.shards.iter().copied().partition(moved);
        row.shards = kept;
        row.shards.extend(pending.shards.iter().copied());
        row.shards.sort_by_key(|shard| shard.index);
        old
    } else {
        pending.shards
    };
    for shard in gone {
        forget_shard(txn, chunk, &row.shards, shard)?;
    }
    settle(txn, chunk, row)
}

pub(super) fn deleted(txn: &mut Txn<'_>, body: &Deleted) -> Applied {
    for placement in &body.placements {
        txn.delete(keys::delete(DiskId(body.disk), PlacementId(*placement)));
    }
    Ok(())
}

/// Marks shards whose bytes are damaged or gone: they stay until they are replaced, since what is
/// left of them may be needed, but they count as missing.
pub(super) fn mark_bad(txn: &mut Txn<'_>, body: &DiskShards) -> Applied {
    change_shards(txn, body, |shard| ShardRow { bad: true, is_absent: false, ..shard })
}

/// Marks shards whose disk is away, so that they are rebuilt elsewhere. One that is known to be damaged stays so.
pub(super) fn mark_absent(txn: &mut Txn<'_>, body: &DiskShards) -> Applied {
    change_shards(txn, body, |shard| if shard.bad { shard } else { ShardRow { bad: true, is_absent: true, ..shard } })
}

/// Marks absent shards as good again, after their disk has returned and reported them.
pub(super) fn mark_present(txn: &mut Txn<'_>, body: &DiskShards) -> Applied {
    if !in_use(txn, body.disk)? {
        return refuse(Refusal::Disk, "the disk is not in use");
    }
    change_shards(txn, body, |shard| ShardRow { bad: shard.bad && !shard.is_absent, is_absent: false, ..shard })
}

/// Applies `changed` to each listed shard in its chunk's row. Shards that have been replaced meanwhile are skipped.
fn change_shards(txn: &mut Txn<'_>, body: &DiskShards, changed: impl Fn(ShardRow) -> ShardRow) -> Applied {
    for name in &body.shards {
        let Some(mut row) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(name.chunk)))? else { continue };
        let found = row.shards.iter_mut().find(|shard| shard.placement == name.placement && shard.disk == body.disk);
        let Some(shard) = found.filter(|shard| changed(**shard) != **shard) else { continue };
        *shard = changed(*shard);
        settle(txn, ChunkId(name.chunk), row)?;
    }
    Ok(())
}

/// Queues the deletion of shards that a disk holds and no chunk names. Numbers that were never
/// given out are left alone: they belong to a state that is not this one.
pub(super) fn drop_unknown(txn: &mut Txn<'_>, body: &DiskShards) -> Applied {
    if !in_use(txn, body.disk)? {
        return refuse(Refusal::Disk, "the disk is not in use");
    }
    for name in &body.shards {
        if given_out(txn, name)? && !is_named(txn, body.disk, name)? {
            let row = DeleteRow { disk: body.disk, chunk: name.chunk };
            txn.put(keys::delete(DiskId(body.disk), PlacementId(name.placement)), &row);
        }
    }
    Ok(())
}

/// Whether chunk and placement are numbers this cluster has given out.
pub(crate) fn given_out(txn: &Txn<'_>, name: &ShardName) -> Result<bool, StoreFault> {
    let chunk = ChunkId(name.chunk);
    let number = name.chunk & 0x0000_ffff_ffff_ffff;
    let last = |partition, which| {
        Ok::<u64, StoreFault>(txn.get::<CounterRow>(&keys::counter(partition, which))?.map_or(0, |row| row.last))
    };
    Ok(number <= last(chunk.partition(), Counter::Chunk)? && name.placement <= last(ROOT, Counter::Placement)?)
}

/// Whether the chunk has, awaits or is about to delete this shard on this disk.
pub(crate) fn is_named(txn: &Txn<'_>, disk: u64, name: &ShardName) -> Result<bool, StoreFault> {
    let delete = keys::delete(DiskId(disk), PlacementId(name.placement));
    if txn.get::<DeleteRow>(&delete)?.is_some() {
        return Ok(true);
    }
    let Some(row) = txn.get::<ChunkRow>(&keys::chunk(ChunkId(name.chunk)))? else { return Ok(false) };
    let pending = row.pending_move.iter().flat_map(|pending| &pending.shards);
    let mut all = row.shards.iter().chain(pending);
    Ok(all.any(|shard| shard.placement == name.placement && shard.disk == disk))
}
