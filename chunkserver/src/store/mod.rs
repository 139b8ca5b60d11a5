//! A store: the shards of one disk, in data files of recycled slots.
//!
//! Its files are the `data_files` and those of its `checkpoint`. A crash at any moment leaves records that were flushed,
//! and perhaps torn ones after them, which `recovery` cuts.

mod admission;
mod allocate;
mod capacity;
mod checkpoint;
pub mod config;
mod data_files;
mod delete;
mod deleted;
pub mod fabricate;
mod flush;
mod inventory;
mod maintain;
mod payload;
mod prewrite;
mod probe;
mod read;
mod record_lists;
mod recovery;
mod scrub;
pub mod shard;
mod shards;
mod slots;
pub mod status;
mod tables;
mod trim;
mod write;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use platform::Platform;
use platform::disk::{Disk, DiskError, Space};
use platform::meter::Meter;
use proto::chunk::ScrubState;
use thiserror::Error;
use tokio::sync::Notify;
use types::ids::{Epoch, PlacementId, StoreId};

use self::capacity::{Purpose, RELEASE_LEN_MAX};
use self::checkpoint::state::Checkpoints;
use self::config::StoreConfig;
use self::data_files::DataFiles;
use self::deleted::Deleted;
use self::flush::Flusher;
use self::shard::PendingDeletion;
use self::shards::Shards;
use self::shards::list_cache::ListCache;
use self::slots::Slots;
use self::tables::TableCache;

