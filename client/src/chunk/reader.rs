//! The chunk reader: reads from any sufficient set of shards, hedges slow reads and reconstructs missing data within
//! the same request. Each attempt goes by one row, which says both where the shards are and whether they hold frames.

mod order;

use std::cell::{Cell, OnceCell, RefCell};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use platform::buffer::Buffer;
use platform::clock::Elapsed;
use platform::injected::InjectedBug;
use proto::ask;
use proto::meta::ChunkEntry;
use proto::query::{AskBlob, AskChunks};
use proto::rows::{BlobRow, ChunkRow, ChunkState, Frames, ShardRow};
use rpc::watch::Watch;
use thiserror::Error;
use types::ids::{ChunkId, Partition};
use types::range_set::RangeSet;
use types::redundancy::Redundancy;

use super::cache::Cache;
use super::compressed::{self, ReadStored};
use super::damage;
use super::frame_streams::{FrameStreams, WINDOW_LEN, Window, read_windows};
use super::frames::FrameReader;
use super::layout::{ColumnRun, column_runs, scatter};
use super::layouts::Layouts;
use super::read_queues::ReadQueues;
use super::shards::{CallOptions, Shards};
use super::writer::ChunkWriter;
use crate::cold_reads::{ColdReads, RemoteUnreadable};
use crate::disks::DiskMap;
use crate::meta::{MetaClient, MetaError};

/// The most logical bytes of one read.
pub const READ_MAX: u64 = 1 << 20;
const _: () = assert!(WINDOW_LEN <= READ_MAX);
/// A hedge is sent when a shard is to blame for this multiple of the usual latency. On a full link it would only add to the queue.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_MIN: Duration = Duration::from_millis(10);
const HEDGE_MAX: Duration = Duration::from_millis(500);
const QUEUED_HEDGE_MAX: Duration = Duration::from_secs(1);
/// How often the layout is fetched again before a read gives up.
const ATTEMPTS: usize = 4;
/// Bytes of a copy that are read from the same shard.
const RANGE_LEN: u64 = 1 << 20;
const LAYOUTS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// Why bytes could not be read.
#[derive(Debug, Error, Clone)]
pub enum ReadError {
    /// The chunk is gone: the object was deleted meanwhile.
    #[error("chunk {0} does not exist any more")]
    Gone(ChunkId),
    /// Too few shards answered with good bytes.
    #[error("{0}")]
    TooFewShards(String),
    /// The chunk's row records these bytes as lost, so waiting for a disk is of no use.
    #[error("chunk {0} is damaged in every shard at {1}; `bixi damage` lists what is lost")]
    Lost(ChunkId, u64),
    #[error(transparent)]
    Remote(#[from] RemoteUnreadable),
    #[error(transparent)]
    Meta(#[from] MetaError),
}

/// The logical bytes of a sealed chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SealedChunk {
    /// See [`ChunkRow::logical_len`].
    pub len: u64,
    /// What is left of them after compression.
    pub stored_len: u64,
    /// Bytes of a stripe; 1 for copies.
    pub stripe: u64,
}

impl SealedChunk {
    /// Derives it from the chunk's row.
    pub fn of(row: &ChunkRow) -> SealedChunk {
        let stripe = match row.redundancy.policy() {
            Some(Redundancy::Erasure { data, .. }) => u64::from(data) * row.cell_size.max(1),
            Some(Redundancy::Copies(_)) | None => 1,
        };
        SealedChunk { len: row.logical_len(), stored_len: row.stored_len(), stripe }
    }
}

struct ReaderState {
    meta: MetaClient,
    shards: Shards,
    writer: ChunkWriter,
    cache: Cache,
    frame_reader: OnceCell<RefCell<FrameReader>>,
    frame_streams: RefCell<FrameStreams>,
    layouts: RefCell<Layouts>,
    /// Usual latency of a shard read, microseconds (smoothed).
    usual_us: Cell<u64>,
    queues: RefCell<ReadQueues>,
    reconstructed: Cell<u64>,
    hedged: Cell<u64>,
    cold_reads: ColdReads,
}

/// The reader of a reactor. Cheap to clone.
#[derive(Clone)]
pub struct ChunkReader(Rc<ReaderState>);

impl ChunkReader {
    /// A reader with a cache of `cache_bytes`.
    pub fn new(meta: MetaClient, shards: Shards, writer: ChunkWriter, cache_bytes: usize) -> ChunkReader {
        ChunkReader::with_cache(meta, shards, writer, Cache::new(cache_bytes))
    }

