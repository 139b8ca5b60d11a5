//! Buckets in the trash: moved there whole, taken out again, or removed page by page.
//!
//! A bucket in the trash has neither a row by name nor one by number, so every command that carries
//! its number is refused like one for a bucket that never was. Objects, uploads, parts, blobs and
//! references stay untouched under its number. Invariants: while a bucket is in the trash nothing
//! is added under its number; once a page of it was removed it cannot be restored.

use bytes::Bytes;
use proto::bucket::{Usage, UsageRow};
use proto::keys;
use proto::outcome::PageDone;
use proto::refusal::Refusal;
use proto::rows::BucketKind;
use proto::rows::{BucketRow, ObjectRow, PartRow, TrashRow, Versioning};
use proto::trash::{PurgeBucket, PurgePage, RestoreBucket, TrashBucket};
use types::ids::{BlobId, BucketId};
use types::names::BucketName;

use super::account_quotas::Payer;
use super::blob_queue::Releases;
use super::bucket_rows::{BucketRows, StoredVersion};
use super::context::{Applied, Env, Stop, refuse};
use super::txn::{Row, Txn};
use super::{account_quotas, buckets, locks, references, settings, trees};

/// The longest time a bucket or volume is kept: a hundred years.
pub(super) const KEEP_MS_MAX: u64 = 36_525 * 86_400_000;
/// Rows of a table that a page looks at.
const PAGE_ROWS: usize = 128;
/// Rows and extents that a page removes before it ends. The row of an object goes whole.
const PAGE_WORK: usize = 1024;

fn trash_row(txn: &Txn<'_>, env: &Env, bucket: BucketId) -> Result<TrashRow, Stop> {
    match txn.get(&keys::trash(env.partition, bucket))? {
        Some(row) => Ok(row),
        None => refuse(Refusal::NoBucket, "no such bucket in the trash"),
    }
}

pub(super) fn put_in(txn: &mut Txn<'_>, env: &Env, body: &TrashBucket) -> Applied<TrashRow> {
    let bucket = buckets::named(txn, env, &body.name)?;
    if body.keep_ms > KEEP_MS_MAX {
        return refuse(Refusal::Malformed, "a bucket is kept for a hundred years at most");
    }
    if !bucket.is_of_drill {
        locks::require_none(txn, env, bucket.id())?;
    }
    buckets::require_no_clone_of(txn, &bucket)?;
    buckets::forget(txn, env, &bucket);
    let row = TrashRow {
        trashed_ms: env.now_ms,
        keep_until_ms: env.now_ms.saturating_add(body.keep_ms),
        keep_until_clock_ms: env.clock_after(body.keep_ms),
        purging: false,
        purged_upto: Bytes::new(),
        ignores_locks: bucket.is_of_drill,
        bucket,
    };
    txn.put(keys::trash(env.partition, row.bucket.id()), &row);
    Ok(row)
}

pub(super) fn restore(txn: &mut Txn<'_>, env: &Env, body: &RestoreBucket) -> Applied<BucketRow> {
    let row = trash_row(txn, env, body.bucket())?;
    if row.purging {
        return refuse(Refusal::Trash, "the bucket is being purged, a part of it is gone");
    }
    let name = if body.name.is_empty() { row.bucket.name.clone() } else { body.name.clone() };
    if let Err(error) = BucketName::new(&name) {
        return refuse(Refusal::Malformed, error.to_string());
    }
    if buckets::is_name_taken(txn, &name)? {
        return refuse(Refusal::BucketExists, format!("there is a bucket {name}"));
    }
    let is_of_drill = row.bucket.is_of_drill && name == row.bucket.name;
    let mut bucket = BucketRow { name, is_of_drill, is_only_history: false, ..row.bucket.clone() };
    move_count(txn, &row.bucket, &bucket)?;
    if !body.settings.is_empty() {
        settings::change(txn, &mut bucket, Versioning::Unversioned, &body.settings)?;
    }
    buckets::remember(txn, env, &bucket);
    txn.delete(keys::trash(env.partition, bucket.id()));
    Ok(bucket)
}

