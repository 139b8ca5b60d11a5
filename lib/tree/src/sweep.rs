//! Drops what deleted snapshots leave behind, page by page: old rows that no snapshot sees, and index entries that no diff needs.

use std::collections::BTreeSet;

use proto::counter::StoredCounter;
use proto::tree::errno::Errno;
use proto::tree::rows::{OldRow, SnapshotRow, SweepRow};
use types::ids::Tick;

use crate::rows::{BucketState, Result};
use crate::store::{self, LIVE, Tree, Version};
use crate::{content, keys, s3_rows, setting_copies, snapshots};

/// A page ends once it has released so many blobs of objects.
const OBJECT_BLOBS_MAX: usize = 4096;

/// Looks at up to `budget` old rows of a deleted snapshot. Only rows that were replaced between it and the next snapshot of its
/// kind can have become invisible, or have stopped counting. Returns whether there was such a snapshot.
pub(crate) fn drop_old_rows(tree: &mut Tree<'_>, budget: usize) -> Result<bool> {
    let Some(sweep) = tree.first::<SweepRow>(&[keys::SWEEP], 1)?.pop() else { return Ok(false) };
    let ticks = Ticks::of(tree)?;
    let is_recount = sweep.key == keys::recount();
    let none = BTreeSet::new();
    let later = match keys::name(&sweep.key, 1) {
        _ if is_recount => &none,
        [] => &ticks.named,
        _ => &ticks.internal,
    };
    let next =
        later.range(Tick::of_snapshot(keys::number(&sweep.key, 0)).next()..).next().copied().unwrap_or(Tick(u32::MAX));
    let mut page = tree.scan::<OldRow>(LIVE, &[keys::OLD_BY_TICK], &sweep.row.next, budget)?;
    page.retain(|entry| keys::parse_by_tick(&entry.key).0 <= next);
    let mut last = page.get(budget - 1);
    let mut blob_count = 0;
    for entry in &page {
        if is_recount {
            recount_row(tree, &ticks, entry)?;
            continue;
        }
        blob_count += sweep_row(tree, &ticks, entry)?;
        if blob_count >= OBJECT_BLOBS_MAX {
            last = Some(entry);
            break;
        }
    }
    match last {
        Some(last) => tree.put(&sweep.key, &SweepRow { next: keys::after(&last.key).into() })?,
        None => tree.delete(&sweep.key)?,
    }
    Ok(true)
}

/// Deletes up to `budget` index entries of rows that no snapshot is older than. Returns whether there was such work.
pub(crate) fn trim_index(tree: &mut Tree<'_>, budget: usize) -> Result<bool> {
    let Some(trim) = tree.get::<SweepRow>(LIVE, &[keys::TRIM])? else { return Ok(false) };
    let oldest = tree.head.oldest_indexed_snapshot();
    let mut page = tree.scan::<()>(LIVE, &[keys::WRITTEN_BY_TICK], &trim.next, budget)?;
    page.retain(|entry| oldest == Tick::NONE || entry.since <= oldest);
    page.iter().try_for_each(|entry| tree.delete(&entry.key))?;
    if let Some(last) = page.get(budget - 1) {
        tree.put(&[keys::TRIM], &SweepRow { next: keys::after(&last.key).into() })?;
        return Ok(true);
    }
    if oldest == Tick::NONE {
        setting_copies::update(tree, &BucketState::default())?;
    }
    tree.delete(&[keys::TRIM])?;
    Ok(true)
}

fn recount_row(tree: &mut Tree<'_>, ticks: &Ticks, entry: &Version<OldRow>) -> Result<()> {
    let (until, key) = keys::parse_by_tick(&entry.key);
    if entry.row.snapshot_bytes == 0 || !matches!(keys::table(key), keys::OBJECT | keys::OLD_VERSION) {
        return Ok(());
    }
    let value = tree.rows.get(&keys::old(key, until.into()))?.ok_or(Errno::Io)?;
    if s3_rows::is_counted_later(tree, ticks.named.range(until..).next().copied(), key, &store::decode(&value)?)? {
        tree.release_bytes(entry.row.snapshot_bytes);
        tree.put_as_of(entry.since, &entry.key, &proto::encode(&OldRow { snapshot_bytes: 0, ..entry.row }));
    }
    Ok(())
}

/// The ticks of the existing snapshots: those of users, and internal ones.
struct Ticks {
    named: BTreeSet<Tick>,
    internal: BTreeSet<Tick>,
}

impl Ticks {
    fn of(tree: &Tree<'_>) -> Result<Ticks> {
        let ticks = |rows: Vec<SnapshotRow>| rows.iter().map(|snapshot| snapshot.tick()).collect();
        Ok(Ticks { named: ticks(snapshots::all(tree)?), internal: ticks(snapshots::all_internal(tree)?) })
    }
}

/// Deletes an old row if no snapshot sees it, or stops counting its bytes if no user's snapshot does. Returns how many
/// blobs of an object it has released.
fn sweep_row(tree: &mut Tree<'_>, ticks: &Ticks, entry: &Version<OldRow>) -> Result<usize> {
    let (until, key) = keys::parse_by_tick(&entry.key);
    let is_seen = |by: &BTreeSet<Tick>| by.range(entry.since..until).next().is_some();
    let is_seen_by_user = is_seen(&ticks.named) && !keys::is_of_uploads(keys::table(key));
    if is_seen_by_user || is_seen(&ticks.internal) && entry.row.snapshot_bytes == 0 {
        return Ok(0);
    }
    let old_key = keys::old(key, until.into());
    let value = tree.rows.get(&old_key)?.ok_or(Errno::Io)?;
    tree.release_bytes(entry.row.snapshot_bytes);
    if entry.row.snapshot_bytes > 0 && matches!(keys::table(key), keys::OBJECT | keys::OLD_VERSION) {
        let previous = ticks.named.range(..entry.since).next_back().copied().unwrap_or(Tick::NONE);
        s3_rows::count_at(tree, previous, key, &store::decode(&value)?)?;
    }
    if is_seen(&ticks.internal) {
        tree.put_as_of(entry.since, &entry.key, &proto::encode(&OldRow { snapshot_bytes: 0, ..entry.row }));
        return Ok(0);
    }
    if let Some(piece) = content::blob_holder(&old_key, &value)? {
        tree.rows.release_blob(piece.blob)?;
    }
    let body = s3_rows::kept_body(&old_key, &value)?;
    body.blobs.iter().try_for_each(|part| tree.rows.release_blob_of_object(part.blob))?;
    tree.head.history_bytes =
        tree.rows.lowered(StoredCounter::ReceivedBytes, tree.head.history_bytes, entry.row.history_bytes);
    tree.unindex(entry.since, key);
    tree.delete(&old_key)?;
    tree.delete(&entry.key)?;
    Ok(body.blobs.len())
}
