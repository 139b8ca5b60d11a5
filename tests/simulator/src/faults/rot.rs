//! Rot of chunkservers' disks, at rest and under a writer.

use std::rc::Rc;
use std::time::Duration;

use platform::fault::DiskFault;
use proto::disk::record::BLOCK;
use proto::disk::store_files::generation_of;
use proto::rows::{ChunkState, ShardRow};
use types::ids::{ChunkId, Partition, PlacementId};

use super::{CALM, Faults};
use crate::inspect;
use crate::layout::Node;
use crate::moves;
use crate::nodes::chunk;

struct OpenRecord {
    chunk: u64,
    placement: u64,
    /// The position of one of its bytes in the data file.
    offset: u64,
}

impl Faults {
    /// Damages the disk of one chunkserver, if every chunk can spare it: bits flip, or writes are misdirected or lost.
    /// What is damaged stays so until the scrub has found it.
    pub async fn rot(&self) -> bool {
        let index = self.below(self.chunkservers());
        let name = Node::Chunk(index).name();
        let files = self.simulation().disk_files(&name, chunk::DIR);
        let Some((_, len)) = files.into_iter().find(|(file, len)| file == "data" && *len > 0) else { return false };
        let can_spare = self.can_spare(&[index]) && inspect::others_hold(&self.cluster, index);
        if self.cluster.shape.rates.rot.is_none() || !can_spare {
            return false;
        }
        // Check moves first, so that the coming damage is not blamed on one.
        moves::check(&self.cluster);
        let others_remember = inspect::others_remember(&self.cluster, index);
        match self.apart.below(4) {
            0 if others_remember && self.misdirect_some(index) => {
                self.cluster.fault("writes go astray", &format!("writes of {name} have gone astray"));
                self.seal_all(&inspect::open_on(&self.cluster, index)).await;
            }
            1 => {
                self.cluster.fault("writes are lost", &format!("the disk of {name} loses writes"));
                self.lose_some_writes(index).await;
                self.seal_all(&inspect::open_on(&self.cluster, index)).await;
                return true;
            }
            2 if self.apart.chance(0.5) => self.flip_checkpoint_bits(index),
            _ => self.flip_bits(index, len),
        }
        if self.cluster.draw.chance(0.5) {
            // Restart, to exercise recovery on the damage.
            self.cluster.boot(Node::Chunk(index));
        }
        true
    }

    fn flip_bits(&self, index: usize, len: u64) {
        let draw = &self.cluster.draw;
        let name = Node::Chunk(index).name();
        let bits = draw.between(1, 300);
        self.cluster.fault("disk rots", &format!("{bits} bits of the disk of {name} flip"));
        for _ in 0..bits {
            let offset = draw.below(len);
            let bit = draw.below(8) as u8;
            let rot = DiskFault::RotBit { file: "data".into(), offset, bit };
            self.simulation().disk_fault(&name, chunk::DIR, rot);
        }
    }

    /// Flips bits near the starts of blocks of base and journal, where their frames and lists are.
    fn flip_checkpoint_bits(&self, index: usize) {
        let name = Node::Chunk(index).name();
        self.cluster.fault("checkpoint of a store rots", &format!("bits of the checkpoint of {name} flip"));
        let files = self.simulation().disk_files(&name, chunk::DIR);
        for (file, len) in files.into_iter().filter(|(file, len)| generation_of(file).is_some() && *len > 0) {
            for _ in 0..self.apart.below(4) {
                let offset = self.apart.below(len) / BLOCK as u64 * BLOCK as u64 + self.apart.below(100);
                let rot = DiskFault::RotBit { file: file.clone(), offset, bit: self.apart.below(8) as u8 };
                self.simulation().disk_fault(&name, chunk::DIR, rot);
            }
        }
    }

    /// Corrupts a record of an open chunk other than its last, restarts the chunkserver and seals the chunk, so
    /// acknowledged bytes follow the rot. Other faults pause from before until the repair.
    pub(super) async fn rot_open(self: &Rc<Faults>) {
        if !self.on.get() || self.calm.replace(true) {
            return;
        }
        self.quiet();
        self.wait(CALM).await;
        let index = self.below(self.chunkservers());
        if self.on.get()
            && self.can_spare(&[index])
            // An append that was aborted halfway may be stored on this disk only.
            && inspect::others_hold(&self.cluster, index)
            && let Some(OpenRecord { chunk, placement, offset }) = self.open_record(index)
        {
            let bit = self.cluster.draw.below(8) as u8;
            if !(self.apart.chance(0.5) && self.forget_open(index, chunk, placement, offset)) {
                let name = Node::Chunk(index).name();
                let what = format!("a record of chunk {chunk:x} rots on {name}");
                self.cluster.fault("record of an open chunk rots", &what);
                let rot = DiskFault::RotBit { file: "data".into(), offset, bit };
                self.simulation().disk_fault(&name, chunk::DIR, rot);
            }
            self.damaged_disks.borrow_mut().insert(index);
            self.cluster.boot(Node::Chunk(index));
            self.wait(self.cluster.draw.millis(20, 500)).await;
            // The writer may have had it sealed before.
            drop(self.meta.seal(chunk, false).await);
            // The next disk fault must wait until the rotten shard has been replaced.
            while self.on.get() && self.is_named(chunk, placement) {
                self.wait(Duration::from_millis(500)).await;
            }
            if !self.is_named(chunk, placement) {
                self.damaged_disks.borrow_mut().remove(&index);
            }
        }
        if self.on.get() {
            self.calm.set(false);
            self.simulation().set_faults(true);
        }
    }

    /// Whether the chunk references that placement; `true` while there is no leader.
    fn is_named(&self, chunk: u64, placement: u64) -> bool {
        let Some(leader) = self.cluster.leader() else { return true };
        let chunks = inspect::chunks(&leader);
        chunks.get(&chunk).is_some_and(|row| row.shards.iter().any(|shard| shard.placement == placement))
    }

    /// A durable record of an open chunk on that chunkserver, other than the shard's last.
    fn open_record(&self, index: usize) -> Option<OpenRecord> {
        let leader = self.cluster.leader()?;
        let store = self.cluster.stores().get(index)?.clone()?;
        let disks = inspect::disks(&leader);
        let mut found = Vec::new();
        for (chunk, row) in inspect::chunks(&leader) {
            let here = |shard: &&ShardRow| disks.get(&shard.disk).is_some_and(|disk| disk.store == store.id().0);
            if row.state() == ChunkState::Open
                && let Some(shard) = row.shards.iter().find(here)
            {
                let records = store.records(PlacementId(shard.placement));
                found.extend(records.iter().rev().skip(1).take(2).map(|record| (chunk, shard.placement, *record)));
            }
        }
        let draw = &self.cluster.draw;
        // The metadata knows the committed length of an object's chunk, but not of a journal's (in partition 0).
        let of_journal = |found: &(u64, u64, (u64, u32))| ChunkId(found.0).partition() == Partition(0);
        if found.iter().any(of_journal) && draw.chance(0.7) {
            found.retain(of_journal);
        }
        if found.is_empty() {
            return None;
        }
        let (chunk, placement, (position, len)) = *draw.pick(&found);
        // Below a durable mark, recovery reads only the headers.
        let within = if draw.chance(0.8) { 64 } else { u64::from(len).max(64) };
        Some(OpenRecord { chunk, placement, offset: position + draw.below(within) })
    }
}
