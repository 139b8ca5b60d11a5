//! Usage and quotas. Every directory holds the totals of its subtree, so `du` is one lookup and a change costs its depth.

use proto::counter::StoredCounter;
use proto::tree::change::SetQuota;
use proto::tree::errno::Errno;
use proto::tree::rows::{Node, Usage};

use crate::inode::{Inode, ROOT};
use crate::rows::{OwnerQuota, Result, require};
use crate::store::Tree;
use crate::{mode, owner_quota};

/// What an inode adds to the usage of the directories above it.
pub(crate) fn weight(inode: &Inode) -> Usage {
    weight_of(&inode.node)
}

pub(crate) fn weight_of(node: &Node) -> Usage {
    match node.directory {
        Some(directory) => Usage { directories: directory.usage.directories.wrapping_add(1), ..directory.usage },
        None if mode::is_file(node.attributes.mode) => {
            let bytes = node.attributes.size as i64;
            let hole_bytes = node.hole_bytes as i64;
            Usage { bytes, files: 1, directories: 0, hole_bytes }
        }
        None => Usage { files: 1, ..Usage::default() },
    }
}

pub(crate) fn negated(usage: Usage) -> Usage {
    Usage {
        bytes: usage.bytes.wrapping_neg(),
        files: usage.files.wrapping_neg(),
        directories: usage.directories.wrapping_neg(),
        hole_bytes: usage.hole_bytes.wrapping_neg(),
    }
}

/// Adds `delta` to a directory and to all above it, and saves them.
pub(crate) fn charge(tree: &mut Tree<'_>, mut inode: Inode, delta: Usage) -> Result<()> {
    loop {
        let number = inode.number();
        let directory = inode.node.directory.as_mut().ok_or(Errno::Io)?;
        if directory.quota.bytes != 0 || directory.quota.inodes != 0 {
            tree.charged.entry(number).or_insert(directory.usage);
        }
        // Sparse files can add up to more than 2^63 bytes.
        directory.usage.bytes.checked_add(delta.bytes).ok_or(Errno::NoSpace)?;
        let changed =
            |value: i64, change| tree.rows.changed(StoredCounter::DirectoryUsage, value as u64, change) as i64;
        directory.usage = Usage {
            bytes: changed(directory.usage.bytes, delta.bytes),
            files: changed(directory.usage.files, delta.files),
            directories: changed(directory.usage.directories, delta.directories),
            hole_bytes: changed(directory.usage.hole_bytes, delta.hole_bytes),
        };
        inode.save_counters(tree)?;
        if number == ROOT {
            tree.grown_bytes = tree.grown_bytes.saturating_add(delta.bytes);
        }
        if inode.parent == 0 || delta == Usage::default() {
            return Ok(());
        }
        inode = Inode::load_for_totals(tree, inode.parent)?;
    }
}

/// Fails if the operation as a whole has grown a directory or the account beyond its quota. Moving files inside a full one stays possible.
pub(crate) fn enforce_quotas(tree: &Tree<'_>) -> Result<()> {
    let fits = |before: i64, now: i64, limit: u64| limit == 0 || now <= before || now as u64 <= limit;
    let inodes = |usage: Usage| usage.files + usage.directories;
    for (number, before) in &tree.charged {
        let now = Inode::load_for_totals(tree, *number)?.node.directory.unwrap_or_default();
        let kept = if now.usage.bytes > before.bytes { tree.rows.kept_bytes(*number)? } else { 0 };
        let with_kept = |bytes: i64| bytes.saturating_add_unsigned(kept);
        require(fits(with_kept(before.bytes), with_kept(now.usage.bytes), now.quota.bytes), Errno::Quota)?;
        require(fits(inodes(*before), inodes(now.usage), now.quota.inodes), Errno::Quota)?;
    }
    owner_quota::enforce(tree)
}

/// Bytes left under the tightest quota above an inode of the live tree.
pub(crate) fn quota_left(tree: &Tree<'_>, inode: &Inode) -> Result<Option<u64>> {
    if crate::inode::is_in_snapshot(inode.number()) {
        return Ok(None);
    }
    let of_owner = owner_quota::current(tree)?.map(OwnerQuota::left_bytes);
    if !tree.head.has_quotas {
        return Ok(of_owner);
    }
    let mut left = Vec::from_iter(of_owner);
    for directory in limited_ancestors(tree, inode.parent)? {
        let own = directory.node.directory.unwrap_or_default();
        let used = (own.usage.bytes as u64).saturating_add(tree.rows.kept_bytes(directory.number())?);
        left.push(own.quota.bytes.saturating_sub(used));
    }
    Ok(left.into_iter().min())
}

/// Those of [`ancestors`] that have a quota of bytes.
pub(crate) fn limited_ancestors(tree: &Tree<'_>, directory: u64) -> Result<Vec<Inode>> {
    let mut all = ancestors(tree, directory)?;
    all.retain(|inode| inode.node.directory.is_some_and(|own| own.quota.bytes != 0));
    Ok(all)
}

/// A directory and all above it.
pub(crate) fn ancestors(tree: &Tree<'_>, mut directory: u64) -> Result<Vec<Inode>> {
    let mut all = Vec::new();
    while directory != 0 {
        let inode = Inode::load_for_totals(tree, directory)?;
        directory = inode.parent;
        all.push(inode);
    }
    Ok(all)
}

pub(crate) fn set_quota(tree: &mut Tree<'_>, set: &SetQuota) -> Result<()> {
    let mut inode = Inode::load_live(tree, set.inode)?;
    inode.node.directory.as_mut().ok_or(Errno::NotDirectory)?.quota = set.quota;
    inode.make_explicit();
    tree.head.has_quotas = true;
    inode.save(tree)
}
