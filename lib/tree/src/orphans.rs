//! Orphans: inodes that have lost their last name and may still be open.
//!
//! Opens are not recorded. Instead orphans are numbered, and each mount reports up to which number it has looked and which of
//! those it has open; it never opens the others again. An orphan is purged once every live mount has passed it. A new mount
//! starts at number 0, so it protects all orphans that still exist.
//!
//! The lasting opens of NFS clients are stored, because they outlive their gateway. An orphan that they keep counts against the quotas.

use std::collections::BTreeSet;

use proto::counter::StoredCounter;
use proto::level;
use proto::tree::errno::Errno;
use proto::tree::query::Poll;
use proto::tree::rows::{OrphanRow, Piece};
use types::ids::Tick;

use crate::inode::{Inode, ROOT};
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree, Version};
use crate::{content, keys, mode, mounts, usage, xattrs};

/// Orphans in one answer.
const PAGE: usize = 10_000;
/// The most orphans of one tree that NFS clients keep. Each purge has to pass them.
const KEPT_MAX: usize = 4096;

/// Saves an inode as an orphan. `parent` is the directory of its last name, or 0.
pub(crate) fn add(tree: &mut Tree<'_>, mut inode: Inode, parent: u64) -> Result<()> {
    let may_count =
        tree.rows.feature_level() >= level::NFS_OPENS && tree.head.has_quotas && mode::is_file(inode.mode());
    let limited = if may_count { usage::limited_ancestors(tree, parent)? } else { Vec::new() };
    let quota_directory = limited.first().map_or(0, Inode::number);
    tree.head.last_orphan += 1;
    inode.node.attributes.orphan = tree.head.last_orphan;
    inode.is_embedded = false;
    // The file no longer counts in the tree's usage, but snapshots may keep its bytes. They stay charged to the account
    // until the purge finds the exact amount.
    let kept = if is_in_snapshot(tree, &inode)? { inode.node.attributes.stored_bytes } else { 0 };
    let snapshot_bytes = tree.hold_bytes(kept);
    let row = OrphanRow { inode: inode.number(), kind: inode.mode() & mode::KIND, snapshot_bytes, quota_directory };
    tree.put(&keys::of(keys::ORPHAN, &[tree.head.last_orphan]), &row)?;
    inode.save(tree)
}

fn is_in_snapshot(tree: &Tree<'_>, inode: &Inode) -> Result<bool> {
    let newest = tree.head.newest_snapshot();
    Ok(newest != Tick::NONE && tree.value_at_tick(newest, &inode.key(keys::INODE))?.is_some())
}

/// The reverse of [`add`], for an inode that gets its first name. The caller saves it.
pub(crate) fn adopt(tree: &mut Tree<'_>, inode: &mut Inode) -> Result<()> {
    inode.is_embedded = true;
    tree.delete(&keys::of(keys::ORPHAN, &[std::mem::take(&mut inode.node.attributes.orphan)]))
}

pub(crate) fn poll(tree: &Tree<'_>, after: u64) -> Result<Poll> {
    let orphans = page(tree, after, PAGE)?;
    Ok(Poll {
        orphans_upto: orphans.get(PAGE - 1).map_or(tree.head.last_orphan, |last| keys::number(&last.key, 0)),
        orphans: orphans.iter().map(|orphan| orphan.row.inode).collect(),
        snapshot_request: if tree.head.requested.is_empty() { 0 } else { tree.head.last_request },
    })
}

/// Deletes up to `budget` inodes and pieces of orphans that no mount can use. Returns whether there were any.
pub(crate) fn purge(tree: &mut Tree<'_>, budget: usize) -> Result<bool> {
    let mounts = mounts::live(tree)?;
    let passed = mounts.values().map(|mount| mount.orphans_upto).min().unwrap_or(u64::MAX);
    let open: BTreeSet<u64> = mounts.into_values().flat_map(|mount| mount.open_orphans).collect();
    let mut left = budget;
    let mut is_oldest = true;
    let mut kept_count = 0;
    let mut orphans = Vec::new().into_iter();
    let mut number = 0;
    while left > 0 {
        if orphans.as_slice().is_empty() {
            orphans = page(tree, number, left + open.len() + kept_count)?.into_iter();
        }
        let Some(orphan) = orphans.next() else { break };
        number = keys::number(&orphan.key, 0);
        if number > passed {
            break;
        }
        let is_kept =
            kept_count < KEPT_MAX && mode::is_file(orphan.row.kind) && tree.rows.is_open_by_nfs(orphan.row.inode)?;
        if is_kept && let Some(file) = Inode::try_load(tree, orphan.row.inode)? {
            kept_count += 1;
            is_oldest = false;
            left -= usize::from(charge(tree, &file)?.has_changed);
            continue;
        }
        if open.contains(&orphan.row.inode) {
            is_oldest = false;
            continue;
        }
        let held_before = tree.head.snapshot_bytes;
        left -= delete_rows(tree, orphan.row.inode, left)?;
        if left > 0 {
            left -= 1;
            tree.release_bytes(orphan.row.snapshot_bytes);
            tree.delete(&orphan.key)?;
            if is_oldest {
                tree.head.purged_orphan = number;
            }
        } else if orphan.row.snapshot_bytes > 0 {
            let found = (tree.head.snapshot_bytes - held_before).min(orphan.row.snapshot_bytes);
            tree.release_bytes(found);
            let snapshot_bytes = tree.rows.lowered(StoredCounter::SnapshotBytes, orphan.row.snapshot_bytes, found);
            tree.put(&orphan.key, &OrphanRow { snapshot_bytes, ..orphan.row })?;
        }
    }
    Ok(left < budget)
}

