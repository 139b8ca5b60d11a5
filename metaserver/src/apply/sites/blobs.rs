//! Blobs by the names that they got at their first site, so that a standby fetches only those it lacks.
//!
//! A new blob is held for its dataset until the page that names it is complete, since one row may name more than a command carries.

use proto::blob_name::{BlobName, BlobRange};
use proto::counter::Direction;
use proto::keys::{self, BlobHolder};
use proto::refusal::Refusal;
use proto::remote_place::RemotePlace;
use proto::rows::BlobRow;
use proto::site::change::NewBlob;
use proto::site::query::WantedBlob;
use types::ids::{BlobId, DatasetId, Partition};

use super::datasets;
use crate::apply::blob_queue::Releases;
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::references;
use crate::apply::txn::Txn;
use crate::store::StoreFault;

/// Blobs with other ranges of the same name that a lookup tries.
const CANDIDATES_MAX: usize = 8;

/// Bytes in a blob of this site.
#[derive(Clone, Copy)]
pub(crate) struct LocalBytes {
    pub blob: BlobId,
    pub offset: u64,
}

/// The name and range by which both sites know these bytes. If the blob originated in this cluster, the name's check
/// value is left out, because computing it takes the cluster's secret.
pub(crate) fn range_of(
    txn: &Txn<'_>,
    cluster: u64,
    partition: Partition,
    bytes: LocalBytes,
    len: u64,
) -> Result<BlobRange, StoreFault> {
    Ok(match txn.get::<BlobRow>(&keys::blob(partition, bytes.blob))?.and_then(|row| row.origin) {
        Some(origin) => BlobRange { name: origin.name, start: origin.start + bytes.offset, len },
        None => {
            let name = BlobName { cluster, partition: partition.0.into(), blob: bytes.blob.0, check: 0 };
            BlobRange { name, start: bytes.offset, len }
        }
    })
}

pub(crate) fn find(txn: &Txn<'_>, partition: Partition, wanted: WantedBlob) -> Result<Option<LocalBytes>, StoreFault> {
    let WantedBlob { range, .. } = wanted;
    let exact = keys::received_blob(partition, range);
    if let Some(found) =
        txn.get_bytes(&exact)?.map(|blob| received(txn, partition, &blob, wanted)).transpose()?.flatten()
    {
        return Ok(Some(found));
    }
    if range.name.partition == u32::from(partition.0) && range.name.cluster == datasets::cluster(txn)?.cluster {
        let own = txn.get::<BlobRow>(&keys::blob(partition, BlobId(range.name.blob)))?;
        if own.is_some_and(|row| row.origin.is_none() && has(&row, range.start, wanted)) {
            return Ok(Some(LocalBytes { blob: BlobId(range.name.blob), offset: range.start }));
        }
    }
    if !wanted.is_for_piece {
        return Ok(None);
    }
    // Dropping the range's start from the key gives a position before all stored ranges that end at the same offset or
    // later.
    let from = &exact[..exact.len() - 8];
    for (_, blob) in txn.scan_prefix_from(&keys::received_blobs(partition, range.name), from, CANDIDATES_MAX)? {
        if let Some(found) = received(txn, partition, &blob, wanted)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Counts one more reference to the bytes.
pub(super) fn share(txn: &mut Txn<'_>, env: &Env, wanted: WantedBlob) -> Applied<LocalBytes> {
    let Some(found) = find(txn, env.partition, wanted)? else {
        return refuse(Refusal::Replaced, "a blob of the page has gone");
    };
    references::share_blob(txn, env, found.blob).map(|()| found)
}

/// Makes a blob that stands for bytes which the primary cannot read. Reading it fails, as it does there. No lookup by
/// name finds it, so the bytes are asked for again whenever a row names them.
pub(super) fn create_without_bytes(txn: &mut Txn<'_>, env: &Env, range: BlobRange) -> Applied<BlobId> {
    let blob = BlobId(txn.next(env.partition, keys::Counter::Blob)?);
    txn.put(keys::blob(env.partition, blob), &BlobRow { origin: Some(range), ..BlobRow::default() });
    Ok(blob)
}

/// `owner` is the hash of the account for which the blob is counted, or 0 for none.
pub(super) fn create(txn: &mut Txn<'_>, env: &Env, dataset: DatasetId, owner: u64, new: &NewBlob) -> Applied {
    let body = references::take(txn, env, &new.body)?;
    let Some(blob) = body.blobs.first().filter(|part| part.len == new.range.len).map(|part| BlobId(part.blob)) else {
        return refuse(Refusal::Malformed, "a blob has another length than its name says");
    };
    let key = keys::blob(env.partition, blob);
    txn.put(
        key.clone(),
        &BlobRow { origin: Some(new.range), received_for: owner, ..txn.get(&key)?.unwrap_or_default() },
    );
    references::count_received(txn, owner, Direction::Up, new.range.len)?;
    txn.put_bytes(keys::received_blob(env.partition, new.range), blob.0.to_be_bytes().to_vec());
    txn.put_bytes(keys::held_blob(BlobHolder::Mirror(dataset), env.partition, blob), Vec::new());
    Ok(())
}

pub(in crate::apply) fn release_held(txn: &mut Txn<'_>, env: &Env, holder: BlobHolder) -> Applied {
    let mut releases = Releases::default();
    for (key, _) in txn.scan_prefix(&keys::held_blobs(holder), usize::MAX)? {
        if let Some((partition, blob)) = keys::held_blob_of(&key) {
            releases.release_or_queue(txn, &Env { partition, ..*env }, blob)?;
        }
        txn.delete(key);
    }
    Ok(())
}

fn received(
    txn: &Txn<'_>,
    partition: Partition,
    blob: &[u8],
    wanted: WantedBlob,
) -> Result<Option<LocalBytes>, StoreFault> {
    let blob = BlobId(keys::last_u64(blob).unwrap_or(0));
    let Some(row) = txn.get::<BlobRow>(&keys::blob(partition, blob))? else { return Ok(None) };
    let offset = row.origin.and_then(|origin| wanted.range.start.checked_sub(origin.start));
    Ok(offset.filter(|offset| has(&row, *offset, wanted)).map(|offset| LocalBytes { blob, offset }))
}

/// A tree may have split the blob since it got its name.
fn has(row: &BlobRow, offset: u64, wanted: WantedBlob) -> bool {
    let end = offset.saturating_add(wanted.range.len);
    match row.remote.map(RemotePlace::range).or(row.local_range()) {
        Some(held) if wanted.is_for_piece => held.start <= offset && end <= held.end,
        Some(held) => offset == 0 && held == (0..end),
        None => !wanted.is_for_piece && offset == 0 && end == row.inline.len() as u64,
    }
}
