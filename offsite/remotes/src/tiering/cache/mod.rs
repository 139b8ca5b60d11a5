//! A node's cache of cold data: blocks as the remote stores them, in one file of a fixed size.
//!
//! It holds nothing that the remote lacks, so it flushes nothing, and every failure is a miss. It does not check the bytes of
//! a block: its reader authenticates them. It belongs to one reactor.

pub mod file;
mod ring;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::clock::Instant;
use platform::disk::DiskError;
use platform::worker::{Next, StepResult, Worker};
use proto::cold_reads::CacheUse;
use proto::disk::cold_cache::{BlockKey, CacheLabel, CacheRecord, HEADER_LEN};
use types::ids::ClusterId;
use types::size::format_size;

use self::file::{CacheDirectory, CacheFile, START_PATIENCE, describe, write_label};
use self::ring::{Ring, padded_len};

/// A read or write that takes longer is not waited for, and the cache is not used until it has ended.
const DISK_PATIENCE: Duration = Duration::from_secs(1);
/// For how long a problem is reported after it last occurred.
const PROBLEM_LASTS: Duration = Duration::from_secs(600);
/// The memory that a record takes in the index.
const INDEX_BYTES_PER_RECORD: u64 = 160;
const REGIONS_AT_ONCE: usize = 8;
/// How long a start waits for the index. The rest of it is rebuilt while the node serves.
const INDEX_PATIENCE: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Clone)]
pub struct ColdCache(Rc<CacheState>);

struct CacheState {
    platform: Platform,
    opened: CacheFile,
    ring: RefCell<Ring>,
    /// Reads and writes that are no longer waited for, and have not ended.
    overdue_count: Cell<usize>,
    problem: RefCell<Option<(Instant, String)>>,
    hits: Cell<u64>,
    misses: Cell<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct CacheStatus {
    pub size: u64,
    pub used_bytes: u64,
    /// Lookups of blocks since the start.
    pub hits: u64,
    pub misses: u64,
    /// What has lately gone wrong; empty if nothing has.
    pub problem: String,
}

pub(super) struct WantedBlock {
    pub key: BlockKey,
    /// The stored length of the whole block, and the part of it that is needed.
    pub len: u64,
    pub part: Range<u64>,
    pub cache_use: CacheUse,
}

pub(super) struct CacheHit {
    pub record: CacheRecord,
    pub stored: Bytes,
    /// The block is about to be overwritten. `stored` then has all of it, for the reader to verify and put again.
    pub is_to_renew: bool,
}

impl ColdCache {
    /// The error says why the node has to do without its cache.
    pub async fn start(
        platform: &Platform,
        directory: CacheDirectory,
        cluster: ClusterId,
    ) -> Result<ColdCache, String> {
        let clock = platform.clock();
        let hangs = |_| format!("{} does not answer", directory.config.dir.display());
        let cache =
            clock.timeout(START_PATIENCE, ColdCache::open(platform, &directory, cluster)).await.map_err(hangs)??;
        let scanned_from = cache.0.ring.borrow().open_region().start;
        // The task goes on when its handle is dropped.
        _ = clock
            .timeout(INDEX_PATIENCE, platform.spawn_worker(IndexScan { cache: cache.clone(), scanned_from }))
            .await;
        Ok(cache)
    }

    async fn open(platform: &Platform, directory: &CacheDirectory, cluster: ClusterId) -> Result<ColdCache, String> {
        let opened = directory.open_file(cluster).await?;
        let records_max = (directory.config.index_bytes / INDEX_BYTES_PER_RECORD) as usize;
        let ring = Ring::new(opened.label.size, opened.label.open_region, records_max);
        let (overdue_count, problem, hits, misses) = Default::default();
        let platform = platform.clone();
        let cache = ColdCache(Rc::new(CacheState {
            platform,
            opened,
            ring: ring.into(),
            overdue_count,
            problem,
            hits,
            misses,
        }));
        if cache.0.opened.was_damaged {
            cache.note_problem("its file was damaged, and has been emptied".into());
        }
        cache.find_head().await;
        Ok(cache)
    }

    async fn find_head(&self) {
        let open_region = || self.0.ring.borrow().open_region();
        while self.record_at(open_region().end).await.is_some() {
            self.0.ring.borrow_mut().open_next_region();
        }
        self.scan(open_region()).await;
    }

    pub fn status(&self) -> CacheStatus {
        let now = self.0.platform.clock().now();
        let lasts = |at: Instant| self.is_suspended() || now < at + PROBLEM_LASTS;
        let problem = self.0.problem.borrow().clone().filter(|(at, _)| lasts(*at));
        CacheStatus {
            size: self.0.opened.label.size,
            used_bytes: self.0.ring.borrow().used_bytes(),
            hits: self.0.hits.get(),
            misses: self.0.misses.get(),
            problem: problem.map(|(_, text)| text).unwrap_or_default(),
        }
    }

    pub(super) async fn get(&self, wanted: WantedBlock) -> Option<CacheHit> {
        let hit = self.look_up(wanted).await;
        if hit.is_some() { &self.0.hits } else { &self.0.misses }.update(|count| count + 1);
        hit
    }

