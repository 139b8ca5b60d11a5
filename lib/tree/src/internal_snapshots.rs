//! Snapshots that Bixi takes for itself, such as the one from which a clone is filled.
//!
//! They hold what is committed and wait for no mount. They have no name, `.snap` does not show them, and they count against no
//! limit or quota. Each belongs to a holder, so several can have one tick.

use proto::tree::errno::Errno;
use proto::tree::rows::SnapshotRow;

use crate::rows::Result;
use crate::store::Tree;
use crate::{keys, snapshots};

/// Takes an internal snapshot of the bucket's current state for `holder`.
pub fn take(tree: &mut Tree<'_>, holder: u64) -> Result<SnapshotRow> {
    let snapshot = snapshots::of_now(tree)?;
    tree.head.tick += 1;
    tree.head.internal_ticks += 1;
    store(tree, holder, snapshot)
}

/// Takes an internal snapshot with the same content as the named user's snapshot. It survives the deletion of that
/// snapshot. Its view of unfinished uploads is incomplete.
pub fn pin(tree: &mut Tree<'_>, holder: u64, name: &str) -> Result<SnapshotRow> {
    let named = snapshots::find(tree, name.as_bytes())?.ok_or(Errno::NotFound)?;
    store(tree, holder, SnapshotRow { name: String::new(), is_automatic: false, ..named })
}

/// Gives `holder` an internal snapshot with the same content as the existing internal snapshot of `tick`.
pub fn share(tree: &mut Tree<'_>, holder: u64, tick: u32) -> Result<SnapshotRow> {
    let found = at(tree, tick)?;
    store(tree, holder, found)
}

/// The internal snapshot of this tick, whether a clone or a mirror holds it.
pub fn at(tree: &Tree<'_>, tick: u32) -> Result<SnapshotRow> {
    Ok(tree.first(&keys::of(keys::INTERNAL_SNAPSHOT, &[tick.into()]), 1)?.pop().ok_or(Errno::NotFound)?.row)
}

pub fn delete(tree: &mut Tree<'_>, holder: u64, tick: u32) -> Result<()> {
    tree.delete(&key_of(tick, holder))?;
    tree.put(&keys::named(keys::SWEEP, &[tick.into()], &[1]), &snapshots::first_page_of_sweep(tick))?;
    snapshots::update_head(tree)
}

fn store(tree: &mut Tree<'_>, holder: u64, snapshot: SnapshotRow) -> Result<SnapshotRow> {
    tree.put(&key_of(snapshot.tick, holder), &snapshot)?;
    snapshots::update_head(tree)?;
    Ok(snapshot)
}

fn key_of(tick: u32, holder: u64) -> Vec<u8> {
    keys::of(keys::INTERNAL_SNAPSHOT, &[tick.into(), holder])
}
