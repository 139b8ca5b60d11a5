//! Taking, reading and rolling back to snapshots.
//!
//! Taking one freezes the index in memory and records the moment in the volume's row; the next checkpoint stores the
//! frozen index. After a crash in between, the next owner freezes the index at the same moment during replay.

pub(super) mod meter;
pub(super) mod requests;
pub(super) mod unique;

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::buffer::Buffer;
use proto::ask;
use proto::keys::partition_of;
use proto::operations::Body;
use proto::rows::ExtentRow;
use proto::volume::{AskWatch, RollBack, SnapshotRow, TakeSnapshot, VolumeRow};
use proto::volume_index::IndexRoot;
use types::ids::VolumeId;

use super::admin::{named, snapshot_named, snapshot_numbered, want_snapshot};
use super::cipher::cipher_of;
use super::config::MaintenanceConfig;
use super::context::VolumeContext;
use super::convert::meta_error;
use super::device::Volume;
use super::error::VolumeError;
use super::ids::SnapshotId;
use super::index::mapped::{Change, Mapped, changes};
use super::index::stored;
use super::index::{Index, MappedRange, Moment};
use crate::chunk::reader::ChunkReader;
use crate::meta::MetaClient;

/// A larger root of an index is decoded on another thread. That of a full volume of 20 TB has about 100 MB.
const ROOT_LEN_ON_REACTOR_MAX: usize = 256 << 10;
/// Checkpoints that a snapshot waits for when writes have failed: the first may store an earlier moment.
const STORES_MAX: usize = 4;
/// How long to wait for the owner to take a requested snapshot.
const OWNER_PATIENCE: Duration = Duration::from_secs(5);
/// How long a snapshot's index is waited for.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// If the index is not stored after this long, the waiting process attaches the volume to store it.
const READY_ALONE: Duration = Duration::from_secs(3);

impl Volume {
    /// Takes a snapshot that contains every write acknowledged before this call.
    ///
    /// Fails if a snapshot of that name exists, or if the volume has too many. It also fails if no leader answers in
    /// time, and then the snapshot may or may not exist.
    #[boxed(?Send)]
    pub async fn take_snapshot(&self, name: &str) -> Result<SnapshotRow, VolumeError> {
        self.freeze_and_commit(TakeSnapshot { snapshot: name.to_owned(), ..TakeSnapshot::default() }, || ()).await
    }

    /// Freezes the index, fills in `body` with that moment, and sends the command. `at_moment` is called at the instant
    /// of the freeze.
    async fn freeze_and_commit(
        &self,
        body: TakeSnapshot,
        at_moment: impl FnOnce(),
    ) -> Result<SnapshotRow, VolumeError> {
        self.flush()?;
        let _one = self.0.checkpointer.lock_commits().await;
        self.checkpoint_past_failures().await?;
        at_moment();
        let moment = self.moment();
        {
            let mut index = self.0.map.index.borrow_mut();
            let last = index.last_frozen().map(|last| last.sequence).or(self.0.checkpointer.saved());
            if last != Some(moment.sequence) {
                index.freeze(moment);
            }
        }
        // No checkpoint of a later moment may be stored before the metaservers know of this snapshot.
        self.0.checkpointer.begin_snapshot(moment.sequence);
        let body = TakeSnapshot { name: self.0.name.clone(), epoch: self.0.epoch, sequence: moment.sequence, ..body };
        let taken = self.0.meta.command(partition_of(self.0.id), Body::TakeSnapshot(body)).await;
        self.0.checkpointer.end_snapshot(moment.sequence);
        let outcome = taken.map_err(meta_error)?;
        self.0.platform.cover("volume snapshot is taken");
        outcome
            .snapshot
            .map(|row| *row)
            .ok_or_else(|| VolumeError::Damaged("a snapshot was taken, but the reply has no row".into()))
    }

    /// Stores an index that is newer than the last failed record. If this owner dies before a snapshot's index is
    /// stored, the next one rebuilds it by replay, which must not pick up a failed write that the volume never showed.
    async fn checkpoint_past_failures(&self) -> Result<(), VolumeError> {
        for _ in 0..STORES_MAX {
            // A clone that has no index of its own has saved nothing.
            let saved = self.0.checkpointer.saved().unwrap_or(0);
            if self.0.queue.failed() <= saved {
                return Ok(());
            }
            self.checkpoint().await?;
        }
        Err(VolumeError::Unavailable("writes fail faster than the index is stored".into()))
    }

