//! Makes the state of a new group from what is left: a stopped replica or a backup.
//!
//! ```text
//! rows of the source -> its later commands -> numbers jump, sessions end -> one voter -> flush
//! ```
//!
//! Every step leaves a state that is a source itself, so a restore that was cut short can be repeated.

use bytes::Bytes;
use platform::Platform;
use platform::disk::Disk;
use proto::backup::{BackupPage, LogBatch};
use proto::keys;
use proto::operations::{Body, Command};
use proto::rows::{ClusterRow, DiskRow};

use super::BackupError;
use super::directory::{BackupDirectory, Contents, Reach};
use super::selection::{Selection, part_before};
use crate::apply::apply;
use crate::apply::recovery::NewIncarnation;
use crate::apply::txn::{Row, Txn};
use crate::consensus::failed_entry::at_entry;
use crate::consensus::salvage::{LogPosition, LogTail, applied_position, found_group, log_tail, note_applied};
use crate::store::memory::MemoryStore;
use crate::store::page::push_row;
use crate::store::staged::StagedState;
use crate::store::{StateStore, StoreFault};

/// Bytes of rows that are copied at once.
const PAGE_BYTES: usize = 1 << 20;

/// The state and the log of a replica that does not run.
pub struct StoppedReplica {
    pub store: StateStore,
    pub cluster: ClusterRow,
    pub selection: Selection,
    /// The damage that ends the replica's readable log early, if later entries exist beyond it.
    pub damage: Option<String>,
    tail: Vec<LogBatch>,
}

/// The only voter of the new group.
pub struct Founder<'a> {
    pub incarnation: u64,
    pub raft_id: u64,
    pub address: &'a str,
}

impl StoppedReplica {
    /// Reads the replica whose log is in `disk`. `None` if it held no cluster before the entry `stop_before`. Fails if it held
    /// none before its damage.
    pub async fn read(
        disk: &Disk,
        store: &StateStore,
        stop_before: Option<u64>,
    ) -> Result<Option<StoppedReplica>, StoreFault> {
        let LogTail { batches, damage, state_changed_ms } = log_tail(disk, store, stop_before).await?;
        let stored = Reach { position: applied_position(store)?.unwrap_or_default(), changed_ms: state_changed_ms };
        let mut selection = Selection::new(stored, stop_before);
        let tail: Vec<LogBatch> = batches.into_iter().filter_map(|batch| selection.take(batch)).collect();
        // The state of a young cluster may never have been flushed.
        let mut commands = tail.iter().flat_map(|batch| &batch.commands);
        let in_log = || {
            commands.find_map(|logged| match Command::from_bytes(&logged.command).ok()?.body? {
                Body::InitCluster(row) => Some(row),
                _ => None,
            })
        };
        let cluster = Txn::new(store).get::<ClusterRow>(&keys::cluster())?.or_else(in_log);
        if let (None, Some(damage)) = (&cluster, &damage) {
            return Err(StoreFault(format!("{damage}, and nothing before that can be recovered")));
        }
        Ok(cluster.map(|cluster| StoppedReplica { store: store.clone(), cluster, selection, damage, tail }))
    }

    /// Like [`StoppedReplica::read`], but without its state. That is enough while the log still begins with the cluster.
    pub async fn read_log_alone(disk: &Disk, stop_before: Option<u64>) -> Option<StoppedReplica> {
        StoppedReplica::read(disk, &StateStore::in_memory(MemoryStore::default()), stop_before).await.ok()?
    }

    /// Reads all rows of its state, and fails if some are damaged.
    pub fn check_rows(&self) -> Result<(), StoreFault> {
        self.store.scan(&[], None, &mut |_, _| true)
    }

    /// The disks that its state knows, without those that only its log names.
    pub fn disks(&self) -> Result<Vec<DiskRow>, StoreFault> {
        Txn::new(&self.store).table(keys::table::DISK)
    }

    /// Applies its log to its own state.
    pub fn complete(&self) -> Result<(), StoreFault> {
        self.tail.iter().try_for_each(|batch| apply_batch(&self.store, batch))
    }

    /// Replaces the content of `target` by its state and its log. `progress` is told the bytes of each page.
    pub async fn copy_to(
        &self,
        platform: &Platform,
        target: &StateStore,
        progress: &dyn Fn(u64),
    ) -> Result<(), StoreFault> {
        let mut staged = StagedState::beside(target, platform)?;
        let mut next = Some(Vec::new());
        while let Some(from) = next.take() {
            let mut page = Vec::new();
            self.store.scan(&from, None, &mut |key, value| {
                match page.len() < PAGE_BYTES {
                    true => push_row(&mut page, key, value),
                    false => next = Some(key.to_vec()),
                }
                next.is_none()
            })?;
            progress(page.len() as u64);
            staged.write(Bytes::from(page)).await?;
        }
        staged.flush(platform).await?;
        staged.activate(platform)?;
        self.tail.iter().try_for_each(|batch| apply_batch(target, batch))
    }
}

/// Replaces the content of `target` by a backup, up to its end, its first damaged batch or the entry `stop_before`.
pub async fn restore_backup(
    platform: &Platform,
    backup: &BackupDirectory,
    stop_before: Option<u64>,
    target: &StateStore,
    progress: &dyn Fn(u64),
) -> Result<Option<Contents>, BackupError> {
    let mut staged = Some(StagedState::beside(target, platform)?);
    let take_page = async |page: &BackupPage| {
        let Some(mut filling) = staged.take() else { return Ok(()) };
        progress(page.rows.len() as u64);
        filling.write(page.rows.clone()).await?;
        if page.is_last {
            filling.flush(platform).await?;
            filling.activate(platform)?;
        } else {
            staged = Some(filling);
        }
        Ok(())
    };
    let take_batch = async |batch: LogBatch| {
        progress(batch.commands.iter().map(|logged| logged.command.len() as u64).sum());
        Ok(part_before(batch, stop_before).map_or(Ok(()), |part| apply_batch(target, &part))?)
    };
    backup.read(take_page, take_batch).await
}

/// Turns a restored state into the first state of a new Raft group, durably. Returns the rows of its disks.
pub async fn found(platform: &Platform, store: &StateStore, founder: &Founder<'_>) -> Result<Vec<DiskRow>, StoreFault> {
    let position = applied_position(store)?.ok_or_else(|| StoreFault("it is empty".into()))?;
    let now_ms = platform.clock().unix_ms();
    let injected = platform.injected_bugs();
    NewIncarnation { store, number: founder.incarnation, now_ms, injected }.begin()?;
    let mut txn = Txn::new(store);
    found_group(&mut txn, position, founder.raft_id, founder.address)?;
    store.write(&txn.into_batch())?;
    store.flush(platform).await?;
    Txn::new(store).table(keys::table::DISK)
}

fn apply_batch(store: &StateStore, batch: &LogBatch) -> Result<(), StoreFault> {
    let mut txn = Txn::new(store);
    for logged in &batch.commands {
        let command = at_entry(logged.index, || Command::from_bytes(&logged.command))?;
        if command.body.is_none() {
            return Err(StoreFault("it holds a command of a newer version; recover with that one".into()));
        }
        at_entry(logged.index, || apply(&mut txn, &command))?;
    }
    note_applied(&mut txn, LogPosition { term: batch.last_term, index: batch.last_index });
    store.write(&txn.into_batch())
}
