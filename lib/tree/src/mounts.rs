//! The mounts of a tree: a row for each, which counts for as long as its session lives.

use std::collections::BTreeMap;

use proto::tree::change::Report;
use proto::tree::rows::MountRow;

use crate::keys;
use crate::rows::Result;
use crate::store::Tree;

pub(crate) fn report(tree: &mut Tree<'_>, session: u64, report: &Report) -> Result<()> {
    let key = keys::of(keys::MOUNT, &[session]);
    match &report.mount {
        Some(mount) => tree.put(&key, mount),
        None => tree.delete(&key),
    }
}

/// The live mounts by session.
pub(crate) fn live(tree: &Tree<'_>) -> Result<BTreeMap<u64, MountRow>> {
    let mut live = BTreeMap::new();
    for mount in tree.first::<MountRow>(&[keys::MOUNT], usize::MAX)? {
        let session = keys::number(&mount.key, 0);
        if tree.rows.is_session_alive(session)? {
            live.insert(session, mount.row);
        }
    }
    Ok(live)
}

/// Deletes the rows of mounts that died. Returns whether there were any.
pub(crate) fn forget_dead(tree: &mut Tree<'_>) -> Result<bool> {
    let mut found = false;
    for mount in tree.first::<()>(&[keys::MOUNT], usize::MAX)? {
        if !tree.rows.is_session_alive(keys::number(&mount.key, 0))? {
            tree.delete(&mount.key)?;
            found = true;
        }
    }
    Ok(found)
}
