//! Advisory locks. A lock ends with its session. Waiters are in no row, so a dead one cannot inherit a lock.

use proto::tree::change::SetLock;
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind, LocksRow};

use crate::inode::{self, Inode};
use crate::keys;
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};

/// Locked ranges of one file.
const LOCKS_MAX: usize = 10_000;

/// A lock that stands in the way of the wanted one.
pub(crate) fn conflict(tree: &Tree<'_>, wanted: &SetLock) -> Result<Option<Lock>> {
    Ok(held(tree, wanted.inode)?.into_iter().find(|held| excludes(held, &wanted.lock)))
}

/// Returns whether the owner holds any lock on the file afterwards.
pub(crate) fn set(tree: &mut Tree<'_>, inode: u64, new: Lock) -> Result<bool> {
    require(new.first <= new.last, Errno::Invalid)?;
    Inode::load(tree, inode)?;
    // Nothing changes in a snapshot, so there is nothing to exclude.
    if inode::is_in_snapshot(inode) {
        return Ok(false);
    }
    let held = held(tree, inode)?;
    require(!held.iter().any(|held| excludes(held, &new)), Errno::WouldBlock)?;
    let locks = merged(held, new);
    require(locks.len() <= LOCKS_MAX, Errno::NoLocks)?;
    let holds_locks = locks.iter().any(|lock| has_same_owner(lock, &new));
    let key = keys::of(keys::LOCKS, &[inode]);
    if locks.is_empty() { tree.delete(&key) } else { tree.put(&key, &LocksRow { locks }) }?;
    Ok(holds_locks)
}

fn held(tree: &Tree<'_>, inode: u64) -> Result<Vec<Lock>> {
    let row = tree.get::<LocksRow>(LIVE, &keys::of(keys::LOCKS, &[inode]))?.unwrap_or_default();
    let mut live = Vec::new();
    for locks in row.locks.chunk_by(|one, next| one.session == next.session) {
        if tree.rows.is_session_alive(locks[0].session)? {
            live.extend(locks);
        }
    }
    Ok(live)
}

fn has_same_owner(one: &Lock, other: &Lock) -> bool {
    (one.session, one.owner, one.is_flock) == (other.session, other.owner, other.is_flock)
}

fn excludes(held: &Lock, wanted: &Lock) -> bool {
    let kinds = (held.kind(), wanted.kind());
    matches!(kinds, (_, LockKind::Exclusive) | (LockKind::Exclusive, LockKind::Shared))
        && held.is_flock == wanted.is_flock
        && !has_same_owner(held, wanted)
        && held.first <= wanted.last
        && wanted.first <= held.last
}

/// The new lock replaces its owner's in its range and joins neighbours of the same kind.
fn merged(held: Vec<Lock>, mut new: Lock) -> Vec<Lock> {
    let mut locks = Vec::new();
    for old in held {
        let touches = old.first <= new.last.saturating_add(1) && new.first <= old.last.saturating_add(1);
        if !touches || !has_same_owner(&old, &new) {
            locks.push(old);
        } else if old.kind == new.kind {
            (new.first, new.last) = (new.first.min(old.first), new.last.max(old.last));
        } else {
            locks.extend((old.first < new.first).then(|| Lock { last: new.first - 1, ..old }));
            locks.extend((old.last > new.last).then(|| Lock { first: new.last + 1, ..old }));
        }
    }
    locks.extend((new.kind() != LockKind::Unlocked).then_some(new));
    locks.sort_by_key(|lock| (lock.session, lock.first));
    locks
}

#[cfg(test)]
mod tests {
    use super::{Lock, LockKind, merged};

    #[test]
    fn ranges_of_one_owner_split_and_join() {
        let lock = |kind: LockKind, first, last| Lock { kind: kind.into(), first, last, ..Lock::default() };
        let whole = vec![lock(LockKind::Shared, 0, u64::MAX)];
        let split = merged(whole.clone(), lock(LockKind::Unlocked, 5, 9));
        assert_eq!(split, [lock(LockKind::Shared, 0, 4), lock(LockKind::Shared, 10, u64::MAX)]);
        assert_eq!(merged(split, lock(LockKind::Shared, 5, 9)), whole);
    }
}
