//! One chunk of copies that is written shard by shard, and the checks of its seal.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use proto::members::RemoveDisk;
use proto::meta::ChunkEntry;
use proto::operations::Body;
use proto::rows::{ChunkRow, ShardRow};
use types::ids::{ChunkId, Partition};
use types::redundancy::Redundancy;

use super::holder::Holder;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::content::{content, difference};
use crate::inspect;
use crate::workloads::layers::Layers;

const RECORD_LEN: u64 = 6000;
/// How long a seal or a read may take when all faults have ended.
const PATIENCE: Duration = Duration::from_secs(40);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Copies {
    pub(super) cluster: Rc<Cluster>,
    layers: Layers,
    granted: ChunkEntry,
    holders: Vec<Holder>,
    /// The number of records that every copy has acknowledged.
    acknowledged: Cell<u64>,
}

impl Copies {
    pub(super) async fn grant(cluster: &Rc<Cluster>, layers: &Layers) -> Copies {
        let policy = Redundancy::Copies(*cluster.draw.pick(&[2, 3]));
        let grant = layers.meta.grant(Partition(0), policy.into(), 1, false, Default::default()).await;
        let granted = grant.expect("a chunk").remove(0);
        // Like a writer, it looks the disks up now, so that its appends need no leader.
        for shard in &granted.row.shards {
            layers.shards.disks().place(shard.disk).await.expect("a leader");
        }
        let holders = Holder::all_of(cluster, &granted.row);
        Copies { cluster: cluster.clone(), layers: layers.clone(), granted, holders, acknowledged: Cell::new(0) }
    }

    /// The copy that will answer the seal.
    pub(super) fn witness(&self) -> &Holder {
        &self.holders[0]
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Holder> {
        self.holders[1..].iter()
    }

    /// Appends a few records to all copies, until one refuses.
    pub(super) async fn append_some(&self) {
        for _ in 0..self.cluster.draw.between(1, 5) {
            if join_all(self.holders.iter().map(|holder| self.append_to(holder))).await.contains(&false) {
                return;
            }
            self.acknowledged.update(|count| count + 1);
            self.cluster.counts.operations.update(|count| count + 1);
        }
    }

    /// Sends the next record to one copy. Returns whether that has acknowledged it.
    pub(super) async fn append_to(&self, holder: &Holder) -> bool {
        let ChunkEntry { chunk, row } = &self.granted;
        let record = self.acknowledged.get();
        let bytes = content(record, RECORD_LEN as usize);
        let request = self.layers.meta.peers().new_request();
        self.layers
            .shards
            .append(*chunk, holder.shard, row.epoch, record * RECORD_LEN, bytes, request.into())
            .await
            .is_ok()
    }

    /// Asks for the seal again and again. Returns the sealed row, if there is one in time.
    pub(super) async fn seal_within(&self, limit: Duration) -> Option<ChunkRow> {
        self.retry(limit, async || Some(self.layers.meta.seal(self.granted.chunk, false).await.ok()?.row)).await
    }

    /// A seal that the witness can decide must wait for nothing but the timeout of its fences.
    pub(super) async fn seal_at_once(&self) -> Option<ChunkRow> {
        let row = self.seal_within(self.cluster.shape.times.fence_timeout + Duration::from_secs(1)).await;
        if row.is_none() {
            self.cluster.violated(Checker::Seals, "the seal waits for the copies that are away");
        }
        row
    }

    /// What `bixi disk remove --lost` does.
    pub(super) async fn give_up_witness(&self) {
        let remove = RemoveDisk { disk: self.witness().shard.disk, lost: true };
        self.layers.meta.command(Partition(0), Body::RemoveDisk(remove)).await.expect("it is silent");
    }

    /// The chunk must soon have all its copies again.
    pub(super) async fn check_repaired(&self, counts: impl Fn(&ShardRow) -> bool) {
        let is_good = |shard: &&ShardRow| !shard.bad && counts(shard);
        let whole = async || {
            let row = inspect::chunks(&self.cluster.leader()?).remove(&self.granted.chunk)?;
            (row.shards.iter().filter(is_good).count() == self.holders.len()).then_some(())
        };
        if self.retry(PATIENCE, whole).await.is_none() {
            self.cluster.violated(Checker::Redundancy, "the chunk is not repaired");
        }
    }

    /// One copy may refuse to read a record, but must not answer with other bytes.
    pub(super) async fn check_no_wrong_bytes(&self, holder: &Holder) {
        for record in 0..self.acknowledged.get() {
            let request = self.layers.meta.peers().new_request();
            let offset = record * RECORD_LEN;
            let read = self.layers.shards.read(self.granted.chunk, holder.shard, offset, RECORD_LEN as u32, request);
            if read.await.is_ok_and(|bytes| difference(record, 0, &bytes).is_some()) {
                self.cluster.violated(Checker::Bytes, format!("a copy answers with wrong bytes for record {record}"));
            }
        }
    }

    /// Ends all faults. The chunk must then be sealed behind every acknowledged record, and each must be read.
    pub(super) async fn check_acknowledged(&self) {
        self.cluster.simulation.heal_all();
        self.holders.iter().for_each(Holder::recover);
        let Some(row) = self.seal_within(PATIENCE).await else {
            return self.cluster.violated(Checker::Seals, "the chunk cannot be sealed without faults");
        };
        let acknowledged_len = self.acknowledged.get() * RECORD_LEN;
        if row.sealed_len < acknowledged_len {
            let what = format!("the chunk is sealed at {} of {acknowledged_len} acknowledged bytes", row.sealed_len);
            return self.cluster.violated(Checker::Appends, what);
        }
        let chunk = ChunkId(self.granted.chunk);
        for record in 0..self.acknowledged.get() {
            let read = async || self.layers.reader.read(chunk, record * RECORD_LEN, RECORD_LEN).await.ok();
            if self.retry(PATIENCE, read).await.is_none_or(|bytes| difference(record, 0, &bytes).is_some()) {
                return self.cluster.violated(Checker::Appends, format!("acknowledged record {record} cannot be read"));
            }
        }
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.layers.meta.platform().clock().sleep(time).await;
    }

    async fn retry<T>(&self, limit: Duration, attempt: impl AsyncFn() -> Option<T>) -> Option<T> {
        let attempts = async {
            loop {
                match attempt().await {
                    Some(result) => return result,
                    None => self.sleep(RETRY_PAUSE).await,
                }
            }
        };
        self.layers.meta.platform().clock().timeout(limit, attempts).await.ok()
    }
}
