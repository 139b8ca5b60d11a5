//! The chunkserver that holds one shard, and the faults that a story can give it.

use std::rc::Rc;

use platform::fault::DiskFault;
use platform::sim::DiskImage;
use proto::rows::{ChunkRow, ShardRow};
use types::ids::PlacementId;

use crate::cluster::Cluster;
use crate::inspect;
use crate::layout::{METAS, Node};
use crate::nodes::chunk::{DIR, overwrite_record};

pub(super) struct Holder {
    pub(super) shard: ShardRow,
    cluster: Rc<Cluster>,
    index: usize,
}

impl Holder {
    /// The holders of all shards of a chunk, beginning with a random one.
    pub(super) fn all_of(cluster: &Rc<Cluster>, row: &ChunkRow) -> Vec<Holder> {
        let disks = inspect::disks(&cluster.leader().expect("a leader"));
        let holder = |shard: &ShardRow| {
            let holds = |index: &usize| Node::Chunk(*index).address() == disks[&shard.disk].address;
            let index = (0..cluster.shape.layout.chunkservers()).find(holds).expect("a chunkserver");
            Holder { shard: *shard, cluster: cluster.clone(), index }
        };
        let mut holders: Vec<Holder> = row.shards.iter().map(holder).collect();
        holders.rotate_left(cluster.draw.below(row.shards.len() as u64) as usize);
        holders
    }

    /// The bytes that its running store has of the shard.
    pub(super) fn stored_len(&self) -> u64 {
        let store = self.cluster.stores().swap_remove(self.index).expect("it runs");
        store.shard(PlacementId(self.shard.placement)).map_or(0, |state| state.len)
    }

    pub(super) fn image(&self) -> DiskImage {
        self.cluster.simulation.disk_image(&self.name(), DIR)
    }

    pub(super) fn crash(&self) {
        self.note("power cut");
        self.cluster.crash(Node::Chunk(self.index));
    }

    pub(super) fn hang(&self) {
        self.note("disk hangs");
        self.cluster.simulation.disk_fault(&self.name(), DIR, DiskFault::Hangs);
    }

    /// The writer still reaches it.
    pub(super) fn cut_off_from_metaservers(&self) {
        self.note("link is cut");
        (0..METAS).for_each(|index| self.cluster.simulation.partition(&self.name(), &Node::Meta(index).name(), true));
    }

    pub(super) fn is_running(&self) -> bool {
        self.cluster.stores()[self.index].is_some()
    }

    /// Flips a bit in the header of the shard's last record.
    pub(super) fn rot(&self) {
        self.rot_at(0);
    }

    /// Flips a bit in that record's payload. A store that has just started has the header in its cache.
    pub(super) fn rot_payload(&self) {
        self.rot_at(platform::buffer::BLOCK as u64);
    }

    fn rot_at(&self, offset: u64) {
        self.note("record of an open chunk rots");
        let store = self.cluster.stores().swap_remove(self.index).expect("it runs");
        let (position, _) = store.records(PlacementId(self.shard.placement)).pop().expect("a record");
        let rot = DiskFault::RotBit { file: "data".into(), offset: position + offset, bit: 0 };
        self.cluster.simulation.disk_fault(&self.name(), DIR, rot);
    }

    pub(super) fn write_last_record_over_first(&self) {
        self.note("write is misdirected");
        let store = self.cluster.stores().swap_remove(self.index).expect("it runs");
        let records = store.records(PlacementId(self.shard.placement));
        let [(first, _), .., (last, len)] = records[..] else { panic!("it has fewer than two records") };
        overwrite_record(&self.cluster, self.index, Some(last), first, len);
    }

    pub(super) fn restart_with(&self, image: &DiskImage) {
        self.note("disk comes back with old content");
        self.cluster.crash(Node::Chunk(self.index));
        self.cluster.simulation.restore_disk(&self.name(), DIR, image);
        self.recover();
    }

    /// Releases its disk, and starts it if it is down.
    pub(super) fn recover(&self) {
        self.cluster.simulation.disk_fault(&self.name(), DIR, DiskFault::Healthy);
        if !self.cluster.is_up(Node::Chunk(self.index)) {
            self.cluster.boot(Node::Chunk(self.index));
        }
    }

    fn name(&self) -> String {
        Node::Chunk(self.index).name()
    }

    fn note(&self, kind: &'static str) {
        self.cluster.fault(kind, &format!("{}: {kind}", self.name()));
    }
}