/// Why a store refuses a request. Each variant tells the caller what to do next.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The shard has stored a different epoch, because the right to write has moved to another writer.
    #[error("epoch {stored} is stored")]
    Fenced { stored: Epoch },
    /// Sealed: open another chunk.
    #[error("sealed at {len}")]
    Sealed {
        /// The sealed length of the shard in bytes.
        len: u64,
    },
    /// The append's offset is not the shard's length.
    #[error("offset is not the shard's length {len}")]
    WrongOffset {
        /// The current length of the shard in bytes.
        len: u64,
    },
    /// No such shard here: refetch the layout.
    #[error("no such shard here")]
    NoShard,
    /// The read extends beyond the shard's durable length.
    #[error("read ends beyond the durable length {len}")]
    Beyond {
        /// The durable length of the shard in bytes.
        len: u64,
    },
    /// Bytes fail their checksum: read another shard, repair this one.
    #[error("bytes at {offset} fail their checksum")]
    Rot {
        /// Where the damage begins and ends within the shard.
        offset: u64,
        end: u64,
    },
    /// The shard has a hole, because no shard had these bytes when it was written. There is nothing to repair.
    #[error("bytes {offset} to {end} were damaged in every shard, and are given up")]
    GivenUp { offset: u64, end: u64 },
    /// The shard takes no appends until it is fenced.
    #[error("shard takes no appends after a failed write")]
    Broken,
    /// The store has no room, so the caller must write to another disk.
    #[error("store is full")]
    Full,
    /// The disk has failed earlier and accepts no more writes, so the caller must use another disk.
    #[error("the disk has failed")]
    Failed,
    /// One of the data files is missing, so the store cannot be opened.
    #[error("data file `{name}` is missing; restore it, or empty the directory so that it joins as a new store")]
    FileMissing { name: String },
    #[error("bad request: {0}")]
    BadRequest(&'static str),
    #[error("disk: {0}")]
    Disk(#[from] Rc<DiskError>),
}

struct ShardTable {
    shards: Shards,
    lists: ListCache,
    slots: Slots,
    /// Records written since the last checkpoint.
    fresh_records: u64,
    /// Shards that are deleted, until their tombstones are durable.
    deleting: BTreeMap<PlacementId, PendingDeletion>,
    /// Deleted placements, which must not be recreated.
    deleted: Deleted,
    /// Shards for which a read failed or found corruption, until they are deleted.
    damaged: BTreeSet<PlacementId>,
    /// Bytes by which the data files could still grow, refreshed periodically. Includes the directory's reserve;
    /// excludes what already allocated slots and the next base will still consume.
    space: Space,
    /// The slot count when `space` was refreshed. Slots added since are not subtracted from it yet.
    slots_at_refresh: u64,
    /// Shards that were sealed a moment ago, and whose last slot is still to be trimmed.
    untrimmed: VecDeque<PlacementId>,
}

/// For this long after recovery has found orphaned slots, an unknown shard may have been stored in them. After that,
/// its writer or a successor has had the chunk sealed.
const ORPHANS_MATTER_MS: u64 = 24 * 3600 * 1000;

fn orphans_matter_until(orphans_ms: u64, clock: &platform::clock::Clock) -> platform::clock::Instant {
    // A time in the future is of a clock that was ahead, and counts as now.
    let left_ms = ORPHANS_MATTER_MS.saturating_sub(clock.unix_ms().saturating_sub(orphans_ms));
    if orphans_ms == 0 || left_ms == 0 {
        Default::default()
    } else {
        clock.now() + std::time::Duration::from_millis(left_ms)
    }
}

pub(crate) struct OpenStore {
    platform: Platform,
    disk: Disk,
    data: DataFiles,
    id: StoreId,
    config: StoreConfig,
    state: RefCell<ShardTable>,
    /// See [`proto::disk::checkpoint::Checkpoint::orphans_ms`].
    orphans_ms: u64,
    /// Until then the orphaned slots matter, whatever the wall clock does meanwhile.
    orphans_matter_until: platform::clock::Instant,
    /// Woken when any shard's durable or accepted length, or epoch, changed.
    changed: Notify,
    flusher: Flusher,
    /// Record writes in flight.
    writing: Cell<usize>,
    /// The payload bytes of the writes in flight that may use the reserve. The file system does not count them as used
    /// yet.
    writing_from_reserve: Cell<u64>,
    recent_writes: prewrite::RecentWrites,
    failed: Cell<bool>,
    probe: probe::ProbeState,
    /// Placements above this one were granted after the store was opened; `None` until the leader has said which it is.
    placement_mark: Cell<Option<PlacementId>>,
    rot_found: Cell<u64>,
    /// An operator wants the free slots given back to the file system now.
    is_reclaim_asked: Cell<bool>,
    reads: Meter,
    appends: Meter,
    admission: admission::Admission,
    tables: TableCache,
    checkpoints: Checkpoints,
    scrub: Cell<ScrubState>,
    /// The last scrubbed shard, and when its round began (Unix ms; 0 = never). Saved in checkpoints.
    scrubbed: Cell<(PlacementId, u64)>,
}

/// One store. Cheap to clone.
#[derive(Clone)]
pub struct Store(Rc<OpenStore>);

impl Store {
    /// The store's random id.
    pub fn id(&self) -> StoreId {
        self.0.id
    }

    pub fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// A flush failed or the disk no longer responds: its shards must be repaired elsewhere.
    pub fn is_failed(&self) -> bool {
        self.0.failed.get()
    }

    /// Stops all writes and background workers, after the disk was removed from the cluster.
    pub fn retire(&self) {
        self.0.failed.set(true);
    }

    /// Takes the leader's placement counter, which must have been read behind a read barrier that began after this store
    /// was opened. The first one stays.
    pub fn set_placement_mark(&self, mark: PlacementId) {
        self.0.placement_mark.set(self.0.placement_mark.get().or(Some(mark)));
    }

    /// Damaged reads found since the start.
    pub fn rot_found(&self) -> u64 {
        self.0.rot_found.get()
    }

    /// The latency of the reads that it was asked for.
    pub fn reads(&self) -> &Meter {
        &self.0.reads
    }

    /// The latency of appends, with their flush.
    pub fn appends(&self) -> &Meter {
        &self.0.appends
    }

    pub(crate) fn platform(&self) -> &Platform {
        &self.0.platform
    }

    pub fn shard_count(&self) -> usize {
        self.0.state.borrow().shards.count()
    }

    /// All shards above `after`, at most `max`, in order.
    pub fn list(&self, after: PlacementId, max: usize) -> Vec<proto::chunk::ShardName> {
        self.0.state.borrow().shards.after(after).take(max).map(|shard| shard.key.name()).collect()
    }

    /// The state of a shard, if it is stored here.
    pub fn shard(&self, placement: PlacementId) -> Option<proto::chunk::ShardState> {
        self.0.state.borrow().shards.view(placement).map(|shard| shard.state)
    }
}

impl OpenStore {
    /// If the write at `position` failed because its file would become too large, marks the slots from there on as
    /// unwritable and logs a warning.
    fn note_size_limit(&self, position: u64, error: &DiskError) {
        let slots = &mut self.state.borrow_mut().slots;
        let slot = position / self.config.slot_size;
        if matches!(error, DiskError::TooLarge { .. }) && !slots.is_unwritable(slot) {
            tracing::warn!(store = %self.id, %error, "a data file is full");
            slots.set_unwritable(self.data.unwritable_from(slot));
        }
    }

    /// Whether a shard that the store does not know may once have been stored here, in a slot that recovery found
    /// orphaned.
    fn may_have_forgotten(&self) -> bool {
        // The wall clock counts as well, because it may have been wrong at the start.
        let clock = self.platform.clock();
        clock.now() < self.orphans_matter_until || orphans_matter_until(self.orphans_ms, clock) > clock.now()
    }

    fn fail(&self, error: &DiskError) {
        if !self.failed.replace(true) {
            tracing::error!(store = %self.id, %error, "disk failed, its shards must be repaired elsewhere");
        }
    }
}

#[cfg(test)]
mod tests;
