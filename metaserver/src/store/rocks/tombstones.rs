//! Compacts the ranges in which deleted rows have slowed a scan, and the blobs after many were deleted, since those of small
//! objects hold their bytes. RocksDB itself waits for enough files, which may take a day.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{CompactOptions, DB, DBRawIterator};

use crate::store::{StoreFault, Visit};

/// A scan that skips more tombstones than this has its range compacted.
const STEPPED_OVER_MAX: u64 = 5_000;
/// Time between two such compactions: rows of some tables are deleted all the time, and a snapshot may hold deleted
/// ones.
const COMPACTION_PAUSE: Duration = Duration::from_secs(10);
/// The limit on reported ranges that wait to be collected. A range that does not fit is reported again by its next
/// scan.
const REPORTS_MAX: usize = 256;

/// The blobs are compacted when their deletions are this part of all keys, and at least this many. That bounds the rows that are
/// rewritten for each deleted one.
const DELETED_SHARE: u64 = 16;
const DELETED_BLOBS_MIN: u64 = 256;
/// That waits until none was deleted for this long. While writes go on, RocksDB compacts by itself.
const DELETIONS_REST: Duration = Duration::from_secs(3);

/// The first key, and one past the last.
type KeyRange = (Vec<u8>, Vec<u8>);

/// Where scans on any thread report slow ranges.
pub(super) type Reports = SyncSender<KeyRange>;

pub(super) struct Tombstones {
    reports: Reports,
    reported: Receiver<KeyRange>,
    /// The range that was reported last, per table (the first key byte).
    due: RefCell<BTreeMap<u8, KeyRange>>,
    is_compacting: Arc<AtomicBool>,
    /// When it was last seen compacting.
    compacted: Cell<Option<Instant>>,
    /// The blobs that were deleted since their last compaction.
    deleted_blobs: Cell<u64>,
    /// That number when it last changed, and the time of that.
    seen: Cell<(u64, Instant)>,
}

impl Default for Tombstones {
    fn default() -> Tombstones {
        let (reports, reported) = sync_channel(REPORTS_MAX);
        Tombstones {
            reports,
            reported,
            due: RefCell::default(),
            is_compacting: Arc::default(),
            compacted: Cell::default(),
            deleted_blobs: Cell::default(),
            seen: Cell::default(),
        }
    }
}

impl Tombstones {
    pub(super) fn reports(&self) -> &Reports {
        &self.reports
    }

    pub(super) fn note_deleted_blobs(&self, count: u64) {
        self.deleted_blobs.update(|deleted| deleted + count);
    }

    /// Has the blobs compacted if enough of them were deleted.
    pub(super) fn check_blobs(&self, now: Instant, key_count: impl FnOnce() -> u64) {
        let deleted = self.deleted_blobs.get();
        let (seen, since) = self.seen.get();
        if deleted != seen {
            self.seen.set((deleted, now));
        } else if now >= since + DELETIONS_REST
            && deleted >= DELETED_BLOBS_MIN
            && deleted * DELETED_SHARE >= key_count()
        {
            self.deleted_blobs.set(0);
            // All keys, because the rows that named the blobs are gone too.
            self.due.borrow_mut().insert(u8::MAX, (vec![0], vec![u8::MAX; 8]));
        }
    }

    /// Starts compacting the reported ranges, unless that was done a moment ago.
    pub(super) fn compact(
        &self,
        platform: &Platform,
        db: impl FnOnce() -> Result<Arc<DB>, StoreFault>,
    ) -> Result<(), StoreFault> {
        let now = platform.clock().now();
        let by_table = self.reported.try_iter().map(|range| (range.0.first().copied().unwrap_or(0), range));
        self.due.borrow_mut().extend(by_table);
        if self.is_compacting.load(Ordering::Acquire) {
            self.compacted.set(Some(now));
        }
        let is_pausing = self.compacted.get().is_some_and(|last| now.saturating_since(last) < COMPACTION_PAUSE);
        if is_pausing || self.due.borrow().is_empty() {
            return Ok(());
        }
        self.compacted.set(Some(now));
        let ranges = self.due.take();
        let db = db()?;
        let is_compacting = Arc::clone(&self.is_compacting);
        is_compacting.store(true, Ordering::Release);
        let job = move || {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            for (start, end) in ranges.into_values() {
                db.compact_range_opt(Some(start), Some(end), &options);
            }
            is_compacting.store(false, Ordering::Release);
        };
        platform.blocking_pool().start_thread("state-tidy", job).map_err(|error| {
            self.is_compacting.store(false, Ordering::Release);
            StoreFault::of("compact", error)
        })
    }
}

