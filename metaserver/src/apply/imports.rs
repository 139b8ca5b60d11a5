//! Versions that come from another store. They may arrive in any order, twice, and after clients have changed their key.
//!
//! Invariant: an import never replaces or hides what a client wrote here, nor brings back what one deleted while the
//! bucket was following its source.

use proto::bucket::SettingKind;
use proto::migration::{IMPORTED_BELOW, Imported, is_imported};
use proto::refusal::Refusal;
use proto::rows::{BucketKind, BucketRow, ObjectRow, Versioning};
use proto::version::NULL;
use proto::{keys, level};
use types::ids::BucketId;

use super::bucket_rows::{BucketRows, StoredVersion};
use super::context::{Applied, Env, Stop, refuse};
use super::history::History;
use super::txn::Txn;
use super::versions;
use crate::store::StoreFault;

/// The version of a tombstone that stands for all versions of its key. No version has this id.
const WHOLE_KEY: u64 = IMPORTED_BELOW;

/// Puts `row` at its place among the versions of a key.
pub(super) fn insert(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    row: ObjectRow,
    imported: Imported,
) -> Result<ObjectRow, Stop> {
    let bucket = rows.bucket;
    let env = rows.env;
    let Imported { number, modified_ms, is_null } = imported;
    let lacks_versions = (row.delete_marker || !is_null) && bucket.versioning() == Versioning::Unversioned;
    if bucket.kind() == BucketKind::Tree || lacks_versions || !is_imported(number) {
        return refuse(Refusal::BucketState, "The bucket cannot hold this version.");
    }
    // It keeps its age, so lifecycle rules go on where they were.
    let written_clock_ms = env.clock_ms.saturating_sub(env.now_ms.saturating_sub(modified_ms));
    let mut row = ObjectRow { version: number, is_suspended: is_null, modified_ms, clock_ms: written_clock_ms, ..row };
    let mut is_deleted = rows.txn.get_bytes(&keys::tombstone(bucket.id(), key, row.id()))?.is_some();
    if env.level >= level::SAFE_IMPORTS {
        is_deleted |= rows.txn.get_bytes(&keys::tombstone(bucket.id(), key, WHOLE_KEY))?.is_some();
    }
    match versions::find(rows.txn, bucket.id(), key, row.id())? {
        None if !is_deleted => {}
        Some(earlier) if is_null && (1..=number).contains(&earlier.row.version) => {
            versions::remove(rows, key, &earlier, false)?
        }
        _ => return refuse(Refusal::Precondition, "the version exists, or was replaced or deleted here"),
    }
    if env.level >= level::SAFE_IMPORTS {
        raise_unversioned(rows, key)?;
    }
    let latest = match versions::current(rows.txn, bucket.id(), key)? {
        None => versions::marker(rows.txn, bucket.id(), key)?,
        current => current,
    };
    if latest.as_ref().is_none_or(|latest| latest.row.version < number) {
        return versions::supersede(rows, key, row, latest);
    }
    row.replaced_clock_ms = env.clock_ms.max(1);
    let old = StoredVersion { place: keys::old_version(bucket.id(), key, row.id()), row };
    rows.insert(&old)?;
    Ok(old.row)
}

/// Remembers a delete that leaves no delete marker, if the bucket is following a source.
pub(super) fn note_delete(
    txn: &mut Txn<'_>,
    env: &Env,
    bucket: &BucketRow,
    key: &str,
    version: Option<u64>,
) -> Applied {
    if (version.is_some() || bucket.versioning() == Versioning::Unversioned) && is_following(txn, bucket.id())? {
        let unnamed = if env.level >= level::SAFE_IMPORTS { WHOLE_KEY } else { NULL };
        let place = keys::tombstone(bucket.id(), key, version.unwrap_or(unnamed));
        History::of(bucket, env).put(txn, env, place, Vec::new())?;
    }
    Ok(())
}

/// Like `note_delete`, for a version that a lifecycle rule removes. If it was the latest version, the tombstone covers
/// the whole key, so that no older version is imported in its place.
pub(super) fn note_expiry(rows: &mut BucketRows<'_, '_>, key: &str, version: &StoredVersion) -> Applied {
    if rows.env.level < level::SAFE_IMPORTS {
        return Ok(());
    }
    let removed = if version.row.is_latest() { WHOLE_KEY } else { version.row.id() };
    note_delete(rows.txn, rows.env, rows.bucket, key, (!version.is_current()).then_some(removed))
}

/// Whether a key without versions must not be read from the source. Removing a version that was written here uncovers
/// the source's, so its tombstone does not count.
pub(crate) fn is_deleted(txn: &Txn<'_>, bucket: BucketId, key: &str) -> Result<bool, StoreFault> {
    if !is_following(txn, bucket)? {
        return Ok(false);
    }
    let lowest = txn.scan_prefix(&keys::tombstones(bucket, key), 1)?.pop();
    Ok(lowest.is_some_and(|(place, _)| place <= keys::tombstone(bucket, key, WHOLE_KEY)))
}

pub(crate) fn has_tombstones(txn: &Txn<'_>, bucket: BucketId) -> Result<bool, StoreFault> {
    Ok(!txn.scan_prefix(&keys::content(keys::table::TOMBSTONE, bucket, ""), 1)?.is_empty())
}

/// Numbers an object that was written without versioning above all imports. It stays the null version, in its row.
fn raise_unversioned(rows: &mut BucketRows<'_, '_>, key: &str) -> Applied {
    let bucket = rows.bucket.id();
    let Some(null) = versions::find(rows.txn, bucket, key, NULL)?.filter(|null| null.row.version == 0) else {
        return Ok(());
    };
    // Below feature level 13, imported versions were ordered above the unversioned object. If the key has such imports,
    // that order stays, because clients have seen it.
    let older = versions::older(rows.txn, bucket, key, IMPORTED_BELOW, 1)?.pop();
    if !versions::current(rows.txn, bucket, key)?.iter().chain(&older).any(|other| is_imported(other.row.version)) {
        rows.rewrite(null, |null| (null.row.version, null.row.is_suspended) = (IMPORTED_BELOW, true))?;
    }
    Ok(())
}

pub(super) fn is_following(txn: &Txn<'_>, bucket: BucketId) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::setting(bucket, SettingKind::Source as u8))?.is_some())
}
