//! Snapshots of a whole tree: requesting, taking and deleting them, by hand or by a schedule.
//!
//! A requested snapshot is taken once every live mount has flushed what it had buffered. Taking it only raises the tick.

use proto::tree::errno::Errno;
use proto::tree::rows::{OldRow, Schedule, SnapshotRow, SweepRow};

use crate::inode::SNAP_DIRECTORY;
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};
use crate::{content, keys, mounts, owner_quota, time};

/// The hidden directory through which each directory shows its snapshots.
pub const DIRECTORY: &[u8] = b".snap";
/// Snapshots of one tree.
pub const SNAPSHOTS_MAX: usize = 1024;
/// The shortest period of a schedule.
pub const EVERY_MS_MIN: u64 = 1000;
/// A mount that has not flushed by then is left out: the snapshot has what its crash would have left.
const FLUSH_TIMEOUT_MS: u64 = 5000;

/// Oldest first.
pub(crate) fn all(tree: &Tree<'_>) -> Result<Vec<SnapshotRow>> {
    Ok(tree.first(&[keys::SNAPSHOT], SNAPSHOTS_MAX)?.into_iter().map(|found| found.row).collect())
}

pub(crate) fn find(tree: &Tree<'_>, name: &[u8]) -> Result<Option<SnapshotRow>> {
    Ok(all(tree)?.into_iter().find(|snapshot| snapshot.name.as_bytes() == name))
}

pub(crate) fn request(tree: &mut Tree<'_>, name: &str) -> Result<()> {
    crate::directory::check_name(name.as_bytes())?;
    require(!crate::directory::is_reserved(name.as_bytes()) && !name.contains(char::is_control), Errno::Invalid)?;
    if let Some(errno) = obstacle(tree, name)? {
        return Err(errno.into());
    }
    require(!owner_quota::is_exceeded(tree)?, Errno::Quota)?;
    enqueue(tree, SnapshotRow { name: name.to_owned(), ..SnapshotRow::default() })
}

/// Why there cannot be another snapshot of this name.
fn obstacle(tree: &Tree<'_>, name: &str) -> Result<Option<Errno>> {
    let known = [all(tree)?, tree.head.requested.clone()].concat();
    if known.iter().any(|snapshot| snapshot.name == name) {
        return Ok(Some(Errno::Exists));
    }
    let is_full = known.len() >= SNAPSHOTS_MAX || tree.head.tick + tree.head.requested.len() as u32 >= SNAP_DIRECTORY;
    Ok(is_full.then_some(Errno::TooMany))
}

fn enqueue(tree: &mut Tree<'_>, snapshot: SnapshotRow) -> Result<()> {
    tree.head.requested.push(SnapshotRow { created_ms: tree.now_ms, ..snapshot });
    tree.head.last_request += 1;
    take_requested(tree).map(drop)
}

/// Takes the requested snapshots for which the mounts have flushed. Returns whether there were any.
pub(crate) fn take_requested(tree: &mut Tree<'_>) -> Result<bool> {
    let before = tree.head.tick;
    while let Some(oldest) = tree.head.requested.first() {
        let request = tree.head.last_request + 1 - tree.head.requested.len() as u64;
        let is_overdue = tree.now_ms.abs_diff(oldest.created_ms) >= FLUSH_TIMEOUT_MS;
        if !is_overdue && mounts::live(tree)?.values().any(|mount| mount.flushed_request < request) {
            break;
        }
        let snapshot = SnapshotRow { tick: tree.head.tick, created_ms: tree.now_ms, ..tree.head.requested.remove(0) };
        tree.put(&keys::of(keys::SNAPSHOT, &[snapshot.tick.into()]), &snapshot)?;
        tree.head.tick += 1;
        note_change(tree)?;
        if snapshot.is_automatic {
            expire(tree)?;
        }
    }
    Ok(tree.head.tick != before)
}

pub(crate) fn delete(tree: &mut Tree<'_>, name: &str) -> Result<()> {
    let tick = u64::from(find(tree, name.as_bytes())?.ok_or(Errno::NotFound)?.tick);
    tree.delete(&keys::of(keys::SNAPSHOT, &[tick]))?;
    tree.put(&keys::of(keys::SWEEP, &[tick]), &SweepRow { next: keys::of(keys::OLD_BY_TICK, &[tick + 1]).into() })?;
    note_change(tree)
}

