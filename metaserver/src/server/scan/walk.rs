//! Reads a set of chunks in pages, away from the reactor.
//!
//! Each page comes from a frozen view of its own, so a walk holds no old version of the state however long it takes. A chunk that
//! is in the set all the while is visited once. One that joins or leaves it meanwhile may be missed.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::keys::{self, table};
use proto::rows::{ChunkRow, ChunkState};
use types::ids::{ChunkId, DiskId};

use crate::apply::txn::Row;
use crate::consensus::replica::ReplicaError;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::{FrozenState, StateStore, StoreFault};

/// A walk reads this many rows, from this many indexes, on the reactor if they are cached. So a small set needs no thread.
const INLINE_ROWS: usize = 128;
const INLINE_INDEXES: usize = 8;
/// Chunks whose numbers are at most this far apart are read by one scan. A lookup costs as much as stepping over so many rows.
const SCANNED_GAP_MAX: u64 = 32;
/// Background reading pauses this many times as long as it has read, and so takes a tenth of a core.
pub(crate) const PAUSE_FACTOR: u32 = 9;
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Sees the chunks of a walk, on any thread.
pub(crate) trait Visitor: Send + 'static {
    fn visit(&mut self, chunk: u64, row: &ChunkRow);
}

impl Visitor for BTreeMap<u64, ChunkRow> {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        self.insert(chunk, row.clone());
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Priority {
    /// A caller or a repair waits for the result.
    Urgent,
    Background,
}

/// The chunks that are still to be visited, as a stack of index unions. The last element is read first.
#[derive(Clone)]
pub(crate) struct ChunkSet(Vec<Union>);

impl ChunkSet {
    pub(crate) fn all() -> ChunkSet {
        ChunkSet(vec![Union::of(vec![vec![table::CHUNK]])])
    }

    pub(crate) fn open() -> ChunkSet {
        ChunkSet(vec![Union { only: Some(ChunkState::Open), ..Union::of(vec![vec![table::OPEN_CHUNK]]) }])
    }

    /// Sealed chunks that lack a shard, have a pending move, or have lost bytes that matter.
    pub(crate) fn missing() -> ChunkSet {
        ChunkSet(vec![Union::of(vec![vec![table::MISSING]])])
    }

    pub(crate) fn on_disks(disks: impl IntoIterator<Item = u64>) -> ChunkSet {
        ChunkSet(vec![Union::of(disks.into_iter().map(|disk| keys::disk_chunks(DiskId(disk))).collect())])
    }

    /// All chunks that may lack a shard if only these disks are in doubt.
    pub(crate) fn at_risk(disks: impl IntoIterator<Item = u64>) -> ChunkSet {
        let indexes = disks.into_iter().map(|disk| keys::disk_chunks(DiskId(disk))).chain([vec![table::MISSING]]);
        // Open chunks are read first: one that is sealed meanwhile may then be visited twice, but is not missed.
        let mut set = ChunkSet::open();
        set.0.insert(0, Union { only: Some(ChunkState::Sealed), ..Union::of(indexes.collect()) });
        set
    }

    /// Leaves out the chunks up to this one. Open chunks are not in the order of their numbers.
    pub(crate) fn above(mut self, chunk: u64) -> ChunkSet {
        self.0.iter_mut().for_each(|union| union.from = chunk.saturating_add(1).into());
        self
    }

    /// Visits the next chunks, and returns how many keys that has used up of `most`.
    fn read(&mut self, state: &dyn FrozenState, most: usize, visitor: &mut impl Visitor) -> Result<usize, StoreFault> {
        let mut count = 0;
        while let Some(union) = self.0.last_mut().filter(|_| count < most) {
            count += union.read(state, most - count, visitor)?;
            if !union.indexes.is_empty() {
                break;
            }
            self.0.pop();
        }
        Ok(count)
    }
}

/// The union of the chunks that several indexes list. Every index key ends with a position, whose last part is the
/// chunk's number.
#[derive(Clone)]
struct Union {
    /// The key prefixes of the indexes that have more to read.
    indexes: Vec<Vec<u8>>,
    from: u128,
    only: Option<ChunkState>,
}

impl Union {
    fn of(indexes: Vec<Vec<u8>>) -> Union {
        Union { indexes, from: 0, only: None }
    }

