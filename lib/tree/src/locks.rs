//! Advisory locks. A lock ends with its session. Waiters are in no row, so a dead one cannot inherit a lock.

use proto::tree::change::{Change, Dentry, ReserveLocks, ReturnLocks, SetAttributes, SetLock, Write};
use proto::tree::errno::Errno;
use proto::tree::mounts::{LockInfo, MountsView};
use proto::tree::rows::{InodeRow, Lock, LockKind, LocksRow};

use crate::inode::{self, Inode};
use crate::keys;
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};

/// Locked ranges of one file.
const LOCKS_MAX: usize = 10_000;
/// A page of the list of locks ends after this many files, or with the file that brings it to this many locks.
const PAGE_FILES: usize = 100;
const PAGE_LOCKS: usize = 1000;

/// A lock among `held` that stands in the way of the wanted one.
pub fn conflict_among(held: &[Lock], wanted: &Lock) -> Option<Lock> {
    held.iter().copied().find(|held| excludes(held, wanted))
}

/// Takes, changes or releases a lock among `held`, and returns whether its owner holds any lock afterwards. Fails,
/// leaving `held` unchanged, if the lock conflicts with another, is malformed, or exceeds the limit on locks.
pub fn set_among(held: &mut Vec<Lock>, new: Lock) -> std::result::Result<bool, Errno> {
    if new.first > new.last {
        return Err(Errno::Invalid);
    }
    if conflict_among(held, &new).is_some() {
        return Err(Errno::WouldBlock);
    }
    let locks = merged(held.clone(), new);
    if locks.len() > LOCKS_MAX {
        return Err(Errno::NoLocks);
    }
    *held = locks;
    Ok(held.iter().any(|lock| has_same_owner(lock, &new)))
}

pub(crate) fn conflict(tree: &Tree<'_>, wanted: &SetLock) -> Result<Option<Lock>> {
    // Loading the inode makes the leader revoke the file's delegation, so that a mount which has reserved the file's
    // locks gives them back.
    Inode::try_load(tree, wanted.inode)?;
    Ok(conflict_among(&held(tree, wanted.inode)?, &wanted.lock))
}

/// Returns whether the owner holds any lock on the file afterwards.
pub(crate) fn set(tree: &mut Tree<'_>, inode: u64, new: Lock) -> Result<bool> {
    require(new.first <= new.last, Errno::Invalid)?;
    Inode::load(tree, inode)?;
    // Nothing changes in a snapshot, so there is nothing to exclude.
    if inode::is_in_snapshot(inode) {
        return Ok(false);
    }
    let mut locks = held(tree, inode)?;
    locks.retain(|lock| !(lock.is_reservation && lock.session == new.session));
    let holds_locks = set_among(&mut locks, Lock { is_reservation: false, ..new })?;
    save(tree, inode, locks).map(|()| holds_locks)
}

pub(crate) fn reserve(
    tree: &mut Tree<'_>,
    session: u64,
    ReserveLocks { inode, is_recallable }: ReserveLocks,
) -> Result<()> {
    require(!inode::is_in_snapshot(inode), Errno::ReadOnly)?;
    require(tree.rows.get(&keys::of(keys::INODE, &[inode]))?.is_some(), Errno::Stale)?;
    let mut locks = held(tree, inode)?;
    require(
        locks.iter().all(|lock| is_recallable && lock.session == session && !lock.is_reservation),
        Errno::WouldBlock,
    )?;
    // The session's locks stay behind the reservation. If this command arrives after its mount has given up on it, they are
    // still the true ones.
    let kind = LockKind::Exclusive.into();
    locks.insert(0, Lock { session, kind, last: u64::MAX, is_reservation: true, is_recallable, ..Lock::default() });
    save(tree, inode, locks)
}

pub(crate) fn give_back(tree: &mut Tree<'_>, session: u64, returned: &ReturnLocks) -> Result<()> {
    require(returned.locks.len() <= LOCKS_MAX, Errno::NoLocks)?;
    if !held(tree, returned.inode)?.iter().any(|lock| lock.is_reservation && lock.session == session) {
        return Ok(());
    }
    let locks = returned.locks.iter().map(|lock| Lock { session, is_reservation: false, ..*lock });
    save(tree, returned.inode, locks.collect())
}

/// The name of the database whose journal has this name. SQLite takes no lock on a journal: the database's locks protect it.
pub fn database_of(journal: &Dentry) -> Option<Dentry> {
    let name = [&b"-journal"[..], b"-wal"].into_iter().find_map(|suffix| journal.name.strip_suffix(suffix))?;
    (!name.is_empty()).then(|| Dentry { parent: journal.parent, name: journal.name.slice(..name.len()) })
}

