//! A diff as people read it: the keys, versions, paths and settings that differ. It words the changes of `row_diff`.

use std::ops::ControlFlow;

use proto::bucket_snapshot::{AskDiff, DiffPage, Difference, DifferenceKind, Subject};
use proto::rows::ObjectRow;
use proto::tree::errno::Errno;
use proto::tree::rows::SnapshotRow;
use types::ids::Tick;

use crate::inode::SNAP_DIRECTORY;
use crate::internal_snapshots;
use crate::path_diff::PathDiff;
use crate::row_diff::{RowChange, RowDiff};
use crate::rows::{Result, require};
use crate::store::{self, LIVE, Tree};
use crate::{keys, s3_rows, setting_copies, snapshots};

/// A page ends early once its names have this many bytes.
const NAME_BYTES_MAX: usize = 1 << 20;

/// Returns one page of a diff, reading up to `budget` entries of each index. The caller must discard any rows that this
/// writes. Fails with `NotFound` if a snapshot is missing, `Stale` if the cursor belongs to other snapshots, and
/// `Invalid` if the two are in the wrong order.
pub fn page(tree: &mut Tree<'_>, ask: &AskDiff, budget: usize) -> Result<DiffPage> {
    let find = |name: &String| -> Result<_> { Ok(snapshots::find(tree, name.as_bytes())?.ok_or(Errno::NotFound)?) };
    let older = find(&ask.from)?;
    let newer = ask.to.as_ref().map(find).transpose()?;
    between(tree, (older.number(), older), newer.map(|newer| (newer.number(), newer)), ask, budget)
}

/// Like `page`, but compares the internal snapshot of `tick` with the user's snapshot `ask.to`.
pub fn page_from_internal(tree: &mut Tree<'_>, tick: Tick, ask: &AskDiff, budget: usize) -> Result<DiffPage> {
    let older = internal_snapshots::at(tree, tick)?;
    let newer = snapshots::find(tree, ask.to().as_bytes())?.ok_or(Errno::NotFound)?;
    // Paths are read through a snapshot's number, so the internal snapshot temporarily gets a number that no other
    // snapshot has.
    let number = SNAP_DIRECTORY - 1;
    tree.put(&keys::of(keys::SNAPSHOT, &[number.into()]), &older)?;
    between(tree, (number, older), Some((newer.number(), newer)), ask, budget)
}

fn between(
    tree: &mut Tree<'_>,
    (from, older): (u32, SnapshotRow),
    newer: Option<(u32, SnapshotRow)>,
    ask: &AskDiff,
    budget: usize,
) -> Result<DiffPage> {
    let (to, newer_tick) = newer.map_or((LIVE, tree.head.tick), |(number, newer)| (number, newer.tick));
    require(older.tick <= newer_tick, Errno::Invalid)?;
    // The cursor holds the ticks of both snapshots, because between two pages one may be deleted and another take its
    // name.
    let pair = [from.to_be_bytes(), to.to_be_bytes()].concat();
    let cursor = if ask.cursor.is_empty() { &[] } else { ask.cursor.strip_prefix(&pair[..]).ok_or(Errno::Stale)? };
    if to == LIVE && older.is_indexed {
        let bucket = tree.rows.bucket_state()?;
        setting_copies::update(tree, &bucket)?;
    }
    tree.reveal_snapshots();

    let mut tables = vec![keys::INODE, keys::DENTRY, keys::OBJECT, keys::ACCOUNT_ROW];
    tables.extend(ask.by_version.then_some(keys::OLD_VERSION));
    tables.extend(older.is_indexed.then_some(keys::SETTING));
    let rows = RowDiff { tree, older: &older, newer_tick: Tick(newer_tick), tables: &tables };
    let mut paths = PathDiff::new(tree, from, to);
    let mut differences = Vec::new();
    let mut name_bytes = 0;
    let next = rows.page(cursor, budget, &mut |change| {
        let found = match keys::table(&change.key) {
            keys::INODE | keys::DENTRY => paths.describe(&change)?,
            keys::SETTING => vec![of_setting(&change)],
            keys::ACCOUNT_ROW => Vec::from_iter(of_account_row(&change)),
            _ if ask.by_version => of_versions(&rows, &change)?,
            _ => Vec::from_iter(of_object(&change.key, decoded(&change.before)?, decoded(&change.after)?)?),
        };
        name_bytes += found.iter().map(|one| one.name.len() + one.old_name.len()).sum::<usize>();
        differences.extend(found);
        Ok(if name_bytes < NAME_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(DiffPage { errno: None, differences, next: next.map(|next| [pair, next].concat().into()) })
}

fn kind_of(change: &RowChange) -> DifferenceKind {
    match (&change.before, &change.after) {
        (None, _) => DifferenceKind::Added,
        (_, None) => DifferenceKind::Removed,
        _ => DifferenceKind::Modified,
    }
}

fn of_account_row(change: &RowChange) -> Option<Difference> {
    let name = crate::mirror::describe_account_row(&change.key)?.into();
    Some(Difference { kind: kind_of(change).into(), subject: Subject::Account.into(), name, ..Difference::default() })
}

fn of_setting(change: &RowChange) -> Difference {
    let kind = kind_of(change);
    let setting = change.key.get(1).filter(|kind| **kind != setting_copies::VERSIONING).map(|kind| i32::from(*kind));
    Difference { kind: kind.into(), subject: Subject::Setting.into(), setting, ..Difference::default() }
}

fn of_object(key: &[u8], before: Option<ObjectRow>, after: Option<ObjectRow>) -> Result<Option<Difference>> {
    let content = |row: &ObjectRow| (row.id(), row.modified_ms, row.size, row.delete_marker, row.meta.etag.clone());
    let (kind, row) = match (before, after) {
        (Some(before), Some(after)) if content(&before) != content(&after) => (DifferenceKind::Modified, after),
        (Some(before), Some(after)) if before.meta != after.meta => (DifferenceKind::Metadata, after),
        (None, Some(after)) => (DifferenceKind::Added, after),
        (Some(before), None) => (DifferenceKind::Removed, before),
        _ => return Ok(None),
    };
    Ok(Some(Difference {
        kind: kind.into(),
        subject: if row.delete_marker { Subject::DeleteMarker } else { Subject::Object }.into(),
        name: s3_rows::object_key(key)?.into(),
        size: row.size,
        ..Difference::default()
    }))
}

/// A version that only moves between the current object and the old versions makes no difference.
fn of_versions(rows: &RowDiff<'_, '_>, change: &RowChange) -> Result<Vec<Difference>> {
    let key = &change.key;
    let mut found = Vec::new();
    let same_version = |tick: Tick, version: &ObjectRow| -> Result<Option<ObjectRow>> {
        for place in s3_rows::places_of_version(key, version)? {
            if let Some(row) = decoded(&rows.tree.value_at_tick(tick, &place)?)?.filter(|row| row.id() == version.id())
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    };
    let mut add = |id: u64, before, after| -> Result<()> {
        found.extend(of_object(key, before, after)?.map(|one| Difference { version: Some(id), ..one }));
        Ok(())
    };
    if let Some(before) = decoded(&change.before)?
        && same_version(rows.newer_tick, &before)?.is_none()
    {
        add(before.id(), Some(before), None)?;
    }
    if let Some(after) = decoded(&change.after)? {
        add(after.id(), same_version(rows.older.tick(), &after)?, Some(after))?;
    }
    Ok(found)
}

fn decoded(value: &Option<Vec<u8>>) -> Result<Option<ObjectRow>> {
    value.as_deref().map(store::decode).transpose()
}
