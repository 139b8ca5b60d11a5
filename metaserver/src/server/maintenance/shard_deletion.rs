//! Has chunkservers delete the shards that are marked for deletion, and records that they did.
//!
//! A batch waits until the state that listed it is backed up. After a recovery nothing is deleted for a while.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::injected::InjectedBug;
use proto::backup::FinishRecovery;
use proto::chunk::Delete;
use proto::keys;
use proto::meta::Deleted;
use proto::operations::Body;
use proto::rows::{DiskRow, DiskState};
use proto::service::Request;
use types::ids::{DiskId, StoreId};

use super::periodic::{Periodic, RunsOn};
use crate::apply::txn::Txn;
use crate::server::backups::Backups;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

/// How long a disk may take to delete shards before the others go on.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shards deleted in one call.
const DELETE_MAX: usize = 500;
/// A disk is nearly full if less than this part of it is available, or less than a few chunks take.
const NEARLY_FULL_SHARE: u64 = 20;
const NEARLY_FULL_BYTES: u64 = 256 << 20;

pub(super) struct ShardDeletion {
    backups: Rc<Backups>,
    /// The next batch of each disk.
    waiting: BTreeMap<u64, Batch>,
    deleted: usize,
}

struct Batch {
    placements: Vec<u64>,
    /// The applied index at which all of them were marked.
    index: u64,
}

impl Periodic for ShardDeletion {
    const NAME: &str = "shard-deletion";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_millis(250)
    }

    fn state(&self) -> String {
        format!("{} shards deleted, {} disks wait for a backup", self.deleted, self.waiting.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        match context.keeps_shards_ms().await? {
            Some(0) => return context.propose_own(Body::FinishRecovery(FinishRecovery {})).await.map(drop),
            Some(_) => return Ok(()),
            None => {}
        }
        let disks = context.disks()?;
        if self.list_batches(context, &disks)? {
            self.backups.give_up_slow_ones().await?;
        }
        let backed_up = self.backups.backed_up_index().await?;
        let is_due =
            |batch: &Batch| batch.index <= backed_up || context.platform.injected(InjectedBug::DeleteBeforeBackup);
        let due = self.waiting.extract_if(.., |_, batch| is_due(batch));
        let asks: Vec<_> = due.map(|(disk, batch)| delete_on(context, disk, &disks[&disk], batch.placements)).collect();
        for deleted in futures_util::future::join_all(asks).await {
            self.deleted += deleted?;
        }
        Ok(())
    }
}

impl ShardDeletion {
    pub(super) fn new(backups: &Rc<Backups>) -> ShardDeletion {
        ShardDeletion { backups: Rc::clone(backups), waiting: BTreeMap::new(), deleted: 0 }
    }

    /// Gives each live disk its next batch. Returns whether one that is nearly full has one.
    fn list_batches(&mut self, context: &Context, disks: &BTreeMap<u64, DiskRow>) -> Result<bool, MetaServerError> {
        let (now, liveness) = (context.platform.clock().now(), context.liveness.borrow());
        let (mut before, mut needs_room) = (std::mem::take(&mut self.waiting), false);
        for (disk, _) in disks.iter().filter(|(_, row)| row.state() == DiskState::In) {
            let Some(report) = liveness.disk(*disk, now, context.times.disk_silent) else { continue };
            let batch = before.remove(disk).map_or_else(|| next_batch(context, *disk), Ok)?;
            if !batch.placements.is_empty() {
                needs_room |= report.available_bytes < NEARLY_FULL_BYTES.max(report.total_bytes / NEARLY_FULL_SHARE);
                self.waiting.insert(*disk, batch);
            }
        }
        Ok(needs_room)
    }
}

fn next_batch(context: &Context, disk: u64) -> Result<Batch, MetaServerError> {
    let rows = Txn::new(context.replica.store()).scan_prefix(&keys::deletes(DiskId(disk)), DELETE_MAX)?;
    let placements = rows.iter().filter_map(|(key, _)| keys::last_u64(key)).collect();
    Ok(Batch { placements, index: context.replica.applied() })
}

/// Returns how many shards were deleted.
async fn delete_on(
    context: &Context,
    disk: u64,
    row: &DiskRow,
    placements: Vec<u64>,
) -> Result<usize, MetaServerError> {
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
