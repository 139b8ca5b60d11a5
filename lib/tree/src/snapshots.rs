//! Snapshots of a whole bucket: requesting, taking and deleting them, by hand or by a schedule.
//!
//! A requested snapshot is taken once every live mount has flushed what it had buffered. Taking it only raises the tick.

use proto::bucket_snapshot::SnapshotList;
use proto::level;
use proto::tree::errno::Errno;
use proto::tree::mounts::MountInfo;
use proto::tree::rows::{InodeRow, Schedule, SnapshotRow, SweepRow, Totals};
use types::ids::Tick;

use crate::inode::{ROOT, SNAP_DIRECTORY};
use crate::rows::{Result, require};
use crate::store::{self, LIVE, Tree};
use crate::{keys, mounts, owner_quota, setting_copies, time};

/// Snapshots of one tree.
pub const SNAPSHOTS_MAX: usize = 1024;
/// The shortest period of a schedule.
pub const EVERY_MS_MIN: u64 = 1000;
/// A requested snapshot waits at most this long for mounts to flush. For a mount that has not flushed by then, the
/// snapshot holds what a crash of that mount would have left, and names it.
const FLUSH_TIMEOUT_MS: u64 = 5000;
const MISSED_MOUNTS_MAX: usize = 10;

/// What an operator is shown.
pub fn list(tree: &Tree<'_>) -> Result<SnapshotList> {
    let mut snapshots = all(tree)?;
    for snapshot in &mut snapshots {
        snapshot.totals = Some(totals(tree, snapshot)?);
    }
    let schedule = tree.head.schedule;
    let held_bytes = tree.head.snapshot_bytes;
    Ok(SnapshotList { snapshots, schedule, held_bytes, is_freeing: is_freeing(tree)? })
}

/// Whether the bucket has a user's snapshot.
pub fn has_any(tree: &Tree<'_>) -> bool {
    tree.head.newest_snapshot != 0
}

pub fn totals(tree: &Tree<'_>, snapshot: &SnapshotRow) -> Result<Totals> {
    if let Some(totals) = snapshot.totals {
        return Ok(totals);
    }
    let root = tree.value_at_tick(snapshot.tick(), &keys::of(keys::INODE, &[ROOT]))?.ok_or(Errno::Io)?;
    let usage = store::decode::<InodeRow>(&root)?.node.and_then(|node| node.directory).unwrap_or_default().usage;
    Ok(Totals { bytes: usage.bytes as u64, objects: (usage.files + usage.directories) as u64 })
}

pub(crate) fn is_freeing(tree: &Tree<'_>) -> Result<bool> {
    Ok(!tree.first::<()>(&[keys::SWEEP], 1)?.is_empty() || tree.rows.get(&[keys::TRIM])?.is_some())
}

/// Oldest first.
pub(crate) fn all_internal(tree: &Tree<'_>) -> Result<Vec<SnapshotRow>> {
    Ok(tree.first(&[keys::INTERNAL_SNAPSHOT], usize::MAX)?.into_iter().map(|found| found.row).collect())
}

/// The ticks of the snapshots that see this old row.
pub fn ticks_seeing(old_key: &[u8], value: &[u8]) -> std::ops::Range<u64> {
    store::since(value).into()..keys::parse_old(old_key).1
}

/// The users' snapshots, oldest first.
pub fn all(tree: &Tree<'_>) -> Result<Vec<SnapshotRow>> {
    Ok(tree.first(&[keys::SNAPSHOT], usize::MAX)?.into_iter().map(|found| found.row).collect())
}

pub(crate) fn find(tree: &Tree<'_>, name: &[u8]) -> Result<Option<SnapshotRow>> {
    Ok(all(tree)?.into_iter().find(|snapshot| snapshot.name.as_bytes() == name))
}

pub(crate) fn request(tree: &mut Tree<'_>, name: &str) -> Result<()> {
    crate::valid_names::check_name(name.as_bytes())?;
    require(!crate::valid_names::is_reserved(name.as_bytes()) && !name.contains(char::is_control), Errno::Invalid)?;
    if let Some(errno) = obstacle(tree, name)? {
        return Err(errno.into());
    }
    require(!owner_quota::is_exceeded(tree)?, Errno::Quota)?;
    enqueue(tree, SnapshotRow { name: name.to_owned(), ..SnapshotRow::default() })
}

/// Why there cannot be another snapshot of this name.
pub(crate) fn obstacle(tree: &Tree<'_>, name: &str) -> Result<Option<Errno>> {
    let known = [all(tree)?, tree.head.requested.clone()].concat();
    if known.iter().any(|snapshot| snapshot.name == name) {
        return Ok(Some(Errno::Exists));
    }
    let number = tree.head.tick - tree.head.internal_ticks + tree.head.requested.len() as u32;
    let is_full = known.len() >= SNAPSHOTS_MAX || number >= SNAP_DIRECTORY;
    Ok(is_full.then_some(Errno::TooMany))
}

fn enqueue(tree: &mut Tree<'_>, snapshot: SnapshotRow) -> Result<()> {
    tree.head.requested.push(SnapshotRow { created_ms: tree.now_ms, ..snapshot });
    tree.head.last_request += 1;
    take_requested(tree).map(drop)
}

