//! The versions of a key in a flat bucket.
//!
//! The object table holds the latest version if that is an object. All others, and every delete marker, are in the table
//! of old versions: the null version at a place of its own, the rest from the newest. So there is at most one null
//! version, and no operation reads more than three old rows, however many the key has.

use proto::keys::{self, Counter};
use proto::migration::IMPORTED_BELOW;
use proto::rows::{BucketRow, ObjectRow, Versioning};
use proto::version::NULL;
use types::ids::BucketId;

use super::bucket_rows::{BucketRows, StoredVersion};
use super::context::{Env, Stop};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

/// Version numbers have the epoch of a mirrored bucket above this bit.
const EPOCH_SHIFT: u32 = 48;

type Lookup = Result<Option<StoredVersion>, StoreFault>;

pub(crate) fn at(txn: &Txn<'_>, place: Vec<u8>) -> Lookup {
    Ok(txn.get(&place)?.map(|row| StoredVersion { place, row }))
}

/// The latest version, if it is an object.
pub(crate) fn current(txn: &Txn<'_>, bucket: BucketId, key: &str) -> Lookup {
    at(txn, keys::object(keys::partition_of(bucket), bucket, key))
}

/// The version that [`ObjectRow::id`] names.
pub(crate) fn find(txn: &Txn<'_>, bucket: BucketId, key: &str, id: u64) -> Lookup {
    match current(txn, bucket, key)? {
        Some(found) if found.row.id() == id => Ok(Some(found)),
        _ => at(txn, keys::old_version(bucket, key, id)),
    }
}

/// The newest `max` rows in the table of old versions whose numbers are lower than `below`.
pub(crate) fn older(
    txn: &Txn<'_>,
    bucket: BucketId,
    key: &str,
    below: u64,
    max: usize,
) -> Result<Vec<StoredVersion>, StoreFault> {
    if below == 0 {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    let from = keys::after(&keys::old_version(bucket, key, below));
    for (place, value) in txn.scan_prefix_from(&keys::old_versions(bucket, key), &from, max)? {
        found.push(StoredVersion { place, row: ObjectRow::from_bytes(&value)? });
    }
    if let Some(null) = at(txn, keys::old_version(bucket, key, NULL))?.filter(|null| null.row.version < below) {
        found.insert(found.partition_point(|other| other.row.version > null.row.version), null);
        found.truncate(max);
    }
    Ok(found)
}

/// For a key without a current object: the delete marker that hides its versions.
pub(crate) fn marker(txn: &Txn<'_>, bucket: BucketId, key: &str) -> Lookup {
    Ok(older(txn, bucket, key, u64::MAX, 1)?.pop())
}

/// Allocates the next version number, which is higher than that of any version in the bucket.
pub(super) fn next_number(txn: &mut Txn<'_>, env: &Env, bucket: &BucketRow) -> Result<u64, Stop> {
    Ok(IMPORTED_BELOW.saturating_add(bucket.epoch << EPOCH_SHIFT) + txn.next(env.partition, Counter::Version)?)
}

/// Makes `row` the latest version and returns it with its number. `current` is what [`current`] finds.
pub(super) fn push(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    mut row: ObjectRow,
    current: Option<ObjectRow>,
) -> Result<ObjectRow, Stop> {
    let bucket = rows.bucket.id();
    let versioning = rows.bucket.versioning();
    let current_place = keys::object(rows.env.partition, bucket, key);
    let mut latest = current.map(|row| StoredVersion { place: current_place, row });
    if versioning != Versioning::Unversioned {
        row.version = next_number(rows.txn, rows.env, rows.bucket)?;
        row.is_suspended = versioning == Versioning::Suspended;
        if latest.is_none() {
            latest = marker(rows.txn, bucket, key)?;
        }
    }
    if let Some(null) = latest.take_if(|latest| latest.row.id() == row.id()) {
        let keeps_bytes = null.row.meta.lock.is_none() && tree::s3_rows::has_bytes_of(&row, &null.row);
        match keeps_bytes && rows.env.level >= proto::level::STANDINGS {
            true => rows.discard_moved(&null)?,
            false => _ = rows.destroy(&null, false)?,
        }
    } else if row.is_suspended
        && let Some(null) = at(rows.txn, keys::old_version(bucket, key, NULL))?
    {
        rows.destroy(&null, false)?;
    }
    supersede(rows, key, row, latest)
}

/// Puts a numbered row above the `latest` version, which becomes noncurrent.
pub(super) fn supersede(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    row: ObjectRow,
    latest: Option<StoredVersion>,
) -> Result<ObjectRow, Stop> {
    let bucket = rows.bucket.id();
    let clock_ms = rows.env.clock_ms;
    if let Some(latest) = latest {
        rows.rewrite(latest, |old| {
            old.place = keys::old_version(bucket, key, old.row.id());
            old.row.replaced_clock_ms = clock_ms.max(1);
        })?;
    }
    let place = if row.delete_marker {
        keys::old_version(bucket, key, row.id())
    } else {
        keys::object(rows.env.partition, bucket, key)
    };
    let new = StoredVersion { place, row };
    rows.insert(&new)?;
    Ok(new.row)
}

/// Deletes a key as a DELETE without a version does. Returns the delete marker, if the bucket has versions.
pub(super) fn hide(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    current: Option<StoredVersion>,
    stays_local: bool,
) -> Result<Option<ObjectRow>, Stop> {
    if rows.bucket.versioning() == Versioning::Unversioned {
        current.map(|current| rows.destroy(&current, false)).transpose()?;
        return Ok(None);
    }
    let mut marker = ObjectRow {
        delete_marker: true,
        stays_local: stays_local && rows.env.level >= proto::level::REMOTES,
        modified_ms: rows.env.now_ms,
        clock_ms: rows.env.clock_ms,
        ..ObjectRow::default()
    };
    marker.meta.owner.clone_from(&rows.bucket.owner);
    push(rows, key, marker, current.map(|current| current.row)).map(Some)
}

/// Removes a version for good. If it was the latest, the one before it takes its place.
pub(super) fn remove(
    rows: &mut BucketRows<'_, '_>,
    key: &str,
    version: &StoredVersion,
    bypass_governance: bool,
) -> Result<(), Stop> {
    rows.destroy(version, bypass_governance)?;
    // The scan begins at the removed version, behind the tombstones of newer ones.
    if version.row.is_latest()
        && let Some(before) = older(rows.txn, rows.bucket.id(), key, version.row.version, 1)?.pop()
    {
        let current_place = keys::object(rows.env.partition, rows.bucket.id(), key);
        rows.rewrite(before, |latest| {
            latest.row.replaced_clock_ms = 0;
            if !latest.row.delete_marker {
                latest.place = current_place;
            }
        })?;
    }
    Ok(())
}
