//! Writes rows into a standby's bucket: those of a page from the primary, or those of one of its own snapshots.
//!
//! Locks, quotas and events act at the primary. Usage and references follow as for any write, and snapshots keep what is replaced.

use proto::Encodable;
use proto::bucket::{SettingEntry, SettingKind};
use proto::encryption::{ObjectEncryption, SseKind};
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::{BodyRow, BucketRow, MetaRow, ObjectRow, PartRow, UploadRow, Versioning};
use proto::site::change::Page;
use proto::site::content::{BlobUse, RowChange};
use proto::site::query::WantedBlob;
use proto::site::rows::{DatasetKind, DatasetRow, MIRRORED_UPLOADS_FROM};
use proto::tree::rows::Piece;
use tree::keys::{self as tables, ACCOUNT_ROW, OBJECT, OLD_VERSION, PIECE, UPLOAD, UPLOAD_PART};
use tree::store::unstamped;
use tree::{mirror, row_diff, s3_rows};
use types::ids::{BlobId, BucketId};

use super::{accounts, blobs, datasets};
use crate::apply::account_quotas::Payer;
use crate::apply::bucket_rows::{BucketRows, StoredVersion};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::Txn;
use crate::apply::{account_quotas, references, settings, trees, versions};

/// A row change whose blob numbers have been translated to this site's blobs. Their reference counts already include
/// it.
enum LocalChange {
    Version(Option<Box<ObjectRow>>),
    Part(Option<PartRow>),
    WritePiece(Piece),
    RemovePiece(Piece),
    Plain(Option<Vec<u8>>),
}

/// Applies a page of rows from the primary. The sender's clock was read before the page was sent, so converting an
/// object lock to this site's clock never shortens it.
pub(super) fn apply_page(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, page: &Page) -> Applied {
    let sender_clock_ms = page.clock_ms;
    let convert = |clock_ms: &mut u64| convert_clock(clock_ms, env, sender_clock_ms);
    // All blobs are shared before any row changes, because a change may split or release one that a later row names.
    let mut changes = Vec::new();
    for RowChange { key, value, is_removal, blobs } in &page.rows {
        let mut change = decode(key, value, *is_removal)?;
        match &mut change {
            LocalChange::Version(Some(row)) => {
                share_body(txn, env, &mut row.body, blobs, &page.unreadable)?;
                adopt_version(txn, env, dataset.bucket(), row, sender_clock_ms)?;
            }
            LocalChange::Part(Some(part)) => share_body(txn, env, &mut part.body, blobs, &page.unreadable)?,
            LocalChange::WritePiece(piece) => match blobs[..] {
                [] => (piece.blob, piece.blob_offset) = (0, 0),
                [BlobUse { range, .. }] if range.len == piece.len => {
                    let found = blobs::share(txn, env, WantedBlob { range, is_for_piece: true })?;
                    (piece.blob, piece.blob_offset) = (found.blob.0, found.offset);
                }
                _ => return malformed(),
            },
            LocalChange::Plain(Some(value)) if key[0] == UPLOAD => {
                let mut row: UploadRow = parse(value)?;
                convert(&mut row.clock_ms);
                row.meta.lock.iter_mut().for_each(|lock| convert(&mut lock.retention.until_clock_ms));
                note_key_use(txn, dataset.bucket(), &row.meta)?;
                *value = proto::encode(&row);
            }
            _ => {}
        }
        changes.push((key.to_vec(), change));
    }
    write_all(txn, env, dataset, changes)
}

/// Converts the ages and the lock of another cluster's version to this cluster's clock, and notes the use of its KMS key.
pub(in crate::apply) fn adopt_version(
    txn: &mut Txn<'_>,
    env: &Env,
    bucket: BucketId,
    row: &mut ObjectRow,
    sender_clock_ms: u64,
) -> Applied {
    let lock = row.meta.lock.as_mut().map(|lock| &mut lock.retention.until_clock_ms);
    let clocks = [&mut row.clock_ms, &mut row.replaced_clock_ms].into_iter().chain(lock);
    clocks.for_each(|clock_ms| convert_clock(clock_ms, env, sender_clock_ms));
    note_key_use(txn, bucket, &row.meta)
}

