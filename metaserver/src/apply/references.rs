//! References from blobs to chunks: they appear and go in the same batch as what needs them.

use platform::injected::InjectedBug;
use proto::counter::{Direction, StoredCounter};
use proto::keys::{self, Counter};
use proto::level;
use proto::meta::{MoveExtents, NewBody};
use proto::outcome::Counted;
use proto::refusal::Refusal;
use proto::rows::{BlobRef, BlobRow, BodyRow, ChunkState, ExtentRow};
use proto::site::rows::ReceivedBytesRow;
use proto::tree::rows::Piece;
use types::ids::{BlobId, ChunkId};

use super::chunks::{chunk_row, live_session, settle};
use super::context::{Applied, Env, Stop, refuse};
use super::tier_rows;
use super::txn::Txn;

/// The most bytes that ride inside a row.
const INLINE_MAX: usize = 64 << 10;
/// The most extents of one blob.
const EXTENTS_MAX: usize = 100_000;

/// Turns bytes that a writer has stored into a body: checks that its session lives and that none
/// of its chunks is marked for deletion or sealed below them, and notes the references.
pub(super) fn take(txn: &mut Txn<'_>, env: &Env, new: &NewBody) -> Result<BodyRow, Stop> {
    if new.extents.is_empty() {
        if new.inline.len() as u64 != new.size || new.inline.len() > INLINE_MAX {
            return refuse(Refusal::Malformed, "inline bytes and size disagree");
        }
        if new.inline.is_empty() {
            return Ok(BodyRow::default());
        }
        let blob = BlobId(txn.next(env.partition, Counter::Blob)?);
        txn.put(keys::blob(env.partition, blob), &BlobRow { inline: new.inline.clone(), ..BlobRow::default() });
        return Ok(BodyRow { blobs: vec![BlobRef { blob: blob.0, len: new.size, encryption: new.encryption }] });
    }
    Ok(BodyRow {
        blobs: vec![BlobRef { blob: create_blob(txn, env, new)?.0, len: new.size, encryption: new.encryption }],
    })
}

/// Makes a blob of extents that the command's session has stored.
pub(super) fn create_blob(txn: &mut Txn<'_>, env: &Env, new: &NewBody) -> Result<BlobId, Stop> {
    let blob = BlobId(txn.next(env.partition, Counter::Blob)?);
    fill_blob(txn, env, blob, new)?;
    Ok(blob)
}

/// Counts one more row that names the blobs of a body.
pub(super) fn share(txn: &mut Txn<'_>, env: &Env, body: &BodyRow) -> Result<(), Stop> {
    body.blobs.iter().try_for_each(|part| share_blob(txn, env, BlobId(part.blob)))
}

pub(super) fn share_blob(txn: &mut Txn<'_>, env: &Env, blob: BlobId) -> Result<(), Stop> {
    let key = keys::blob(env.partition, blob);
    let Some(row) = txn.get::<BlobRow>(&key)? else { return refuse(Refusal::Chunk, "a blob is missing") };
    let shares = txn.counters.raised(StoredCounter::BlobReferences, row.shares, 1);
    txn.put(key, &BlobRow { shares, ..row });
    Ok(())
}

/// Exchanges one row's blob for a copy of its bytes. A blob that is not shared keeps its number, so that downloads in
/// progress find the bytes again.
pub(super) fn relocate(txn: &mut Txn<'_>, env: &Env, part: &BlobRef, copy: &NewBody) -> Result<BlobId, Stop> {
    if copy.size != part.len {
        return refuse(Refusal::Malformed, "the copy has another length");
    }
    let blob = BlobId(part.blob);
    release_blob(txn, env, blob)?;
    if txn.get_bytes(&keys::blob(env.partition, blob))?.is_some() {
        return create_blob(txn, env, copy);
    }
    fill_blob(txn, env, blob, copy)?;
    Ok(blob)
}

