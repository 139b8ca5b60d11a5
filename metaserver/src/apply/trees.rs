//! Tree buckets: runs the operations of the crate `tree` on the transaction.

use std::collections::BTreeSet;

use platform::injected::InjectedBug;
use proto::meta::EndSession;
use proto::nfs::LockedFile;
use proto::outcome::{Outcome, Progress, QueueApplied};
use proto::refusal::Refusal;
use proto::rows::{BlobRow, BodyRow, ObjectRow};
use proto::tree::change::{Action, AfterWrite, Change, ChangeTree, Changed, MaintainTree, ManageTree};
use proto::tree::delegation::ApplyQueued;
use proto::tree::errno::Errno;
use proto::tree::paths::ChangePath;
use proto::tree::rows::{Piece, TreeRow};
use proto::{keys, level};
use tree::owner_quota::TreeBytes;
use tree::store::Tree;
use tree::{delegations, locks, mode, operations, queued, subtree, units};
use types::ids::{BlobId, BucketId, SessionId};

use super::context::{Applied, Env, Stop, refuse};
use super::sessions::{self, SessionState};
use super::tree_rows::TreeRows;
use super::txn::Txn;
use super::{export_rows, nfs_clients, references};
use crate::store::{FrozenState, StoreFault};

/// Rows of each kind that one command of background work handles.
const MAINTENANCE_PAGE: usize = 256;

