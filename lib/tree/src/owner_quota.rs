//! A tree's share in the quota of the account that owns it: the sizes of its files, and the bytes that only snapshots hold.
//!
//! An operation adds up by how much it changes that share, and [`Tree::run`] passes the sum on.

use proto::tree::errno::Errno;
use proto::tree::rows::{InodeRow, TreeRow, Usage};

use crate::inode::ROOT;
use crate::keys;
use crate::rows::{OwnerQuota, Result, require};
use crate::store::{Tree, decode};

#[derive(Clone, Copy, Debug, Default)]
pub struct TreeBytes {
    pub files: u64,
    pub snapshots: u64,
}

/// The share of a stored tree whose rows `get` reads. It is nothing once a purge has removed the head.
pub fn share(get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>>) -> Result<TreeBytes> {
    let Some(head) = get(&[keys::HEAD])? else { return Ok(TreeBytes::default()) };
    Ok(TreeBytes { files: usage(get)?.bytes as u64, snapshots: decode::<TreeRow>(&head)?.snapshot_bytes })
}

/// What lies below the root of a stored tree. A flat bucket has no root.
pub fn usage(get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>>) -> Result<Usage> {
    let root = get(&keys::of(keys::INODE, &[ROOT]))?.map(|root| decode::<InodeRow>(&root)).transpose()?;
    Ok(root.and_then(|root| root.node?.directory).unwrap_or_default().usage)
}

/// The quota with what the operation has changed so far.
pub(crate) fn current(tree: &Tree<'_>) -> Result<Option<OwnerQuota>> {
    let with_growth = |quota: OwnerQuota| OwnerQuota {
        used_bytes: quota.used_bytes.saturating_add_signed(tree.grown_bytes),
        ..quota
    };
    Ok(tree.rows.owner_quota()?.map(with_growth))
}

pub(crate) fn is_exceeded(tree: &Tree<'_>) -> Result<bool> {
    Ok(current(tree)?.is_some_and(OwnerQuota::is_exceeded))
}

/// Fails if the operation as a whole has grown the tree beyond the quota.
pub(crate) fn enforce(tree: &Tree<'_>) -> Result<()> {
    require(tree.grown_bytes <= 0 || !is_exceeded(tree)?, Errno::Quota)
}