fn fill_blob(txn: &mut Txn<'_>, env: &Env, blob: BlobId, new: &NewBody) -> Result<(), Stop> {
    refer_all(txn, env, blob, new)?;
    txn.put(keys::blob(env.partition, blob), &BlobRow { extents: new.extents.clone(), ..BlobRow::default() });
    Ok(())
}

/// Records a reference from the blob to each of its new extents. The caller stores the extents in the blob's row.
pub(super) fn refer_all(txn: &mut Txn<'_>, env: &Env, blob: BlobId, new: &NewBody) -> Result<(), Stop> {
    if !new.inline.is_empty() || new.extents.len() > EXTENTS_MAX {
        return refuse(Refusal::Malformed, "both inline bytes and extents, or too many");
    }
    if !txn.injected(InjectedBug::CommitOfEndedSession) {
        live_session(txn, env.session)?;
    }
    let mut at = 0;
    for extent in &new.extents {
        if extent.logical != at || extent.len == 0 {
            return refuse(Refusal::Malformed, "extents have gaps");
        }
        at += extent.len;
    }
    if at != new.size {
        return refuse(Refusal::Malformed, "extents and size disagree");
    }
    new.extents.iter().try_for_each(|extent| refer(txn, env, blob, extent))
}

/// Removes the blob's references to these extents. The caller has already taken them out of the blob's row.
pub(super) fn unrefer_all(txn: &mut Txn<'_>, blob: BlobId, extents: &[ExtentRow]) -> Result<(), Stop> {
    extents.iter().try_for_each(|extent| unrefer(txn, blob, extent))
}

/// Notes that a blob uses bytes that the session has stored: its chunk must be its own, not
/// released, not marked for deletion, and not sealed below them.
fn refer(txn: &mut Txn<'_>, env: &Env, blob: BlobId, extent: &ExtentRow) -> Result<(), Stop> {
    let chunk = ChunkId(extent.chunk);
    if chunk.partition() != env.partition {
        return refuse(Refusal::Chunk, "chunk of another partition");
    }
    if txn.injected(InjectedBug::CommitOfEndedSession) && txn.get_bytes(&keys::chunk(chunk))?.is_none() {
        txn.put_bytes(keys::reference(chunk, extent.offset, blob), Vec::new());
        return Ok(());
    }
    let mut row = chunk_row(txn, extent.chunk)?;
    let needed = row.redundancy.policy().map_or(1, |policy| policy.needed()) as u64;
    let mut end = extent.offset.saturating_add(extent.len);
    if needed > 1 && env.level >= level::COMPRESSION {
        // A compaction pads its last stripe. The bytes before the padding can only be rebuilt from the whole stripe.
        end = end.checked_next_multiple_of(row.cell_size.saturating_mul(needed)).unwrap_or(end);
    }
    let sealed_below = row.state() == ChunkState::Sealed && end > row.sealed_len.saturating_mul(needed);
    let released = row.released && !txn.injected(InjectedBug::CommitOfEndedSession);
    if row.session != env.session.0 || released || row.state() == ChunkState::Deleting || sealed_below {
        return refuse(Refusal::Chunk, format!("chunk {chunk} cannot be referred to by this session at {end}"));
    }
    if row.lost().overlaps(extent.offset..extent.offset.saturating_add(extent.len)) {
        return refuse(Refusal::Chunk, format!("chunk {chunk} has lost these bytes"));
    }
    row.committed_len = row.committed_len.max(end);
    row.live_bytes = txn.counters.raised(StoredCounter::ChunkBytes, row.live_bytes, extent.len);
    txn.put(keys::chunk(chunk), &row);
    txn.put_bytes(keys::reference(chunk, extent.offset, blob), Vec::new());
    Ok(())
}

/// Bytes of a chunk are used no more by a blob; a chunk nothing refers to is marked for deletion.
fn unrefer(txn: &mut Txn<'_>, blob: BlobId, extent: &ExtentRow) -> Result<(), Stop> {
    let chunk = ChunkId(extent.chunk);
    txn.delete(keys::reference(chunk, extent.offset, blob));
    let mut row = chunk_row(txn, extent.chunk)?;
    row.live_bytes = txn.counters.lowered(StoredCounter::ChunkBytes, row.live_bytes, extent.len);
    settle(txn, chunk, row)?;
    Ok(())
}

