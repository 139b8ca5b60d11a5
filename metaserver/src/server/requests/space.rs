//! Requests that concern space: `bixi reclaim`, refusals for lack of room, and programs that cannot read compressed chunks.

use proto::keys::{self, Counter};
use proto::rows::{CounterRow, DeleteRow, SessionRow};
use proto::service::{Failure, class, code};
use proto::space::{AskReclaim, ReclaimView};
use types::ids::{ChunkId, Partition, SessionId};

use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::parts::Parts;

/// A status names at most this many older programs.
const NAMED_MAX: usize = 10;

pub(super) async fn reclaim(parts: &Parts, AskReclaim { id }: AskReclaim) -> Result<ReclaimView, MetaServerError> {
    let Parts { context, scan, allocator, .. } = parts;
    if context.keeps_shards_ms().await?.is_some() {
        let text =
            "no shard is deleted after a recovery of the metadata, so nothing can be freed; see `bixi meta status`";
        return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
    }
    let clock = context.platform.clock();
    if !context.space.reclaim.borrow().knows(id) {
        context.space.reclaim.borrow_mut().begin(id, last_chunks(context)?, clock.now());
        context.space.forget_failed_compressions();
    }
    // A new leader plans no compression until it has heard all sessions, and no job until it has heard all disks.
    let is_new =
        context.space.programs.borrow().is_incomplete(context.replica.term()) || allocator.awaits_heartbeats()?;
    let found = scan.freeing().await?.filter(|_| !is_new);
    context.space.reclaim.borrow_mut().advance(found, || last_chunks(context), clock.now())
}

/// The last chunk of each partition.
fn last_chunks(context: &Context) -> Result<Vec<u64>, MetaServerError> {
    let txn = Txn::new(context.replica.store());
    let last = |partition: Partition| {
        let counter = txn.get::<CounterRow>(&keys::counter(partition, Counter::Chunk))?.unwrap_or_default();
        Ok(ChunkId::new(partition, counter.last).0)
    };
    (0..context.cluster()?.partitions).map(|partition| last(Partition(partition as u16))).collect()
}

/// The refusal of a write for lack of room. It says whether the writer should wait for space that is being freed.
pub(super) async fn full(parts: &Parts, text: &str) -> MetaServerError {
    let Parts { context, scan, .. } = parts;
    let has_work = scan.freeing().await.is_ok_and(|found| found.is_some_and(|(_, work)| work.is_pending()));
    let frees_shards = context.keeps_shards_ms().await.is_ok_and(|keeps| keeps.is_none());
    let is_deleting =
        context.space.has_deleted_lately(context.platform.clock().now()) || has_shards_to_delete(context).await;
    MetaServerError::Failure(Failure::full(text, frees_shards && (has_work || is_deleting)))
}

/// Whether the first shard that waits for its deletion is on a disk that works.
async fn has_shards_to_delete(context: &Context) -> bool {
    let first = context.read_tables(|txn| txn.scan_prefix(&[keys::table::DELETE], 1)).await.unwrap_or_default().pop();
    let row = first.and_then(|(_, value)| DeleteRow::from_bytes(&value).ok());
    row.is_some_and(|row| context.is_healthy(row.disk, context.platform.clock().now()))
}

/// Refuses a mount or an attachment of an older program, if compression is on.
pub(super) fn refuse_older_program(context: &Context) -> Result<(), MetaServerError> {
    if !context.cluster()?.compression().is_on {
        return Ok(());
    }
    let text = "this cluster compresses its data, which this version of bixi cannot read; upgrade bixi on this machine";
    Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text))
}

/// The names of the first sessions whose programs do not know a feature level.
pub(super) fn older_programs(context: &Context, level: u64) -> Result<Vec<String>, MetaServerError> {
    let txn = Txn::new(context.replica.store());
    let mut names = Vec::new();
    for session in context.space.programs.borrow().below(level).take(NAMED_MAX) {
        let row = txn.get::<SessionRow>(&keys::session(Partition(0), SessionId(session)))?;
        names.extend(row.filter(|row| !row.ended).map(|row| row.name));
    }
    names.sort();
    names.dedup();
    Ok(names)
}