/// Takes the requested snapshots for which the mounts have flushed. Returns whether there were any.
pub(crate) fn take_requested(tree: &mut Tree<'_>) -> Result<bool> {
    let before = tree.head.requested.len();
    while let Some(oldest) = tree.head.requested.first() {
        let request = tree.head.last_request + 1 - tree.head.requested.len() as u64;
        let is_overdue = tree.now_ms.abs_diff(oldest.created_ms) >= FLUSH_TIMEOUT_MS;
        if !is_overdue && mounts::live(tree)?.values().any(|mount| mount.flushed_request < request) {
            break;
        }
        let requested = tree.head.requested.remove(0);
        // A request without a name takes no snapshot. Its only purpose was to make the mounts flush.
        if !requested.name.is_empty() {
            let missed_mounts = missed_mounts(tree, request)?;
            let SnapshotRow { name, is_automatic, .. } = requested;
            let snapshot = SnapshotRow { name, is_automatic, missed_mounts, ..of_now(tree)? };
            add(tree, &snapshot)?;
        }
        if requested.is_automatic {
            expire(tree)?;
        }
    }
    Ok(tree.head.requested.len() != before)
}

/// Takes a user's snapshot of this instant, and returns its tick.
pub(crate) fn take(tree: &mut Tree<'_>, name: String, is_automatic: bool, created_ms: u64) -> Result<u32> {
    let snapshot = SnapshotRow { name, is_automatic, created_ms, ..of_now(tree)? };
    add(tree, &snapshot).map(|()| snapshot.tick)
}

fn add(tree: &mut Tree<'_>, snapshot: &SnapshotRow) -> Result<()> {
    tree.put(&keys::of(keys::SNAPSHOT, &[snapshot.number().into()]), snapshot)?;
    tree.head.tick += 1;
    note_change(tree)
}

fn missed_mounts(tree: &Tree<'_>, request: u64) -> Result<Vec<String>> {
    if tree.rows.feature_level() < level::DURABLE_DELEGATIONS {
        return Ok(Vec::new());
    }
    Ok(mounts::not_flushed(tree, request)?.iter().take(MISSED_MOUNTS_MAX).map(MountInfo::label).collect())
}

/// Has the mounts flush as they do for a snapshot.
pub fn request_flush(tree: &mut Tree<'_>) -> Result<()> {
    enqueue(tree, SnapshotRow::default())
}

/// The row of a snapshot of this instant. The caller stores it and raises the tick.
pub(crate) fn of_now(tree: &mut Tree<'_>) -> Result<SnapshotRow> {
    let snapshot = SnapshotRow { tick: tree.head.tick, created_ms: tree.now_ms, ..SnapshotRow::default() };
    if tree.rows.feature_level() < level::BUCKET_SNAPSHOTS {
        return Ok(snapshot);
    }
    let bucket = tree.rows.bucket_state()?;
    setting_copies::update(tree, &bucket)?;
    Ok(SnapshotRow { internal_ticks: tree.head.internal_ticks, is_indexed: true, totals: bucket.totals, ..snapshot })
}

pub fn delete(tree: &mut Tree<'_>, name: &str) -> Result<()> {
    let snapshot = find(tree, name.as_bytes())?.ok_or(Errno::NotFound)?;
    tree.delete(&keys::of(keys::SNAPSHOT, &[snapshot.number().into()]))?;
    tree.put(&keys::of(keys::SWEEP, &[snapshot.tick.into()]), &first_page_of_sweep(snapshot.tick()))?;
    note_change(tree)
}

/// Has the maintenance of a flat bucket go through its old rows, and stop counting bytes that it counts twice.
pub fn count_bytes_again(tree: &mut Tree<'_>) -> Result<()> {
    tree.put(&keys::recount(), &first_page_of_sweep(Tick::NONE))
}

pub(crate) fn first_page_of_sweep(tick: Tick) -> SweepRow {
    SweepRow { next: keys::by_tick(keys::OLD_BY_TICK, tick.next(), &[]).into() }
}

fn note_change(tree: &mut Tree<'_>) -> Result<()> {
    tree.head.snapshots_changed = time::after(tree.head.snapshots_changed, tree.now_ms);
    update_head(tree)
}

/// Updates the snapshot ticks in the head row after a user's or an internal snapshot was added or deleted.
pub(crate) fn update_head(tree: &mut Tree<'_>) -> Result<()> {
    let named = all(tree)?;
    let internal = all_internal(tree)?;
    tree.head.newest_snapshot = named.last().map_or(0, |snapshot| snapshot.tick);
    tree.head.newest_internal_snapshot = internal.last().map_or(0, |snapshot| snapshot.tick);
    let indexed = named.iter().chain(&internal).filter(|snapshot| snapshot.is_indexed);
    let oldest = indexed.map(|snapshot| snapshot.tick).min().unwrap_or(0);
    let before = std::mem::replace(&mut tree.head.oldest_indexed_snapshot, oldest);
    if before != 0 && before != oldest && tree.get::<SweepRow>(LIVE, &[keys::TRIM])?.is_none() {
        let next = keys::by_tick(keys::WRITTEN_BY_TICK, Tick(before), &[]).into();
        tree.put(&[keys::TRIM], &SweepRow { next })?;
    }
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
    // While the account is over its quota, a scheduled snapshot is taken only if it replaces an older one, which may
    // free space.
    let automatic_count = all(tree)?.iter().filter(|snapshot| snapshot.is_automatic).count();
    if automatic_count < tree.head.schedule.keep as usize && owner_quota::is_exceeded(tree)? {
        return Ok(false);
    }
    tree.head.scheduled_ms = tree.now_ms;
    enqueue(tree, SnapshotRow { name, is_automatic: true, ..SnapshotRow::default() })?;
    Ok(true)
}

/// Deletes the automatic snapshots beyond the number to keep. It goes by count and not by age, so a jump of the clock
/// loses one snapshot at most.
fn expire(tree: &mut Tree<'_>) -> Result<()> {
    let Schedule { every_ms: 1.., keep } = tree.head.schedule else { return Ok(()) };
    let newest_first = all(tree)?.into_iter().rev().filter(|snapshot| snapshot.is_automatic);
    newest_first.skip(keep as usize).try_for_each(|snapshot| delete(tree, &snapshot.name))
}
