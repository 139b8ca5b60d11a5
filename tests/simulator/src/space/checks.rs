//! What must hold for compressed chunks, and after `bixi reclaim`.

use proto::rows::{ChunkRow, ChunkState};
use proto::space::{REWRITTEN_LEN_MIN, ReclaimView};
use types::ids::ChunkId;

use super::holdings::Holdings;
use crate::checkers::Checker;
use crate::nodes::client::layers;
use crate::workloads::layers::Layers;

/// More than the stored bytes of any frame.
const FRAME_LEN_MAX: u64 = 65 << 10;

/// Older programs find no policy in the row of a compressed chunk, and a read of it leaves only logical bytes in the cache.
pub(super) async fn frames_stay_hidden(holdings: &Holdings) {
    let cluster = &holdings.cluster;
    let reader = layers(cluster, &cluster.simulation.platform(), "checker", &cluster.row(), 1 << 20).reader;
    let compressed = Vec::from_iter(holdings.chunks().await.into_iter().filter(|(_, row)| row.frames.is_some()));
    if let Some((chunk, _)) = compressed.iter().find(|(_, row)| row.redundancy.for_older_programs().policy().is_some())
    {
        cluster.violated(Checker::Space, format!("an older program would read the frames of chunk {chunk:x} as data"));
    }
    let Some((chunk, _)) = compressed.first() else { return };
    let Ok(logical) = reader.read_once(ChunkId(*chunk), 0, FRAME_LEN_MAX).await else { return };
    if reader.read(ChunkId(*chunk), 0, 1).await.is_ok() {
        let mut cached = (1..=FRAME_LEN_MAX).filter_map(|len| reader.cache().get(*chunk, 0, len));
        if cached.any(|piece| piece != logical[..piece.len()]) {
            cluster.violated(Checker::Bytes, format!("the cache has wrong bytes of chunk {chunk:x}"));
        }
    }
}

/// If everything has fitted, no sealed chunk is left with many dead bytes, or without having been tried for compression.
pub(super) async fn all_is_reclaimed(holdings: &Holdings, view: ReclaimView) {
    let cluster = &holdings.cluster;
    if view.chunks_left > 0 {
        return cluster.violated(Checker::Space, format!("reclaim leaves chunks whose jobs fail: {view:?}"));
    }
    if view.chunks_without_room > 0 {
        return cluster.situation("reclaim finds no room for a chunk");
    }
    // A chunk whose repair has no room is not compressed.
    let is_whole = |row: &ChunkRow| {
        row.redundancy.policy().map(|policy| policy.shards())
            == Some(row.shards.iter().filter(|shard| !shard.bad).count())
    };
    let is_rewritable = |row: &ChunkRow| {
        row.state() == ChunkState::Sealed
            && row.released
            && row.live_bytes > 0
            && row.logical_len() >= REWRITTEN_LEN_MIN
    };
    for (chunk, row) in holdings.chunks().await.into_iter().filter(|(_, row)| is_rewritable(row) && is_whole(row)) {
        let is_wasteful = !row.of_volume && row.live_bytes < row.logical_len() / 2;
        if is_wasteful || row.frames.is_none() && !row.stays_plain {
            cluster.violated(Checker::Space, format!("reclaim has passed over chunk {chunk:x}: {row:?}"));
        }
    }
}

/// No fault has damaged a disk, so no shard may need the others.
pub(super) async fn every_shard_is_readable(holdings: &Holdings) {
    let Layers { meta, shards, .. } = &holdings.layers;
    for (chunk, row) in holdings.chunks().await {
        for shard in &row.shards {
            for offset in (0..row.sealed_len).step_by(FRAME_LEN_MAX as usize) {
                let len = FRAME_LEN_MAX.min(row.sealed_len - offset) as u32;
                if let Err(error) = shards.read(chunk, *shard, offset, len, meta.peers().new_request()).await {
                    return holdings.cluster.violated(Checker::Shards, format!("a shard of chunk {chunk:x}: {error}"));
                }
            }
        }
    }
}
