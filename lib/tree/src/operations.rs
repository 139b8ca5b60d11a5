//! The entry points: one function for each kind of command and query.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::level;
use proto::tree::change::{Action, Caller, Change, Changed, SetAttributes, Transition};
use proto::tree::errno::Errno;
use proto::tree::mounts::MountsView;
use proto::tree::query::{Question, TreeStatus, TreeView};
use proto::tree::rows::{Lock, TreeRow};

use crate::inode::{Inode, ROOT};
use crate::rows::{Result, Rows};
use crate::store::{self, Tree};
use crate::{
    attributes, content, copy, delegations, directory, keys, locks, lost_and_found, mode, mounts, names, orphans,
    security, snapshots, sweep, time, usage, xattrs,
};

/// Makes an empty tree. Any user may write to its root until an operator changes the mode.
pub fn format(rows: &mut dyn Rows, now_ms: u64) -> Result<()> {
    begin_history(rows, now_ms);
    Tree::run(rows, now_ms, |tree| names::allocate(tree, &Caller::default(), mode::DIRECTORY | 0o777)?.save(tree))
}

/// Writes the head, which is all that a flat bucket needs to have snapshots.
pub fn begin_history(rows: &mut dyn Rows, now_ms: u64) {
    let head = TreeRow { tick: 1, snapshots_changed: time::of_ms(now_ms), ..TreeRow::default() };
    rows.put(&[keys::HEAD], store::encode(head.tick(), &head));
}

/// Carries out an operation of the mount that has `session`. Permissions for content, locks and extended attributes are the
/// gateway's to check, since they depend on how the file was opened.
pub fn change(tree: &mut Tree<'_>, session: u64, caller: &Caller, change: &Change) -> Result<Changed> {
    let nothing = |()| Changed::default();
    let changed = match change {
        Change::Create(create) => names::create(tree, caller, create).and_then(|inode| outcome(tree, &inode)),
        Change::Link(link) => names::link(tree, caller, link).and_then(|inode| outcome(tree, &inode)),
        // A removal skips the quota check, even though a file with several hard links may then be counted in another
        // directory.
        Change::Remove(remove) => return names::remove(tree, caller, remove).map(nothing),
        Change::Rename(rename) => names::rename(tree, caller, rename).map(nothing),
        Change::SetAttributes(set) => attributes::set(tree, caller, set),
        Change::Write(write) => content::write(tree, caller, write).and_then(|inode| outcome(tree, &inode)),
        Change::Rewrite(rewrite) => content::rewrite(tree, rewrite).map(nothing),
        Change::Allocate(allocate) => content::allocate(tree, caller, allocate),
        Change::SetXattr(set) => xattrs::set(tree, set).and_then(|inode| outcome(tree, &inode)),
        Change::SetLock(set) => {
            let holds_locks = locks::set(tree, set.inode, Lock { session, ..set.lock })?;
            Ok(Changed { holds_locks, ..Changed::default() })
        }
        Change::Report(report) => {
            mounts::report(tree, session, report)?;
            snapshots::take_requested(tree).map(|_| Changed::default())
        }
        Change::CreateUnnamed(create) => {
            names::create_unnamed(tree, caller, create).and_then(|inode| outcome(tree, &inode))
        }
        Change::RenameWithWhiteout(rename) => names::rename_with_whiteout(tree, caller, rename).map(nothing),
        Change::CopyRange(range) => copy::copy(tree, caller, range),
        Change::ReserveInodes(reserve) => {
            mounts::mark_writing_back(tree, session)?;
            Ok(Changed { first_reserved_inode: names::take_numbers(tree, reserve.count)?, ..Changed::default() })
        }
        Change::ReserveLocks(reserve) => locks::reserve(tree, session, *reserve).map(nothing),
        Change::ReturnLocks(returned) => locks::give_back(tree, session, returned).map(nothing),
        Change::Join(join) => mounts::join(tree, session, join).map(nothing),
        Change::HoldDelegations(held) => {
            held.units.iter().try_for_each(|unit| delegations::hold(tree, session, *unit)).map(nothing)
        }
        Change::ReturnDelegations(returned) => delegations::give_back(tree, session, &returned.units).map(nothing),
        Change::MakeRescueDirectory(name) => {
            lost_and_found::make_directory(tree, name).and_then(|inode| outcome(tree, &inode))
        }
        Change::NoteSaved(saved) => lost_and_found::note(tree, session, saved).map(nothing),
    }?;
    let may_grow = matches!(
        change,
        Change::Write(_) | Change::Allocate(_) | Change::SetAttributes(SetAttributes { size: Some(_), .. })
    );
    if may_grow
        && caller.nfs.is_some()
        && changed.attributes.orphan != 0
        && tree.rows.feature_level() >= level::NFS_OPENS
    {
        orphans::charge_growth(tree, changed.attributes.inode)?;
    }
    // Quotas are not enforced for a queued change, because refusing it would lose all changes queued after it. Mounts
    // stop queuing when they are near a quota.
    if tree.queued.is_none() {
        usage::enforce_quotas(tree)?;
    }
    Ok(changed)
}