pub(super) fn keep_only_as_history(txn: &mut Txn<'_>, env: &Env, bucket: BucketId) -> Applied {
    let row = trash_row(txn, env, bucket)?;
    let history = BucketRow { is_only_history: true, ..row.bucket.clone() };
    move_count(txn, &row.bucket, &history)?;
    txn.put(keys::trash(env.partition, bucket), &TrashRow { bucket: history, ..row });
    Ok(())
}

/// Follows a change of the bucket's standing, also beyond the quota.
fn move_count(txn: &mut Txn<'_>, old: &BucketRow, new: &BucketRow) -> Applied {
    let from = Payer::of_bucket(old);
    let to = Payer::of_bucket(new);
    if !account_quotas::are_apart(txn, from, to)? {
        return Ok(());
    }
    let usage = txn.get::<UsageRow>(&keys::usage(old.id()))?.unwrap_or_default().usage;
    let share = trees::share(txn, old.id())?;
    let mut other_bytes = share.files.saturating_add(share.snapshots);
    if old.kind() == BucketKind::Flat {
        account_quotas::change_flat(txn, from, usage, Usage::default())?;
        account_quotas::change_flat(txn, to, Usage::default(), usage)?;
    } else {
        other_bytes = other_bytes.saturating_add(usage.bytes);
    }
    account_quotas::change_other(txn, from, other_bytes, 0)?;
    account_quotas::change_other(txn, to, 0, other_bytes)?;
    Ok(())
}

pub(super) fn purge(txn: &mut Txn<'_>, env: &Env, body: &PurgeBucket) -> Applied<TrashRow> {
    let row = TrashRow { purging: true, ..trash_row(txn, env, body.bucket())? };
    txn.put(keys::trash(env.partition, body.bucket()), &row);
    Ok(row)
}

pub(super) fn purge_page(txn: &mut Txn<'_>, env: &Env, body: &PurgePage) -> Applied<PageDone> {
    let mut row = trash_row(txn, env, body.bucket())?;
    if !row.is_due(env.now_ms, env.clock_ms) {
        return refuse(Refusal::Trash, "the bucket is to be kept");
    }
    row.purging = true;
    let mut page = Page { work: 0, upto: std::mem::take(&mut row.purged_upto), ignores_locks: row.ignores_locks };
    let is_gone = BucketRows::change_unreachable(txn, env, &row.bucket, |rows| {
        Ok(page.versions(rows, keys::table::OBJECT)?
            && page.versions(rows, keys::table::OLD_VERSION)?
            && page.uploads(rows)?
            && page.tombstones(rows.txn, body.bucket())?
            && page.tree(rows.txn, env, rows.bucket)?)
    })?;
    let key = keys::trash(env.partition, body.bucket());
    if is_gone {
        settings::erase(txn, body.bucket())?;
        txn.delete(key);
    } else {
        row.purged_upto = page.upto;
        txn.put(key, &row);
    }
    Ok(PageDone { id: body.bucket, has_more: !is_gone })
}

/// Removes a page of the uploads of a bucket in the trash, and returns whether some may be left.
pub(super) fn abort_uploads(txn: &mut Txn<'_>, env: &Env, bucket: BucketId) -> Applied<bool> {
    let Some(row) = txn.get::<TrashRow>(&keys::trash(env.partition, bucket))? else { return Ok(false) };
    if txn.scan_prefix(&keys::uploads(env.partition, bucket), 1)?.is_empty() {
        return Ok(false);
    }
    let mut page = Page { work: 0, upto: Bytes::new(), ignores_locks: false };
    let none_is_left = if row.purging {
        BucketRows::change_unreachable(txn, env, &row.bucket, |rows| page.uploads(rows))?
    } else {
        BucketRows::change_mirrored(txn, env, &row.bucket, |rows| page.uploads(rows))?
    };
    Ok(!none_is_left)
}

