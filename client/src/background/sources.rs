//! Reads the shards that a job wants from those that a sealed chunk has left.
//!
//! Each source is read once, and all wanted shards are decoded together. Where a source fails, the next is asked for that
//! range alone. Shards that are marked bad are sources too: every read is verified, and one that is short or rotten
//! elsewhere may be the last to hold a range.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use platform::buffer::Buffer;
use proto::background::{PIECE_BYTES, REQUEST_BYTES};
use proto::rows::{ChunkRow, ShardRow};
use proto::service::code;
use rpc::call::CallError;
use types::redundancy::Redundancy;

use super::holes::Holes;
use super::pieces::{Pieces, split};
use crate::chunk::damage::shown_damage;
use crate::chunk::layout::{ColumnRun, column_runs, scatter, stored_ranges};
use crate::chunk::parity::Parity;

pub(super) struct Sources<'a> {
    pieces: &'a Pieces,
    parity: &'a Parity,
    row: &'a ChunkRow,
    policy: Redundancy,
    /// Disks that have failed this job for another reason than damaged bytes. They are asked last.
    failed: RefCell<BTreeSet<u64>>,
    holes: Option<&'a Holes>,
}

/// What the sources have answered for the range of one request.
#[derive(Default)]
struct Gathered {
    range: Range<u64>,
    by_index: BTreeMap<u32, Bytes>,
    /// The last offset inside the range at which a source ends, or its damage begins or ends.
    boundary: Option<u64>,
    /// The sources that have shown damage in the range, and whether one of them has a hole there.
    damaged_count: usize,
    is_given_up: bool,
    last_error: Option<CallError>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(pieces: &'a Pieces, parity: &'a Parity, row: &'a ChunkRow) -> Result<Sources<'a>, String> {
        let policy = row.redundancy.policy().ok_or("chunk without a policy")?;
        Ok(Sources { pieces, parity, row, policy, failed: RefCell::default(), holes: None })
    }

    /// With `holes`, bytes that are lost are noted there and read as zeros. Otherwise they fail the read.
    pub(super) fn leaving_holes(self, holes: Option<&'a Holes>) -> Sources<'a> {
        Sources { holes, ..self }
    }

    /// Returns one piece of each of the `wanted` shards, in parts that fit into a request.
    pub(super) async fn read_shards(&self, wanted: &[u32], piece: Range<u64>) -> Result<Vec<Vec<Bytes>>, String> {
        let mut shards = vec![Vec::new(); wanted.len()];
        let mut pending = self.gather(wanted, split(piece, REQUEST_BYTES)).await;
        pending.reverse();
        while let Some(gathered) = pending.pop() {
            let Range { start, end } = gathered.range;
            if self.shortfall(wanted, &gathered) == 0 {
                shards.iter_mut().zip(self.decode(wanted, gathered)?).for_each(|(parts, part)| parts.push(part));
                platform::tasks::yield_now().await;
            } else if let Some(boundary) = gathered.boundary {
                // Too few sources hold all of this range, but enough may hold each side of the boundary.
                pending.extend(self.gather(wanted, [boundary..end, start..boundary].into_iter()).await);
            } else if let Some(holes) = self.holes.filter(|_| self.is_lost(&gathered)) {
                let parts = self.with_holes(wanted, &gathered, holes);
                shards.iter_mut().zip(parts).for_each(|(parts, part)| parts.push(part));
            } else {
                let why = gathered.last_error.map_or("no other is left".to_owned(), |error| error.to_string());
                return Err(format!("too few shards can be read at {start}: {why}"));
            }
        }
        Ok(shards)
    }

    /// Whether every holder has answered. A copy's hole shows that they all did so before.
    fn is_lost(&self, gathered: &Gathered) -> bool {
        gathered.by_index.len() + gathered.damaged_count == self.row.shards.len()
            || gathered.is_given_up && self.policy.needed() == 1
    }

    fn with_holes(&self, wanted: &[u32], Gathered { range, by_index, .. }: &Gathered, holes: &Holes) -> Vec<Bytes> {
        let data = self.policy.needed();
        for column in (0..data).filter(|column| !by_index.contains_key(&(*column as u32))) {
            let run = ColumnRun { column, start: range.start, end: range.end };
            holes.add_stored(stored_ranges(data, self.cell(), run));
        }
        let part = |index: &u32| {
            by_index.get(index).cloned().unwrap_or_else(|| {
                holes.add_to_shard(*index, range.clone());
                Buffer::zeros((range.end - range.start) as usize)
            })
        };
        wanted.iter().map(part).collect()
    }

    fn cell(&self) -> u64 {
        if self.policy.needed() == 1 { REQUEST_BYTES } else { self.row.cell_size.max(1) }
    }

    /// Fills `out` with the chunk's stored bytes from `start` on.
    pub(super) async fn read_stored(&self, start: u64, out: &mut [u8]) -> Result<(), String> {
        let end = start + out.len() as u64;
        let data = self.policy.needed();
        let cell = self.cell();
        let out = RefCell::new(out);
        let read_column = async |run: ColumnRun| {
            for piece in split(run.start..run.end, PIECE_BYTES) {
                let mut at = piece.start;
                for part in self.read_shards(&[run.column as u32], piece).await?.into_iter().flatten() {
                    let run = ColumnRun { start: at, end: at + part.len() as u64, ..run };
                    scatter(data, cell, run, &part, start, end, &mut out.borrow_mut());
                    at = run.end;
                }
            }
            Ok(())
        };
        try_join_all(column_runs(data, cell, start, end).into_iter().map(read_column)).await.map(drop)
    }

    /// Asks the sources in their order, until each range has enough answers or no source is left.
    async fn gather(&self, wanted: &[u32], ranges: impl Iterator<Item = Range<u64>>) -> Vec<Gathered> {
        let mut all: Vec<Gathered> = ranges.map(|range| Gathered { range, ..Gathered::default() }).collect();
        let mut left = self.in_order(wanted, all.first().map_or(0, |first| first.range.start / PIECE_BYTES));
        // If the best sources are the wanted shards themselves, as in a drain, they are copied.
        let own = left.iter().take_while(|shard| wanted.contains(&shard.index)).count();
        let mut count = if own == wanted.len() { own.min(self.policy.needed()) } else { self.policy.needed() };
        while count > 0 && !left.is_empty() {
            let asked: Vec<ShardRow> = left.drain(..count.min(left.len())).collect();
            let mut open: Vec<&mut Gathered> = all.iter_mut().filter(|one| self.shortfall(wanted, one) > 0).collect();
            let ranges: Vec<Range<u64>> = open.iter().map(|one| one.range.clone()).collect();
            let pieces = join_all(asked.iter().map(|shard| self.pieces.read(*shard, &ranges))).await;
            for (shard, answers) in asked.iter().zip(pieces) {
                let answers = answers.unwrap_or_else(|error| vec![Err(error); ranges.len()]);
                open.iter_mut().zip(answers).for_each(|(one, answer)| self.note(one, shard, answer));
            }
            count = all.iter().map(|one| self.shortfall(wanted, one)).max().unwrap_or(0);
        }
        all
    }

    /// The sources, the best first. A piece waits for the busiest of its disks, so one with fewer pending pieces comes first. Equal ones
    /// take turns from piece to piece, so that each disk gives its share.
    fn in_order(&self, wanted: &[u32], piece_index: u64) -> Vec<ShardRow> {
        let disks = self.pieces.pacing.shards.disks();
        let failed = self.failed.borrow();
        let mut order = self.row.shards.clone();
        order.sort_by_key(|shard| shard.bad);
        let good = order.partition_point(|shard| !shard.bad);
        order[..good].rotate_left(self.pieces.chunk.0.wrapping_add(piece_index) as usize % good.max(1));
        order.sort_by_cached_key(|ShardRow { disk, bad, index, .. }| {
            let needs_decoding = self.policy.needed() > 1 && !wanted.contains(index);
            let pending_count = self.pieces.pacing.pending_at(*disk);
            (failed.contains(disk), *bad, disks.is_suspect(*disk), disks.is_slow(*disk), needs_decoding, pending_count)
        });
        order
    }

    fn note(&self, gathered: &mut Gathered, shard: &ShardRow, answer: Result<Bytes, CallError>) {
        match &answer {
            Ok(bytes) => drop(gathered.by_index.insert(shard.index, bytes.clone())),
            Err(error @ CallError::Refused(failure))
                if matches!(failure.code, code::ROT | code::GIVEN_UP | code::BEYOND | code::NO_SHARD) =>
            {
                let Range { start, end } = gathered.range;
                let inside = [failure.hint, failure.damage_end].into_iter().filter(|at| start < *at && *at < end);
                gathered.boundary = gathered.boundary.max(inside.min());
                gathered.damaged_count += usize::from(shown_damage(self.row, shard, start..end, error).is_some());
                gathered.is_given_up |= failure.code == code::GIVEN_UP;
                if failure.code == code::NO_SHARD {
                    self.failed.borrow_mut().insert(shard.disk);
                }
            }
            Err(_) => drop(self.failed.borrow_mut().insert(shard.disk)),
        }
        gathered.last_error = answer.err().or(gathered.last_error.take());
    }

    /// How many more sources must answer.
    fn shortfall(&self, wanted: &[u32], Gathered { by_index, .. }: &Gathered) -> usize {
        if wanted.iter().all(|index| by_index.contains_key(index)) {
            return 0;
        }
        self.policy.needed().saturating_sub(by_index.len())
    }

    fn decode(&self, wanted: &[u32], Gathered { range, mut by_index, .. }: Gathered) -> Result<Vec<Bytes>, String> {
        let Redundancy::Erasure { data, parity } = self.policy else {
            return Ok(by_index.values().cycle().take(wanted.len()).cloned().collect());
        };
        let missing = wanted.iter().filter(|index| !by_index.contains_key(index));
        let mut decoded: BTreeMap<u32, Buffer> =
            missing.map(|index| (*index, Buffer::zeroed((range.end - range.start) as usize))).collect();
        let present = Vec::from_iter(by_index.iter().map(|(index, bytes)| (*index as usize, &bytes[..])));
        let mut outputs = Vec::from_iter(decoded.iter_mut().map(|(index, out)| (*index as usize, &mut out[..])));
        self.parity.coder(data, parity).reconstruct(&present, &mut outputs).map_err(|error| error.to_string())?;
        by_index.extend(decoded.into_iter().map(|(index, out)| (index, out.freeze())));
        Ok(wanted.iter().map(|index| by_index[index].clone()).collect())
    }
}
