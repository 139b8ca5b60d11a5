//! Queries about the snapshots of a bucket of either kind. Like `lookups`, they can be answered on another thread.

use proto::bucket_snapshot::{AskDiff, DiffPage, SnapshotList};
use proto::tree::errno::Errno;
use tree::rows::{Result, TreeError};
use types::ids::BucketId;

use crate::apply::trees::inspect;
use crate::store::FrozenState;

/// Entries of each index that a page of a diff reads.
const DIFF_PAGE_ENTRIES: usize = 1000;

pub(super) fn list(state: &dyn FrozenState, bucket: BucketId, now_ms: u64) -> Result<SnapshotList> {
    match inspect(state, bucket, now_ms, |tree| tree::snapshots::list(tree)) {
        // A flat bucket that has never had a snapshot.
        Err(TreeError::Errno(Errno::Stale)) => Ok(SnapshotList::default()),
        list => list,
    }
}

pub(super) fn diff(state: &dyn FrozenState, ask: &AskDiff, now_ms: u64) -> Result<DiffPage> {
    match inspect(state, ask.bucket(), now_ms, |tree| tree::diff::page(tree, ask, DIFF_PAGE_ENTRIES)) {
        Err(TreeError::Errno(errno)) => Ok(DiffPage { errno: Some(errno.into()), ..DiffPage::default() }),
        page => page,
    }
}
