//! The replication status of an object version. It is derived from the snapshot that was sent last, so that no status row has
//! to be written for each object.

use proto::keys;
use proto::remote::query::{AskHistory, BackupDiff};
use proto::remote::replication::{AskStatus, ReplicationStatus, StreamRow};
use tree::archive;
use tree::rows::Result;
use types::ids::{BucketId, RemoteId};

use crate::apply::bucket_lookup;
use crate::apply::trees::inspect;
use crate::apply::txn::{Row, Txn};
use crate::store::{FrozenState, StoreFault};

/// The worst status in any remote.
pub(crate) fn of(state: &dyn FrozenState, ask: &AskStatus) -> Result<ReplicationStatus> {
    Ok(by_remote(state, ask)?.into_iter().map(|(_, status)| status).fold(ReplicationStatus::Unselected, Ord::max))
}

pub(crate) fn by_remote(state: &dyn FrozenState, ask: &AskStatus) -> Result<Vec<(RemoteId, ReplicationStatus)>> {
    let AskStatus { bucket, key, number } = ask;
    let txn = &Txn::new(state);
    let mut statuses = Vec::new();
    let Some(row) = bucket_lookup::by_number(txn, BucketId(*bucket))? else { return Ok(statuses) };
    for (_, value) in txn.scan_prefix(&keys::remotes::streams(row.id()), usize::MAX)? {
        let stream = StreamRow::from_bytes(&value)?;
        if stream.rules.is_empty() {
            continue;
        }
        let found = inspect(state, row.id(), 0, |tree| {
            let diff = BackupDiff { bucket: row.id, from: stream.base, to: tree.head().tick };
            archive::history(tree, &AskHistory { diff, key: key.clone(), below: number.saturating_add(1), max: 1 })
        })?;
        let Some(pair) = found.first().filter(|pair| pair.row.version == *number) else { continue };
        let has_same_tags = pair.before.as_ref().is_none_or(|before| before.meta.tags == pair.row.meta.tags);
        let status = match stream.rule_for(&row.name, key, &pair.row, None) {
            _ if txn.get_bytes(&keys::remotes::retry(row.id(), stream.remote(), key, Some(*number)))?.is_some() => {
                ReplicationStatus::Failed
            }
            None => ReplicationStatus::Unselected,
            _ if stream.has_sent(&row.name, key, pair) && has_same_tags => ReplicationStatus::Completed,
            _ => ReplicationStatus::Pending,
        };
        statuses.push((stream.remote(), status));
    }
    Ok(statuses)
}

/// Whether a request for the key has got no answer from a remote, and may still arrive there.
pub(crate) fn has_request_under_way(
    txn: &Txn<'_>,
    bucket: BucketId,
    key: &str,
) -> std::result::Result<bool, StoreFault> {
    for (_, value) in txn.scan_prefix(&keys::remotes::streams(bucket), usize::MAX)? {
        let remote = StreamRow::from_bytes(&value)?.remote();
        if txn.get_bytes(&keys::remotes::retry(bucket, remote, key, None))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
