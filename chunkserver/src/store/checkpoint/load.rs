//! Reads the checkpoint of a store, of either kind, and says what recovery still has to read.

use std::collections::BTreeMap;
use std::rc::Rc;

use platform::Platform;
use platform::disk::{Disk, DiskError, File, Open};
use platform::tasks::yield_now;
use proto::disk::checkpoint::Checkpoint;
use proto::disk::packed::{RecordList, SLOTS_MAX};
use proto::disk::store_files::{CHECKPOINT, base_name, generation_of};
use proto::disk::store_journal::{BasePage, BaseShard, ChangedShard, FileRange, FrameId, JournalMark, JournalRecord};
use proto::error::CodecError;
use types::ids::{PlacementId, StoreId};

use super::journal::{Journal, READ_TRIES};
use super::window::FileWindow;
use crate::store::deleted::Deleted;
use crate::store::shard::Shard;
use crate::store::shards::Shards;
use crate::store::shards::sealed::{ListLocation, SealedShard};

/// Shards handled before other tasks get their turn.
const STEP_SHARDS: usize = 256;

/// What recovery begins with. The default is that of a new store.
#[derive(Default)]
pub struct StartingPoint {
    /// Sealed shards of which nothing has to be read.
    pub sealed: Shards,
    /// Shards that may have grown, or have a tombstone.
    pub unverified: BTreeMap<PlacementId, Shard>,
    pub next_slot_sequence: u64,
    pub deleted: Deleted,
    /// The last scrubbed shard, and when its round began.
    pub scrubbed: (PlacementId, u64),
    pub orphans_ms: u64,
    pub source: Source,
}

/// Where a starting point comes from.
#[derive(Default)]
pub enum Source {
    /// The store has a single-file checkpoint, a damaged one, or none. Any slot outside `unverified` may have been
    /// allocated since.
    #[default]
    SingleFile,
    Journal {
        journal: Journal,
        named_slots: Vec<u64>,
    },
    /// Base, journal or mark cannot be trusted, and nothing is known.
    DamagedJournal,
}

pub struct Loader<'a> {
    pub platform: &'a Platform,
    pub disk: &'a Disk,
    pub store: StoreId,
    /// Called after each device read.
    pub progress: &'a dyn Fn(),
}

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("{0}")]
    Inconsistent(&'static str),
}