/// Compaction: points blobs at copies of their bytes. Each move is a compare-and-set on the blob's
/// extent: what was deleted or moved meanwhile is skipped, its copy is dead. Returns how many were
/// moved.
pub(super) fn move_extents(txn: &mut Txn<'_>, env: &Env, body: &MoveExtents) -> Applied<Counted> {
    live_session(txn, env.session)?;
    if ChunkId(body.chunk).partition() != env.partition || body.moves.len() > EXTENTS_MAX {
        return refuse(Refusal::Chunk, "chunk of another partition, or too many extents");
    }
    let mut moved = 0;
    for one in &body.moves {
        let key = keys::blob(env.partition, BlobId(one.blob));
        let blob = BlobId(one.blob);
        let mut at = one.old.logical;
        for extent in &one.new {
            if extent.logical != at || extent.len == 0 || extent.chunk == body.chunk {
                return refuse(Refusal::Malformed, "extents have gaps, or stay where they are");
            }
            at += extent.len;
        }
        if at != one.old.logical.saturating_add(one.old.len) || one.old.chunk != body.chunk {
            return refuse(Refusal::Malformed, "extents do not stand for the old one");
        }
        let Some(mut row) = txn.get::<BlobRow>(&key)? else { continue };
        let Some(place) = row.extents.iter().position(|extent| *extent == one.old) else { continue };
        if row.extents.len() + one.new.len() > EXTENTS_MAX {
            continue;
        }
        for extent in &one.new {
            refer(txn, env, blob, extent)?;
        }
        row.extents.splice(place..=place, one.new.iter().copied());
        txn.put(key, &row);
        unrefer(txn, blob, &one.old)?;
        moved += 1;
    }
    Ok(Counted { count: moved })
}

/// Gives a blob's bytes back, unless it is shared; chunks nothing refers to any more are marked for deletion. Returns how
/// many extents there were.
pub(super) fn release_blob(txn: &mut Txn<'_>, env: &Env, blob: BlobId) -> Result<usize, Stop> {
    let key = keys::blob(env.partition, blob);
    let Some(row) = txn.get::<BlobRow>(&key)?.filter(|_| !txn.injected(InjectedBug::ReferencesKept)) else {
        return Ok(0);
    };
    if row.shares > 0 {
        let shares = txn.counters.lowered(StoredCounter::BlobReferences, row.shares, 1);
        txn.put(key, &BlobRow { shares, ..row });
        return Ok(0);
    }
    txn.delete(key);
    if let Some(entry) = row.origin.map(|origin| keys::received_blob(env.partition, origin))
        && txn.get_bytes(&entry)?.is_some_and(|named| named == blob.0.to_be_bytes())
    {
        txn.delete(entry);
    }
    let local_len = row.inline.len() as u64 + row.extents.iter().map(|extent| extent.len).sum::<u64>();
    count_received(txn, row.received_for, Direction::Down, row.remote.map_or(local_len, |place| place.len))?;
    row.remote.map_or(Ok(()), |place| tier_rows::release(txn, place))?;
    unrefer_all(txn, blob, &row.extents)?;
    Ok(row.extents.len())
}

/// Changes the size of the blobs that this site has received for the account with this hash. For 0 it does nothing.
pub(super) fn count_received(txn: &mut Txn<'_>, account: u64, direction: Direction, len: u64) -> Result<(), Stop> {
    if account == 0 {
        return Ok(());
    }
    let key = keys::received_bytes(account);
    let before = txn.get::<ReceivedBytesRow>(&key)?.map_or(0, |row| row.bytes);
    let bytes = match direction {
        Direction::Up => txn.counters.raised(StoredCounter::ReceivedBytes, before, len),
        Direction::Down => txn.counters.lowered(StoredCounter::ReceivedBytes, before, len),
    };
    if bytes == 0 {
        txn.delete(key)
    } else {
        txn.put(key, &ReceivedBytesRow { bytes })
    }
    Ok(())
}

