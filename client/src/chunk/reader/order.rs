//! Chooses among the shards that could answer a read.

use proto::rows::ShardRow;
use types::ids::ChunkId;

use super::{ChunkReader, RANGE_LEN};
use crate::chunk::read_queues::QueuedRead;

impl ChunkReader {
    /// Shards in the order to try them: healthy ones first, and of those the nearest, unless its queue is much longer. Among
    /// equals a range always prefers the same one, so that repeated reads hit that store's cache.
    pub(super) fn order(&self, chunk: ChunkId, offset: u64, shards: &[ShardRow]) -> Vec<ShardRow> {
        let turn = chunk.0.wrapping_add(offset / RANGE_LEN);
        let mut order = shards.to_vec();
        if !order.is_empty() {
            let by = (turn % order.len() as u64) as usize;
            order.rotate_left(by);
        }
        let disks = self.disks();
        let ailments = |shard: &ShardRow| (shard.bad, disks.is_suspect(shard.disk), disks.is_slow(shard.disk));
        order.sort_by_key(|shard| (ailments(shard), disks.distance(shard.disk)));
        let Some(near) = order.first() else { return order };
        let queues = self.0.queues.borrow();
        let now = self.platform().clock().now();
        let is_sooner = |far: &ShardRow| {
            disks.distance(far.disk) > disks.distance(near.disk)
                && queues.is_worth_a_detour(near.disk, far.disk, now)
                && ailments(far) == ailments(near)
        };
        if let Some(position) = order.iter().position(is_sooner) {
            order[..=position].rotate_right(1);
        }
        order
    }

    pub(super) fn begin_read(&self, disk: u64) -> RunningRead<'_> {
        RunningRead { reader: self, read: self.0.queues.borrow_mut().begin(disk, self.platform().clock().now()) }
    }
}

/// Takes a read out of its disk's queue, however it ends.
pub(super) struct RunningRead<'a> {
    reader: &'a ChunkReader,
    read: QueuedRead,
}

impl Drop for RunningRead<'_> {
    fn drop(&mut self) {
        self.reader.0.queues.borrow_mut().end(self.read, self.reader.platform().clock().now());
    }
}
