//! The leader's answers about S3 replication.

use proto::bucket::UsageRow;
use proto::keys::{self, table};
use proto::remote::replication::{Pause, StreamRow, StreamRule, StreamView};
use proto::remote::rows::RemoteRow;
use proto::rows::TrashRow;
use tree::mirror_pages;
use tree::rows::Result;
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
