//! Versions that come from another store. They may arrive in any order, twice, and after clients have changed their key.
//!
//! Invariant: an import never replaces or hides what a client wrote here, nor brings back what one deleted while the
//! bucket was following its source.

use proto::bucket::SettingKind;
use proto::keys;
use proto::meta::refusal;
use proto::migration::{IMPORTED_BELOW, Imported};
use proto::rows::{BucketKind, BucketRow, ObjectRow, Versioning};

use super::bucket_rows::{BucketRows, StoredVersion};
use super::context::{Stop, refuse};
use super::txn::Txn;
use super::versions;
use crate::store::StoreFault;

/// Puts `row` at its place among the versions of a key.
pub(super) fn insert(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    row: ObjectRow,
    imported: Imported,
) -> Result<ObjectRow, Stop> {
    let (bucket, env, Imported { number, modified_ms, is_null }) = (rows.bucket, rows.env, imported);
    let lacks_versions = (row.delete_marker || !is_null) && bucket.versioning() == Versioning::Unversioned;
    if bucket.kind() == BucketKind::Tree || lacks_versions || !(1..IMPORTED_BELOW).contains(&number) {
        return refuse(refusal::BUCKET_STATE, "The bucket cannot hold this version.");
    }
    // It keeps its age, so lifecycle rules go on where they were.
    let clock_ms = env.clock_ms.saturating_sub(env.now_ms.saturating_sub(modified_ms));
    let mut row = ObjectRow { version: number, is_suspended: is_null, modified_ms, clock_ms, ..row };
    let is_deleted = rows.txn.get_bytes(&keys::tombstone(bucket.id, key, row.id()))?.is_some();
    match versions::find(rows.txn, bucket.id, key, row.id())? {
        None if !is_deleted => {}
        Some(earlier) if is_null && (1..=number).contains(&earlier.row.version) => {
            versions::remove(rows, key, &earlier, false)?
        }
        _ => return refuse(refusal::PRECONDITION, "the version exists, or was replaced or deleted here"),
    }
    let latest = match versions::current(rows.txn, bucket.id, key)? {
        None => versions::marker(rows.txn, bucket.id, key)?,
        current => current,
    };
    if latest.as_ref().is_none_or(|latest| latest.row.version < number) {
        return Ok(versions::supersede(rows, key, row, latest));
    }
    row.replaced_clock_ms = env.clock_ms.max(1);
    let old = StoredVersion { place: keys::old_version(bucket.id, key, row.id()), row };
    rows.insert(&old);
    Ok(old.row)
}

/// Remembers a delete that leaves no delete marker, if the bucket is following a source.
pub(super) fn note_delete(
    txn: &mut Txn<'_>,
    bucket: &BucketRow,
    key: &str,
    version: Option<u64>,
) -> Result<(), StoreFault> {
    if (version.is_some() || bucket.versioning() == Versioning::Unversioned) && is_following(txn, bucket.id)? {
        txn.put_bytes(keys::tombstone(bucket.id, key, version.unwrap_or_default()), Vec::new());
    }
    Ok(())
}

/// Whether a key without versions must not be read from the source.
pub(crate) fn is_deleted(txn: &Txn<'_>, bucket: u64, key: &str) -> Result<bool, StoreFault> {
    Ok(is_following(txn, bucket)? && !txn.scan_prefix(&keys::tombstones(bucket, key), 1)?.is_empty())
}

fn is_following(txn: &Txn<'_>, bucket: u64) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::setting(bucket, SettingKind::Source as u8))?.is_some())
}