    pub(super) async fn put(&self, key: BlockKey, stored: Bytes) {
        if self.is_suspended() {
            return;
        }
        let Some(record) = self.0.ring.borrow_mut().begin_write(key, stored.len() as u64) else { return };
        let this = self.clone();
        let write = async move {
            let written = this.write(record, stored).await;
            let mut ring = this.0.ring.borrow_mut();
            ring.end_write(record);
            written.map(|()| ring.insert(record))
        };
        self.in_time(write).await;
    }

    /// Forgets a record whose bytes were wrong. If the ring has passed over it meanwhile, nothing was damaged.
    pub(super) fn discard(&self, record: CacheRecord) {
        if self.0.ring.borrow_mut().remove(record) {
            self.note_problem("a block in its file was damaged".into());
        }
    }

    async fn look_up(&self, wanted: WantedBlock) -> Option<CacheHit> {
        let record = self.0.ring.borrow().find(&wanted.key)?;
        if record.len != wanted.len || self.is_suspended() {
            return None;
        }
        let is_to_renew = wanted.cache_use == CacheUse::Fill && self.0.ring.borrow().is_old(record);
        let part = if is_to_renew { 0..record.len } else { wanted.part };
        let start = self.0.ring.borrow().offset_of(record.position) + HEADER_LEN as u64 + part.start;
        let skipped = start as usize % BLOCK;
        let end = skipped + (part.end - part.start) as usize;
        let this = self.clone();
        let read = async move {
            let bytes = this.0.opened.file.read_at(start - skipped as u64, end.next_multiple_of(BLOCK)).await;
            bytes.inspect_err(|_| _ = this.0.ring.borrow_mut().remove(record))
        };
        let bytes = self.in_time(read).await?.freeze();
        if bytes.len() < end {
            self.discard(record);
            return None;
        }
        Some(CacheHit { record, stored: bytes.slice(skipped..end), is_to_renew })
    }

    async fn write(&self, record: CacheRecord, stored: Bytes) -> Result<(), DiskError> {
        let CacheFile { file, label, .. } = &self.0.opened;
        let padding = Buffer::zeros((padded_len(record) - record.len) as usize - HEADER_LEN);
        let offset = self.0.ring.borrow().offset_of(record.position);
        file.write_at(offset, vec![record.encode().into(), stored, padding]).await?;
        // The label may lag behind: a start follows the records into the regions after it.
        if self.0.ring.borrow().begins_region(record) {
            write_label(file, CacheLabel { open_region: record.position, ..*label }).await?;
        }
        Ok(())
    }

    /// Runs work on the disk to its end, but waits for it only briefly.
    async fn in_time<T: 'static>(&self, work: impl Future<Output = Result<T, DiskError>> + 'static) -> Option<T> {
        let platform = &self.0.platform;
        let mut task = platform.tasks().spawn(work);
        if let Ok(ended) = platform.clock().timeout(DISK_PATIENCE, &mut task).await {
            return ended.ok()?.inspect_err(|error| self.note_problem(describe(error))).ok();
        }
        self.note_problem(format!("its disk did not answer within {} s", DISK_PATIENCE.as_secs()));
        self.0.overdue_count.update(|count| count + 1);
        let this = self.clone();
        let resume = async move {
            _ = task.await;
            this.0.overdue_count.update(|count| count - 1);
        };
        platform.tasks().spawn(resume).detach();
        None
    }

    /// Adds the records of a region to the index, as far as their headers follow each other.
    async fn scan(&self, mut region: Range<u64>) {
        while !region.is_empty()
            && let Some(record) = self.record_at(region.start).await
        {
            self.0.ring.borrow_mut().insert(record);
            region.start += padded_len(record);
        }
    }

    async fn record_at(&self, position: u64) -> Option<CacheRecord> {
        let offset = self.0.ring.borrow().offset_of(position);
        let bytes = self.0.opened.file.read_at(offset, BLOCK).await;
        let record = CacheRecord::decode(&bytes.inspect_err(|error| self.note_problem(describe(error))).ok()?)?;
        (record.position == position && self.0.ring.borrow().fits(record)).then_some(record)
    }

    fn is_suspended(&self) -> bool {
        self.0.overdue_count.get() > 0
    }

    fn note_problem(&self, problem: String) {
        if self.status().problem != problem {
            tracing::warn!(problem, "the cache of cold data has failed, and reads go to the remote");
        }
        self.0.problem.replace(Some((self.0.platform.clock().now(), problem)));
    }
}

/// Rebuilds the index from the file, the newest regions first.
struct IndexScan {
    cache: ColdCache,
    scanned_from: u64,
}

impl Worker for IndexScan {
    fn name(&self) -> String {
        "cold-cache-index".into()
    }

    fn state(&self) -> String {
        format!("{} found", format_size(self.cache.status().used_bytes))
    }

    async fn step(&mut self) -> StepResult {
        let before = |start: u64| self.cache.0.ring.borrow().region_before(start);
        let regions = std::iter::successors(before(self.scanned_from), |region| before(region.start));
        let regions = Vec::from_iter(regions.take(REGIONS_AT_ONCE));
        let Some(oldest) = regions.last() else { return Ok(Next::Done) };
        self.scanned_from = oldest.start;
        join_all(regions.into_iter().map(|region| self.cache.scan(region))).await;
        Ok(Next::Now)
    }
}
