//! What a store reports to the metaserver: its shards, damaged shards, and the progress of the scrub.

use proto::chunk::{HeldShard, Inventory, InventoryPage, ScrubState};
use types::ids::ChunkId;

use super::Store;
use super::shards::ShardView;

/// Shards of one page.
const PAGE_MAX: usize = 4000;
/// Damaged shards reported per page; the others follow when these are replaced.
const DAMAGED_MAX: usize = 500;

impl Store {
    pub fn inventory(&self, ask: Inventory) -> InventoryPage {
        self.learn_share(ask.repair_share);
        self.inventory_page(ask, PAGE_MAX)
    }

    fn inventory_page(&self, ask: Inventory, max: usize) -> InventoryPage {
        let state = self.0.state.borrow();
        let from_after = state.shards.of_chunks_from(ChunkId(ask.after.saturating_add(1)));
        let wanted = from_after.take_while(|shard| shard.key.chunk.0 > ask.after && shard.key.chunk.0 <= ask.upto);
        let mut shards: Vec<HeldShard> = wanted.take(max + 1).map(held).collect();
        let mut upto = ask.upto;
        if shards.len() > max {
            // Leave out the last chunk, whose shards may not all fit on the page.
            upto = shards[max].name.chunk - 1;
            shards.retain(|shard| shard.name.chunk <= upto);
        }
        let damaged = state.damaged.iter().filter_map(|placement| state.shards.view(*placement));
        let damaged = damaged.take(DAMAGED_MAX).map(|shard| shard.key.name()).collect();
        InventoryPage { shards, upto, damaged, scrub: self.0.scrub.get(), piece_bytes_per_s: self.piece_bytes_per_s() }
    }

    pub fn scrub_state(&self) -> ScrubState {
        self.0.scrub.get()
    }

    /// Shards with damage that are still held.
    pub fn damaged_count(&self) -> usize {
        self.0.state.borrow().damaged.len()
    }
}

fn held(shard: ShardView) -> HeldShard {
    HeldShard { name: shard.key.name(), len: shard.state.len }
}

#[cfg(test)]
mod tests {
    use proto::chunk::Inventory;
    use types::ids::{ChunkId, PlacementId, RequestId};
    use types::ids::{Epoch, ShardIndex};

    use crate::store::StoreError;
    use crate::store::shard::ShardKey;
    use crate::store::tests::{append, open, pattern, simulated, target};

    #[test]
    fn inventory_pages_list_every_shard_once() {
        simulated(|sim| async move {
            let store = open(&sim.node()).await;
            for number in 1..=20u64 {
                let target = ShardKey {
                    chunk: ChunkId(1 + number / 3),
                    placement: PlacementId(100 - number),
                    index: ShardIndex(0),
                };
                store.fence(target, Epoch(1), RequestId(1)).await.expect("fence");
            }
            for max in [3, 4, 100] {
                let mut after = 0;
                let mut listed = Vec::new();
                while after < 50 {
                    let page = store.inventory_page(Inventory { after, upto: 50, ..Inventory::default() }, max);
                    assert!(page.upto > after, "no progress with pages of {max}");
                    listed.extend(page.shards.iter().map(|shard| shard.name.placement));
                    after = page.upto;
                }
                listed.sort_unstable();
                assert_eq!(listed, (80..100).collect::<Vec<u64>>());
            }
        });
    }

    #[test]
    fn damaged_shard_is_reported_until_it_is_deleted() {
        simulated(|sim| async move {
            let platform = sim.node();
            let store = open(&platform).await;
            append(&platform, &store, 1, 1, 0, &pattern(1, 90_000)).await.expect("append");
            append(&platform, &store, 2, 1, 0, &pattern(2, 90_000)).await.expect("append");
            let nothing = Inventory { after: 0, upto: 0, ..Inventory::default() };
            assert!(store.inventory(nothing).damaged.is_empty());
            sim.rot((1 << 20) + 4096 + 7);
            assert!(matches!(store.read(target(2), 0, 90_000).await, Err(StoreError::Rot { offset: 0, .. })));
            store.read(target(1), 0, 90_000).await.expect("the other one is sound");
            let damaged = store.inventory(nothing).damaged;
            assert_eq!(damaged.iter().map(|name| name.placement).collect::<Vec<_>>(), [2]);
            store.delete(&[PlacementId(2)]).await.expect("delete");
            assert!(store.inventory(nothing).damaged.is_empty());
            sim.fault(platform::fault::DiskFault::ReadFails);
            assert!(matches!(store.read(target(1), 0, 10).await, Err(StoreError::Disk(_))));
            assert_eq!(store.inventory(nothing).damaged.len(), 1);
        });
    }
}