    /// The moment after the last record that is in the index.
    pub(crate) fn moment(&self) -> Moment {
        Moment { sequence: self.0.queue.applied(), replay_start: self.replay_start() }
    }

    /// Which parts of a range may have changed since a snapshot of this volume. Like [`Volume::status`], the result may
    /// cover only a prefix.
    #[boxed(?Send)]
    pub async fn changed_since(
        &self,
        older: &Snapshot,
        start: u64,
        len: u64,
        pages: usize,
    ) -> Result<Vec<Change>, VolumeError> {
        self.status(start, 0, 1).await?;
        changes(&older.0.map, &self.0.map, start, len, pages).await
    }

    /// Replaces the volume's index with a snapshot's and detaches. Later writes are lost.
    async fn become_snapshot(&self, name: &str) -> Result<(), VolumeError> {
        self.checkpoint().await?;
        let _one = self.0.checkpointer.lock().await;
        let Moment { sequence, replay_start } = self.moment();
        // Replay can start after all existing chunks: they hold no later record and may all be dropped.
        let from_order = self.0.orders.borrow().values().map(|order| order + 1).fold(replay_start.copies, u64::max);
        let body =
            RollBack { volume: self.0.id.0, epoch: self.0.epoch, snapshot: name.to_owned(), sequence, from_order };
        self.0.meta.command(partition_of(self.0.id), Body::RollBack(body)).await.map_err(meta_error)?;
        // The discarded writes are dead data now, so request compaction.
        self.release(sequence, true).await
    }
}

/// Takes a snapshot through the volume's owner, attaching briefly if necessary. It contains every write acknowledged
/// before the call.
///
/// # Errors
/// There is one of that name, no such volume, no leader in time.
#[boxed(?Send)]
pub async fn take_snapshot(context: &VolumeContext, name: &str, snapshot: &str) -> Result<SnapshotRow, VolumeError> {
    let meta = &context.meta;
    let mut row = named(meta, name).await?;
    if row.has_owner() {
        if let Some(taken) = ask_owner(meta, &row, snapshot).await? {
            return Ok(taken);
        }
        // After a clean detach no attach is needed, which could collide with a client that reconnects.
        row = named(meta, name).await?;
    }
    if !row.has_owner() && (row.clean || row.epoch == 0) {
        let body = TakeSnapshot { name: name.into(), snapshot: snapshot.into(), ..TakeSnapshot::default() };
        match meta.command(partition_of(row.id), Body::TakeSnapshot(body)).await.map_err(meta_error) {
            Ok(outcome) => {
                return outcome
                    .snapshot
                    .map(|row| *row)
                    .ok_or_else(|| VolumeError::Damaged("a snapshot was taken, but the reply has no row".into()));
            }
            // The volume has been attached in the meantime.
            Err(VolumeError::Busy(_)) if snapshot_named(meta, &row, snapshot).await?.is_none() => {}
            Err(error) => return Err(error),
        }
    }
    // The volume is detached, or its owner does not answer.
    let volume = Volume::attach_idle(context, name).await?;
    let taken = volume.take_snapshot(snapshot).await;
    let detached = volume.detach().await;
    let taken = taken?;
    detached?;
    Ok(taken)
}

/// Asks the volume's owner to take the snapshot. Returns `None` if the owner has detached, or has not taken it in time.
async fn ask_owner(meta: &MetaClient, row: &VolumeRow, snapshot: &str) -> Result<Option<SnapshotRow>, VolumeError> {
    let clock = meta.platform().clock();
    let deadline = clock.now() + OWNER_PATIENCE;
    let mut seen = want_snapshot(meta, row.id(), &row.name, snapshot, false).await?;
    let mut asked_epoch = seen.epoch;
    while clock.now() < deadline && seen.has_owner() {
        if !seen.wanted.iter().any(|name| name == snapshot) {
            if let Some(taken) = snapshot_named(meta, &seen, snapshot).await? {
                return Ok(Some(taken));
            }
            if seen.epoch == asked_epoch {
                return Err(VolumeError::Refused(format!("{} could not take the snapshot", seen.owner)));
            }
            // A detach dropped the request, and the volume has a new owner already.
            seen = want_snapshot(meta, row.id(), &row.name, snapshot, false).await?;
            asked_epoch = seen.epoch;
            continue;
        }
        let ask = AskWatch { name: row.name.clone(), revision: seen.revision, progress: None };
        let volumes = meta.query(ask::WatchVolume(ask)).await.map_err(meta_error)?;
        seen = volumes.into_iter().next().ok_or_else(|| VolumeError::no_volume(&row.name))?;
    }
    want_snapshot(meta, row.id(), &row.name, snapshot, true).await?;
    snapshot_named(meta, &seen, snapshot).await
}