fn convert_clock(clock_ms: &mut u64, env: &Env, sender_clock_ms: u64) {
    if *clock_ms != 0 {
        *clock_ms = clock_ms.saturating_add(env.clock_ms).saturating_sub(sender_clock_ms).max(1);
    }
}

/// Makes the changes of [`tree::mirror_pages::page_back_to`].
pub(super) fn apply_own(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, rows: Vec<row_diff::RowChange>) -> Applied {
    let mut changes = Vec::new();
    for row_diff::RowChange { key, before, after } in rows {
        let value = unstamped(after.as_deref().or(before.as_deref()).unwrap_or_default());
        let change = decode(&key, value, after.is_none())?;
        match &change {
            LocalChange::Version(Some(row)) => references::share(txn, env, &row.body)?,
            LocalChange::Part(Some(part)) => references::share(txn, env, &part.body)?,
            LocalChange::WritePiece(piece) if piece.blob != 0 => references::share_blob(txn, env, BlobId(piece.blob))?,
            _ => {}
        }
        changes.push((key, change));
    }
    write_all(txn, env, dataset, changes)
}

/// Makes the bucket's settings, or the accounts, equal to the copies that the rows have. See [`accounts::install`] for `retires`.
pub(super) fn install(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, retires: bool) -> Applied {
    if dataset.kind() == DatasetKind::Accounts {
        return accounts::install(txn, env, dataset, retires);
    }
    let mut bucket = datasets::bucket(txn, dataset)?;
    let wanted = datasets::in_tree(txn, env, dataset, |tree| mirror::copied_settings(tree, tree.head().tick()))?;
    let present = settings::all(txn, &bucket)?;
    let mut changed: Vec<SettingEntry> =
        wanted.settings.iter().filter(|entry| !present.contains(entry)).cloned().collect();
    // Object lock is enabled for good, and with it the versions.
    let is_removed = |entry: &&SettingEntry| {
        entry.kind() != SettingKind::ObjectLock && wanted.settings.iter().all(|other| other.kind != entry.kind)
    };
    changed.extend(present.iter().filter(is_removed).map(|entry| SettingEntry::removed(entry.kind())));
    // The replication setting is never mirrored, because its rules name this site's own remotes.
    changed.retain(|entry| entry.kind() != SettingKind::Replication);
    let versioning = if bucket.has_lock { Versioning::Enabled } else { wanted.versioning };
    if !changed.is_empty() || versioning != bucket.versioning() {
        bucket.set_versioning(Versioning::Unversioned);
        settings::change(txn, &mut bucket, versioning, &changed)?;
        txn.put(keys::bucket(&bucket.name), &bucket);
    }
    Ok(())
}

fn malformed<T>() -> Applied<T> {
    refuse(Refusal::Malformed, "a row of the page is malformed")
}

fn parse<M: Encodable>(value: &[u8]) -> Applied<M> {
    proto::decode(value).or_else(|_| malformed())
}

fn decode(key: &[u8], value: &[u8], is_removal: bool) -> Applied<LocalChange> {
    let written = (!is_removal).then_some(value);
    Ok(match key.first().copied() {
        Some(OBJECT | OLD_VERSION) if s3_rows::object_key(key).is_ok() => {
            LocalChange::Version(written.map(parse).transpose()?.map(Box::new))
        }
        Some(UPLOAD_PART) if key.len() == 13 && tables::number(key, 0) >= MIRRORED_UPLOADS_FROM => {
            LocalChange::Part(written.map(parse).transpose()?)
        }
        Some(PIECE) if is_removal => LocalChange::RemovePiece(parse(value)?),
        Some(PIECE) => LocalChange::WritePiece(parse(value)?),
        Some(_) => LocalChange::Plain(written.map(<[u8]>::to_vec)),
        None => return malformed(),
    })
}

fn share_body(txn: &mut Txn<'_>, env: &Env, body: &mut BodyRow, uses: &[BlobUse], unreadable: &[BlobUse]) -> Applied {
    if !body.blobs.iter().map(|part| part.len).eq(uses.iter().map(|used| used.range.len)) {
        return malformed();
    }
    for (part, used) in body.blobs.iter_mut().zip(uses) {
        part.blob = if unreadable.iter().any(|lost| lost.range == used.range) {
            blobs::create_without_bytes(txn, env, used.range)?.0
        } else {
            blobs::share(txn, env, WantedBlob { range: used.range, is_for_piece: false })?.blob.0
        };
    }
    Ok(())
}