impl Loader<'_> {
    /// `names` are the directory's files. Damage is no error: the result then has nothing, and every slot is read.
    pub async fn load(
        &self,
        names: &[String],
        mark: Result<JournalMark, CodecError>,
    ) -> Result<StartingPoint, DiskError> {
        let has_generations = names.iter().any(|name| generation_of(name).is_some());
        // The single-file checkpoint is removed before the store relies on a journal. So if it exists and there is no
        // valid mark, it is current.
        if mark.is_err() && (!has_generations || names.iter().any(|name| name == CHECKPOINT)) {
            return self.load_single_file().await;
        }
        let mut tries = 1;
        loop {
            let loaded = match &mark {
                Ok(mark) => self.load_journal(*mark).await,
                Err(error) => Err(error.clone().into()),
            };
            match loaded {
                Ok(start) => return Ok(start),
                Err(LoadError::Disk(DiskError::Io { op: "reading", .. })) if tries < READ_TRIES => tries += 1,
                Err(LoadError::Disk(error @ DiskError::Io { op, .. })) if op != "reading" => return Err(error),
                Err(error) => return Ok(StartingPoint { source: Source::DamagedJournal, ..self.after_damage(&error) }),
            }
        }
    }

    fn after_damage(&self, error: &LoadError) -> StartingPoint {
        tracing::warn!(store = %self.store, %error, "checkpoint is damaged, reading every slot");
        self.platform.cover("store reads every slot");
        // The lost checkpoint may have recorded orphaned slots.
        StartingPoint { orphans_ms: self.platform.clock().unix_ms(), ..StartingPoint::default() }
    }

    async fn load_single_file(&self) -> Result<StartingPoint, DiskError> {
        let bytes = match self.disk.read_file(CHECKPOINT).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(StartingPoint::default()),
            Err(error) if error.is_unreadable() => return Ok(self.after_damage(&error.into())),
            Err(error) => return Err(error),
        };
        (self.progress)();
        let checkpoint = match self.platform.blocking_pool().run(move || Checkpoint::decode_file(&bytes)).await {
            Ok(checkpoint) => checkpoint,
            Err(error) => return Ok(self.after_damage(&error.into())),
        };
        let mut start = StartingPoint {
            next_slot_sequence: checkpoint.next_slot_sequence,
            deleted: Deleted::recovered(&checkpoint.deleted, checkpoint.forgotten),
            scrubbed: (PlacementId(checkpoint.scrubbed), checkpoint.scrub_began_ms),
            orphans_ms: checkpoint.orphans_ms,
            ..StartingPoint::default()
        };
        for (count, entry) in (1usize..).zip(checkpoint.shards) {
            start.unverified.insert(PlacementId(entry.name.placement), Shard::from_entry(&entry));
            if count.is_multiple_of(STEP_SHARDS) {
                yield_now().await;
            }
        }
        Ok(start)
    }

    async fn load_journal(&self, mark: JournalMark) -> Result<StartingPoint, LoadError> {
        let base = Rc::new(self.disk.open(&base_name(mark.generation), Open::Existing).await?);
        let journal = Journal::open(self.disk, self.store, mark.generation, base.len().await?, Open::Existing).await?;
        let mut start = StartingPoint::default();
        let mut named_slots = Vec::new();
        let mut window = journal.window().await?;
        loop {
            let reads_before = window.reads();
            let next = journal.read_next(&mut window).await?;
            (reads_before..window.reads()).for_each(|_| (self.progress)());
            let mut record = match next {
                Ok(record) => record,
                Err(_) if journal.records() >= mark.records.max(1) => break,
                Err(error) => return Err(error.into()),
            };
            if journal.records() == 1 {
                self.load_base(&base, mark.generation, &record.base_pages, &mut start.sealed).await?;
            }
            named_slots = std::mem::take(&mut record.named_slots);
            start.apply(record).await?;
        }
        if journal.records() > mark.records.saturating_add(1) {
            return Err(LoadError::Inconsistent("the data file is older than the journal"));
        }
        if named_slots.iter().any(|slot| *slot >= SLOTS_MAX) {
            return Err(LoadError::Inconsistent("the journal names a slot that no store has"));
        }
        start.unverified.retain(|_, shard| shard.is_worth_keeping());
        Ok(StartingPoint { source: Source::Journal { journal, named_slots }, ..start })
    }

    async fn load_base(
        &self,
        file: &Rc<File>,
        generation: u64,
        pages: &[FileRange],
        shards: &mut Shards,
    ) -> Result<(), LoadError> {
        let mut window = FileWindow::exact(file);
        for (number, page) in (1..).zip(pages) {
            let bytes = window.read(page.offset, page.len.into()).await?;
            (self.progress)();
            let page = BasePage::decode_frame(bytes, FrameId { store: self.store, generation, number })?;
            for BaseShard { summary, list } in page.shards {
                let list = ListLocation::Base { file: Rc::clone(file), range: list };
                shards.insert_sealed(SealedShard::from_summary(&summary, list)?);
            }
        }
        Ok(())
    }
}

impl StartingPoint {
    async fn apply(&mut self, record: JournalRecord) -> Result<(), LoadError> {
        self.next_slot_sequence = record.next_slot_sequence;
        self.scrubbed = (PlacementId(record.scrubbed), record.scrub_began_ms);
        self.orphans_ms = record.orphans_ms;
        self.deleted.forget_up_to(PlacementId(record.forgotten));
        for step in record.deleted.chunks(STEP_SHARDS) {
            for placement in step.iter().copied().map(PlacementId) {
                self.sealed.take_out(placement);
                self.unverified.remove(&placement);
                self.deleted.insert(placement);
            }
            yield_now().await;
        }
        for step in record.shards.chunks(STEP_SHARDS) {
            step.iter().try_for_each(|changed| self.replace(changed))?;
            yield_now().await;
        }
        Ok(())
    }

    fn replace(&mut self, changed: &ChangedShard) -> Result<(), LoadError> {
        let placement = PlacementId(changed.summary.name.placement);
        let list = RecordList::decode(&changed.records)?;
        let mut records = self.unverified.remove(&placement).map(|shard| shard.records).unwrap_or_default();
        if changed.summary.sealed {
            self.sealed.insert_sealed(SealedShard::from_summary(&changed.summary, ListLocation::Memory(list))?);
            return Ok(());
        }
        if (records.len() as u64) < changed.records_kept {
            return Err(LoadError::Inconsistent("the journal continues a shard that it does not have"));
        }
        records.truncate(changed.records_kept as usize);
        records.extend(list.iter());
        let mut shard = Shard::from_summary(&changed.summary)?;
        shard.records = records;
        self.sealed.take_out(placement);
        self.unverified.insert(placement, shard);
        Ok(())
    }
}
