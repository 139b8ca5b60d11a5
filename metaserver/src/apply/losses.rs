//! Records the bytes that a chunk has lost, and finds the blobs and volumes that have them.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use proto::damage::{ChunkLoss, LOST_RANGES_MAX, Loss, LossUsers, NoteLoss};
use proto::keys::{self, table};
use proto::rows::{BlobRow, ChunkRow, ChunkState};
use types::ids::{BlobId, ChunkId, VolumeId};
use types::range_set::RangeSet;

use super::chunks::settle;
use super::context::Applied;
use super::txn::Txn;
use crate::store::StoreFault;

const PAGE: usize = 1024;

pub(super) fn note(txn: &mut Txn<'_>, body: &NoteLoss) -> Applied {
    let chunk = ChunkId(body.chunk);
    let row = txn.get::<ChunkRow>(&keys::chunk(chunk))?;
    let Some(mut row) = row.filter(|row| row.state() == ChunkState::Sealed) else { return Ok(()) };
    let noted = RangeSet::from_iter(body.loss.ranges.set().within(0..row.logical_len()));
    let mut lost = row.lost();
    if body.loss.is_harmless {
        if !lost.iter().all(|range| noted.covers(range)) {
            return Ok(());
        }
        body.readable.set().iter().for_each(|range| lost.remove(range));
        lost.coarsen(LOST_RANGES_MAX);
        row.loss = (!lost.is_empty()).then(|| Box::new(Loss { ranges: (&lost).into(), is_harmless: true }));
    } else if !noted.is_empty() {
        lost.extend(noted.iter());
        lost.coarsen(LOST_RANGES_MAX);
        row.loss = Some(Box::new(Loss { ranges: (&lost).into(), is_harmless: false }));
        // A compression would have to read all of it.
        row.stays_plain = true;
    }
    settle(txn, chunk, row).map(drop)
}

pub(crate) fn users(txn: &Txn<'_>, losses: &[ChunkLoss]) -> Result<LossUsers, StoreFault> {
    let mut chunks_of_blobs = Vec::new();
    let mut of_volumes = BTreeSet::new();
    for loss in losses {
        let row = txn.get::<ChunkRow>(&keys::chunk(ChunkId(loss.chunk)))?;
        if row.is_some_and(|row| row.of_volume) {
            of_volumes.insert(loss.chunk);
        } else if visit_blobs(txn, loss, |_, _| ControlFlow::Break(()))?.is_break() {
            chunks_of_blobs.push(loss.chunk);
        }
    }
    Ok(LossUsers { chunks_of_blobs, volumes: volumes_with(txn, &of_volumes)? })
}

/// Visits the blobs that have lost bytes in this chunk, each with the logical offsets of those in the blob. One may come twice.
pub(crate) fn visit_blobs(
    txn: &Txn<'_>,
    loss: &ChunkLoss,
    mut visit: impl FnMut(BlobId, RangeSet) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, StoreFault> {
    let chunk = ChunkId(loss.chunk);
    let lost = loss.ranges.set();
    let Some(last) = lost.iter().last() else { return Ok(ControlFlow::Continue(())) };
    let end = keys::reference(chunk, last.end, BlobId(0));
    let mut from = Vec::new();
    loop {
        let page = txn.scan_prefix_from(&keys::references(chunk), &from, PAGE)?;
        for (key, _) in page.iter().take_while(|(key, _)| *key < end) {
            let blob = BlobId(keys::last_u64(key).unwrap_or(0));
            let row: BlobRow = txn.get(&keys::blob(chunk.partition(), blob))?.unwrap_or_default();
            let mut in_blob = RangeSet::default();
            for extent in row.extents.iter().filter(|extent| extent.chunk == loss.chunk) {
                let logical = |offset: u64| extent.logical + (offset - extent.offset);
                let hit = lost.within(extent.offset..extent.offset + extent.len);
                in_blob.extend(hit.map(|range| logical(range.start)..logical(range.end)));
            }
            if !in_blob.is_empty() && visit(blob, in_blob).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        match page.get(PAGE - 1).filter(|(key, _)| *key < end) {
            Some((key, _)) => from = keys::after(key),
            None => return Ok(ControlFlow::Continue(())),
        }
    }
}

/// No row leads from a chunk to its volume, so this looks into the list of each volume.
fn volumes_with(txn: &Txn<'_>, chunks: &BTreeSet<u64>) -> Result<Vec<u64>, StoreFault> {
    let mut found = Vec::new();
    let Some(first) = chunks.first().map(|chunk| ChunkId(*chunk)) else { return Ok(found) };
    let mut from = keys::volume_chunk(VolumeId(0), first);
    while let Some((key, _)) = txn.scan_prefix_from(&[table::VOLUME_CHUNK], &from, 1)?.pop() {
        let volume = key.len().checked_sub(8).and_then(|len| keys::last_u64(&key[..len]));
        let Some((volume, chunk)) = volume.zip(keys::last_u64(&key)) else { break };
        let next = chunks.range(chunk..).next().copied();
        if next == Some(chunk) {
            found.push(volume);
        }
        from = match next.filter(|next| *next > chunk) {
            Some(next) => keys::volume_chunk(VolumeId(volume), ChunkId(next)),
            None => keys::volume_chunk(VolumeId(volume + 1), first),
        };
    }
    Ok(found)
}