/// Rolls a detached volume back to a snapshot.
///
/// # Errors
/// It is attached, there is no such snapshot.
#[boxed(?Send)]
pub async fn roll_back(context: &VolumeContext, name: &str, snapshot: &str) -> Result<(), VolumeError> {
    let meta = &context.meta;
    let row = named(meta, name).await?;
    if snapshot_named(meta, &row, snapshot).await?.is_none() {
        return Err(VolumeError::NotFound(format!("there is no snapshot {name}@{snapshot}")));
    }
    let volume = Volume::attach_damaged(context, name).await?;
    let rolled_back = volume.become_snapshot(snapshot).await;
    // After other errors the command may have been applied, and this owner's index would be the wrong one.
    if matches!(rolled_back, Err(VolumeError::OverQuota(_))) {
        volume.detach().await?;
    }
    rolled_back
}

struct OpenSnapshot {
    volume: VolumeId,
    row: SnapshotRow,
    map: Mapped,
}

/// A snapshot opened for reading. Cheap to clone.
#[derive(Clone)]
pub struct Snapshot(Rc<OpenSnapshot>);

impl Snapshot {
    /// Opens a snapshot, waiting for its index if that is not stored yet.
    ///
    /// # Errors
    /// No such snapshot; its index is not stored in time.
    #[boxed(?Send)]
    pub async fn open(context: &VolumeContext, name: &str, snapshot: &str) -> Result<Snapshot, VolumeError> {
        let meta = &context.meta;
        let volume = named(meta, name).await?;
        let missing = || VolumeError::NotFound(format!("there is no snapshot {name}@{snapshot}"));
        let row = snapshot_named(meta, &volume, snapshot).await?.ok_or_else(missing)?;
        Snapshot::of(context, &volume, row).await
    }