/// For a change of an orphan's content by an NFS client. Fails if the file has grown beyond the quota of a directory.
pub(crate) fn charge_growth(tree: &mut Tree<'_>, inode: u64) -> Result<()> {
    let file = Inode::load(tree, inode)?;
    let Charged { has_grown, limited, .. } = charge(tree, &file)?;
    for directory in limited.iter().filter(|_| has_grown) {
        let own = directory.node.directory.unwrap_or_default();
        let used = (own.usage.bytes as u64).saturating_add(tree.rows.kept_bytes(directory.number())?);
        require(used <= own.quota.bytes, Errno::Quota)?;
    }
    Ok(())
}

struct Charged {
    has_grown: bool,
    has_changed: bool,
    /// The directories against whose quotas it counts.
    limited: Vec<Inode>,
}

/// Counts an orphan with the largest size that it has had, until it is purged.
fn charge(tree: &mut Tree<'_>, file: &Inode) -> Result<Charged> {
    let key = keys::of(keys::ORPHAN, &[file.node.attributes.orphan]);
    let mut row = tree.get::<OrphanRow>(LIVE, &key)?.ok_or(Errno::Io)?;
    let size = file.node.attributes.size;
    let has_grown = size > row.snapshot_bytes;
    if has_grown {
        let held = tree.hold_bytes(size - row.snapshot_bytes);
        row.snapshot_bytes = tree.rows.raised(StoredCounter::SnapshotBytes, row.snapshot_bytes, held);
        tree.put(&key, &row)?;
    }
    // If that directory has been removed, only the quota of the whole tree is left.
    let is_named = row.quota_directory != 0
        && Inode::try_load_for_totals(tree, row.quota_directory)?.is_some_and(|found| found.parent != 0);
    let limited = usage::limited_ancestors(tree, if is_named { row.quota_directory } else { ROOT })?;
    let mut has_changed = has_grown;
    for directory in &limited {
        has_changed |= tree.rows.set_kept_bytes(directory.number(), file.number(), size.max(row.snapshot_bytes))?;
    }
    Ok(Charged { has_grown, has_changed, limited })
}

/// Deletes an inode and up to `max` of its pieces, and returns how many those were. The inode goes first, so that a half-purged
/// file cannot be read.
fn delete_rows(tree: &mut Tree<'_>, number: u64, max: usize) -> Result<usize> {
    if let Some(mut inode) = Inode::try_load(tree, number)? {
        for name in xattrs::names(tree, &inode)? {
            xattrs::remove(tree, &mut inode, &name)?;
        }
        for key in [keys::INODE, keys::LOCKS, keys::PARTS].map(|table| inode.key(table)) {
            // Deletes the row only if it exists, because a needless deletion would leave a tombstone in the metadata
            // store.
            if tree.rows.get(&key)?.is_some() {
                tree.delete(&key)?;
            }
        }
        if inode.node.attributes.stored_bytes == 0 {
            return Ok(0);
        }
    }
    let pieces = tree.first::<Piece>(&keys::of(keys::PIECE, &[number]), max)?;
    pieces.iter().try_for_each(|piece| content::discard(tree, piece))?;
    Ok(pieces.len())
}

fn page(tree: &Tree<'_>, after: u64, max: usize) -> Result<Vec<Version<OrphanRow>>> {
    let after = after.max(tree.head.purged_orphan);
    if after >= tree.head.last_orphan {
        return Ok(Vec::new());
    }
    tree.scan(LIVE, &[keys::ORPHAN], &keys::of(keys::ORPHAN, &[after + 1]), max)
}