/// After a promotion the key must not be deleted from under locked versions.
fn note_key_use(txn: &mut Txn<'_>, bucket: BucketId, meta: &MetaRow) -> Applied {
    let method = proto::decode::<ObjectEncryption>(&meta.encryption).unwrap_or_default().method;
    let name = method.key_id.rsplit('/').next().unwrap_or_default();
    let key = keys::kms_use(name, bucket);
    if method.kind() == SseKind::Kms && txn.get_bytes(&key)?.is_none() && txn.get_bytes(&keys::kms_key(name))?.is_some()
    {
        txn.put_bytes(key, Vec::new());
    }
    Ok(())
}

fn belongs_to(kind: DatasetKind, table: u8) -> bool {
    match table {
        ACCOUNT_ROW => kind == DatasetKind::Accounts,
        OBJECT | OLD_VERSION | tables::TOMBSTONE => kind == DatasetKind::Bucket,
        UPLOAD | UPLOAD_PART | tables::SETTING => matches!(kind, DatasetKind::Bucket | DatasetKind::Tree),
        _ => kind == DatasetKind::Tree,
    }
}

fn write_all(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, changes: Vec<(Vec<u8>, LocalChange)>) -> Applied {
    if !changes.iter().all(|(key, _)| belongs_to(dataset.kind(), key[0])) {
        return malformed();
    }
    let bucket = datasets::bucket(txn, dataset)?;
    let file_bytes = trees::share(txn, dataset.bucket())?.files;
    BucketRows::change_mirrored(txn, env, &bucket, |rows| {
        changes.into_iter().try_for_each(|(key, change)| write(rows, &key, change))
    })?;
    let file_bytes_now = trees::share(txn, dataset.bucket())?.files;
    if file_bytes_now != file_bytes {
        account_quotas::change_other(txn, Payer::of_bucket(&bucket), file_bytes, file_bytes_now)?;
    }
    Ok(())
}

fn write(rows: &mut BucketRows<'_, '_>, key: &[u8], change: LocalChange) -> Applied {
    let bucket = rows.bucket;
    let place = s3_rows::place_of(rows.bucket.id(), key).unwrap_or_default();
    match change {
        LocalChange::Version(new) => {
            if let Some(old) = versions::at(rows.txn, place.clone())? {
                if stays_in(bucket, rows.env, &old, new.as_deref()) {
                    rows.discard_moved(&old)?
                } else {
                    _ = rows.discard(&old)?
                }
            }
            new.map_or(Ok(()), |row| rows.insert(&StoredVersion { place, row: *row }))
        }
        LocalChange::Part(new) => {
            let uploads = keys::uploads(rows.env.partition, bucket.id());
            if let Some(old) = rows.txn.get::<PartRow>(&place)? {
                rows.destroy_part(&uploads, place.clone(), &old)?;
            }
            new.map_or(Ok(()), |part| rows.insert_part(&uploads, place, &part))
        }
        LocalChange::WritePiece(piece) => {
            Ok(TreeRows::new(rows.txn, rows.env, bucket.id()).run(|tree| mirror::write_piece(tree, key, &piece))?)
        }
        LocalChange::RemovePiece(piece) => {
            Ok(TreeRows::new(rows.txn, rows.env, bucket.id()).run(|tree| mirror::remove_piece(tree, key, &piece))?)
        }
        LocalChange::Plain(value) => Ok(TreeRows::new(rows.txn, rows.env, bucket.id())
            .run(|tree| mirror::write_row(tree, key, value.as_deref()))?),
    }
}

/// Whether the bytes of a replaced row are still the bucket's, so that snapshots are not charged for them. A current version is
/// taken to become an old one, whose row comes later.
fn stays_in(bucket: &BucketRow, env: &Env, old: &StoredVersion, new: Option<&ObjectRow>) -> bool {
    let is_kept = |new: &ObjectRow| {
        new.body == old.row.body || env.level >= proto::level::STANDINGS && s3_rows::has_bytes_of(new, &old.row)
    };
    old.is_current() && bucket.versioning() == Versioning::Enabled || new.is_some_and(is_kept)
}
