//! Which bytes of a sealed chunk no shard has any more.
//!
//! Bytes count as lost only when every holder has answered and too few have them. A holder that is away may have them still.

use std::ops::Range;

use futures_util::future::join_all;
use proto::rows::{ChunkRow, ShardRow};
use proto::service::code;
use rpc::call::CallError;
use types::range_set::RangeSet;

use super::layout::{ColumnRun, column_runs, stored_ranges};
use super::shards::Shards;

/// The most that one read of a shard may ask for.
const READ_LEN: u64 = 1 << 20;

/// The first part of `asked` that a refusal shows the shard to lack. `None` if the refusal shows no damage.
pub(crate) fn shown_damage(
    row: &ChunkRow,
    shard: &ShardRow,
    asked: Range<u64>,
    error: &CallError,
) -> Option<Range<u64>> {
    let CallError::Refused(failure) = error else { return None };
    let policy = row.redundancy.policy()?;
    // An end that few shards have may never have been acknowledged. The leader then shortens the chunk.
    let was_acknowledged =
        policy.parity() == 0 || failure.hint.saturating_mul(policy.needed() as u64) < row.committed_len;
    let damage = match failure.code {
        code::ROT | code::GIVEN_UP => failure.hint..failure.damage_end,
        code::BEYOND if was_acknowledged => failure.hint..asked.end,
        code::NO_SHARD if shard.bad && !shard.is_absent => asked.clone(),
        _ => return None,
    };
    Some(damage.start.max(asked.start)..damage.end.min(asked.end)).filter(|damage| !damage.is_empty())
}

/// Reads every shard that bears on the `stored` bytes, and returns those of them that are lost.
///
/// Fails if that depends on a shard which does not answer.
pub(crate) async fn lost_in(
    shards: &Shards,
    chunk: u64,
    row: &ChunkRow,
    stored: Range<u64>,
) -> Result<RangeSet, String> {
    let policy = row.redundancy.policy().ok_or("chunk without a policy")?;
    let data = policy.needed();
    let cell = if data == 1 { READ_LEN } else { row.cell_size.max(1) };
    let runs = column_runs(data, cell, stored.start, stored.end);
    let span = runs.iter().map(|run| run.start).min().unwrap_or(0)..runs.iter().map(|run| run.end).max().unwrap_or(0);
    let checks = join_all(row.shards.iter().map(|shard| damage_of(shards, chunk, row, shard, span.clone()))).await;
    let answers =
        Vec::from_iter(row.shards.iter().zip(&checks).filter_map(|(shard, check)| Some((shard, check.as_ref().ok()?))));
    let mut bounds =
        Vec::from_iter(answers.iter().flat_map(|(_, damage)| damage.iter()).flat_map(|part| [part.start, part.end]));
    bounds.extend([span.start, span.end]);
    bounds.sort_unstable();
    bounds.dedup();
    let mut lost = RangeSet::default();
    for (start, end) in bounds.iter().copied().zip(bounds.iter().copied().skip(1)) {
        let sound = || answers.iter().filter(|(_, damage)| !damage.overlaps(start..end));
        if sound().count() >= data {
            continue;
        }
        if let Some(why) = checks.iter().find_map(|check| check.as_ref().err()) {
            return Err(why.clone());
        }
        for column in (0..data).filter(|column| sound().all(|(shard, _)| shard.index as usize != *column)) {
            lost.extend(stored_ranges(data, cell, ColumnRun { column, start, end }));
        }
    }
    Ok(lost.within(stored).collect())
}

async fn damage_of(
    shards: &Shards,
    chunk: u64,
    row: &ChunkRow,
    shard: &ShardRow,
    span: Range<u64>,
) -> Result<RangeSet, String> {
    let mut damage = RangeSet::default();
    let mut at = span.start;
    while at < span.end {
        let end = span.end.min(at + READ_LEN);
        match shards.read(chunk, *shard, at, (end - at) as u32, shards.new_request()).await {
            Ok(_) => at = end,
            Err(error) => {
                let shown = shown_damage(row, shard, at..end, &error);
                let shown = shown.ok_or_else(|| format!("disk {} does not say what it has: {error}", shard.disk))?;
                at = shown.end;
                damage.insert(shown);
            }
        }
    }
    Ok(damage)
}