    fn read(&mut self, state: &dyn FrozenState, most: usize, visitor: &mut impl Visitor) -> Result<usize, StoreFault> {
        if self.indexes == [[table::CHUNK]] {
            return self.read_table(state, most, visitor);
        }
        let share = (most / self.indexes.len().max(1)).max(1);
        let pages: Vec<IndexPage> = self
            .indexes
            .iter()
            .map(|index| IndexPage::read(state, index, self.from, share))
            .collect::<Result<_, _>>()?;
        // Below this position every index has been read.
        let end = pages.iter().filter_map(|page| page.next).min().unwrap_or(u128::MAX);
        let mut has_more = pages.iter().map(|page| page.has_more_from(end));
        self.indexes.retain(|_| has_more.next().unwrap_or(false));
        self.from = end;
        let mut positions: Vec<u128> =
            pages.into_iter().flat_map(|page| page.positions).filter(|position| *position < end).collect();
        positions.sort_unstable();
        positions.dedup();
        let chunks = Vec::from_iter(positions.into_iter().map(|position| position as u64));
        read_chunks(state, &chunks, &mut |chunk, value| {
            let row = ChunkRow::from_bytes(value)?;
            if self.only.is_none_or(|only| row.state() == only) {
                visitor.visit(chunk, &row);
            }
            Ok(())
        })?;
        Ok(chunks.len())
    }

    /// Reads the next rows directly from the chunk table, which needs no index.
    fn read_table(
        &mut self,
        state: &dyn FrozenState,
        most: usize,
        visitor: &mut impl Visitor,
    ) -> Result<usize, StoreFault> {
        let start = keys::chunk(ChunkId(self.from as u64));
        let end = keys::after_prefix(&[table::CHUNK]);
        let mut count = 0;
        let mut next = None;
        let mut visited = Ok(());
        state.scan(&start, end.as_deref(), &mut |key, value| {
            let Some(chunk) = keys::last_u64(key) else { return true };
            if count == most {
                next = Some(chunk);
                return false;
            }
            count += 1;
            visited = ChunkRow::from_bytes(value).map(|row| visitor.visit(chunk, &row));
            visited.is_ok()
        })?;
        visited?;
        match next {
            Some(chunk) => self.from = chunk.into(),
            None => self.indexes.clear(),
        }
        Ok(count)
    }
}

/// Visits the rows of those chunks that exist.
pub(crate) fn read_chunks(
    state: &dyn FrozenState,
    chunks: &[u64],
    visit: &mut impl FnMut(u64, &[u8]) -> Result<(), StoreFault>,
) -> Result<(), StoreFault> {
    for run in chunks.chunk_by(|one, next| one < next && next - one <= SCANNED_GAP_MAX) {
        let first = keys::chunk(ChunkId(run[0]));
        let last = keys::chunk(ChunkId(run[run.len() - 1]));
        if let [chunk] = run {
            state.get(&first)?.map(|value| visit(*chunk, &value)).transpose()?;
            continue;
        }
        let mut visited = Ok(());
        state.scan(&first, Some(&keys::after(&last)), &mut |key, value| {
            if let Some(chunk) = keys::last_u64(key).filter(|chunk| run.binary_search(chunk).is_ok()) {
                visited = visit(chunk, value);
            }
            visited.is_ok()
        })?;
        visited?;
    }
    Ok(())
}

struct IndexPage {
    positions: Vec<u128>,
    /// The position after them, if there is one.
    next: Option<u128>,
}

impl IndexPage {
    fn read(state: &dyn FrozenState, index: &[u8], from: u128, most: usize) -> Result<IndexPage, StoreFault> {
        // Open chunks are listed by session.
        let position_len = if index == [table::OPEN_CHUNK] { 16 } else { 8 };
        let start = [index, &from.to_be_bytes()[16 - position_len..]].concat();
        let mut page = IndexPage { positions: Vec::new(), next: None };
        state.scan(&start, keys::after_prefix(index).as_deref(), &mut |key, _| {
            let position = key[index.len()..].iter().fold(0, |position, byte| position << 8 | u128::from(*byte));
            if page.positions.len() < most {
                page.positions.push(position);
            } else {
                page.next = Some(position);
            }
            page.next.is_none()
        })?;
        Ok(page)
    }