    /// A reader that shares its cache with those of other reactors.
    pub fn with_cache(meta: MetaClient, shards: Shards, writer: ChunkWriter, cache: Cache) -> ChunkReader {
        ChunkReader(Rc::new(ReaderState {
            cold_reads: ColdReads::new(&meta),
            meta,
            shards,
            writer,
            cache,
            frame_reader: OnceCell::new(),
            frame_streams: RefCell::default(),
            layouts: RefCell::new(Layouts::new(LAYOUTS_MAX)),
            usual_us: Cell::new(1000),
            queues: RefCell::default(),
            reconstructed: Cell::new(0),
            hedged: Cell::new(0),
        }))
    }

    pub fn platform(&self) -> &platform::Platform {
        self.0.meta.platform()
    }

    pub(crate) fn cold_reads(&self) -> &ColdReads {
        &self.0.cold_reads
    }

    /// Where a blob's bytes are stored now; `None` if it is gone.
    pub async fn blob(&self, partition: Partition, blob: u64) -> Result<Option<BlobRow>, ReadError> {
        let ask = ask::Blob(AskBlob { partition: u32::from(partition.0), blob });
        let view = self.0.meta.query(ask).await?;
        self.learn(view.chunks);
        Ok(view.blobs.into_iter().next())
    }

    /// Caches the layouts that came with an object's row.
    pub fn learn(&self, entries: Vec<ChunkEntry>) {
        let mut layouts = self.0.layouts.borrow_mut();
        for entry in entries {
            layouts.learn(entry.chunk, entry.row);
        }
    }

    /// The current layout of a sealed chunk, or `None` if the chunk is still open.
    ///
    /// Fails if the chunk has been deleted, or if no leader answers in time.
    pub async fn sealed(&self, chunk: ChunkId) -> Result<Option<SealedChunk>, ReadError> {
        let row = self.layout(chunk, true).await?;
        Ok((row.state() != ChunkState::Open).then(|| SealedChunk::of(&row)))
    }

    /// This process's view of the disks.
    pub fn disks(&self) -> &DiskMap {
        self.0.shards.disks()
    }

    /// Appends whose parity came out wrong and was recomputed.
    pub fn parity_wrong(&self) -> u64 {
        self.0.writer.parity().wrong()
    }

    /// Reads that had to be reconstructed, and reads that were hedged, since the start.
    pub fn counts(&self) -> (u64, u64) {
        (self.0.reconstructed.get(), self.0.hedged.get())
    }

    pub(crate) fn meta(&self) -> &MetaClient {
        &self.0.meta
    }

    pub fn cache(&self) -> &Cache {
        &self.0.cache
    }

    /// Reads `len` (at most [`READ_MAX`]) logical bytes at `offset` of a chunk, verified.
    #[boxed(?Send)]
    pub async fn read(&self, chunk: ChunkId, offset: u64, len: u64) -> Result<Bytes, ReadError> {
        if let Some(bytes) = self.0.cache.get(chunk.0, offset, len) {
            return Ok(bytes);
        }
        let bytes = self.read_once(chunk, offset, len).await?;
        self.0.cache.put(chunk.0, offset, bytes.clone());
        Ok(bytes)
    }