    /// Opens a snapshot by number, even a hidden one that only clones need. Returns `None` if it was deleted, or if the
    /// name belongs to another volume by now.
    ///
    /// Fails if its index is not stored in time, or if no leader answers in time.
    #[boxed(?Send)]
    pub async fn numbered(
        context: &VolumeContext,

        name: &str,
        id: SnapshotId,
    ) -> Result<Option<Snapshot>, VolumeError> {
        let meta = &context.meta;
        let found = async {
            let volume = named(meta, name).await?;
            let row =
                if volume.id() == id.volume { snapshot_numbered(meta, id.volume, id.number).await? } else { None };
            let row = row.ok_or_else(|| VolumeError::NotFound(format!("snapshot {} of {name} is gone", id.number)))?;
            Snapshot::of(context, &volume, row).await
        };
        match found.await {
            Ok(snapshot) => Ok(Some(snapshot)),
            Err(VolumeError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn of(context: &VolumeContext, volume: &VolumeRow, row: SnapshotRow) -> Result<Snapshot, VolumeError> {
        let VolumeContext { meta, reader, .. } = context;
        let row = ready(context, volume.id(), row).await?;
        let cipher = cipher_of(meta, volume).await?;
        let index = read_root(reader, &row.root).await?;
        let map = Mapped::new(reader.clone(), index, MaintenanceConfig::default().extents_max, cipher);
        Ok(Snapshot(Rc::new(OpenSnapshot { volume: volume.id(), row, map })))
    }

    pub fn size(&self) -> u64 {
        self.0.row.size
    }

    /// Its permanent id.
    pub fn id(&self) -> SnapshotId {
        SnapshotId { volume: self.0.volume, number: self.0.row.number }
    }

    /// Reads a range of the snapshot.
    ///
    /// Fails with a [`VolumeError`], for example if the snapshot has been deleted.
    #[boxed(?Send)]
    pub async fn read(&self, start: u64, len: u64) -> Result<Bytes, VolumeError> {
        self.check(start, len)?;
        if len == 0 { Ok(Bytes::new()) } else { self.0.map.read(start, len).await }
    }

    /// See [`Volume::status`].
    #[boxed(?Send)]
    pub async fn status(&self, start: u64, len: u64, pages: usize) -> Result<Vec<MappedRange>, VolumeError> {
        self.check(start, len)?;
        self.0.map.lookup_prefix(start, len, pages).await
    }

    /// What has changed since an earlier snapshot of the same volume: see [`Volume::changed_since`].
    #[boxed(?Send)]
    pub async fn changed_since(
        &self,
        older: &Snapshot,
        start: u64,
        len: u64,
        pages: usize,
    ) -> Result<Vec<Change>, VolumeError> {
        self.check(start, len)?;
        changes(&older.0.map, &self.0.map, start, len, pages).await
    }

    fn check(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        let end = start.saturating_add(len);
        let size = self.size();
        if end > size { Err(VolumeError::OutOfRange { start, end, size }) } else { Ok(()) }
    }
}

/// Waits until a snapshot's index is stored and returns its row. If the volume has no owner to store it, this process
/// does.
pub(crate) async fn ready(
    context: &VolumeContext,

    volume: VolumeId,
    mut row: SnapshotRow,
) -> Result<SnapshotRow, VolumeError> {
    let meta = &context.meta;
    let clock = meta.platform().clock();
    let began = clock.now();
    let mut pause = Duration::from_millis(5);
    while !row.ready {
        let waited = clock.now().saturating_since(began);
        if waited > READY_PATIENCE {
            return Err(VolumeError::Unavailable(format!("the index of snapshot {} is not stored yet", row.name)));
        }
        if waited > READY_ALONE
            && let Some(parent) = super::admin::list(meta).await?.into_iter().find(|row| row.id() == volume)
        {
            // Use a different owner name: another reactor may be serving the parent volume, and an owner of the same
            // name would be taken over at once.
            let context = VolumeContext { owner: format!("{} (storing a snapshot)", context.owner), ..context.clone() };
            let stored = if row.is_internal() {
                // A mirror must not take the volume from an owner that is only slow.
                Volume::close_for_maintenance(&context, &parent.name).await
            } else {
                match Box::pin(Volume::attach_idle(&context, &parent.name)).await {
                    Ok(parent) => parent.detach().await,
                    Err(error) => Err(error),
                }
            };
            match stored {
                // Stored, or another owner is alive and will store it.
                Ok(()) | Err(VolumeError::Busy(_) | VolumeError::Fenced(_) | VolumeError::NotPrimary(_)) => {}
                Err(error) => return Err(error),
            }
        }
        clock.sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(500));
        let gone = || VolumeError::NotFound(format!("snapshot {} was deleted", row.name));
        row = snapshot_numbered(meta, volume, row.number).await?.ok_or_else(gone)?;
    }
    Ok(row)
}

pub(crate) async fn read_root(reader: &ChunkReader, root: &[ExtentRow]) -> Result<Index, VolumeError> {
    let lost = || VolumeError::Damaged("the root of the index is damaged in every shard; see `bixi damage`".into());
    read_root_unless_lost(reader, root).await?.ok_or_else(lost)
}

pub(crate) async fn read_root_unless_lost(
    reader: &ChunkReader,
    root: &[ExtentRow],
) -> Result<Option<Index>, VolumeError> {
    let mut bytes = Buffer::with_capacity(root.iter().map(|piece| piece.len as usize).sum());
    for piece in root {
        let read = stored::read(reader, piece.chunk, piece.offset, piece.len).await;
        let Some(read) = read.map_err(|error| VolumeError::Unavailable(error.to_string()))? else { return Ok(None) };
        bytes.extend_from_slice(&read);
    }
    let is_large = bytes.len() > ROOT_LEN_ON_REACTOR_MAX;
    let decode = move || {
        let root: IndexRoot = proto::decode(&bytes).map_err(|error| error.to_string())?;
        Index::from_root(&root).map_err(|error| error.to_string())
    };
    let index = if is_large { reader.platform().blocking_pool().run(decode).await } else { decode() };
    index.map(Some).map_err(VolumeError::Damaged)
}