    fn has_more_from(&self, position: u128) -> bool {
        self.next.is_some() || self.positions.last().is_some_and(|last| *last >= position)
    }
}

/// A visitor on its way through a set of chunks.
pub(crate) struct Walk<V> {
    pub visitor: V,
    left: ChunkSet,
    page_rows: usize,
    pages: u64,
    began: Instant,
    last_page_took: Duration,
}

/// When a walk ran.
#[derive(Clone, Copy)]
pub(crate) struct Walked {
    pub began: Instant,
    pub ended: Instant,
    /// It had several pages.
    pub is_long: bool,
}

impl Walked {
    pub(crate) fn took(&self) -> Duration {
        self.ended.saturating_since(self.began)
    }

    /// Whether a long walk has been followed by a pause of `factor` times its duration. A short one needs none.
    pub(crate) fn has_paused(&self, factor: u32, now: Instant) -> bool {
        !self.is_long || now >= self.ended + self.took() * factor
    }
}

impl<V: Visitor> Walk<V> {
    pub(crate) fn new(context: &Context, chunks: ChunkSet, visitor: V) -> Walk<V> {
        let page_rows = context.times.scan_page_rows;
        let began = context.platform.clock().now();
        Walk { visitor, left: chunks, page_rows, pages: 0, began, last_page_took: Duration::ZERO }
    }

    pub(crate) fn with_page_rows(self, page_rows: usize) -> Walk<V> {
        Walk { page_rows, ..self }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.left.0.is_empty()
    }

    /// For a set in the order of chunk numbers: the number up to which all have been visited.
    pub(crate) fn covered_upto(&self) -> u64 {
        self.left.0.last().map_or(u64::MAX, |union| (union.from as u64).saturating_sub(1))
    }

    pub(crate) fn walked(&self, now: Instant) -> Walked {
        Walked { began: self.began, ended: now, is_long: self.pages > 1 }
    }

    /// Reads the next page. Before all but the first it pauses, and fails if this replica no longer leads.
    pub(crate) async fn page(mut self, context: &Context, priority: Priority) -> Result<Walk<V>, MetaServerError> {
        let clock = context.platform.clock();
        let store = context.replica.store();
        let mut most = self.page_rows;
        let is_first = self.pages == 0;
        if !is_first {
            let pause = match priority {
                Priority::Urgent => PAUSE_MIN,
                Priority::Background => PAUSE_MIN.max(self.last_page_took * PAUSE_FACTOR),
            };
            clock.sleep(pause).await;
            if !context.replica.is_leader() {
                return Err(ReplicaError::NotLeader(context.replica.leader()).into());
            }
            context.platform.cover("chunks are read in several pages");
        } else if self.left.0.iter().map(|union| union.indexes.len()).sum::<usize>() <= INLINE_INDEXES {
            most = most.saturating_sub(self.read_inline(store, most.min(INLINE_ROWS))?);
        }
        self.pages += 1;
        if self.is_done() || most == 0 {
            return Ok(self);
        }
        let began = clock.now();
        let read = move |state: &dyn FrozenState| self.left.read(state, most, &mut self.visitor).map(|_| self);
        // A request may be waiting for the first page.
        let walk = match is_first {
            true => store.read_page(&context.platform, read).await?,
            false => store.read_page_in_background(&context.platform, read).await?,
        };
        Ok(Walk { last_page_took: clock.now().saturating_since(began), ..walk })
    }

