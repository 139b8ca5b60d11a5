//! Marks the chunks into which compressed bytes were copied. The planner has them compressed at once, also after a restart.

use std::collections::BTreeSet;

use proto::meta::MoveExtents;
use proto::rows::ChunkRow;
use proto::{keys, level};
use types::ids::ChunkId;

use super::context::{Applied, Env};
use super::txn::Txn;

/// Marks the chunks that a compaction has written, if its source asks for that. Call it before the extents move.
pub(super) fn note_copies(txn: &mut Txn<'_>, env: &Env, body: &MoveExtents) -> Applied {
    let source = txn.get::<ChunkRow>(&keys::chunk(ChunkId(body.chunk)))?;
    if env.level < level::BOUNDED_DAMAGE || !source.is_some_and(|row| row.expands_into_copy(row.live_bytes)) {
        return Ok(());
    }
    let targets = BTreeSet::from_iter(body.moves.iter().flat_map(|one| &one.new).map(|extent| extent.chunk));
    targets.into_iter().try_for_each(|chunk| note(txn, env, chunk))
}

/// A session marks only chunks that were granted to it.
pub(super) fn note(txn: &mut Txn<'_>, env: &Env, chunk: u64) -> Applied {
    let key = keys::chunk(ChunkId(chunk));
    if let Some(row) = txn.get::<ChunkRow>(&key)?.filter(|row| row.session == env.session.0 && !row.is_expanded) {
        txn.put(key, &ChunkRow { is_expanded: true, ..row });
    }
    Ok(())
}