/// Visits the rows from `start` on; `rows` ends at `end`. The raw iterator lends keys and values; the other one would copy
/// each. Returns how many tombstones it has stepped over.
pub(super) fn scan(
    mut rows: DBRawIterator<'_>,
    start: &[u8],
    end: Option<&[u8]>,
    reports: Option<&Reports>,
    visit: &mut Visit<'_>,
) -> Result<u64, rocksdb::Error> {
    let counts = PerfContext::default();
    let deleted = PerfMetric::InternalDeleteSkippedCount;
    set_perf_stats(PerfStatsLevel::EnableCount);
    let before = counts.metric(deleted);
    rows.seek(start);
    while rows.item().is_some_and(|(key, value)| visit(key, value)) {
        rows.next();
    }
    // A scan that failed reports no range, because it does not know how far the deleted rows reach.
    rows.status()?;
    let stepped_over = counts.metric(deleted).saturating_sub(before);
    if let Some(reports) = reports.filter(|_| stepped_over > STEPPED_OVER_MAX) {
        let upto = rows.key().or(end).map_or_else(|| vec![0xff; 8], <[u8]>::to_vec);
        _ = reports.try_send((start.to_vec(), upto));
    }
    Ok(stepped_over)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::{Duration, Ordering};
    use crate::apply::txn::Txn;
    use crate::store::rocks::RocksStore;
    use crate::store::{Database, FrozenState, StateStore};

    #[test]
    fn the_scans_of_one_lookup_share_the_limit_of_deleted_rows() {
        let dir = std::env::temp_dir().join(format!("bixi-shared-limit-{}", std::process::id()));
        let store = StateStore::on_disk(RocksStore::open(&dir).expect("open"));
        store.write(&(0..2000_u32).map(|number| (number.to_be_bytes().to_vec(), None)).collect()).expect("write");
        let stays_on_reactor = |scan_count: usize| {
            let read =
                |state: &dyn FrozenState| (0..scan_count).try_for_each(|_| state.scan(&[], None, &mut |_, _| true));
            store.read_cached(read).is_some()
        };
        assert_eq!([2, 2, 4, 2].map(stays_on_reactor), [true, true, false, true]);
        drop(store);
        std::fs::remove_dir_all(&dir).expect("clean up");
    }

    #[test]
    fn a_scan_over_many_deleted_rows_leaves_the_reactor_and_has_them_go() {
        let dir = std::env::temp_dir().join(format!("bixi-tidy-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let rocks = Rc::new(RocksStore::open(&path).expect("open"));
            let store = StateStore { database: Database::Disk(rocks.clone()), buffer: Rc::default() };
            let key = |number: u32| [b"k".as_slice(), &number.to_be_bytes()].concat();
            let rows = |value: Option<&[u8]>| (0..20_000).map(|at| (key(at), value.map(<[u8]>::to_vec))).collect();
            store.write(&rows(Some(b"value"))).expect("write");
            store.flush(&platform).await.expect("flush");
            store.write(&rows(None)).expect("write");
            store.write(&vec![(key(20_001), Some(b"last".to_vec()))]).expect("write");
            let reactor = std::thread::current().id();
            let first = move |state: &dyn FrozenState| {
                assert_eq!(Txn::new(state).scan_prefix(b"k", 1)?, [(key(20_001), b"last".to_vec())]);
                Ok(std::thread::current().id() == reactor)
            };

            first(&store).expect("apply scans on the reactor, however long it takes");
            assert!(rocks.tombstones.reported.try_recv().is_ok());
            assert!(!store.look_up(&platform, first).await.expect("scan"), "all blocks are cached, and yet it leaves");
            store.tidy(&platform).expect("tidy");
            while rocks.tombstones.is_compacting.load(Ordering::Acquire) {
                platform.clock().sleep(Duration::from_millis(5)).await;
            }
            first(&store).expect("scan");
            assert!(rocks.tombstones.reported.try_recv().is_err(), "it steps over them no more");
            assert!(store.look_up(&platform, first).await.expect("scan"));
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