/// [`change`], with `Changed::transitions`.
pub fn change_with_transitions(tree: &mut Tree<'_>, session: u64, caller: &Caller, wanted: &Change) -> Result<Changed> {
    let inodes = match wanted {
        Change::Create(create) => vec![create.at.parent],
        Change::Link(link) => vec![link.at.parent],
        Change::Remove(remove) => vec![remove.at.parent],
        Change::Rename(rename) => vec![rename.from.parent, rename.to.parent],
        Change::SetAttributes(set) => vec![set.inode],
        Change::Write(write) => vec![write.inode],
        _ => Vec::new(),
    };
    let attributes = |tree: &Tree<'_>| -> Result<Vec<_>> {
        inodes.iter().map(|inode| Ok(Inode::load(tree, *inode)?.node.attributes)).collect()
    };
    let before = attributes(tree)?;
    let changed = change(tree, session, caller, wanted)?;
    let pairs = before.into_iter().zip(attributes(tree)?);
    Ok(Changed {
        transitions: pairs.map(|(before, after)| Transition { before: Some(before), after }).collect(),
        ..changed
    })
}

/// Carries out an operator's command.
pub fn manage(tree: &mut Tree<'_>, action: &Action) -> Result<()> {
    match action {
        Action::SetQuota(set) => usage::set_quota(tree, set),
        Action::RemoveAll(at) => names::remove_all(tree, at),
        Action::TakeSnapshot(snapshot) => snapshots::request(tree, &snapshot.name),
        Action::DeleteSnapshot(snapshot) => snapshots::delete(tree, &snapshot.name),
        Action::SetSchedule(schedule) => snapshots::set_schedule(tree, *schedule),
        Action::Evict(session) => mounts::evict(tree, *session),
        Action::AcknowledgeSaved(id) => lost_and_found::acknowledge(tree, *id),
        Action::SetSnapDirectory(set) => {
            tree.head.hides_snapshots = set.is_hidden;
            Ok(())
        }
    }
}

/// Does background work, up to `budget` rows of each kind. Returns whether there was any.
pub fn maintain(tree: &mut Tree<'_>, budget: usize) -> Result<bool> {
    // A standby does not repeat the primary's maintenance, because its results arrive with the diffs.
    if tree.head.is_read_only {
        return Ok(mounts::forget_dead(tree)? | sweep::drop_old_rows(tree, budget)? | sweep::trim_index(tree, budget)?);
    }
    Ok(mounts::forget_dead(tree)?
        | snapshots::take_requested(tree)?
        | snapshots::follow_schedule(tree)?
        | sweep::drop_old_rows(tree, budget)?
        | sweep::trim_index(tree, budget)?
        | names::empty_removed(tree, budget)?
        | orphans::purge(tree, budget)?)
}

/// The times, in milliseconds since 1970, at which no snapshot of an unchanged tree becomes due. `None` if none ever does.
pub fn quiet_period(tree: &Tree<'_>) -> Option<Range<u64>> {
    if !tree.head.requested.is_empty() {
        return Some(0..0);
    }
    let start_ms = tree.now_ms - tree.now_ms.checked_rem(tree.head.schedule.every_ms)?;
    Some(start_ms..start_ms.saturating_add(tree.head.schedule.every_ms))
}

