//! Appends of stripes for a caller that has another place for its bytes. They never wait for a grant, and try one chunk only.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::FutureExt;
use types::extent::Extent;
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::{ChunkPool, ChunkWriter, OpenChunk};

impl ChunkWriter {
    /// Whether a chunk on healthy disks has room for `len` bytes. If not, one is asked for.
    pub(crate) fn has_chunk_at_hand(&self, partition: Partition, policy: Redundancy, len: usize) -> bool {
        self.chunk_at_hand(&self.pool(partition, policy.into()), len).is_some()
    }

    /// Stores whole stripes. After `None` they may or may not be in a chunk.
    pub(crate) async fn append_if_at_hand(
        &self,
        partition: Partition,
        policy: Redundancy,
        data: Bytes,
    ) -> Option<Extent> {
        let pool = self.pool(partition, policy.into());
        let turn = pool.window.enter(self.platform().clock(), data.len() as u64).await;
        let open = self.chunk_at_hand(&pool, data.len())?;
        let payloads = self.0.parity.columns(self.platform(), open.redundancy, open.cell, std::slice::from_ref(&data));
        self.append_to(&pool, &open, data.len() as u64, &payloads, false, Some(turn)).await.ok()
    }

    fn chunk_at_hand(&self, pool: &Rc<ChunkPool>, len: usize) -> Option<Rc<OpenChunk>> {
        let is_empty = pool.current.borrow().is_none() && pool.ahead.borrow().is_empty();
        if is_empty && pool.backs_off(self.platform().clock().now()) {
            return None;
        }
        let open = self.chunk_with_room(pool, len as u64).now_or_never()?.ok()?;
        len.is_multiple_of(open.cell * open.redundancy.needed()).then_some(open)
    }
}
