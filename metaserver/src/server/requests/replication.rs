//! The leader's answers about S3 replication.

use proto::bucket::UsageRow;
use proto::keys::{self, table};
use proto::remote::query::{AskHistory, BackupDiff};
use proto::remote::replication::{AskStatus, Pause, ReplicationStatus, StreamRow, StreamRule, StreamView};
use proto::remote::rows::RemoteRow;
use proto::rows::TrashRow;
use tree::rows::Result;
use tree::{archive, mirror_pages};
use types::ids::{BucketId, RemoteId};

use crate::apply::bucket_lookup;
use crate::apply::remotes::{chain, streams};
use crate::apply::trees::inspect;
use crate::apply::txn::Txn;
use crate::store::FrozenState;

/// The replication streams to a remote: those of one bucket, or of all buckets if `bucket` is 0.
pub(super) fn views(state: &dyn FrozenState, remote: RemoteId, bucket: BucketId) -> Result<Vec<StreamView>> {
    let txn = &Txn::new(state);
    let Some(remote) = txn.get::<RemoteRow>(&keys::remotes::of_remote(table::REMOTE, remote))? else {
        return Ok(Vec::new());
    };
    let rows = match bucket {
        BucketId(0) => streams::of_remote(txn, remote.id())?,
        _ => Vec::from_iter(txn.get(&keys::remotes::stream(bucket, remote.id()))?),
    };
    let mut views = Vec::new();
    for row in rows {
        let mut view = view(state, &remote, row)?;
        if bucket == BucketId(0) {
            view.row.rules = vec![StreamRule::default(); view.row.rules.len().min(1)];
            view.row.former_rules.clear();
        }
        views.push(view);
    }
    Ok(views)
}

fn view(state: &dyn FrozenState, remote: &RemoteRow, row: StreamRow) -> Result<StreamView> {
    let txn = &Txn::new(state);
    let Some(bucket) = bucket_lookup::by_number(txn, row.bucket())? else {
        let trashed = txn.get::<TrashRow>(&keys::trash(keys::partition_of(row.bucket), row.bucket()))?;
        let name = trashed.map(|trashed| trashed.bucket.name).unwrap_or_default();
        return Ok(StreamView { row, name, pause: Some(Pause::InTrash.into()), ..StreamView::default() });
    };
    let pause = match chain::as_standby(txn, streams::chain_id(bucket.id()))? {
        Some(_) => Some(Pause::Standby),
        None => (!remote.is_granted_to(&bucket.owner)).then_some(Pause::NotGranted),
    };
    Ok(StreamView {
        bytes: txn.get::<UsageRow>(&keys::usage(bucket.id()))?.unwrap_or_default().usage.bytes,
        has_changes: row.needs_scan()
            || inspect(state, bucket.id(), 0, |tree| mirror_pages::has_changed(tree, row.base()))?,
        pause: pause.map(Into::into),
        name: bucket.name,
        row,
    })
}

/// The replication status of an object version. It is derived from the snapshot that was sent last, so that no status
/// row has to be written for each object.
pub(super) fn status(
    state: &dyn FrozenState,
    AskStatus { bucket, key, number }: &AskStatus,
) -> Result<ReplicationStatus> {
    let txn = &Txn::new(state);
    let mut worst = ReplicationStatus::Unselected;
    let Some(row) = bucket_lookup::by_number(txn, BucketId(*bucket))? else { return Ok(worst) };
    for stream in streams::of_bucket(txn, row.id())?.iter().filter(|stream| !stream.rules.is_empty()) {
        let found = inspect(state, row.id(), 0, |tree| {
            let diff = BackupDiff { bucket: row.id, from: stream.base, to: tree.head().tick };
            archive::history(tree, &AskHistory { diff, key: key.clone(), below: number.saturating_add(1), max: 1 })
        })?;
        let Some(pair) = found.first().filter(|pair| pair.row.version == *number) else { continue };
        let has_same_tags = pair.before.as_ref().is_none_or(|before| before.meta.tags == pair.row.meta.tags);
        worst = worst.max(match stream.rule_for(&row.name, key, &pair.row, None) {
            _ if txn.get_bytes(&keys::remotes::retry(row.id(), stream.remote(), key, Some(*number)))?.is_some() => {
                ReplicationStatus::Failed
            }
            None => ReplicationStatus::Unselected,
            _ if stream.has_sent(&row.name, key, pair) && has_same_tags => ReplicationStatus::Completed,
            _ => ReplicationStatus::Pending,
        });
    }
    Ok(worst)
}