pub fn answer(tree: &Tree<'_>, caller: &Caller, question: &Question) -> Result<TreeView> {
    Ok(match question {
        Question::Lookup(at) => view(directory::lookup(tree, caller, at)?),
        Question::Stat(ask) => view(Inode::load(tree, ask.inode)?),
        Question::Open(ask) => {
            let inode = Inode::load(tree, ask.inode)?;
            TreeView { quota_left: usage::quota_left(tree, &inode)?, ..view(inode) }
        }
        Question::List(ask) => directory::list(tree, caller, ask)?,
        Question::Map(ask) => {
            let file = Inode::load(tree, ask.inode)?;
            TreeView {
                map: Some(content::map(tree, &file, ask.offset..ask.offset.saturating_add(ask.len))?),
                ..view(file)
            }
        }
        Question::Xattr(ask) => {
            let value = xattrs::get(tree, &Inode::load(tree, ask.inode)?, &ask.name)?.ok_or(Errno::NoAttribute)?;
            TreeView { value, ..TreeView::default() }
        }
        Question::XattrNames(ask) => {
            let inode = Inode::load(tree, ask.inode)?;
            let names = xattrs::names(tree, &inode)?.into_iter().flat_map(|name| name.into_iter().chain([0]));
            TreeView {
                value: security::list(inode.node.security.as_deref()).chain(names).collect(),
                ..TreeView::default()
            }
        }
        Question::TestLock(wanted) => TreeView { conflict: locks::conflict(tree, wanted)?, ..TreeView::default() },
        Question::Poll(ask) => TreeView { poll: Some(orphans::poll(tree, ask.after)?), ..TreeView::default() },
        Question::Parents(ask) => TreeView { parents: names::parents(tree, ask.inode)?, ..TreeView::default() },
        // It reads the whole tree, so it needs frozen rows: see `check::run`.
        Question::Check(_) => return Err(Errno::Unsupported.into()),
        Question::Mounts(_) => TreeView::of_mounts(MountsView {
            mounts: mounts::all_with_paths(tree)?,
            saved: lost_and_found::notes(tree)?,
            ..MountsView::default()
        }),
        // These need what the leader has in memory.
        Question::Locks(_)
        | Question::AwaitLock(_)
        | Question::LockRecalls(_)
        | Question::RenewLease(_)
        | Question::AcknowledgeRecalls(_)
        | Question::EndLease(_)
        | Question::Delegation(_)
        | Question::AcknowledgeRevocations(_)
        | Question::RevokeAll(_) => return Err(Errno::Unsupported.into()),
        Question::Status(_) => TreeView { status: Some(status(tree)?), ..TreeView::default() },
    })
}

/// Totals, snapshots and pending work.
pub fn status(tree: &Tree<'_>) -> Result<TreeStatus> {
    let mounts = mounts::live(tree)?;
    let mut open: BTreeSet<&u64> = mounts.values().flat_map(|mount| &mount.open_orphans).collect();
    let orphans = orphans::poll(tree, 0)?.orphans;
    for inode in &orphans {
        open.extend(tree.rows.is_open_by_nfs(*inode)?.then_some(inode));
    }
    // A kernel also holds the deleted directories above a file that is in use, so only files are counted.
    let mut open_orphans = 0;
    for inode in open {
        open_orphans += u64::from(Inode::try_load(tree, *inode)?.is_some_and(|inode| !inode.is_directory()));
    }
    let has_rows = |table: u8| tree.first::<()>(&[table], 1).map(|rows| !rows.is_empty());
    Ok(TreeStatus {
        usage: Inode::load_for_totals(tree, ROOT)?.node.directory.unwrap_or_default().usage,
        snapshots: snapshots::all(tree)?,
        requested: tree.head.requested.iter().filter(|one| !one.name.is_empty()).cloned().collect(),
        schedule: tree.head.schedule,
        orphans: orphans.len() as u64,
        open_orphans,
        is_freeing: has_rows(keys::REMOVAL)? || snapshots::is_freeing(tree)?,
        hides_snapshots: tree.head.hides_snapshots,
        mounts: mounts.keys().copied().collect(),
    })
}

fn outcome(tree: &Tree<'_>, inode: &Inode) -> Result<Changed> {
    Ok(Changed { attributes: inode.node.attributes, quota_left: usage::quota_left(tree, inode)?, ..Changed::default() })
}

fn view(Inode { node, .. }: Inode) -> TreeView {
    TreeView { attributes: node.attributes, target: node.target, directory: node.directory, ..TreeView::default() }
}
