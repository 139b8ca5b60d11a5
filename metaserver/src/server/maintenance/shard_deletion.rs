//! Has chunkservers delete the shards that are marked for deletion, and records that they did.

use std::time::Duration;

use bytes::Bytes;
use proto::chunk::Delete;
use proto::keys;
use proto::meta::Deleted;
use proto::operations::Body;
use proto::rows::{DiskRow, DiskState};
use proto::service::Request;
use types::ids::StoreId;

use super::periodic::{Periodic, RunsOn};
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

/// How long a disk may take to delete shards before the others go on.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shards deleted in one call.
const DELETE_MAX: usize = 500;

#[derive(Default)]
pub(super) struct ShardDeletion {
    deleted: usize,
}

impl Periodic for ShardDeletion {
    const NAME: &str = "shard-deletion";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_millis(250)
    }

    fn state(&self) -> String {
        format!("{} shards deleted", self.deleted)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        let disks = context.disks()?;
        let usable = |disk: u64, row: &DiskRow| {
            let alive = context.liveness.borrow().disk(disk, now, context.times.disk_silent).is_some();
            alive && row.state() == DiskState::In
        };
        let asks =
            disks.iter().filter(|(disk, row)| usable(**disk, row)).map(|(disk, row)| delete_on(context, *disk, row));
        for deleted in futures_util::future::join_all(asks).await {
            self.deleted += deleted?;
        }
        Ok(())
    }
}

/// Deletes one batch of shards on a disk. Returns how many were deleted.
async fn delete_on(context: &Context, disk: u64, row: &DiskRow) -> Result<usize, MetaServerError> {
    let prefix = [&[keys::table::DELETE][..], &disk.to_be_bytes()].concat();
    let rows = Txn::new(context.replica.store()).scan_prefix(&prefix, DELETE_MAX)?;
    let placements: Vec<u64> = rows.iter().filter_map(|(key, _)| keys::last_u64(key)).collect();
    if placements.is_empty() {
        return Ok(0);
    }
    let request = Request::Delete(Delete { placements: placements.clone() });
    let id = context.peers.new_request();
    match context.peers.call(&row.address, StoreId(row.store), id, request, Bytes::new(), DELETE_TIMEOUT).await {
        Ok(_) => {
            let count = placements.len();
            context.propose_own(Body::Deleted(Deleted { disk, placements })).await?;
            Ok(count)
        }
        Err(error) => {
            tracing::debug!(disk, %error, "shards are not deleted yet");
            Ok(0)
        }
    }
}
