//! Tree buckets: runs the operations of the crate `tree` on the transaction.

use std::collections::BTreeSet;

use platform::injected::InjectedBug;
use proto::meta::NewBody;
use proto::outcome::{Progress, QueueApplied};
use proto::refusal::Refusal;
use proto::rows::{BlobRow, BodyRow, ExtentRow};
use proto::tree::change::{ChangeTree, Changed, MaintainTree, ManageTree};
use proto::tree::delegation::ApplyQueued;
use proto::tree::errno::Errno;
use proto::tree::rows::Piece;
use proto::{keys, level};
use tree::owner_quota::TreeBytes;
use tree::rows::{KeyValue, OwnerQuota, Rows, TreeError};
use tree::store::Tree;
use tree::{operations, queued, subtree, units};
use types::ids::{BlobId, SessionId};

use super::chunks::live_session;
use super::context::{Applied, Env, Stop, refuse};
use super::txn::Txn;
use super::{account_quotas, bucket_rows, export_rows, references};
use crate::store::{FrozenState, StoreFault};

/// Rows of each kind that one command of background work handles.
const MAINTENANCE_PAGE: usize = 256;

/// Runs a function on a tree as it is stored, in or out of the trash. What the function writes is discarded.
pub fn inspect<T>(
    store: &dyn FrozenState,
    bucket: u64,
    now_ms: u64,
    read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> tree::rows::Result<T> {
    inspect_in(&mut Txn::new(store), bucket, now_ms, read)
}

/// The same in a transaction that the caller discards.
pub(crate) fn inspect_in<T>(
    txn: &mut Txn<'_>,
    bucket: u64,
    now_ms: u64,
    read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> tree::rows::Result<T> {
    let env = Env { partition: keys::partition_of(bucket), now_ms, clock_ms: 0, session: SessionId(0), level: 0 };
    Tree::run(&mut TreeRows { txn, env: &env, bucket }, now_ms, read)
}

/// Whether the bucket is a tree and not in the trash.
pub(crate) fn exists(txn: &Txn<'_>, bucket: u64) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::tree_bucket(bucket))?.is_some())
}

/// What a tree, in or out of the trash, counts toward its account's quota.
pub(super) fn share(txn: &Txn<'_>, bucket: u64) -> Result<TreeBytes, StoreFault> {
    let get = |key: &[u8]| Ok(txn.get_bytes(&keys::tree_row(bucket, key))?);
    tree::owner_quota::share(get).map_err(|error| StoreFault(error.to_string()))
}

pub(super) fn format(txn: &mut Txn<'_>, env: &Env, bucket: u64) -> Result<(), Stop> {
    Ok(operations::format(&mut TreeRows { txn, env, bucket }, env.now_ms)?)
}

pub(super) fn run<T>(
    txn: &mut Txn<'_>,
    env: &Env,
    bucket: u64,
    operation: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
) -> Result<T, Stop> {
    if keys::partition_of(bucket) != env.partition || !exists(txn, bucket)? {
        return refuse(Refusal::NoBucket, "no such tree bucket");
    }
    let wants_updates = txn.changed_units.wants_updates;
    let (result, changed) = Tree::run(&mut TreeRows { txn, env, bucket }, env.now_ms, |tree| {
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
        export => Some(export_rows::root_of(txn, export, body.bucket, true)?),
    };
    run(txn, env, body.bucket, |tree| {
        if let Some(root) = root {
            subtree::check_change(tree, root?, change)?;
        }
        operation(tree, env.session.0, &body.caller, change)
    })
}

pub(super) fn apply_queued(txn: &mut Txn<'_>, env: &Env, body: &ApplyQueued) -> Applied<QueueApplied> {
    let Some(last) = body.changes.last().filter(|_| body.queue != 0) else {
        return refuse(Refusal::Malformed, "no queue or no changes");
    };
    // The sender has followed these changes already.
    txn.changed_units.wants_updates = false;
    let checks_counters = !txn.injected(InjectedBug::QueuedCountersUnchecked);
    if !run(txn, env, body.bucket, |tree| queued::was_applied(tree, body.queue, last))? {
        for change in &body.changes {
            run(txn, &Env { now_ms: change.now_ms, ..*env }, body.bucket, |tree| {
                if checks_counters && !queued::is_current(tree, change)? {
                    return Err(Errno::WouldBlock.into());
                }
                queued::apply(tree, env.session.0, body.queue, change)
            })?;
        }
    }
    let units: BTreeSet<u64> = body.changes.iter().flat_map(|change| &change.counters).map(|one| one.unit).collect();
    let is_any_near = |tree: &mut Tree<'_>| {
        units.iter().try_fold(false, |is_near, unit| Ok(is_near || queued::is_near_quota(tree, *unit)?))
    };
    Ok(QueueApplied { is_near_quota: run(txn, env, body.bucket, is_any_near)? })
}

pub(super) fn manage(txn: &mut Txn<'_>, env: &Env, body: &ManageTree) -> Applied {
    let Some(action) = &body.action else { return refuse(Refusal::Malformed, "unknown operation") };
    run(txn, env, body.bucket, |tree| operations::manage(tree, action))
}

/// Does a page of work. There may be more for as long as there was any.
pub(super) fn maintain(txn: &mut Txn<'_>, env: &Env, body: &MaintainTree) -> Applied<Progress> {
    let has_more = run(txn, env, body.bucket, |tree| operations::maintain(tree, MAINTENANCE_PAGE))?;
    Ok(Progress { has_more })
}

/// See [`Tree::skip_inodes`]. The tree may be in the trash.
pub(super) fn skip_inodes(txn: &mut Txn<'_>, env: &Env, bucket: u64, raised: impl FnOnce(u64) -> u64) -> Applied {
    let skip = |tree: &mut Tree<'_>| {
        tree.skip_inodes(raised);
        Ok(())
    };
    Ok(Tree::run(&mut TreeRows { txn, env, bucket }, env.now_ms, skip)?)
}

/// Turns an object's body into the pieces of a file. Inline bytes move from their blob into the piece.
pub(super) fn into_pieces(txn: &mut Txn<'_>, env: &Env, body: &BodyRow) -> Result<Vec<Piece>, Stop> {
    let (mut pieces, mut start) = (Vec::new(), 0);
    for part in &body.blobs {
        let key = keys::blob(env.partition, BlobId(part.blob));
        let inline = txn.get::<BlobRow>(&key)?.unwrap_or_default().inline;
        if !inline.is_empty() {
            txn.delete(key);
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

struct TreeRows<'a, 'store> {
    txn: &'a mut Txn<'store>,
    env: &'a Env,
    bucket: u64,
}

impl Rows for TreeRows<'_, '_> {
    fn get(&self, key: &[u8]) -> tree::rows::Result<Option<Vec<u8>>> {
        Ok(self.txn.get_bytes(&keys::tree_row(self.bucket, key))?)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], max: usize) -> tree::rows::Result<Vec<KeyValue>> {
        let [prefix, from] = [prefix, from].map(|key| keys::tree_row(self.bucket, key));
        let mut rows = self.txn.scan_prefix_from(&prefix, &from, max)?;
        rows.iter_mut().for_each(|(key, _)| drop(key.drain(..keys::TREE_PREFIX_LEN)));
        Ok(rows)
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.txn.put_bytes(keys::tree_row(self.bucket, key), value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.txn.delete(keys::tree_row(self.bucket, key));
    }

    fn feature_level(&self) -> u64 {
        self.env.level
    }

    fn is_session_alive(&self, session: u64) -> tree::rows::Result<bool> {
        match live_session(self.txn, SessionId(session)) {
            Err(Stop::Fault(fault)) => Err(fault.into()),
            checked => Ok(checked.is_ok()),
        }
    }

    fn create_blob(&mut self, body: &NewBody) -> tree::rows::Result<u64> {
        Ok(references::create_blob(self.txn, self.env, body)?.0)
    }

    fn extents(&self, blob: u64) -> tree::rows::Result<Vec<ExtentRow>> {
        Ok(self.txn.get::<BlobRow>(&keys::blob(self.env.partition, BlobId(blob)))?.unwrap_or_default().extents)
    }

    fn split_blob(&mut self, blob: u64, offset: u64) -> tree::rows::Result<(u64, u64)> {
        let [left, right] = references::split_blob(self.txn, self.env, BlobId(blob), offset)?;
        Ok((left.0, right.0))
    }

    fn share_blob(&mut self, blob: u64) -> tree::rows::Result<()> {
        Ok(references::share_blob(self.txn, self.env, BlobId(blob))?)
    }

    fn owner_quota(&self) -> tree::rows::Result<Option<OwnerQuota>> {
        let Some(bucket) = bucket_rows::by_number(self.txn, self.bucket)? else { return Ok(None) };
        Ok(account_quotas::of_owner(self.txn, &bucket.owner)?)
    }

    fn charge_owner(&mut self, bytes: i64) -> tree::rows::Result<()> {
        if let Some(bucket) = bucket_rows::by_number(self.txn, self.bucket)? {
            let (before, after) = if bytes < 0 { (bytes.unsigned_abs(), 0) } else { (0, bytes.unsigned_abs()) };
            // The tree has refused what must not pass the quota.
            account_quotas::change_other(self.txn, &bucket.owner, before, after)?;
        }
        Ok(())
    }

    fn note_read(&self, unit: u64) {
        self.txn.note_read(unit);
    }

    fn release_blob(&mut self, blob: u64) -> tree::rows::Result<()> {
        Ok(references::release_blob(self.txn, self.env, BlobId(blob)).map(drop)?)
    }
}

impl From<StoreFault> for TreeError {
    fn from(fault: StoreFault) -> TreeError {
        TreeError::Damaged(fault.0)
    }
}

impl From<Stop> for TreeError {
    fn from(stop: Stop) -> TreeError {
        match stop {
            Stop::Refused { refusal, text } => TreeError::Refused { refusal, text },
            Stop::Fault(fault) => fault.into(),
        }
    }
}

impl From<TreeError> for Stop {
    fn from(error: TreeError) -> Stop {
        match error {
            // Outcomes are part of the replicated state, so the wording of errors stays out of them.
            TreeError::Errno(errno) => Refusal::Tree(errno).into(),
            TreeError::Refused { refusal, text } => Stop::Refused { refusal, text },
            TreeError::Damaged(text) => Stop::Fault(StoreFault(text)),
        }
    }
}