    /// Like [`ChunkReader::read`], but bypasses the cache: for data that this process will not read again.
    pub async fn read_once(&self, chunk: ChunkId, offset: u64, len: u64) -> Result<Bytes, ReadError> {
        assert!(len > 0 && len <= READ_MAX, "read out of bounds");
        let mut last = String::new();
        for attempt in 0..ATTEMPTS {
            let row = self.layout(chunk, attempt > 0).await?;
            let mistakes_frames = attempt > 0 && self.platform().injected(InjectedBug::FramesReadAsData);
            let read = match row.frames.filter(|_| !mistakes_frames) {
                Some(frames) => Box::pin(self.read_frames(chunk, &row, frames, offset..offset + len)).await,
                None => self.read_by(chunk, &row, offset, len).await,
            };
            match read {
                Ok(bytes) => return Ok(bytes),
                Err(_) if attempt > 0 && row.lost().overlaps(offset..offset + len) => {
                    return Err(ReadError::Lost(chunk, offset));
                }
                Err(why) => last = why,
            }
            if attempt > 0 {
                self.platform().clock().sleep(Duration::from_millis(50 << attempt)).await;
                Box::pin(self.0.shards.disks().refresh()).await?;
            }
        }
        Err(ReadError::TooFewShards(format!("chunk {chunk} at {offset}: {last}")))
    }

    /// The logical bytes of a range of a sealed chunk that no shard has any more. It reads all shards, so it is for after a failure.
    ///
    /// Fails if a shard that may have them does not answer.
    #[boxed(?Send)]
    pub async fn lost_in(&self, chunk: ChunkId, range: Range<u64>) -> Result<RangeSet, ReadError> {
        let row = self.layout(chunk, true).await?;
        let source = StoredChunk { reader: self, chunk };
        let find = async {
            let stored = if row.frames.is_some() { 0..row.stored_len() } else { range.clone() };
            compressed::logical_of(&source, &row, &source.lost_stored(&row, stored).await?).await
        };
        let lost = find.await.map_err(|why| ReadError::TooFewShards(format!("chunk {chunk}: {why}")))?;
        // The shards of an older row may have been deleted meanwhile.
        if !lost.is_empty()
            && self
                .layout(chunk, true)
                .await?
                .shards
                .iter()
                .map(|shard| shard.placement)
                .ne(row.shards.iter().map(|shard| shard.placement))
        {
            return self.lost_in(chunk, range).await;
        }
        Ok(lost.within(range).collect())
    }

    pub(crate) async fn layout(&self, chunk: ChunkId, fresh: bool) -> Result<Rc<ChunkRow>, ReadError> {
        if !fresh && let Some(row) = self.0.layouts.borrow_mut().get(chunk.0) {
            return Ok(row);
        }
        let chunks = Box::pin(self.0.meta.query(ask::Chunks(AskChunks { chunks: vec![chunk.0] }))).await?;
        let Some(entry) = chunks.into_iter().next() else { return Err(ReadError::Gone(chunk)) };
        let row = Rc::new(entry.row.clone());
        self.learn(vec![entry]);
        Ok(row)
    }

    async fn read_frames(
        &self,
        chunk: ChunkId,
        row: &ChunkRow,
        frames: Frames,
        range: Range<u64>,
    ) -> Result<Bytes, String> {
        let source = StoredChunk { reader: self, chunk };
        let table = match self.0.cache.table(chunk.0, frames) {
            Some(table) => table,
            None => {
                let table = compressed::read_table(&source, row, frames).await?;
                self.0.cache.put_table(chunk.0, frames, &table);
                table
            }
        };
        let stored = table.stored_range(&range).map_err(|error| error.to_string())?;
        let expand = async |bytes: Bytes| {
            if self.platform().injected(InjectedBug::FramesCached) {
                self.0.cache.put(chunk.0, stored.start, bytes.clone());
            }
            table.expand(&mut self.0.frame_reader.get_or_init(RefCell::default).borrow_mut(), &range, &bytes)
        };
        self.platform().cover("compressed chunk is read");
        let windows = self.0.frame_streams.borrow_mut().follow(chunk, frames, &range, &stored);
        for window in windows.iter().flat_map(|_| self.0.frame_streams.borrow_mut().read_ahead(frames, &stored)) {
            self.start_filling(chunk, row.clone(), window);
        }
        let read = async |window: Range<u64>| self.read_by(chunk, row, window.start, window.end - window.start).await;
        // If a window has damage, the read below needs only its own frames, and tries other shards for them.
        if let Some(windows) = windows
            && let Ok(bytes) = Box::pin(read_windows(&windows, &stored, read)).await
            && let Ok(logical) = expand(bytes).await
        {
            return Ok(logical);
        }
        compressed::read_checked(&source, row, stored.clone(), expand).await
    }