/// Fails with ENOLCK if any session has changed the locks that protect the file of `change` since `ended_session` held one.
/// Every such change drops the locks of ended sessions from the row. For the session 0 it checks nothing.
pub fn require_unchanged_since(tree: &Tree<'_>, ended_session: u64, change: &Change) -> Result<()> {
    let is_unchanged = |inode: u64| -> Result<bool> {
        let row = tree.get::<LocksRow>(LIVE, &key_of(inode))?.unwrap_or_default();
        Ok(row.locks.iter().any(|lock| lock.session == ended_session))
    };
    let at = match change {
        _ if ended_session == 0 => return Ok(()),
        Change::Write(Write { inode, .. }) | Change::SetAttributes(SetAttributes { inode, .. }) => {
            if is_unchanged(*inode)? {
                return Ok(());
            }
            let row = tree.get::<InodeRow>(LIVE, &keys::of(keys::INODE, &[*inode]))?.unwrap_or_default();
            Dentry { parent: row.parent, name: row.name }
        }
        Change::Remove(remove) => remove.at.clone(),
        _ => return Err(Errno::NoLocks.into()),
    };
    let at = database_of(&at).ok_or(Errno::NoLocks)?;
    let database = crate::directory::child(tree, &Inode::load(tree, at.parent)?, &at.name)?.ok_or(Errno::NoLocks)?;
    require(is_unchanged(database.number())?, Errno::NoLocks)
}

/// The locks of live sessions on the files after an inode number.
pub fn page(tree: &Tree<'_>, after_inode: u64) -> Result<MountsView> {
    let mut view = MountsView::default();
    let from = keys::of(keys::LOCKS, &[after_inode.saturating_add(1)]);
    for (count, row) in (1..).zip(tree.scan::<()>(LIVE, &[keys::LOCKS], &from, PAGE_FILES)?) {
        let inode = keys::number(&row.key, 0);
        let mut locks = held(tree, inode)?;
        if locks.first().is_some_and(|lock| lock.is_reservation) {
            locks.truncate(1);
        }
        view.locks.extend(describe(tree, inode, locks)?);
        if count == PAGE_FILES || view.locks.len() >= PAGE_LOCKS {
            view.next_after_inode = Some(inode);
            break;
        }
    }
    Ok(view)
}

/// Adds the file's path and the names of their sessions to some locks.
pub fn describe(tree: &Tree<'_>, inode: u64, locks: Vec<Lock>) -> Result<Vec<LockInfo>> {
    let path = inode::path_for_display(tree, inode)?.unwrap_or_default();
    let describe_one = |lock: Lock| {
        Ok(LockInfo {
            inode,
            path: path.clone(),
            lock,
            holder: tree.rows.session_name(lock.session)?,
            is_waiting: false,
        })
    };
    locks.into_iter().map(describe_one).collect()
}

/// The key of a file's locks within its tree.
pub fn key_of(inode: u64) -> Vec<u8> {
    keys::of(keys::LOCKS, &[inode])
}

fn save(tree: &mut Tree<'_>, inode: u64, locks: Vec<Lock>) -> Result<()> {
    let key = key_of(inode);
    if locks.is_empty() { tree.delete(&key) } else { tree.put(&key, &LocksRow { locks }) }
}

/// The locks of live sessions on a file.
pub fn held(tree: &Tree<'_>, inode: u64) -> Result<Vec<Lock>> {
    let row = tree.get::<LocksRow>(LIVE, &key_of(inode))?.unwrap_or_default();
    let mut live = Vec::new();
    for locks in row.locks.chunk_by(|one, next| (one.session, one.export) == (next.session, next.export)) {
        let Lock { session, export, .. } = locks[0];
        if tree.rows.is_session_alive(session)? && (export == 0 || tree.rows.has_export(export)?) {
            live.extend(locks);
        }
    }
    Ok(live)
}

fn has_same_owner(one: &Lock, other: &Lock) -> bool {
    (one.session, one.export, one.owner, one.is_flock) == (other.session, other.export, other.owner, other.is_flock)
}

fn excludes(held: &Lock, wanted: &Lock) -> bool {
    if held.is_reservation {
        return held.session != wanted.session && wanted.kind() != LockKind::Unlocked;
    }
    let kinds = (held.kind(), wanted.kind());
    matches!(kinds, (_, LockKind::Exclusive) | (LockKind::Exclusive, LockKind::Shared))
        && (held.is_flock == wanted.is_flock || held.is_of_nfs() || wanted.is_of_nfs())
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