fn note_change(tree: &mut Tree<'_>) -> Result<()> {
    tree.head.newest_snapshot = all(tree)?.last().map_or(0, |snapshot| snapshot.tick);
    tree.head.snapshots_changed = time::after(tree.head.snapshots_changed, tree.now_ms);
    Ok(())
}

pub(crate) fn set_schedule(tree: &mut Tree<'_>, schedule: Schedule) -> Result<()> {
    let is_valid = schedule.every_ms >= EVERY_MS_MIN && (1..SNAPSHOTS_MAX).contains(&(schedule.keep as usize));
    require(schedule.every_ms == 0 || is_valid, Errno::Invalid)?;
    tree.head.schedule = schedule;
    Ok(())
}

/// Requests a snapshot if this period has had none. Returns whether it did.
pub(crate) fn follow_schedule(tree: &mut Tree<'_>) -> Result<bool> {
    let period = |ms: u64| ms.checked_div(tree.head.schedule.every_ms);
    if period(tree.now_ms) == period(tree.head.scheduled_ms) {
        return Ok(false);
    }
    let name = format!("auto-{}", time::compact_utc(tree.now_ms));
    if obstacle(tree, &name)?.is_some() {
        return Ok(false);
    }
    // Over its account's quota a tree gets only a snapshot that ends an older one, which may free the room.
    let automatic_count = all(tree)?.iter().filter(|snapshot| snapshot.is_automatic).count();
    if automatic_count < tree.head.schedule.keep as usize && owner_quota::is_exceeded(tree)? {
        return Ok(false);
    }
    tree.head.scheduled_ms = tree.now_ms;
    enqueue(tree, SnapshotRow { name, is_automatic: true, ..SnapshotRow::default() })?;
    Ok(true)
}

/// Goes by count and not by age, so a jump of the clock costs one snapshot at most.
fn expire(tree: &mut Tree<'_>) -> Result<()> {
    let Schedule { every_ms: 1.., keep } = tree.head.schedule else { return Ok(()) };
    let newest_first = all(tree)?.into_iter().rev().filter(|snapshot| snapshot.is_automatic);
    newest_first.skip(keep as usize).try_for_each(|snapshot| delete(tree, &snapshot.name))
}

/// Looks at up to `budget` old rows of a deleted snapshot. Only rows that were replaced between it and the next snapshot can have
/// become invisible, and of these the ones written after the previous snapshot. Returns whether there was such a snapshot.
pub(crate) fn sweep(tree: &mut Tree<'_>, budget: usize) -> Result<bool> {
    let Some(sweep) = tree.first::<SweepRow>(&[keys::SWEEP], 1)?.pop() else { return Ok(false) };
    let deleted = keys::number(&sweep.key, 0);
    let ticks: Vec<u64> = all(tree)?.iter().map(|snapshot| snapshot.tick.into()).collect();
    let previous = ticks.iter().copied().rfind(|tick| *tick < deleted).unwrap_or(0);
    let next = ticks.iter().copied().find(|tick| *tick > deleted).unwrap_or(u64::MAX);
    let mut page = tree.scan::<OldRow>(LIVE, &[keys::OLD_BY_TICK], &sweep.row.next, budget)?;
    page.retain(|old| keys::number(&old.key, 0) <= next);
    for old in page.iter().filter(|old| u64::from(old.since) > previous) {
        let key = keys::old(keys::name(&old.key, 1), keys::number(&old.key, 0));
        if let Some(piece) = content::blob_holder(&key, &tree.rows.get(&key)?.ok_or(Errno::Io)?)? {
            tree.rows.release_blob(piece.blob)?;
        }
        tree.release_bytes(old.row.snapshot_bytes);
        tree.delete(&key)?;
        tree.delete(&old.key)?;
    }
    match page.last().filter(|_| page.len() == budget) {
        Some(last) => tree.put(&sweep.key, &SweepRow { next: keys::after(&last.key).into() })?,
        None => tree.delete(&sweep.key)?,
    }
    Ok(true)
}