    /// After a failure the window stays empty, and the read that needs it tries again.
    fn start_filling(&self, chunk: ChunkId, row: ChunkRow, window: Rc<Window>) {
        let this = self.clone();
        self.platform().tasks().spawn(async move {
            _ = window
                .fill(async |stored| this.read_by(chunk, &row, stored.start, stored.end - stored.start).await)
                .await;
        });
    }

    /// Reads at most [`READ_MAX`] stored bytes.
    async fn read_by(&self, chunk: ChunkId, row: &ChunkRow, offset: u64, len: u64) -> Result<Bytes, String> {
        match row.redundancy.policy() {
            None => Err("layout without a policy".into()),
            Some(Redundancy::Copies(_)) => self.read_copies(chunk, row, offset, len).await,
            Some(Redundancy::Erasure { data, parity }) => {
                Box::pin(self.read_erasure(chunk, row, (data, parity), offset, len)).await
            }
        }
    }

    /// Waits for `answer` until its shards are to blame for `factor` times the delay of a hedge.
    ///
    /// A full link loses packets, so any read may stand still for as long as others wait in its queue. The first reads of a burst
    /// begin before there is a queue, so the delay grows with it while they wait.
    async fn unless_slow<F: Future + Unpin>(
        &self,
        watch: &Watch,
        factor: u32,
        mut answer: F,
    ) -> Result<F::Output, Elapsed> {
        let without_queue = (Duration::from_micros(self.0.usual_us.get()) * HEDGE_FACTOR).clamp(HEDGE_MIN, HEDGE_MAX);
        let mut blamed = Duration::ZERO;
        loop {
            let limit = without_queue.max(watch.recent_queueing().min(QUEUED_HEDGE_MAX)) * factor;
            if limit <= blamed {
                return Err(Elapsed(blamed));
            }
            if let Ok(answer) = watch.timeout(limit - blamed, &mut answer).await {
                return Ok(answer);
            }
            blamed = limit;
        }
    }

