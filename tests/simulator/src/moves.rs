//! Checks that a shard committed by a move is complete on its disk.
//!
//! The check reads the leader's state directly, periodically and whenever a move is likely to have gone wrong. A later
//! repair does not excuse a chunk that referenced a missing shard.

use std::collections::{BTreeMap, BTreeSet};

use metaserver::server::MetaServer;
use proto::chunk::Inventory;
use proto::rows::{ChunkRow, ChunkState, DiskState, ShardRow};

use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::inspect;

/// Checks the shards that were added since the last call.
pub fn check(cluster: &Cluster) {
    // Before its first read barrier, a new leader may not know what earlier ones committed.
    let Some(leader) = cluster.leader().filter(|leader| leader.replica().has_read()) else { return };
    let applied = leader.replica().applied();
    if applied < cluster.moves.applied.replace(applied.max(cluster.moves.applied.get())) {
        return;
    }
    let rows: BTreeMap<u64, ChunkRow> =
        inspect::chunks(&leader).into_iter().filter(|(_, row)| row.state() == ChunkState::Sealed).collect();
    let mut known = cluster.moves.named.borrow_mut();
    known.retain(|chunk, _| rows.contains_key(chunk));
    for (chunk, row) in rows {
        let named: BTreeSet<u64> = row.shards.iter().map(|shard| shard.placement).collect();
        let Some(before) = known.insert(chunk, named) else { continue };
        for shard in row.shards.iter().filter(|shard| !shard.bad && !before.contains(&shard.placement)) {
            if !is_there(cluster, &leader, chunk, &row, shard) {
                let what = format!("chunk {chunk:x} names shard {} on disk {}", shard.index, shard.disk);
                cluster.violated(Checker::Moves, format!("{what}, placement {}, that is not there", shard.placement));
            }
        }
    }
}

/// Whether the disk holds the whole shard; also `true` if the disk cannot be inspected now.
fn is_there(cluster: &Cluster, leader: &MetaServer, chunk: u64, row: &ChunkRow, shard: &ShardRow) -> bool {
    let disks = inspect::disks(leader);
    let Some(disk) = disks.get(&shard.disk).filter(|disk| disk.state() == DiskState::In) else { return true };
    let stores = cluster.stores();
    let Some(store) = stores.iter().flatten().find(|store| store.id().0 == disk.store && !store.is_failed()) else {
        return true;
    };
    let held = store.inventory(Inventory { after: chunk - 1, upto: chunk, ..Inventory::default() });
    held.shards.iter().any(|held| held.name.placement == shard.placement && held.len >= row.sealed_len)
}
