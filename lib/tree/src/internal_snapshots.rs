//! Snapshots that Bixi takes for itself, such as the one from which a clone is filled.
//!
//! They hold what is committed and wait for no mount. They have no name, `.snap` does not show them, and they count against no
//! limit or quota. Each belongs to a holder, so several can have one tick.

use proto::tree::errno::Errno;
use proto::tree::rows::SnapshotRow;
use types::ids::{BucketId, DatasetId, RemoteId, Tick};

use crate::rows::Result;
use crate::store::Tree;
use crate::{keys, snapshots};

/// What an internal snapshot is kept for.
#[derive(Clone, Copy)]
pub enum Holder {
    /// The clone that is filled from it.
    Clone(BucketId),
    /// The remote that backs it up or replicates it.
    Remote(RemoteId),
    /// The dataset that mirrors it.
    Mirror(DatasetId),
}

impl Holder {
    fn number(self) -> u64 {
        match self {
            Holder::Clone(BucketId(number)) | Holder::Remote(RemoteId(number)) | Holder::Mirror(DatasetId(number)) => {
                number
            }
        }
    }
}

/// Takes an internal snapshot of this instant.
pub fn take(tree: &mut Tree<'_>, holder: Holder) -> Result<SnapshotRow> {
    let snapshot = snapshots::of_now(tree)?;
    tree.head.tick += 1;
    tree.head.internal_ticks += 1;
    store(tree, holder, snapshot)
}

/// Takes an internal snapshot with the same content as the named user's snapshot. It survives the deletion of that
/// snapshot. Its view of unfinished uploads is incomplete.
pub fn pin(tree: &mut Tree<'_>, holder: Holder, name: &str) -> Result<SnapshotRow> {
    let named = snapshots::find(tree, name.as_bytes())?.ok_or(Errno::NotFound)?;
    store(tree, holder, SnapshotRow { name: String::new(), is_automatic: false, ..named })
}

/// Gives `holder` an internal snapshot with the same content as the existing internal snapshot of `tick`.
pub fn share(tree: &mut Tree<'_>, holder: Holder, tick: Tick) -> Result<SnapshotRow> {
    let found = at(tree, tick)?;
    store(tree, holder, found)
}

/// The internal snapshot of this tick, whether a clone or a mirror holds it.
pub fn at(tree: &Tree<'_>, tick: Tick) -> Result<SnapshotRow> {
    Ok(tree.first(&keys::of(keys::INTERNAL_SNAPSHOT, &[tick.into()]), 1)?.pop().ok_or(Errno::NotFound)?.row)
}

pub fn delete(tree: &mut Tree<'_>, holder: Holder, tick: Tick) -> Result<()> {
    tree.delete(&key_of(tick, holder))?;
    tree.put(&keys::named(keys::SWEEP, &[tick.into()], &[1]), &snapshots::first_page_of_sweep(tick))?;
    snapshots::update_head(tree)
}

fn store(tree: &mut Tree<'_>, holder: Holder, snapshot: SnapshotRow) -> Result<SnapshotRow> {
    tree.put(&key_of(snapshot.tick(), holder), &snapshot)?;
    snapshots::update_head(tree)?;
    Ok(snapshot)
}

fn key_of(tick: Tick, holder: Holder) -> Vec<u8> {
    keys::of(keys::INTERNAL_SNAPSHOT, &[tick.into(), holder.number()])
}
