//! Applying the changes that a mount has completed under write delegations, and where it may have one.
//!
//! A queued change names the counters of the units on which it was decided, and brings its time and inode number. So it has the
//! result that the mount has shown. If another client has changed a unit meanwhile, the change's precondition tells whether
//! the two conflict.

use proto::tree::change::{Change, Changed, Dentry, SetAttributes, SetXattr, Write};
use proto::tree::delegation::{Delegation, QueuedChange};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Directory};
use types::checksum::crc64;

use crate::inode::{self, Inode};
use crate::rows::{Result, require};
use crate::store::{Queued, Tree};
use crate::{directory, keys, locks, operations, owner_quota, usage};

/// With less than this left under a quota, nothing is delegated. It is more than one mount queues.
const QUOTA_MARGIN_BYTES: u64 = 256 << 20;
const QUOTA_MARGIN_INODES: u64 = 8192;

/// Whether the units of a change are as they were when it was decided.
pub fn is_current(tree: &Tree<'_>, queued: &QueuedChange) -> Result<bool> {
    for counter in &queued.counters {
        if Inode::try_load(tree, counter.unit)?.is_none_or(|head| head.node.changes != counter.changes) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A checksum of what a change depends on: the inodes that its names stand for, and the state of the inodes that it changes.
/// Other entries of their directories are left out. A create depends only on its name being free, which it checks itself.
pub fn precondition(tree: &Tree<'_>, change: &Change) -> Result<u64> {
    let named = |at: &Dentry| directory::child(tree, &Inode::load(tree, at.parent)?, &at.name);
    let subjects = match change {
        Change::Create(_) => Vec::new(),
        Change::Remove(remove) => vec![named(&remove.at)?],
        Change::Rename(rename) => vec![named(&rename.from)?, named(&rename.to)?],
        Change::SetAttributes(SetAttributes { inode, .. })
        | Change::Write(Write { inode, .. })
        | Change::SetXattr(SetXattr { inode, .. }) => vec![Inode::try_load(tree, *inode)?],
        _ => return Err(Errno::Unsupported.into()),
    };
    let words = subjects.iter().flat_map(|subject| subject.as_ref().map_or([0; 6], state_of));
    Ok(crc64(&words.flat_map(u64::to_be_bytes).collect::<Vec<u8>>()))
}

/// Every change of a file gives it a later ctime. A directory gets one with each entry too, so its own attributes stand for it.
fn state_of(subject: &Inode) -> [u64; 6] {
    let Attributes { inode, mode, uid, gid, changed, version, links, .. } = subject.node.attributes;
    if !subject.is_directory() {
        return [inode, mode.into(), links.into(), version, changed.seconds as u64, changed.nanos.into()];
    }
    let acls = subject.node.security.as_ref().map_or(0, |own| crc64(&[&own.access_acl[..], &own.default_acl].concat()));
    [inode, mode.into(), uid.into(), gid.into(), acls, (subject.node.xattr_name_bytes > 0).into()]
}

/// Whether a change that is not [current](is_current) conflicts with nothing that other clients have done.
pub fn can_merge(tree: &Tree<'_>, queued: &QueuedChange) -> Result<bool> {
    let Some((expected, change)) = queued.precondition.zip(queued.change.as_ref()) else { return Ok(false) };
    Ok(precondition(tree, change)? == expected)
}

/// Fails with EAGAIN if a write that has waited out its session outside the queue would replace what others have written since.
pub fn require_version(tree: &Tree<'_>, version: Option<u64>, change: &Change) -> Result<()> {
    let (Some(version), Change::Write(write)) = (version, change) else { return Ok(()) };
    require(Inode::load(tree, write.inode)?.node.attributes.version == version, Errno::WouldBlock)
}

/// Whether one of its units shows that this change was applied, in a session whose outcomes are gone.
pub fn was_applied(tree: &Tree<'_>, queue: u64, queued: &QueuedChange) -> Result<bool> {
    for counter in &queued.counters {
        if let Some(head) = Inode::try_load(tree, counter.unit)?
            && (head.node.changed_by, head.node.changes) == (queue, counter.changes.wrapping_add(1))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Carries out a change that [`is_current`] or [`can_merge`]. The tree runs at the change's time.
pub fn apply(tree: &mut Tree<'_>, session: u64, queue: u64, queued: &QueuedChange) -> Result<Changed> {
    let change = queued.change.as_ref().ok_or(Errno::Unsupported)?;
    locks::require_unchanged_since(tree, queued.lost_lock_session, change)?;
    let new_inode = queued.new_inode;
    if matches!(change, Change::Create(_)) {
        let is_free = tree.rows.get(&keys::of(keys::INODE, &[new_inode]))?.is_none();
        require(is_free && (1..=tree.head.last_inode).contains(&new_inode), Errno::Invalid)?;
    }
    tree.queued = Some(Queued { queue, new_inode });
    operations::change(tree, session, &queued.caller, change)
}

/// What the holder of a directory's delegation is told, if rows allow one.
pub fn delegation(tree: &Tree<'_>, unit: u64) -> Result<Option<Delegation>> {
    let head = Inode::load(tree, unit)?;
    if tree.head.is_read_only {
        return Ok(None);
    }
    if !head.is_directory() || head.unit().is_none() || !tree.head.requested.is_empty() || is_near_quota(tree, unit)? {
        return Ok(None);
    }
    let above = usage::ancestors(tree, unit)?;
    let has_quota =
        |inode: &Inode| inode.node.directory.is_some_and(|own| own.quota.bytes != 0 || own.quota.inodes != 0);
    Ok(Some(Delegation { depth: above.len() as u32, has_quota: above.iter().any(has_quota) }))
}

/// Whether changes in a directory must be synchronous, so that EDQUOT comes from the call.
pub fn is_near_quota(tree: &Tree<'_>, directory: u64) -> Result<bool> {
    if owner_quota::current(tree)?.is_some_and(|quota| quota.left_bytes() < QUOTA_MARGIN_BYTES) {
        return Ok(true);
    }
    if !tree.head.has_quotas || inode::is_in_snapshot(directory) || Inode::try_load(tree, directory)?.is_none() {
        return Ok(false);
    }
    let is_near = |limit: u64, used: i64, margin: u64| limit != 0 && limit.saturating_sub(used as u64) < margin;
    let is_tight = |Directory { usage, quota, .. }: Directory| {
        is_near(quota.bytes, usage.bytes, QUOTA_MARGIN_BYTES)
            || is_near(quota.inodes, usage.files + usage.directories, QUOTA_MARGIN_INODES)
    };
    Ok(usage::ancestors(tree, directory)?.into_iter().filter_map(|inode| inode.node.directory).any(is_tight))
}

#[cfg(test)]
mod tests {
    use proto::tree::change::{Caller, Create, Link, Remove, Rename};

    use super::{Change, Dentry, QueuedChange, SetAttributes, SetXattr};
    use crate::sample::{DIRECTORY, Sample};
    use crate::{mode, operations};

    fn at(name: &str) -> Dentry {
        Dentry::new(DIRECTORY, name)
    }

    fn create(name: &str) -> Change {
        Change::Create(Create { at: at(name), mode: mode::FILE, ..Create::default() })
    }

    /// A tree with the files `a` and `b`, and changes with the names that each is about. `.` is their directory.
    fn changes() -> (Sample, Vec<(&'static str, Change)>) {
        let mut sample = Sample::build();
        let mut inode = 0;
        sample.run(|tree| {
            operations::change(tree, 7, &Caller::default(), &create("b"))?;
            inode = operations::change(tree, 7, &Caller::default(), &create("a"))?.attributes.inode;
            Ok(())
        });
        let rename = |from, to| Change::Rename(Rename { from: at(from), to: at(to), mode: 0 });
        let chmod =
            |inode| Change::SetAttributes(SetAttributes { inode, mode: Some(0o711), ..SetAttributes::default() });
        let changes = vec![
            ("n", create("n")),
            ("m", create("m")),
            ("a", Change::Remove(Remove { at: at("a"), is_directory: false })),
            ("b", Change::Remove(Remove { at: at("b"), is_directory: false })),
            ("an", rename("a", "n")),
            ("bm", rename("b", "m")),
            ("ab", rename("b", "a")),
            ("a", chmod(inode)),
            (".", chmod(DIRECTORY)),
            ("a", Change::SetAttributes(SetAttributes { inode, size: Some(9), ..SetAttributes::default() })),
            (
                "a",
                Change::SetXattr(SetXattr { inode, name: "user.x".into(), value: Some("y".into()), must_exist: None }),
            ),
            ("am", Change::Link(Link { inode, at: at("m") })),
        ];
        (sample, changes)
    }

    #[test]
    fn two_changes_of_a_directory_conflict_exactly_if_they_share_a_name_or_an_inode() {
        let (_, all) = changes();
        for (own_names, own) in all.iter().filter(|(_, change)| !matches!(change, Change::Link(_))) {
            for (other_names, other) in &all {
                changes().0.run(|tree| {
                    let queued = QueuedChange {
                        new_inode: crate::names::take_numbers(tree, 1)?,
                        precondition: Some(super::precondition(tree, own)?),
                        change: Some(own.clone()),
                        ..QueuedChange::default()
                    };
                    operations::change(tree, 8, &Caller::default(), other)?;
                    let is_applied = super::can_merge(tree, &queued)? && super::apply(tree, 7, 0, &queued).is_ok();
                    assert_eq!(
                        is_applied,
                        !own_names.contains(|name| other_names.contains(name)),
                        "{own:?} after {other:?}"
                    );
                    Ok(())
                });
            }
        }
    }
}
