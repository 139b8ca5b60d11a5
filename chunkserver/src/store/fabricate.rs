//! Fills a store with sealed shards that hold no bytes, to measure a full disk without having one.
//!
//! Slots, record lists, base and journal are real, and the data files sparse. Reading such a shard reports damage.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::buffer::{BLOCK, Buffer};
use proto::disk::packed::RecordRef;
use proto::disk::record::PAYLOAD_MAX;
use types::ids::Epoch;

use super::shard::{Shard, ShardKey};
use super::{Store, StoreError};

pub struct FabricatedShard {
    pub key: ShardKey,
    pub len_bytes: u64,
}

impl Store {
    /// Adds `shards`, sealed under epoch 1 and laid out as if appended in pieces of 1 MiB, and writes a new base. The
    /// store must not be served meanwhile.
    ///
    /// Fails if the store is below feature level 14, if a placement is 0 or already exists, or if the disk fails. After
    /// a failure the store must be dropped.
    pub async fn fabricate(&self, mut shards: impl Iterator<Item = FabricatedShard>) -> Result<(), StoreError> {
        self.fabricate_all(&mut shards).await
    }

    #[boxed(?Send)]
    async fn fabricate_all(&self, shards: &mut dyn Iterator<Item = FabricatedShard>) -> Result<(), StoreError> {
        if !self.0.checkpoints.allows_journal.get() {
            return Err(StoreError::BadRequest("shards are fabricated from feature level 14 on"));
        }
        let slots_before = self.0.state.borrow().slots.end();
        // A crash before the new base takes effect leaves no trace of these shards, so the journal need not announce
        // their slots first.
        self.0.state.borrow_mut().slots.allow_all();
        for shard in shards {
            self.fabricate_one(&shard)?;
        }
        let slots = self.0.state.borrow().slots.end();
        // Write the last block of each data file, which gives the sparse file its length.
        for slot in (slots_before..slots).filter(|slot| *slot + 1 == slots || self.0.data.is_last_of_file(*slot)) {
            let position = (slot + 1) * self.0.config.slot_size - BLOCK as u64;
            self.0.data.write_durable_at(position, vec![Buffer::zeros(BLOCK)]).await.map_err(Rc::new)?;
        }
        self.rewrite_base().await
    }

    fn fabricate_one(&self, fabricated: &FabricatedShard) -> Result<(), StoreError> {
        let FabricatedShard { key, len_bytes } = *fabricated;
        let state = &mut *self.0.state.borrow_mut();
        if key.placement.0 == 0 || state.shards.view(key.placement).is_some() {
            return Err(StoreError::BadRequest("a fabricated shard needs a new placement"));
        }
        let mut shard = Shard::new(key.chunk, key.placement, key.index, Epoch(1));
        let mut offset = 0;
        while offset < len_bytes {
            let len = (len_bytes - offset).min(PAYLOAD_MAX as u64) as usize;
            let placed = shard.place(len, self.0.config.slot_size, || state.slots.take(u64::MAX));
            for piece in placed.map_err(|_| StoreError::Full)? {
                shard.records.push(RecordRef { offset, position: piece.position, len: piece.len as u32 });
                offset += piece.len as u64;
            }
        }
        shard.slots.iter().for_each(|(slot, _)| state.slots.filled(*slot));
        shard.set_recovered_len(len_bytes);
        shard.seal_at(len_bytes);
        state.shards.insert(shard);
        Ok(())
    }
}
