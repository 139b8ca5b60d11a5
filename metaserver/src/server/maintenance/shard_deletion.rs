//! Has chunkservers delete the shards that are marked for deletion, and records that they did.
//!
//! A batch waits until the state that listed it is backed up. After a recovery nothing is deleted for a while.

use std::collections::{BTreeMap, BTreeSet};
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
use proto::service::{Request, class, code};
use types::ids::{DiskId, StoreId};

use super::periodic::{Periodic, RunsOn};
use crate::apply::txn::Txn;
use crate::server::backups::Backups;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;
use crate::store::StoreFault;

/// How long a disk may take to delete shards before the others go on.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shards deleted in one call. Each costs a hard disk a seek, so a call gets as many as the disk does in [`CALL_TIME`].
const BATCH_MIN: usize = 16;
const BATCH_MAX: usize = 500;
const CALL_TIME: Duration = Duration::from_millis(100);
/// A disk is nearly full if less than this part of it is available, or less than a few chunks take.
const NEARLY_FULL_SHARE: u64 = 20;
const NEARLY_FULL_BYTES: u64 = 256 << 20;

pub(super) struct ShardDeletion {
    backups: Rc<Backups>,
    /// The next batch of each disk.
    waiting: BTreeMap<u64, Batch>,
    /// The size of that batch, once the disk has had a full one.
    sizes: BTreeMap<u64, usize>,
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
        if self.list_batches(context, &disks).await? {
            self.backups.give_up_slow_ones().await?;
        }
        let backed_up = self.backups.backed_up_index().await?;
        let is_due =
            |batch: &Batch| batch.index <= backed_up || context.platform.injected(InjectedBug::DeleteBeforeBackup);
        let due = self.waiting.extract_if(.., |_, batch| is_due(batch));
        let asks: Vec<_> = due.map(|(disk, batch)| delete_on(context, disk, &disks[&disk], batch.placements)).collect();
        let mut result = Ok(());
        for call in futures_util::future::join_all(asks).await {
            let DeleteCall { disk, count, took, failure } = call?;
            match failure {
                None => {
                    self.deleted += count;
                    context.space.note_deletion(context.platform.clock().now());
                }
                Some(text) => result = Err(MetaServerError::new(class::RETRY, code::OTHER, text)),
            }
            if count >= BATCH_MIN {
                self.sizes.insert(disk, next_size(count, took));
            }
        }
        result
    }
}

impl ShardDeletion {
    pub(super) fn new(backups: &Rc<Backups>) -> ShardDeletion {
        ShardDeletion { backups: Rc::clone(backups), waiting: BTreeMap::new(), sizes: BTreeMap::new(), deleted: 0 }
    }

    /// Lists the next batch of shards to delete for each live disk. Returns whether a nearly full disk has such a
    /// batch.
    async fn list_batches(&mut self, context: &Context, disks: &BTreeMap<u64, DiskRow>) -> Result<bool, StoreFault> {
        let now = context.platform.clock().now();
        let mut live = BTreeSet::new();
        let mut nearly_full = BTreeSet::new();
        for (disk, _) in disks.iter().filter(|(_, row)| row.state() == DiskState::In) {
            if let Some(report) = context.liveness.borrow().disk(*disk, now, context.times.disk_silent) {
                live.insert(*disk);
                if report.available_bytes < NEARLY_FULL_BYTES.max(report.total_bytes / NEARLY_FULL_SHARE) {
                    nearly_full.insert(*disk);
                }
            }
        }
        self.waiting.retain(|disk, _| live.contains(disk));
        let without_batch = live.into_iter().filter(|disk| !self.waiting.contains_key(disk));
        let sizes = without_batch.map(|disk| (disk, self.sizes.get(&disk).copied().unwrap_or(BATCH_MAX))).collect();
        let marked = context.read_tables(move |txn| marked_placements(txn, &sizes)).await?;
        // Taken after the read, which may have seen entries that were applied meanwhile.
        let index = context.replica.applied();
        self.waiting.extend(marked.into_iter().map(|(disk, placements)| (disk, Batch { placements, index })));
        Ok(nearly_full.iter().any(|disk| self.waiting.contains_key(disk)))
    }
}

fn next_size(count: usize, took: Duration) -> usize {
    (count * CALL_TIME.as_micros() as usize / took.as_micros().max(1) as usize).clamp(BATCH_MIN, BATCH_MAX)
}

/// The first placements that each of these disks has to delete, at most as many as `sizes` says. Disks with none are left out.
fn marked_placements(txn: &Txn<'_>, sizes: &BTreeMap<u64, usize>) -> Result<BTreeMap<u64, Vec<u64>>, StoreFault> {
    let mut marked = BTreeMap::new();
    for (disk, size) in sizes {
        let rows = txn.scan_prefix(&keys::deletes(DiskId(*disk)), *size)?;
        if !rows.is_empty() {
            marked.insert(*disk, rows.iter().filter_map(|(key, _)| keys::last_u64(key)).collect());
        }
    }
    Ok(marked)
}

struct DeleteCall {
    disk: u64,
    count: usize,
    took: Duration,
    /// Why the shards are not deleted.
    failure: Option<String>,
}

async fn delete_on(
    context: &Context,
    disk: u64,
    row: &DiskRow,
    placements: Vec<u64>,
) -> Result<DeleteCall, MetaServerError> {
    let request = Request::Delete(Delete { placements: placements.clone() });
    let count = placements.len();
    let id = context.peers.new_request();
    let clock = context.platform.clock();
    let began = clock.now();
    let called = context.peers.call(&row.address, StoreId(row.store), id, request, Bytes::new(), DELETE_TIMEOUT).await;
    let took = clock.now().saturating_since(began);
    let failure = called.err().map(|error| format!("disk {disk} has not deleted its shards: {error}"));
    if failure.is_none() {
        context.propose_own(Body::Deleted(Deleted { disk, placements })).await?;
    }
    Ok(DeleteCall { disk, count, took, failure })
}

#[cfg(test)]
mod tests {
    use super::{BATCH_MAX, BATCH_MIN, DELETE_TIMEOUT, Duration, next_size};

    #[test]
    fn a_hard_disk_gets_small_batches_and_an_ssd_large_ones() {
        assert_eq!(next_size(BATCH_MAX, DELETE_TIMEOUT), 25);
        assert_eq!(next_size(25, Duration::from_millis(25 * 7)), BATCH_MIN);
        assert_eq!(next_size(BATCH_MIN, Duration::from_millis(2)), BATCH_MAX);
    }
}