    /// Visits the next chunks on the reactor, or none if they are not all cached. Returns how many keys that has used up.
    fn read_inline(&mut self, store: &StateStore, most: usize) -> Result<usize, StoreFault> {
        let read = |state: &dyn FrozenState| {
            let mut left = self.left.clone();
            let mut rows = BTreeMap::new();
            left.read(state, most, &mut rows).map(|count| (left, rows, count))
        };
        let Some((left, rows, count)) = store.read_cached(read).transpose()? else { return Ok(0) };
        rows.iter().for_each(|(chunk, row)| self.visitor.visit(*chunk, row));
        self.left = left;
        Ok(count)
    }

    /// Reads all pages that are left.
    pub(crate) async fn finish(mut self, context: &Context, priority: Priority) -> Result<V, MetaServerError> {
        while !self.is_done() {
            self = self.page(context, priority).await?;
        }
        Ok(self.visitor)
    }
}

#[cfg(test)]
mod tests {
    use types::ids::SessionId;

    use super::*;
    use crate::store::memory::MemoryStore;

    impl Visitor for Vec<u64> {
        fn visit(&mut self, chunk: u64, _: &ChunkRow) {
            self.push(chunk);
        }
    }

    /// Chunks 1 to 100. Disk `n` has the multiples of `n`, those of 7 lack a shard, and those of 10 are open.
    fn state() -> StateStore {
        let mut batch = Vec::new();
        for number in 1..=100u64 {
            let chunk = ChunkId(number);
            let is_open = number % 10 == 0;
            let state = if is_open { ChunkState::Open } else { ChunkState::Sealed };
            batch.push((
                keys::chunk(chunk),
                Some(proto::encode(&ChunkRow { state: state.into(), ..ChunkRow::default() })),
            ));
            let disks = [2, 3, 97].into_iter().filter(|disk| number % disk == 0);
            let mut listed: Vec<Vec<u8>> = disks.map(|disk| keys::disk_chunk(DiskId(disk), chunk)).collect();
            listed.extend((number % 7 == 0 && !is_open).then(|| keys::missing(chunk)));
            // A chunk stays in this index after its seal, until its writer releases it.
            listed.extend((number % 5 == 0).then(|| keys::open_chunk(SessionId(number % 3), chunk)));
            batch.extend(listed.into_iter().map(|key| (key, Some(Vec::new()))));
        }
        let store = StateStore::in_memory(MemoryStore::default());
        store.write(&batch).expect("write");
        store
    }

    #[test]
    fn each_chunk_of_a_set_is_visited_once_whatever_the_size_of_pages() {
        let store = state();
        let check = |set: fn() -> ChunkSet, is_wanted: fn(u64) -> bool| {
            for page_rows in [1, 2, 7, 99, 100, 1000] {
                let mut left = set();
                let mut visited = Vec::new();
                while !left.0.is_empty() {
                    left.read(&store, page_rows, &mut visited).expect("read");
                }
                visited.sort_unstable();
                assert_eq!(
                    visited,
                    Vec::from_iter((1..=100).filter(|chunk| is_wanted(*chunk))),
                    "pages of {page_rows}"
                );
            }
        };
        check(ChunkSet::all, |_| true);
        check(ChunkSet::open, |chunk| chunk % 10 == 0);
        check(|| ChunkSet::missing().above(49), |chunk| chunk > 49 && chunk % 7 == 0 && chunk != 70);
        check(|| ChunkSet::on_disks([]), |_| false);
        check(|| ChunkSet::on_disks([2, 3, 4, 97]), |chunk| chunk % 2 == 0 || chunk % 3 == 0 || chunk == 97);
        check(|| ChunkSet::at_risk([3]), |chunk| chunk % 3 == 0 || chunk % 7 == 0 || chunk % 10 == 0);
    }
}
