//! The rows of write delegations. They tell any leader in which directories a mount may have changes that are not committed.
//!
//! A row counts only while its session lives. No snapshot, clone or mirror sees it.

use proto::counter::StoredCounter;
use proto::tree::errno::Errno;
use proto::tree::mounts::DelegationRow;
use proto::tree::rows::MountRow;

use crate::keys;
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};

/// The live session to which a unit is delegated.
pub fn holder(tree: &Tree<'_>, unit: u64) -> Result<Option<u64>> {
    let Some(session) = recorded_holder(tree, unit)? else { return Ok(None) };
    Ok(tree.rows.is_session_alive(session)?.then_some(session))
}

/// Whether any unit may be delegated to another session.
pub fn exist_beside(tree: &Tree<'_>, session: u64) -> Result<bool> {
    if tree.head.delegation_count == 0 {
        return Ok(false);
    }
    let own = tree.get::<MountRow>(LIVE, &keys::of(keys::MOUNT, &[session]))?;
    Ok(own.is_none_or(|own| own.delegation_count != tree.head.delegation_count))
}

/// Fails with EAGAIN if another live session holds the unit.
pub fn hold(tree: &mut Tree<'_>, session: u64, unit: u64) -> Result<()> {
    if let Some(earlier) = recorded_holder(tree, unit)? {
        require(earlier == session || !tree.rows.is_session_alive(earlier)?, Errno::WouldBlock)?;
        give_back(tree, earlier, &[unit])?;
    }
    tree.put(&keys::of(keys::DELEGATION, &[unit]), &DelegationRow { session })?;
    tree.put(&keys::of(keys::DELEGATION_BY_SESSION, &[session, unit]), &())?;
    count(tree, session, 1)
}

/// Ends those of these delegations that the session holds.
pub(crate) fn give_back(tree: &mut Tree<'_>, session: u64, units: &[u64]) -> Result<()> {
    let mut ended = 0;
    for unit in units.iter().copied() {
        if recorded_holder(tree, unit)? == Some(session) {
            tree.delete(&keys::of(keys::DELEGATION, &[unit]))?;
            tree.delete(&keys::of(keys::DELEGATION_BY_SESSION, &[session, unit]))?;
            ended += 1;
        }
    }
    if ended == 0 { Ok(()) } else { count(tree, session, -ended) }
}

/// The first `max` units that are delegated to a session.
pub(crate) fn of_session(tree: &Tree<'_>, session: u64, max: u64) -> Result<Vec<u64>> {
    if max == 0 {
        return Ok(Vec::new());
    }
    let rows = tree.first::<()>(&keys::of(keys::DELEGATION_BY_SESSION, &[session]), max as usize)?;
    Ok(rows.iter().map(|row| keys::number(&row.key, 1)).collect())
}

fn recorded_holder(tree: &Tree<'_>, unit: u64) -> Result<Option<u64>> {
    Ok(tree.get::<DelegationRow>(LIVE, &keys::of(keys::DELEGATION, &[unit]))?.map(|row| row.session))
}

fn count(tree: &mut Tree<'_>, session: u64, change: i64) -> Result<()> {
    let key = keys::of(keys::MOUNT, &[session]);
    let mut mount = tree.get::<MountRow>(LIVE, &key)?.unwrap_or_default();
    mount.delegation_count = tree.rows.changed(StoredCounter::Delegations, mount.delegation_count, change);
    tree.head.delegation_count = tree.rows.changed(StoredCounter::Delegations, tree.head.delegation_count, change);
    tree.put(&key, &mount)
}
