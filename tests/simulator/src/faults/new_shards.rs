//! A disk damages a shard that a move has just written. That move must not be committed.

use futures_util::FutureExt;
use futures_util::future::select_all;
use platform::fault::DiskFault;
use proto::disk::record::payload_start;
use types::ids::PlacementId;

use super::Faults;
use crate::checkers::Checker;
use crate::inspect;
use crate::layout::Node;
use crate::nodes::chunk;

struct DamagedShard {
    chunk: u64,
    placement: u64,
}

impl Faults {
    /// Waits for the next move that has written its shards, damages one, and watches what becomes of it.
    pub(super) async fn rot_new_shard(&self) {
        let names: Vec<String> = (0..self.cluster.stores().len()).map(|index| Node::Chunk(index).name()).collect();
        let traps = names
            .iter()
            .map(|name| Box::pin(self.simulation().trap(name, "new shards are written").map(move |()| name)));
        let (first, _, others) = select_all(traps).await;
        let damaged = self.on.get().then(|| self.damage_unsealed_target()).flatten();
        for stopped in others.into_iter().filter_map(FutureExt::now_or_never).chain([first]) {
            self.simulation().resume(stopped);
        }
        let Some(DamagedShard { chunk, placement }) = damaged else { return };
        loop {
            self.wait(std::time::Duration::from_millis(100)).await;
            let Some(leader) = self.cluster.leader() else { continue };
            let Some(row) = inspect::chunks(&leader).remove(&chunk) else { return };
            if row.shards.iter().any(|shard| shard.placement == placement) {
                let what = format!("chunk {chunk:x} names placement {placement}, which was damaged before its seal");
                return self.cluster.violated(Checker::Moves, what);
            }
            if !row.pending_move.iter().flat_map(|pending| &pending.shards).any(|shard| shard.placement == placement) {
                return;
            }
        }
    }

    /// A shard that is not sealed has not been read back yet.
    fn damage_unsealed_target(&self) -> Option<DamagedShard> {
        let chunks = inspect::chunks(&self.cluster.leader()?);
        let pending =
            chunks.iter().filter_map(|(chunk, row)| Some((*chunk, row.pending_move.as_ref()?.shards.first()?)));
        for (chunk, shard) in pending {
            let placement = PlacementId(shard.placement);
            for (index, store) in self.cluster.stores().into_iter().enumerate() {
                let store = store.filter(|store| store.shard(placement).is_some_and(|state| !state.sealed));
                let Some((position, len)) = store.and_then(|store| store.records(placement).pop()) else { continue };
                let name = Node::Chunk(index).name();
                self.cluster.fault(
                    "new shard rots before its commit",
                    &format!("a new shard of chunk {chunk:x} rots on {name}"),
                );
                let offset = position + payload_start(len as usize) as u64;
                self.simulation().disk_fault(
                    &name,
                    chunk::DIR,
                    DiskFault::RotBit { file: "data".into(), offset, bit: 0 },
                );
                return Some(DamagedShard { chunk, placement: shard.placement });
            }
        }
        None
    }
}
