//! Chunk disks that lose data silently: misdirected writes, lost writes, and a rollback to older content.
//!
//! One disk is affected at a time, while other faults pause and every chunk can be read without it. Only the other
//! shards can reveal that it lost acknowledged bytes, so they must still know their lengths from memory; after a power
//! cut of all of them the loss would be undetectable.

use std::rc::Rc;
use std::time::Duration;

use chunkserver::store::Store;
use platform::fault::DiskFault;
use platform::sim::DiskImage;
use types::ids::PlacementId;

use super::{CALM, Faults};
use crate::layout::Node;
use crate::nodes::chunk;
use crate::{inspect, moves};

/// The range of pauses between two lost writes.
const PAUSE_MS: (u64, u64) = (20, 400);

/// Position and payload bytes of every durable record.
fn all_records(store: &Store) -> Vec<(u64, u32)> {
    let shards = store.list(PlacementId(0), usize::MAX);
    shards.iter().flat_map(|shard| store.records(PlacementId(shard.placement))).collect()
}

impl Faults {
    /// Copies some records over others, like misdirected writes. Returns `false` if there are too few records.
    pub(super) fn misdirect_some(&self, index: usize) -> bool {
        let Some(Some(store)) = self.cluster.stores().get(index).cloned() else { return false };
        let records = all_records(&store);
        if records.len() < 2 {
            return false;
        }
        for _ in 0..self.apart.between(1, 20) {
            let from = *self.apart.pick(&records);
            let mut to = *self.apart.pick(&records);
            if self.apart.chance(0.5) {
                // A record of the same length differs from the right one only in its identity.
                let alike = Vec::from_iter(records.iter().copied().filter(|other| other.1 == from.1 && *other != from));
                if !alike.is_empty() {
                    to = *self.apart.pick(&alike);
                }
            }
            chunk::overwrite_record(&self.cluster, index, Some(from.0), to.0, from.1);
        }
        true
    }

    /// Erases the open shard's record that holds `offset`, or all records from it on, or overwrites it with another.
    /// Returns `false` and does nothing if the other shards could not reveal the loss.
    pub(super) fn forget_open(&self, index: usize, chunk: u64, placement: u64, offset: u64) -> bool {
        let Some(Some(store)) = self.cluster.stores().get(index).cloned() else { return false };
        if !inspect::others_remember(&self.cluster, index) {
            return false;
        }
        let records = store.records(PlacementId(placement));
        let Some(at) = records.iter().rposition(|(position, _)| *position <= offset) else { return false };
        let name = Node::Chunk(index).name();
        if self.apart.chance(0.4) {
            let mut others = if self.apart.chance(0.5) { all_records(&store) } else { records.clone() };
            others.retain(|other| *other != records[at]);
            if others.is_empty() {
                return false;
            }
            let (from, len) = *self.apart.pick(&others);
            self.cluster.fault("write to an open chunk goes astray", &format!("one to chunk {chunk:x} on {name}"));
            chunk::overwrite_record(&self.cluster, index, Some(from), records[at].0, len);
            return true;
        }
        let upto = if self.apart.chance(0.5) { at + 1 } else { records.len() };
        self.cluster.fault("write to an open chunk is lost", &format!("{} of chunk {chunk:x} on {name}", upto - at));
        records[at..upto]
            .iter()
            .for_each(|(position, len)| chunk::overwrite_record(&self.cluster, index, None, *position, *len));
        true
    }

    /// Some of the next writes are acknowledged and never arrive.
    pub(super) async fn lose_some_writes(&self, index: usize) {
        let node = Node::Chunk(index);
        for _ in 0..self.apart.between(2, 12) {
            self.simulation().disk_fault(&node.name(), chunk::DIR, DiskFault::LoseNextWrite);
            self.wait(self.apart.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
        }
        self.cure(node, Some(index), chunk::DIR);
    }

    /// Rolls a chunkserver's whole disk back to an older image. Other faults pause from before until the repair.
    pub(super) async fn old_disk(self: &Rc<Faults>) {
        if !self.on.get() {
            return;
        }
        let index = self.apart.below(self.chunkservers() as u64) as usize;
        let node = Node::Chunk(index);
        // The disk may be replaced meanwhile, and then the safety checks below would not apply to the old one.
        let there = || self.cluster.stores().get(index).and_then(|store| store.as_ref().map(Store::id));
        let image = self.simulation().disk_image(&node.name(), chunk::DIR);
        let then = there();
        self.wait(self.apart.millis(500, 12_000)).await;
        if !self.on.get() || self.calm.replace(true) {
            return;
        }
        self.quiet();
        self.wait(CALM).await;
        if self.on.get()
            && then.is_some()
            && there() == then
            && self.can_spare(&[index])
            && inspect::others_remember(&self.cluster, index)
            // An executor that has just verified a new shard there would commit a shard that is gone.
            && self.moves_under_way().is_empty()
        {
            // Check moves first, while their shards still exist.
            moves::check(&self.cluster);
            self.cluster.fault("disk comes back with old content", &format!("disk of {} is as it was", node.name()));
            self.damaged_disks.borrow_mut().insert(index);
            let open = inspect::open_on(&self.cluster, index);
            self.put_back(node, &image);
            self.cluster.boot(node);
            self.wait(self.apart.millis(20, 500)).await;
            self.seal_all(&open).await;
            // Another disk may fail only after this one is repaired.
            while self.on.get() && inspect::lacks_something(&self.cluster, index) {
                self.wait(Duration::from_millis(500)).await;
            }
            if !inspect::lacks_something(&self.cluster, index) {
                self.damaged_disks.borrow_mut().remove(&index);
            }
        }
        if self.on.get() {
            self.calm.set(false);
            self.simulation().set_faults(true);
        }
    }

    /// Seals the open chunks of a disk that lost data, while the other shards still know their lengths.
    pub(super) async fn seal_all(&self, open: &[u64]) {
        for chunk in open {
            while self.on.get()
                && inspect::is_open(&self.cluster, *chunk)
                && self.meta.seal(*chunk, false).await.is_err()
            {
                self.wait(Duration::from_millis(200)).await;
            }
        }
    }

    fn put_back(&self, node: Node, image: &DiskImage) {
        self.cluster.crash(node);
        self.simulation().restore_disk(&node.name(), chunk::DIR, image);
        // Writes that were unflushed when the image was taken may be lost.
        self.simulation().crash(&node.name());
    }
}
