//! Counts what holds the chunks' bytes where a chunk's row does not say it: a volume's data, snapshots, or the trash.
//!
//! It reads the chunks of all volumes page by page, away from the reactor, and only when a status is asked for.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::keys::{self, table};
use proto::rows::{BucketKind, ChunkRow, ChunkState};
use proto::space::DataSize;
use proto::volume::{SnapshotRow, VolumeChunkRow, VolumeRow};
use types::ids::{ChunkId, VolumeId};
use types::redundancy::Redundancy;

use super::walk::PAUSE_FACTOR;
use crate::apply::txn::{Row, Txn};
use crate::apply::{account_storage, trees};
use crate::server::context::Context;
use crate::store::{FrozenState, StoreFault};

/// A status waits this long for a new count before it takes the last one.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// For this time after a long count, a status does not wait at all. The monitors of the nodes renew the count every minute.
const LONG_COUNT_LIFE: Duration = Duration::from_secs(120);
/// About how many rows are read for one bucket.
const ROWS_PER_BUCKET: usize = 4;

#[derive(Clone, Copy, Default)]
pub(super) struct Holders {
    /// The logical bytes that only the snapshots of buckets hold, and those of the buckets in the trash.
    pub bucket_snapshot_bytes: u64,
    pub bucket_trash_bytes: u64,
    /// The data of volumes in sealed chunks, and in open ones.
    pub volumes_live: DataSize,
    pub volumes_live_in_open: DataSize,
    /// The raw bytes of the rest of their sealed chunks.
    pub volume_snapshot_bytes: u64,
    pub volume_trash_bytes: u64,
    pub volume_dead_bytes: u64,
    /// The volumes that have blocks in doubt.
    pub doubtful_volumes: u64,
}

#[derive(Default)]
pub(super) struct HolderCount {
    last: RefCell<Option<Counted>>,
    is_counting: Cell<bool>,
}

struct Counted {
    holders: Holders,
    ended: Instant,
    took: Duration,
    /// It has read more rows than a page has.
    is_long: bool,
}

impl HolderCount {
    /// The last count. A new one is begun if that is older than `life`, and than the pause after a long count.
    pub(super) async fn get(self: &Rc<Self>, context: &Rc<Context>, life: Duration) -> Option<Holders> {
        let clock = context.platform.clock();
        let is_old = |last: &Counted| clock.now() >= last.ended + life.max(last.took * PAUSE_FACTOR);
        if self.last.borrow().as_ref().is_none_or(is_old) && !self.is_counting.replace(true) {
            let this = Rc::clone(self);
            let own_context = Rc::clone(context);
            let is_good_enough = |last: &Counted| last.is_long && clock.now() < last.ended + LONG_COUNT_LIFE;
            let is_awaited = !self.last.borrow().as_ref().is_some_and(is_good_enough);
            let counting = context.platform.tasks().spawn(async move { this.count(&own_context, is_awaited).await });
            if is_awaited {
                // The count goes on after the timeout.
                let _ = clock.timeout(WAIT_MAX, counting).await;
            }
        }
        self.last.borrow().as_ref().map(|last| last.holders)
    }

    async fn count(&self, context: &Context, is_awaited: bool) {
        let clock = context.platform.clock();
        let began = clock.now();
        match count_all(context, is_awaited).await {
            Ok(Counter { holders, row_count, .. }) => {
                let is_long = row_count > context.times.scan_page_rows;
                let ended = clock.now();
                self.last.replace(Some(Counted { holders, ended, took: ended.saturating_since(began), is_long }));
            }
            Err(fault) => tracing::debug!(%fault, "what holds the chunks was not counted"),
        }
        self.is_counting.set(false);
    }
}

async fn count_all(context: &Context, is_awaited: bool) -> Result<Counter, StoreFault> {
    let rows_max = context.times.scan_page_rows;
    let store = context.replica.store();
    let mut counter = Counter::default();
    while !counter.is_done {
        let is_urgent = is_awaited && counter.from.is_empty();
        let read = move |state: &dyn FrozenState| counter.page(&Txn::new(state), rows_max).map(|()| counter);
        counter = match is_urgent {
            true => store.read_page(&context.platform, read).await?,
            false => store.read_page_in_background(&context.platform, read).await?,
        };
        platform::tasks::yield_now().await;
    }
    Ok(counter)
}

#[derive(Default)]
struct Counter {
    holders: Holders,
    /// The key at which the next page begins.
    from: Vec<u8>,
    volume: Option<VolumeChunks>,
    row_count: usize,
    is_done: bool,
}

/// The sealed chunks of one volume.
struct VolumeChunks {
    volume: VolumeId,
    /// Those that its own index may name.
    current: DataSize,
    /// Those that only snapshots need.
    dropped: DataSize,
}

