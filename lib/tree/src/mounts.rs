//! The mounts of a tree: a row for each, which counts for as long as its session lives.

use std::collections::BTreeMap;

use proto::tree::change::Report;
use proto::tree::rows::MountRow;

use crate::keys;
use crate::rows::Result;
use crate::store::{LIVE, Tree};

pub(crate) fn report(tree: &mut Tree<'_>, session: u64, report: &Report) -> Result<()> {
    let key = keys::of(keys::MOUNT, &[session]);
    match &report.mount {
        Some(mount) => {
            let writes_back = tree.get::<MountRow>(LIVE, &key)?.is_some_and(|old| old.writes_back);
            tree.put(&key, &MountRow { writes_back, ..mount.clone() })
        }
        None => tree.delete(&key),
    }
}

/// Notes that a mount may queue changes from now on.
pub(crate) fn mark_writing_back(tree: &mut Tree<'_>, session: u64) -> Result<()> {
    let key = keys::of(keys::MOUNT, &[session]);
    let row = tree.get::<MountRow>(LIVE, &key)?.unwrap_or_default();
    tree.put(&key, &MountRow { writes_back: true, ..row })
}

/// The sessions of the live mounts that may have queued changes.
pub fn writing_back(tree: &Tree<'_>) -> Result<Vec<u64>> {
    Ok(live(tree)?.into_iter().filter(|(_, mount)| mount.writes_back).map(|(session, _)| session).collect())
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
