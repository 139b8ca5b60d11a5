//! Writes the rows of a backup into the dataset that is being restored. They are foreign bytes, and are checked as a peer's are.

use proto::keys::{self, BlobHolder};
use proto::refusal::Refusal;
use proto::remote::archive::ArchivedRow;
use proto::remote::change::{RestoreAction, RestoreRows};
use proto::remote::rows::{RestoreRow, RestoredCopy};
use proto::rows::{BlobRow, BucketKind, BucketRow, ObjectRow, Versioning};
use proto::tree::rows::Piece;
use tree::keys::{INODE, LINK, OBJECT, OLD_VERSION, PARTS, PIECE, REMOVAL};
use tree::{archive, mirror, s3_rows, withholding};
use types::ids::{BlobId, BucketId, RemoteId};

use crate::apply::account_quotas::Payer;
use crate::apply::bucket_rows::{BucketRows, StoredVersion};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::sites::{accounts, blobs, received_rows};
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::Txn;
use crate::apply::{account_quotas, bucket_lookup, references, settings, trees, versions};

pub(super) fn write(
    txn: &mut Txn<'_>,
    env: &Env,
    remote: RemoteId,
    restore: &RestoreRow,
    page: &RestoreRows,
) -> Applied {
    let actions = page.items.iter().filter_map(|item| item.action.as_ref());
    let Some(bucket) = &restore.bucket else {
        let rows = actions.filter_map(|action| if let RestoreAction::Write(row) = action { Some(row) } else { None });
        return accounts::restore(txn, env, rows);
    };
    let env = &env.in_partition_of(bucket.id);
    let held = txn.scan_prefix(&keys::held_blobs(BlobHolder::Restore(remote)), usize::MAX)?;
    let held = held.iter().filter_map(|(key, _)| keys::held_blob_of(key)).map(|(_, blob)| blob).collect();
    let copy = restore.copy.map(|copy| without_deleted_source(txn, copy)).transpose()?;
    let source_withholds =
        copy.and_then(|copy| copy.source).map_or(Ok(false), |source| settings::withholds(txn, BucketId(source)))?;
    let file_bytes = trees::share(txn, bucket.id())?.files;
    let mut writer = RowWriter { remote, held, clock_ms: page.clock_ms, copy, source_withholds };
    BucketRows::change_unreachable(txn, env, bucket, |rows| {
        actions.into_iter().try_for_each(|action| writer.run(rows, action))
    })?;
    writer
        .held
        .iter()
        .for_each(|blob| txn.put_bytes(keys::held_blob(BlobHolder::Restore(remote), env.partition, *blob), Vec::new()));
    let file_bytes_now = trees::share(txn, bucket.id())?.files;
    if file_bytes_now != file_bytes {
        account_quotas::change_other(txn, Payer::of_bucket(bucket), file_bytes, file_bytes_now)?;
    }
    Ok(())
}

/// The source may be deleted while the restore runs.
fn without_deleted_source(txn: &Txn<'_>, copy: RestoredCopy) -> Applied<RestoredCopy> {
    let source = copy.source.map(|source| bucket_lookup::by_number(txn, BucketId(source))).transpose()?.flatten();
    Ok(RestoredCopy { source: source.map(|bucket| bucket.id) })
}

struct RowWriter {
    remote: RemoteId,
    /// The blobs that are held for the next row, in the order in which they were stored. Those from earlier commands
    /// are also recorded in rows.
    held: Vec<BlobId>,
    clock_ms: u64,
    copy: Option<RestoredCopy>,
    source_withholds: bool,
}

impl RowWriter {
    fn run(&mut self, rows: &mut BucketRows<'_, '_>, action: &RestoreAction) -> Applied {
        let env = rows.env;
        let bucket = rows.bucket;
        let is_tree = bucket.kind() == BucketKind::Tree;
        match action {
            RestoreAction::Store(body) => {
                self.held.extend(references::take(rows.txn, env, body)?.blobs.iter().map(|part| BlobId(part.blob)));
                Ok(())
            }
            RestoreAction::Release(_) => {
                self.held.drain(..).for_each(|blob| {
                    rows.txn
                        .put_bytes(keys::held_blob(BlobHolder::Restore(self.remote), env.partition, blob), Vec::new())
                });
                blobs::release_held(rows.txn, env, BlobHolder::Restore(self.remote))
            }
            RestoreAction::Omit(inode) if is_tree => {
                Ok(TreeRows::new(rows.txn, env, bucket.id()).run(|tree| archive::omit(tree, *inode))?)
            }
            RestoreAction::CountNames(inode) if is_tree => {
                Ok(TreeRows::new(rows.txn, env, bucket.id()).run(|tree| archive::count_names(tree, *inode))?)
            }
            RestoreAction::Discount(lacking) if is_tree => {
                Ok(TreeRows::new(rows.txn, env, bucket.id()).run(|tree| archive::discount(tree, lacking))?)
            }
            RestoreAction::Omit(_) | RestoreAction::CountNames(_) | RestoreAction::Discount(_) => malformed(),
            RestoreAction::Write(row) => match row.key.first() {
                Some(&(OBJECT | OLD_VERSION)) if !is_tree => self.write_version(rows, row),
                Some(&PIECE) if is_tree => self.write_piece(rows, row),
                Some(&(INODE..=PARTS | LINK | REMOVAL)) if is_tree => self.write_tree_row(rows, row),
                _ => malformed(),
            },
        }
    }