/// Progress of a page. Tables go in key order, so one key marks the position and earlier rows are not scanned
/// again.
struct Page {
    work: usize,
    upto: Bytes,
    ignores_locks: bool,
}

impl Page {
    /// Removes current or old versions; returns whether none is left.
    fn versions(&mut self, rows: &mut BucketRows<'_, '_>, table: u8) -> Result<bool, Stop> {
        let found = rows.txn.scan_prefix_from(&keys::content(table, rows.bucket.id(), ""), &self.upto, PAGE_ROWS)?;
        let is_last = found.len() < PAGE_ROWS;
        for (place, value) in found {
            if self.work >= PAGE_WORK {
                return Ok(false);
            }
            self.upto = keys::after(&place).into();
            let version = StoredVersion { place, row: ObjectRow::from_bytes(&value)? };
            self.work += 1 + if self.ignores_locks { rows.discard(&version)? } else { rows.destroy(&version, false)? };
        }
        Ok(is_last)
    }

    /// Removes uploads with their parts; returns whether none is left.
    fn uploads(&mut self, rows: &mut BucketRows<'_, '_>) -> Result<bool, Stop> {
        let partition = rows.env.partition;
        let found = rows.txn.scan_prefix_from(&keys::uploads(partition, rows.bucket.id()), &self.upto, PAGE_ROWS)?;
        let is_last = found.len() < PAGE_ROWS;
        for (key, _) in found {
            let parts = keys::parts(partition, keys::upload_of(&key).unwrap_or(0));
            for (part_key, value) in rows.txn.scan_prefix(&parts, PAGE_WORK)? {
                if self.work >= PAGE_WORK {
                    return Ok(false);
                }
                self.work += 1 + rows.destroy_part(&key, part_key, &PartRow::from_bytes(&value)?)?;
            }
            if self.work >= PAGE_WORK {
                return Ok(false);
            }
            self.work += 1;
            self.upto = keys::after(&key).into();
            rows.history.delete(rows.txn, rows.env, key)?;
        }
        Ok(is_last)
    }

    /// Removes the tombstones of a migration; returns whether none is left.
    fn tombstones(&mut self, txn: &mut Txn<'_>, bucket: BucketId) -> Result<bool, Stop> {
        let found = txn.scan_prefix_from(&keys::content(keys::table::TOMBSTONE, bucket, ""), &self.upto, PAGE_WORK)?;
        let is_last = found.len() < PAGE_WORK;
        found.into_iter().for_each(|(key, _)| self.remove(txn, key));
        Ok(is_last)
    }

    /// Removes the rows of a tree, and all that snapshots keep; returns whether none is left.
    fn tree(&mut self, txn: &mut Txn<'_>, env: &Env, bucket: &BucketRow) -> Result<bool, Stop> {
        let mut releases = Releases::default();
        for (key, value) in txn.scan_prefix_from(&keys::tree_row(bucket.id(), &[]), &self.upto, PAGE_WORK + 1)? {
            if self.work >= PAGE_WORK {
                return Ok(false);
            }
            // The head is the first row.
            if key[keys::TREE_PREFIX_LEN..] == [tree::keys::HEAD] {
                let share = trees::share(txn, bucket.id())?;
                account_quotas::change_other(
                    txn,
                    Payer::of_bucket(bucket),
                    share.files.saturating_add(share.snapshots),
                    0,
                )?;
            }
            if let Some(piece) = tree::content::blob_holder(&key[keys::TREE_PREFIX_LEN..], &value)? {
                self.work += references::release_blob(txn, env, BlobId(piece.blob))?;
            }
            let body = tree::s3_rows::kept_body(&key[keys::TREE_PREFIX_LEN..], &value)?;
            self.work += 1 + body.blobs.len() + releases.release(txn, env, &body)?;
            self.remove(txn, key);
        }
        Ok(true)
    }

    fn remove(&mut self, txn: &mut Txn<'_>, key: Vec<u8>) {
        self.upto = keys::after(&key).into();
        txn.delete(key);
    }
}