/// Divides a blob at a logical offset. The half with more extents keeps the number, so fewer references are rewritten.
/// A blob that is shared, or lies in a remote, stays whole and stands for both halves.
pub(super) fn split_blob(txn: &mut Txn<'_>, env: &Env, blob: BlobId, offset: u64) -> Result<[BlobId; 2], Stop> {
    let BlobRow { extents, shares, origin, received_for, remote, .. } =
        txn.get(&keys::blob(env.partition, blob))?.unwrap_or_default();
    if shares > 0 || remote.is_some() && !txn.injected(InjectedBug::RemoteBlobSplit) {
        return share_blob(txn, env, blob).map(|()| [blob, blob]);
    }
    let [left, right]: [Vec<ExtentRow>; 2] = [0..offset, offset..u64::MAX]
        .map(|range| extents.iter().filter_map(|extent| extent.slice(range.clone())).collect());
    let new = BlobId(txn.next(env.partition, Counter::Blob)?);
    let reference = |extent: &ExtentRow, blob| keys::reference(ChunkId(extent.chunk), extent.offset, blob);
    let (blobs, renumbered) = if left.len() >= right.len() { ([blob, new], &right) } else { ([new, blob], &left) };
    for extent in renumbered {
        txn.delete(reference(extent, blob));
        txn.put_bytes(reference(extent, new), Vec::new());
    }
    // The first extent of the right half may be the tail of an extent that was cut in two, which has no reference row
    // yet.
    if let Some(first) = right.first() {
        txn.put_bytes(reference(first, blobs[1]), Vec::new());
    }
    for (half, extents) in blobs.into_iter().zip([left, right]) {
        let origin = origin.filter(|_| half == blob);
        txn.put(keys::blob(env.partition, half), &BlobRow { extents, origin, received_for, ..BlobRow::default() });
    }
    Ok(blobs)
}

/// Makes one blob of the local bytes of several pieces, in place of their blobs. It does nothing if some of the bytes are lost, which
/// would keep the others from being moved.
pub(super) fn join_blobs(txn: &mut Txn<'_>, env: &Env, pieces: &[Piece]) -> Result<Option<BlobId>, Stop> {
    let mut extents = Vec::new();
    let mut len = 0;
    for piece in pieces {
        let row: BlobRow = txn.get(&keys::blob(env.partition, BlobId(piece.blob)))?.unwrap_or_default();
        for extent in row.extents.iter().filter_map(|extent| extent.slice(piece.in_blob())) {
            if chunk_row(txn, extent.chunk)?.lost().overlaps(extent.offset..extent.offset + extent.len) {
                return Ok(None);
            }
            extents.push(ExtentRow { logical: len, ..extent });
            len += extent.len;
        }
    }
    if pieces.len() < 2 || len != pieces.iter().map(|piece| piece.len).sum::<u64>() {
        return Ok(None);
    }
    // The new references come first, so that no chunk is without one meanwhile.
    let blob = BlobId(txn.next(env.partition, Counter::Blob)?);
    for extent in &extents {
        let chunk = ChunkId(extent.chunk);
        let mut row = chunk_row(txn, extent.chunk)?;
        row.live_bytes = txn.counters.raised(StoredCounter::ChunkBytes, row.live_bytes, extent.len);
        txn.put(keys::chunk(chunk), &row);
        txn.put_bytes(keys::reference(chunk, extent.offset, blob), Vec::new());
    }
    txn.put(
        keys::blob(env.partition, blob),
        &BlobRow { extents, shares: pieces.len() as u64 - 1, ..BlobRow::default() },
    );
    pieces.iter().try_for_each(|piece| release_blob(txn, env, BlobId(piece.blob)).map(drop))?;
    Ok(Some(blob))
}