impl Counter {
    fn page(&mut self, txn: &Txn<'_>, rows_max: usize) -> Result<(), StoreFault> {
        let rows = txn.scan_prefix_from(&[table::VOLUME_CHUNK], &self.from, rows_max)?;
        for (key, value) in &rows {
            let ids = key.len().checked_sub(8).and_then(|len| keys::last_u64(&key[..len])).zip(keys::last_u64(key));
            let Some((volume, chunk)) = ids.map(|(volume, chunk)| (VolumeId(volume), ChunkId(chunk))) else { continue };
            if let Some(chunks) = self.volume.take_if(|chunks| chunks.volume != volume) {
                self.add_volume(txn, &chunks)?;
            }
            let row = txn.get::<ChunkRow>(&keys::chunk(chunk))?.filter(|row| row.state() == ChunkState::Sealed);
            let empty = VolumeChunks { volume, current: DataSize::default(), dropped: DataSize::default() };
            let chunks = self.volume.get_or_insert(empty);
            let sum =
                if VolumeChunkRow::from_bytes(value)?.is_dropped() { &mut chunks.dropped } else { &mut chunks.current };
            *sum = sum.plus(row.as_ref().map(DataSize::of).unwrap_or_default());
        }
        self.from = rows.last().map(|(key, _)| keys::after(key)).unwrap_or_default();
        self.row_count += rows.len();
        self.is_done = rows.len() < rows_max;
        if self.is_done {
            self.volume.take().map(|chunks| self.add_volume(txn, &chunks)).transpose()?;
            self.add_buckets(txn)?;
        }
        Ok(())
    }

    fn add_volume(&mut self, txn: &Txn<'_>, chunks: &VolumeChunks) -> Result<(), StoreFault> {
        let VolumeChunks { volume, current, dropped } = *chunks;
        let holders = &mut self.holders;
        let partition = keys::partition_of(volume);
        if txn.get_bytes(&keys::trashed_volume(partition, volume))?.is_some() {
            holders.volume_trash_bytes += current.raw + dropped.raw;
            return Ok(());
        }
        let name = txn.get_bytes(&keys::volume_number(partition, volume))?;
        let row = name
            .map(|name| txn.get::<VolumeRow>(&keys::volume(&String::from_utf8_lossy(&name))))
            .transpose()?
            .flatten();
        let live = match row {
            Some(row) => {
                let is_doubtful = |one: &SnapshotRow| Ok(one.doubtful_bytes > 0 && one.is_restorable());
                let has_doubt = row.doubtful_bytes > 0
                    || row.was_in_doubt && !txn.find(&keys::snapshots(volume), 1, is_doubtful)?.is_empty();
                holders.doubtful_volumes += u64::from(has_doubt);
                let is_unwritten_clone = row.base_to_read().is_some();
                let used = if is_unwritten_clone { 0 } else { row.used.saturating_sub(row.borrowed) };
                let in_open = used.saturating_sub(current.logical);
                let copies =
                    row.redundancy.policy().map_or(Redundancy::Copies(1), |policy| policy.small().policy).shards();
                let in_open = DataSize { logical: in_open, stored: in_open, raw: in_open * copies as u64 };
                holders.volumes_live_in_open = holders.volumes_live_in_open.plus(in_open);
                current.part(used)
            }
            // It is deleted. Clones may still need its snapshots.
            None => DataSize::default(),
        };
        holders.volumes_live = holders.volumes_live.plus(live);
        let has_snapshots = !txn.scan_prefix(&keys::snapshots(volume), 1)?.is_empty();
        let rest = if has_snapshots { &mut holders.volume_snapshot_bytes } else { &mut holders.volume_dead_bytes };
        *rest += current.minus(live).raw + dropped.raw;
        Ok(())
    }

    fn add_buckets(&mut self, txn: &Txn<'_>) -> Result<(), StoreFault> {
        let mut families: BTreeMap<u64, Family> = BTreeMap::new();
        for entry in account_storage::of_buckets(txn)? {
            self.row_count += ROWS_PER_BUCKET;
            let has_rows = entry.bucket.kind() == BucketKind::Tree || entry.bucket.has_history;
            let share = if has_rows { trees::share(txn, entry.bucket.id())? } else { Default::default() };
            let current = entry.row.usage.bytes + share.files;
            let family = families.entry(entry.bucket.origin().id).or_default();
            family.all = family.all.max(current + share.snapshots);
            if !entry.is_trashed {
                family.current = family.current.max(current);
                family.with_snapshots = family.with_snapshots.max(current + share.snapshots);
            }
        }
        for family in families.into_values() {
            self.holders.bucket_snapshot_bytes += family.with_snapshots - family.current;
            self.holders.bucket_trash_bytes += family.all - family.with_snapshots;
        }
        Ok(())
    }
}

/// The logical bytes of a bucket and its clones. No row says what they share, so they are taken to share all that they can, and
/// each figure is that of the largest. The rest counts as live.
#[derive(Default)]
struct Family {
    current: u64,
    with_snapshots: u64,
    /// With those in the trash.
    all: u64,
}
