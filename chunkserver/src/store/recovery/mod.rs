//! Opening a store: its checkpoint, the slots taken since (`first_records`, `scan`), and the tail of every unsealed shard (`tail`).

mod first_records;
mod scan;
pub mod tail;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::Platform;
use platform::buffer::Buffer;
use platform::disk::{Disk, DiskError, Space};
use platform::injected::InjectedBug;
use proto::disk::record::BLOCK;
use proto::disk::store_files::DATA;
use proto::level;
use tokio::sync::Notify;
use types::ids::{Epoch, StoreId};

use self::scan::Recovered;
use self::tail::SlotReader;
use super::checkpoint::journal::read_mark;
use super::checkpoint::load::{Loader, Source, StartingPoint};
use super::config::StoreConfig;
use super::data_files::{DataFiles, OpenError};
use super::shards::list_cache::ListCache;
use super::slots::{Slots, Written};
use super::{OpenStore, ShardTable, Store, StoreError};

impl From<OpenError> for StoreError {
    fn from(error: OpenError) -> StoreError {
        match error {
            OpenError::Missing(0) => StoreError::FileMissing { name: DATA.to_owned() },
            OpenError::Missing(number) => StoreError::FileMissing { name: format!("{DATA}-{number}-*") },
            OpenError::Disk(error) => StoreError::Disk(Rc::new(error)),
        }
    }
}

impl Store {
    /// Opens the store in `disk`, making it if it is new, and recovers what a crash left.
    ///
    /// # Errors
    /// The disk fails, or a data file is missing. Other damage is no error: it is cut or reported.
    #[boxed(?Send)]
    pub async fn open(platform: Platform, disk: Disk, id: StoreId, config: StoreConfig) -> Result<Store, StoreError> {
        Store::open_with_progress(platform, disk, id, config, &|| ()).await
    }

    /// [`Store::open`] that calls `progress` after each device read.
    pub(crate) async fn open_with_progress(
        platform: Platform,
        disk: Disk,
        id: StoreId,
        config: StoreConfig,
        progress: &dyn Fn(),
    ) -> Result<Store, StoreError> {
        assert_eq!(config.slot_size % BLOCK as u64, 0, "slots are whole blocks");
        let names = disk.list().await.map_err(Rc::new)?;
        let data = DataFiles::open(&platform, &disk, &config, &names).await?;
        let mark = read_mark(&data, id).await.map_err(Rc::new)?;
        if mark.as_ref().is_ok_and(|mark| mark.further_files > data.further_count()) {
            return Err(OpenError::Missing(data.further_count() + 1).into());
        }
        let loader = Loader { platform: &platform, disk: &disk, store: id, progress };
        let mut start = loader.load(&names, mark).await.map_err(Rc::new)?;
        let cut_at_rot = platform.injected(InjectedBug::ShardCutAtRot);
        let reader = SlotReader { data: &data, store: id, slot_size: config.slot_size, progress, cut_at_rot };
        let (state, orphans) = recover_table(&platform, &reader, &config, &mut start).await.map_err(Rc::new)?;
        let store = Store(Rc::new(OpenStore {
            orphans_ms: start.orphans_ms,
            orphans_matter_until: super::orphans_matter_until(start.orphans_ms, platform.clock()),
            platform,
            disk,
            data,
            id,
            config,
            state: RefCell::new(state),
            changed: Notify::new(),
            flusher: Default::default(),
            writing: Cell::new(0),
            writing_from_reserve: Cell::new(0),
            recent_writes: Default::default(),
            failed: Cell::new(false),
            probe: Default::default(),
            placement_mark: Cell::new(None),
            reads: Default::default(),
            appends: Default::default(),
            is_reclaim_asked: Cell::new(false),
            rot_found: Cell::new(0),
            admission: Default::default(),
            tables: Default::default(),
            checkpoints: Default::default(),
            scrub: Cell::default(),
            scrubbed: Cell::new(start.scrubbed),
        }));
        // Free slots may be reused as soon as the store is open, so first write a checkpoint that makes the recovered
        // state independent of their contents.
        store.first_checkpoint(start.source).await?;
        // The checkpoint now records the effect of the orphans. Erase them so that the next start does not find them
        // again.
        for slot in orphans {
            let data = &store.0.data;
            if let Err(error) = data.write_at(data.slot_start(slot), vec![Buffer::zeros(BLOCK)]).await {
                tracing::warn!(store = %id, slot, %error, "the damaged first block of a free slot cannot be written");
            }
        }
        // The maintenance worker tries again, and reports a failure.
        _ = store.fill_reserve().await;
        store.refresh_space();
        Ok(store)
    }

    async fn first_checkpoint(&self, source: Source) -> Result<(), StoreError> {
        // A store that has ever had a journal is at the feature level of journals, whatever level the caller has
        // passed.
        let has_had_journal = !matches!(source, Source::SingleFile);
        self.raise_level(if has_had_journal { level::STORE_JOURNAL } else { self.0.config.feature_level });
        match source {
            Source::Journal { journal, .. } => {
                self.0.checkpoints.set_journal(Rc::new(journal));
                self.remove_other_generations().await.map_err(Rc::new)?;
                self.checkpoint().await
            }
            Source::DamagedJournal => {
                self.remove_damaged_bases().await.map_err(Rc::new)?;
                self.rewrite_base().await
            }
            Source::SingleFile if self.0.checkpoints.allows_journal.get() => match self.rewrite_base().await {
                Ok(()) => Ok(()),
                Err(error) => {
                    self.note_failure(&error, "writing the first base failed, it is tried again later");
                    self.checkpoint().await
                }
            },
            Source::SingleFile => self.checkpoint().await,
        }
    }
}

/// The shards and slots of a store, and the orphaned slots that are free now.
async fn recover_table(
    platform: &Platform,
    reader: &SlotReader<'_>,
    config: &StoreConfig,
    start: &mut StartingPoint,
) -> Result<(ShardTable, Vec<u64>), DiskError> {
    let count = reader.data.slot_count().await?;
    let ranges = reader.data.written(reader.progress).await?;
    let Recovered { mut shards, used, next_sequence, mut orphans, with_holes } =
        scan::recover(reader, start, count, &ranges).await?;
    if !orphans.is_empty() {
        tracing::warn!(store = %reader.store, slots = ?orphans, "slots begin with damaged records of unknown shards");
        shards.all_open_mut().for_each(|shard| (shard.cut, shard.broken) = (true, true));
        start.orphans_ms = platform.clock().unix_ms();
        orphans.retain(|slot| !used.contains(*slot));
    }
    if platform.injected(InjectedBug::EpochLostAtRestart) {
        shards.all_open_mut().for_each(|shard| shard.epoch = Epoch(1));
    }
    // Punched or never written slots still need space from the file system, which others may have used up since.
    let size = config.slot_size;
    let classify = move || {
        let written = |slot: u64| Written::of(&ranges, (slot * size).max(BLOCK as u64), (slot + 1) * size);
        Slots::recovered(count, &used, next_sequence, written)
    };
    let slots = platform.blocking_pool().run(classify).await;
    let state = ShardTable {
        shards,
        lists: ListCache::new(config.lists_bytes),
        slots_at_refresh: slots.count(),
        slots,
        fresh_records: 0,
        untrimmed: Default::default(),
        deleting: BTreeMap::new(),
        deleted: std::mem::take(&mut start.deleted),
        damaged: with_holes.into_iter().collect(),
        space: Space { total: 0, available: 0 },
    };
    Ok((state, orphans))
}

#[cfg(test)]
mod tests;