    async fn timed(
        &self,
        chunk: ChunkId,
        shard: ShardRow,
        offset: u64,
        len: u64,
        watch: &Watch,
    ) -> Result<Bytes, String> {
        let clock = self.platform().clock();
        let start = clock.now();
        let _running = self.begin_read(shard.disk);
        let options = CallOptions { watch: Some(watch), ..self.0.meta.peers().new_request().into() };
        let read = self.0.shards.read(chunk.0, shard, offset, len as u32, options).await;
        match read {
            Ok(bytes) => {
                let took = clock.now().saturating_since(start).as_micros() as u64;
                self.0.usual_us.set((self.0.usual_us.get() * 15 + took) / 16);
                Ok(bytes)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn read_copies(&self, chunk: ChunkId, row: &ChunkRow, offset: u64, len: u64) -> Result<Bytes, String> {
        let mut order = self.order(chunk, offset, &row.shards).into_iter();
        let mut last = "chunk has no shards".to_owned();
        let watch = &self.0.meta.peers().watch();
        let Some(first) = order.next() else { return Err(last) };
        // Fast path: the first copy answers in time.
        let mut first = Box::pin(self.timed(chunk, first, offset, len, watch));
        let mut running = FuturesUnordered::new();
        match self.unless_slow(watch, 1, &mut first).await {
            Ok(Ok(bytes)) => return Ok(bytes),
            Ok(Err(why)) => last = why,
            Err(_) => {
                running.push(first);
                if let Some(shard) = order.next() {
                    self.0.hedged.set(self.0.hedged.get() + 1);
                    running.push(Box::pin(self.timed(chunk, shard, offset, len, watch)));
                }
            }
        }
        loop {
            if running.is_empty() {
                match order.next() {
                    Some(shard) => running.push(Box::pin(self.timed(chunk, shard, offset, len, watch))),
                    None => return Err(last),
                }
            }
            match self.unless_slow(watch, 1, running.next()).await {
                Ok(Some(Ok(bytes))) => return Ok(bytes),
                Ok(Some(Err(why))) => last = why,
                Ok(None) => {}
                Err(_) => {
                    // Slow: ask another shard as well. When there is none, wait on.
                    if let Some(shard) = order.next() {
                        self.0.hedged.set(self.0.hedged.get() + 1);
                        running.push(Box::pin(self.timed(chunk, shard, offset, len, watch)));
                    } else if let Some(answer) = running.next().await {
                        match answer {
                            Ok(bytes) => return Ok(bytes),
                            Err(why) => last = why,
                        }
                    }
                }
            }
        }
    }

    async fn read_erasure(
        &self,
        chunk: ChunkId,
        row: &ChunkRow,
        shape: (u8, u8),
        offset: u64,
        len: u64,
    ) -> Result<Bytes, String> {
        let data = usize::from(shape.0);
        let cell = row.cell_size.max(1);
        let end = offset + len;
        let runs = column_runs(data, cell, offset, end);
        // The runs cover all of it.
        let mut out = Buffer::stale(len as usize);
        let answers = |shard: &ShardRow| !self.disks().is_suspect(shard.disk);
        let is_well = |shard: &ShardRow| answers(shard) && !self.disks().is_slow(shard.disk);
        let can_decode_around = row.shards.iter().filter(|shard| is_well(shard) && !shard.bad).count() >= data;
        let here = |index: usize| {
            let shard = row.shards.iter().find(|shard| shard.index as usize == index);
            shard.copied().filter(|shard| if can_decode_around { is_well(shard) } else { answers(shard) })
        };
        let mut asked = runs.clone();
        if runs.len() == data {
            // Read one parity column for each data column known to be unavailable.
            let gone = runs.iter().filter(|run| here(run.column).is_none());
            let parity = (data..data + usize::from(shape.1)).filter(|index| here(*index).is_some());
            asked.extend(gone.zip(parity).map(|(run, column)| ColumnRun { column, ..*run }));
        }
        let awaited_count = &Cell::new(asked.iter().filter(|run| here(run.column).is_some()).count());
        let reads = asked.iter().map(|run| {
            let shard = here(run.column);
            async move {
                let Some(shard) = shard else { return Err("shard is missing".to_owned()) };
                let watch = &self.0.meta.peers().watch();
                let mut read = pin!(self.timed(chunk, shard, run.start, run.end - run.start, watch));
                let answer = loop {
                    match self.unless_slow(watch, 2, &mut read).await {
                        Ok(answer) => break answer,
                        // The parity cannot stand in for so many shards, so a reconstruction would ask them again.
                        Err(_) if awaited_count.get() > usize::from(shape.1) => {}
                        // Well past the usual latency, reconstruction from the others is quicker than waiting.
                        Err(_) => break Err("shard is slow".to_owned()),
                    }
                };
                awaited_count.update(|count| count - 1);
                answer
            }
        });
        let answers = futures_util::future::join_all(reads).await;
        let mut missing = Vec::new();
        let mut known = Vec::new();
        for (run, answer) in asked.iter().zip(answers) {
            match answer {
                Ok(bytes) => {
                    if run.column < data {
                        scatter(data, cell, *run, &bytes, offset, end, &mut out);
                    }
                    known.push((*run, bytes));
                }
                Err(_) if run.column < data => missing.push(*run),
                Err(_) => {}
            }
        }
        if !missing.is_empty() {
            self.0.reconstructed.set(self.0.reconstructed.get() + 1);
            for run in missing {
                let bytes = self.rebuild(chunk, row, shape, run, &known).await?;
                scatter(data, cell, run, &bytes, offset, end, &mut out);
            }
        }
        Ok(out.freeze())
    }

    /// Computes a part of one column from any `data` other shards. Runs in `known` are not read again; for a range as
    /// wide as a stripe, that leaves one shard to read. While one is slow, a further shard is asked.
    ///
    /// # Errors
    /// Too few of them answer.
    #[boxed(?Send)]
    async fn rebuild(
        &self,
        chunk: ChunkId,
        row: &ChunkRow,
        shape: (u8, u8),
        ColumnRun { column, start, end }: ColumnRun,
        known: &[(ColumnRun, Bytes)],
    ) -> Result<Bytes, String> {
        let needed = usize::from(shape.0);
        let covers = |run: &ColumnRun| run.column != column && run.start <= start && run.end >= end;
        let known = known.iter().filter(|(run, _)| covers(run));
        let known = known
            .map(|(run, bytes)| (run.column, bytes.slice((start - run.start) as usize..(end - run.start) as usize)));
        let mut present: Vec<(usize, Bytes)> = known.take(needed).collect();
        let is_open = |shard: &ShardRow| {
            let index = shard.index as usize;
            index != column && present.iter().all(|(known, _)| *known != index)
        };
        let others: Vec<ShardRow> = row.shards.iter().copied().filter(is_open).collect();
        // The wanted shard itself is asked last. It may be merely slow.
        let own = row.shards.iter().copied().find(|shard| shard.index as usize == column);
        let watch = &self.0.meta.peers().watch();
        let mut order = self.order(chunk, start, &others).into_iter().chain(own).peekable();
        let mut running = FuturesUnordered::new();
        let mut last = "too few shards".to_owned();
        let ask = |shard: ShardRow| async move { (shard, self.timed(chunk, shard, start, end - start, watch).await) };
        while present.len() < needed {
            running.extend(order.by_ref().take(needed.saturating_sub(present.len() + running.len())).map(ask));
            let answer = match order.peek() {
                Some(_) => self.unless_slow(watch, 1, running.next()).await,
                None => Ok(running.next().await),
            };
            match answer {
                Ok(Some((shard, Ok(bytes)))) if shard.index as usize == column => return Ok(bytes),
                Ok(Some((shard, Ok(bytes)))) => present.push((shard.index as usize, bytes)),
                Ok(Some((_, Err(why)))) => last = why,
                Ok(None) => return Err(last),
                Err(_) => {
                    self.0.hedged.set(self.0.hedged.get() + 1);
                    running.extend(order.next().map(ask));
                }
            }
        }
        let mut out = Buffer::zeroed((end - start) as usize);
        let sources: Vec<(usize, &[u8])> = present.iter().map(|(index, bytes)| (*index, &bytes[..])).collect();
        let coder = self.0.writer.parity().coder(shape.0, shape.1);
        coder.reconstruct(&sources, &mut [(column, &mut out[..])]).map_err(|error| error.to_string())?;
        Ok(out.freeze())
    }
}

/// The stored bytes of one chunk.
struct StoredChunk<'a> {
    reader: &'a ChunkReader,
    chunk: ChunkId,
}

impl ReadStored for StoredChunk<'_> {
    /// Frames that do not shrink are longer than their logical bytes, so they may take two reads.
    async fn read_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<Bytes, String> {
        let read = |start: u64| self.reader.read_by(self.chunk, row, start, (range.end - start).min(READ_MAX));
        let parts = try_join_all(range.clone().step_by(READ_MAX as usize).map(read)).await?;
        Ok(if let [only] = &parts[..] { only.clone() } else { parts.concat().into() })
    }

    async fn lost_stored(&self, row: &ChunkRow, range: Range<u64>) -> Result<RangeSet, String> {
        damage::lost_in(&self.reader.0.shards, self.chunk.0, row, range).await
    }
}