/// Runs a function on a tree as it is stored, in or out of the trash. What the function writes is discarded.
pub fn inspect<T>(
    store: &dyn FrozenState,
    bucket: BucketId,
    now_ms: u64,
    read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> tree::rows::Result<T> {
    inspect_in(&mut Txn::new(store), bucket, now_ms, read)
}

/// Like `inspect`, but runs in the caller's transaction, which the caller must discard.
pub(crate) fn inspect_in<T>(
    txn: &mut Txn<'_>,
    bucket: BucketId,
    now_ms: u64,
    read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> tree::rows::Result<T> {
    let env = Env { partition: keys::partition_of(bucket), now_ms, clock_ms: 0, session: SessionId(0), level: 0 };
    TreeRows::new(txn, &env, bucket).run(read)
}

/// Whether the bucket is a tree and not in the trash.
pub(crate) fn exists(txn: &Txn<'_>, bucket: BucketId) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::tree_bucket(bucket))?.is_some())
}

/// See [`TreeRow::reader_tick`].
pub(crate) fn reader_tick(state: &dyn FrozenState, bucket: BucketId) -> Result<Option<u32>, StoreFault> {
    Ok(head(state, bucket)?.and_then(|head| head.reader_tick))
}

/// `None` for a flat bucket that has never had a snapshot.
pub(crate) fn head(state: &dyn FrozenState, bucket: BucketId) -> Result<Option<TreeRow>, StoreFault> {
    let head = state.get(&keys::tree_row(bucket, &[tree::keys::HEAD]))?;
    head.map(|head| tree::store::decode(&head)).transpose().map_err(|error| StoreFault(error.to_string()))
}

/// What a tree or the snapshots of a flat bucket, in or out of the trash, count toward its account's quota.
pub(crate) fn share(txn: &Txn<'_>, bucket: BucketId) -> Result<TreeBytes, StoreFault> {
    let get = |key: &[u8]| Ok(txn.get_bytes(&keys::tree_row(bucket, key))?);
    tree::owner_quota::share(get).map_err(|error| StoreFault(error.to_string()))
}

pub(super) fn format(txn: &mut Txn<'_>, env: &Env, bucket: BucketId) -> Result<(), Stop> {
    Ok(operations::format(&mut TreeRows::new(txn, env, bucket), env.now_ms)?)
}

pub(super) fn run<T>(
    txn: &mut Txn<'_>,
    env: &Env,
    bucket: BucketId,
    operation: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> Result<T, Stop> {
    if keys::partition_of(bucket) != env.partition || !exists(txn, bucket)? {
        return refuse(Refusal::NoBucket, "no such tree bucket");
    }
    let wants_updates = txn.changed_units.wants_updates;
    let (result, changed) = TreeRows::new(txn, env, bucket).run(|tree| {
        let result = operation(tree)?;
        let mut changed = if env.level >= level::READ_LEASES { units::count_changes(tree)? } else { Vec::new() };
        if wants_updates {
            changed.iter_mut().try_for_each(|facts| units::describe_change(tree, facts))?;
        }
        Ok((result, changed))
    })?;
    txn.changed_units.add(bucket, changed);
    Ok(result)
}

pub(super) fn change(txn: &mut Txn<'_>, env: &Env, body: &ChangeTree) -> Applied<Changed> {
    let Some(change) = &body.change else { return refuse(Refusal::Malformed, "unknown operation") };
    let has_transitions = body.wants_transitions && env.level >= level::LINUX_FILES;
    let operation = if has_transitions { operations::change_with_transitions } else { operations::change };
    let root = match body.caller.export {
        0 => None,
        export => Some(export_rows::root_of(txn, export, body.bucket(), !matches!(change, Change::SetLock(_)))?),
    };
    if !nfs_clients::is_current(txn, body.caller.nfs)? {
        return Err(Refusal::Tree(Errno::Stale).into());
    }
    let changed = run(txn, env, body.bucket(), |tree| {
        if let Some(root) = root {
            subtree::check_change(tree, root?, change)?;
        }
        locks::require_unchanged_since(tree, body.lost_lock_session, change)?;
        tree::queued::require_version(tree, body.if_version, change)?;
        let changed = operation(tree, body.lock_holder(env.session.0), &body.caller, change)?;
        match (body.after_write.as_deref(), change) {
            (None, _) => Ok(changed),
            (Some(AfterWrite { caller, set }), Change::Write(write))
                if set.inode == write.inode && set.size.is_none() && caller.export == body.caller.export =>
            {
                let attributes =
                    operations::change(tree, env.session.0, caller, &Change::SetAttributes(*set))?.attributes;
                Ok(Changed { attributes, ..changed })
            }
            (Some(_), _) => Err(Errno::Invalid.into()),
        }
    })?;
    if let (Some(caller), Change::SetLock(set)) = (body.caller.nfs, change) {
        let file =
            LockedFile { holder: set.lock.session, export: set.lock.export, bucket: body.bucket, inode: set.inode };
        nfs_clients::note_locks(txn, caller, file)?;
    }
    Ok(changed)
}

/// The outcome has the row of a file that was changed. The refusals are those that the object layer tells apart.
pub(super) fn change_path(txn: &mut Txn<'_>, env: &Env, body: &ChangePath) -> Applied<Outcome> {
    match run(txn, env, body.bucket(), |tree| tree::paths::change(tree, body)) {
        Ok(file) => Ok(file.map_or_else(Outcome::default, |row| ObjectRow { parts: Vec::new(), ..row }.into())),
        Err(Stop::Refused { refusal: Refusal::Tree(errno), .. }) => Err(Stop::from(match errno {
            Errno::NotFound => Refusal::NoKey,
            Errno::Exists => Refusal::Precondition,
            Errno::NotEmpty => Refusal::BucketNotEmpty,
            Errno::WouldBlock => Refusal::Replaced,
            errno => Refusal::Tree(errno),
        })),
        Err(stop) => Err(stop),
    }
}

pub(super) fn apply_queued(txn: &mut Txn<'_>, env: &Env, body: &ApplyQueued) -> Applied<QueueApplied> {
    let Some(last) = body.changes.last().filter(|_| body.queue != 0) else {
        return refuse(Refusal::Malformed, "no queue or no changes");
    };
    // The sending mount has already applied these changes to its cache, so the outcome need not describe them.
    txn.changed_units.wants_updates = false;
    let checks_counters = !txn.injected(InjectedBug::QueuedCountersUnchecked);
    let mut merged_count = 0;
    if !run(txn, env, body.bucket(), |tree| queued::was_applied(tree, body.queue, last))? {
        for change in &body.changes {
            run(txn, &Env { now_ms: change.now_ms, ..*env }, body.bucket(), |tree| {
                let is_merged = checks_counters && !queued::is_current(tree, change)?;
                if is_merged && !queued::can_merge(tree, change)? {
                    return Err(Errno::WouldBlock.into());
                }
                merged_count += u64::from(is_merged);
                // After a merge the counters are ahead of the queue's, so they must not be taken as signs of its later changes.
                let changed = queued::apply(tree, env.session.0, if is_merged { 0 } else { body.queue }, change)?;
                if body.holds_new_directories && change.new_inode != 0 && mode::is_directory(changed.attributes.mode) {
                    delegations::hold(tree, env.session.0, change.new_inode)?;
                }
                Ok(())
            })?;
        }
    }
    let units: BTreeSet<u64> = body.changes.iter().flat_map(|change| &change.counters).map(|one| one.unit).collect();
    let is_any_near = |tree: &mut Tree<'_>| {
        units.iter().try_fold(false, |is_near, unit| Ok(is_near || queued::is_near_quota(tree, *unit)?))
    };
    Ok(QueueApplied { is_near_quota: run(txn, env, body.bucket(), is_any_near)?, merged_count })
}

pub(super) fn manage(txn: &mut Txn<'_>, env: &Env, body: &ManageTree) -> Applied {
    let Some(action) = &body.action else { return refuse(Refusal::Malformed, "unknown operation") };
    run(txn, env, body.bucket(), |tree| operations::manage(tree, action))?;
    match *action {
        Action::Evict(session) if sessions::state(txn, SessionId(session))? == SessionState::Live => {
            sessions::end(txn, env, &EndSession { session })
        }
        _ => Ok(()),
    }
}

/// Does a page of work in a tree, or on the snapshots of a flat bucket. There may be more for as long as there was any.
pub(super) fn maintain(txn: &mut Txn<'_>, env: &Env, body: &MaintainTree) -> Applied<Progress> {
    let page = |tree: &mut Tree<'_>| operations::maintain(tree, MAINTENANCE_PAGE);
    let is_flat = txn.get_bytes(&keys::flat_with_history(body.bucket()))?.is_some();
    let has_more = match is_flat && keys::partition_of(body.bucket) == env.partition {
        true => TreeRows::new(txn, env, body.bucket()).run(page)?,
        false => run(txn, env, body.bucket(), page)?,
    };
    Ok(Progress { has_more })
}

/// See [`Tree::skip_inodes`]. The tree may be in the trash.
pub(super) fn skip_inodes(txn: &mut Txn<'_>, env: &Env, bucket: BucketId, raised: impl FnOnce(u64) -> u64) -> Applied {
    let skip = |tree: &mut Tree<'_>| {
        tree.skip_inodes(raised);
        Ok(())
    };
    Ok(TreeRows::new(txn, env, bucket).run(skip)?)
}

/// Turns an object's body into the pieces of a file. Inline bytes move from their blob into the piece.
pub(super) fn into_pieces(txn: &mut Txn<'_>, env: &Env, body: &BodyRow) -> Result<Vec<Piece>, Stop> {
    let mut pieces = Vec::new();
    let mut start = 0;
    for part in &body.blobs {
        let inline = txn.get::<BlobRow>(&keys::blob(env.partition, BlobId(part.blob)))?.unwrap_or_default().inline;
        if !inline.is_empty() {
            references::release_blob(txn, env, BlobId(part.blob))?;
        }
        pieces.push(Piece {
            start,
            len: part.len,
            blob: if inline.is_empty() { part.blob } else { 0 },
            blob_offset: 0,
            inline,
        });
        start += part.len;
    }
    Ok(pieces)
}
