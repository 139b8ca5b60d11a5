//! The mounts of a tree: a row for each, which counts for as long as its session lives.
//!
//! A mount that may come back after its session has ended is remembered in a second table: one with write-back, so that
//! snapshots can name it, and one that was evicted, so that it is refused.

use std::collections::BTreeMap;

use proto::tree::change::Report;
use proto::tree::errno::Errno;
use proto::tree::mounts::{Join, MountInfo, MountState};
use proto::tree::rows::MountRow;

use crate::inode::path_for_display;
use crate::rows::{Result, require};
use crate::store::{LIVE, Tree};
use crate::{delegations, keys};

const DAY_MS: u64 = 86_400_000;
/// After this long a silent mount is taken for dead.
pub const SILENT_REMEMBERED_MS: u64 = DAY_MS;
const EVICTED_REMEMBERED_MS: u64 = 30 * DAY_MS;
/// The delegated directories of one mount whose paths an operator is shown.
const PATHS_SHOWN: u64 = 10;
const PLACE_LEN_MAX: usize = 4096;

pub(crate) fn report(tree: &mut Tree<'_>, session: u64, report: &Report) -> Result<()> {
    let old = row(tree, session)?.unwrap_or_default();
    let Some(mount) = &report.mount else {
        if old.writes_back {
            tree.rows.keep_outcomes(session, false)?;
        }
        return remove(tree, session, &old);
    };
    let MountRow { writes_back, delegation_count, place, has_joined, .. } = old;
    tree.put(
        &keys::of(keys::MOUNT, &[session]),
        &MountRow { writes_back, delegation_count, place, has_joined, ..mount.clone() },
    )
}

pub(crate) fn join(tree: &mut Tree<'_>, session: u64, join: &Join) -> Result<()> {
    require(join.place.len() <= PLACE_LEN_MAX, Errno::NameTooLong)?;
    for earlier in join.earlier_sessions.iter().copied() {
        let key = keys::of(keys::ABSENT_MOUNT, &[earlier]);
        if let Some(absent) = tree.get::<MountInfo>(LIVE, &key)? {
            require(absent.state() != MountState::Evicted, Errno::NotPermitted)?;
            tree.delete(&key)?;
        }
        if !tree.rows.is_session_alive(earlier)?
            && let Some(old) = row(tree, earlier)?
        {
            remove(tree, earlier, &old)?;
        }
    }
    if join.writes_back {
        tree.rows.keep_outcomes(session, true)?;
    }
    let old = row(tree, session)?.unwrap_or_default();
    tree.put(
        &keys::of(keys::MOUNT, &[session]),
        &MountRow { writes_back: join.writes_back, place: join.place.clone(), has_joined: true, ..old },
    )
}

/// Remembers that a mount is evicted. The caller ends its session.
pub(crate) fn evict(tree: &mut Tree<'_>, session: u64) -> Result<()> {
    let mount = all(tree)?.into_iter().find(|mount| mount.session == session).ok_or(Errno::NotFound)?;
    if let Some(old) = row(tree, session)? {
        remove(tree, session, &old)?;
    }
    remember(tree, MountInfo { state: MountState::Evicted.into(), ..mount })
}

/// The mounts that are live, silent or evicted.
pub fn all(tree: &Tree<'_>) -> Result<Vec<MountInfo>> {
    let mut mounts = Vec::new();
    for found in tree.first::<MountRow>(&[keys::MOUNT], usize::MAX)? {
        let mount = describe(tree, keys::number(&found.key, 0), &found.row)?;
        if mount.state() == MountState::Live || may_bring_changes(&found.row) {
            mounts.push(mount);
        }
    }
    mounts.extend(tree.first(&[keys::ABSENT_MOUNT], usize::MAX)?.into_iter().map(|found| found.row));
    Ok(mounts)
}

/// Like [`all`], with the paths of some delegated directories.
pub(crate) fn all_with_paths(tree: &Tree<'_>) -> Result<Vec<MountInfo>> {
    let mut mounts = all(tree)?;
    for mount in &mut mounts {
        for unit in delegations::of_session(tree, mount.session, mount.delegation_count.min(PATHS_SHOWN))? {
            mount.delegated_paths.extend(path_for_display(tree, unit)?);
        }
    }
    Ok(mounts)
}

/// The mounts that may hold writes from before a request for a snapshot.
pub(crate) fn not_flushed(tree: &Tree<'_>, request: u64) -> Result<Vec<MountInfo>> {
    let live = live(tree)?;
    let mut mounts = all(tree)?;
    mounts.retain(|mount| match live.get(&mount.session) {
        Some(row) => row.flushed_request < request,
        None => mount.state() == MountState::Silent,
    });
    Ok(mounts)
}

/// See [`MountInfo::label`].
pub(crate) fn label(tree: &Tree<'_>, session: u64) -> Result<String> {
    match tree.get::<MountInfo>(LIVE, &keys::of(keys::ABSENT_MOUNT, &[session]))? {
        Some(absent) => Ok(absent.label()),
        None => Ok(describe(tree, session, &row(tree, session)?.unwrap_or_default())?.label()),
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

/// Deletes the rows of mounts whose session has ended, and forgets absent mounts in time. Returns whether there were any.
pub(crate) fn forget_dead(tree: &mut Tree<'_>) -> Result<bool> {
    let mut found = false;
    for mount in tree.first::<MountRow>(&[keys::MOUNT], usize::MAX)? {
        let session = keys::number(&mount.key, 0);
        if tree.rows.is_session_alive(session)? {
            continue;
        }
        remove(tree, session, &mount.row)?;
        // A mount may have thousands of delegations, so one command removes those of only one.
        if may_bring_changes(&mount.row) {
            let silent = describe(tree, session, &mount.row)?;
            return remember(tree, silent).map(|()| true);
        }
        found = true;
    }
    for absent in tree.first::<MountInfo>(&[keys::ABSENT_MOUNT], usize::MAX)? {
        let kept_ms =
            if absent.row.state() == MountState::Evicted { EVICTED_REMEMBERED_MS } else { SILENT_REMEMBERED_MS };
        if tree.now_ms >= absent.row.ended_ms.saturating_add(kept_ms) {
            tree.delete(&absent.key)?;
            found = true;
        }
    }
    Ok(found)
}

fn may_bring_changes(mount: &MountRow) -> bool {
    mount.delegation_count > 0 || (mount.writes_back && mount.has_joined)
}

fn row(tree: &Tree<'_>, session: u64) -> Result<Option<MountRow>> {
    tree.get(LIVE, &keys::of(keys::MOUNT, &[session]))
}

fn describe(tree: &Tree<'_>, session: u64, row: &MountRow) -> Result<MountInfo> {
    let state = if tree.rows.is_session_alive(session)? { MountState::Live } else { MountState::Silent };
    Ok(MountInfo {
        session,
        name: tree.rows.session_name(session)?,
        place: row.place.clone(),
        state: state.into(),
        writes_back: row.writes_back,
        delegation_count: row.delegation_count,
        ..MountInfo::default()
    })
}

fn remember(tree: &mut Tree<'_>, mount: MountInfo) -> Result<()> {
    tree.put(&keys::of(keys::ABSENT_MOUNT, &[mount.session]), &MountInfo { ended_ms: tree.now_ms, ..mount })
}

fn remove(tree: &mut Tree<'_>, session: u64, mount: &MountRow) -> Result<()> {
    let units = delegations::of_session(tree, session, mount.delegation_count)?;
    delegations::give_back(tree, session, &units)?;
    tree.delete(&keys::of(keys::MOUNT, &[session]))
}