    fn write_version(&mut self, rows: &mut BucketRows<'_, '_>, ArchivedRow { key, value }: &ArchivedRow) -> Applied {
        let bucket = rows.bucket;
        let (Ok(mut row), Ok(name), Some(place)) =
            (proto::decode::<ObjectRow>(value), s3_rows::object_key(key), s3_rows::place_of(bucket.id(), key))
        else {
            return malformed();
        };
        if rows.txn.get_bytes(&place)?.is_some() {
            return malformed();
        }
        let blobs = self.take_held(rows, row.body.blobs.iter().map(|part| part.len))?;
        row.body.blobs.iter_mut().zip(blobs).for_each(|(part, blob)| part.blob = blob.0);
        received_rows::adopt_version(rows.txn, rows.env, bucket.id(), &mut row, self.clock_ms)?;
        if let Some(copy) = self.copy {
            let in_source = match copy.source.and_then(|source| s3_rows::place_of(BucketId(source), key)) {
                Some(place) => rows.txn.get(&place)?,
                None => None,
            };
            row.withhold_unless_same(in_source.as_ref(), self.source_withholds);
        }
        let version = StoredVersion { place, row };
        rows.insert(&version)?;
        if version.is_current() { Ok(()) } else { hide_if_latest_is_lost(rows, &name) }
    }

    fn write_tree_row(&self, rows: &mut BucketRows<'_, '_>, ArchivedRow { key, value }: &ArchivedRow) -> Applied {
        let restored = rows.bucket.id();
        let mut in_source = None;
        if let Some(source) = self.copy.and_then(|copy| copy.source)
            && let Some(object_key) = TreeRows::new(rows.txn, rows.env, restored)
                .run(|tree| withholding::object_key(tree, tree.head().tick(), key))?
        {
            let env = &rows.env.in_partition_of(source);
            in_source =
                TreeRows::new(rows.txn, env, BucketId(source)).run(|tree| withholding::file_at(tree, &object_key))?;
        }
        let withheld =
            self.copy.and_then(|_| withholding::withheld_row(key, value, in_source.as_ref(), self.source_withholds));
        let value = withheld.as_deref().unwrap_or(value);
        Ok(TreeRows::new(rows.txn, rows.env, restored).run(|tree| mirror::write_row(tree, key, Some(value)))?)
    }

    fn write_piece(&mut self, rows: &mut BucketRows<'_, '_>, ArchivedRow { key, value }: &ArchivedRow) -> Applied {
        let Ok(piece) = proto::decode::<Piece>(value) else { return malformed() };
        let blobs = self.take_held(rows, piece.inline.is_empty().then_some(piece.len).into_iter())?;
        let piece = Piece { blob: blobs.first().map_or(0, |blob| blob.0), blob_offset: 0, ..piece };
        Ok(TreeRows::new(rows.txn, rows.env, rows.bucket.id()).run(|tree| mirror::write_piece(tree, key, &piece))?)
    }

    /// Hands the held blobs to a row. They must have these lengths.
    fn take_held(&mut self, rows: &mut BucketRows<'_, '_>, lens: impl Iterator<Item = u64>) -> Applied<Vec<BlobId>> {
        let partition = rows.env.partition;
        let mut found = Vec::new();
        for blob in &self.held {
            let row: BlobRow = rows.txn.get(&keys::blob(partition, *blob))?.unwrap_or_default();
            found.push(row.inline.len() as u64 + row.extents.iter().map(|extent| extent.len).sum::<u64>());
            let held = keys::held_blob(BlobHolder::Restore(self.remote), partition, *blob);
            if rows.txn.get_bytes(&held)?.is_some() {
                rows.txn.delete(held);
            }
        }
        if lens.eq(found) { Ok(std::mem::take(&mut self.held)) } else { malformed() }
    }
}

/// Current objects come first, then the old versions of a key from the newest. If a damaged backup lacks the latest version, a delete
/// marker takes its place, so that no older one passes for it.
fn hide_if_latest_is_lost(rows: &mut BucketRows<'_, '_>, key: &str) -> Applied {
    let bucket = rows.bucket;
    let has_latest = versions::current(rows.txn, bucket.id(), key)?.is_some()
        || versions::marker(rows.txn, bucket.id(), key)?.is_some_and(|newest| newest.row.is_latest());
    if has_latest {
        return Ok(());
    }
    rows.settle()?;
    // With versioning suspended the marker would replace the null version.
    let versioned = BucketRow { versioning: Versioning::Enabled.into(), ..bucket.clone() };
    BucketRows::change_unreachable(rows.txn, rows.env, &versioned, |rows| versions::hide(rows, key, None, false))?;
    rows.reload()
}

fn malformed<T>() -> Applied<T> {
    refuse(Refusal::Malformed, "a row of the backup is malformed")
}
