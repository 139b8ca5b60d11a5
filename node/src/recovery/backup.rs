//! `bixi meta backup`: copies the metadata from the leader into a directory, first as a snapshot and then continuously
//! as committed log entries.
//!
//! Each request for entries reports up to which index the directory is complete and flushed, and the leader deletes a
//! shard only once that index covers the deletion. When the entries have grown larger than the snapshot, a new snapshot
//! is taken while entries keep being appended.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use metaserver::backup::BackupError;
use metaserver::backup::directory::{BackupDirectory, hash_after};
use metaserver::backup::frames::FrameWriter;
use platform::disk::{Disk, DiskError};
use proto::backup::{BackupLabel, BackupName, BackupPage, BackupSnapshot, BeginBackup, FollowLog};
use proto::plans::AskSnapshotRows;
use proto::protection::DiskEncryption;
use proto::service::{Answer, Request, code};

use crate::NodeError;
use crate::directories::identity::random_id;

/// The pause after a small batch of entries. Each batch costs a flush and a block.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
const SMALL_BATCH_BYTES: u64 = 256 << 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub struct BackupConfig {
    /// Bytes after which a new file of entries begins.
    pub file_bytes: u64,
    /// Entries cause a new snapshot when they are larger than the last one and than this.
    pub entries_bytes_min: u64,
}

impl Default for BackupConfig {
    fn default() -> BackupConfig {
        BackupConfig { file_bytes: 16 << 20, entries_bytes_min: 64 << 20 }
    }
}

/// What a backup tells its operator.
pub enum BackupEvent {
    SnapshotBegun,
    /// This many bytes of the snapshot were written.
    Page(u64),
    /// The directory is a whole backup up to this log index, and follows from there.
    Following(u64),
}

pub struct Backup<'a> {
    meta: &'a MetaClient,
    directory: BackupDirectory,
    name: BackupName,
    config: BackupConfig,
    tell: &'a dyn Fn(BackupEvent),
    /// The last entry that is flushed, with all before it.
    index: Cell<u64>,
    snapshot_bytes: Cell<u64>,
    entries_bytes: Cell<u64>,
    /// The number and the flushed length of the last file of entries that this process has written.
    last_file: Cell<Option<(u64, u64)>>,
    /// How far its copy in another store reaches, if it has one.
    copied_index: Cell<Option<u64>>,
    encryption: Cell<DiskEncryption>,
}

/// Why a step has failed.
enum Setback {
    /// The same step may succeed later.
    Passing(String),
    /// The leader lacks the next entries.
    LogGone,
    Final(NodeError),
}

impl<'a> Backup<'a> {
    /// Opens an empty directory, or one that holds an earlier run of this backup. `host` names this machine to
    /// operators. Fails if the directory is in use, or holds something else.
    pub async fn open(
        meta: &'a MetaClient,
        disk: &Disk,
        host: &str,
        config: BackupConfig,
        tell: &'a dyn Fn(BackupEvent),
    ) -> Result<Backup<'a>, NodeError> {
        let directory = own_directory(meta, disk).await?;
        let name = BackupName { backup: directory.label.backup, place: format!("{host}:{}", disk.path().display()) };
        let (index, snapshot_bytes, entries_bytes, last_file, copied_index) = Default::default();
        Ok(Backup {
            meta,
            directory,
            name,
            config,
            tell,
            index,
            snapshot_bytes,
            entries_bytes,
            last_file,
            copied_index,
            encryption: Cell::new(DiskEncryption::Unknown),
        })
    }

    pub fn id(&self) -> u64 {
        self.name.backup
    }

    /// The log index up to which the directory is whole, or 0, and the files that hold it.
    pub async fn whole_files(&self) -> Result<(u64, Vec<(String, Option<u64>)>), DiskError> {
        let index = self.index.get();
        Ok((index, self.directory.whole_files(self.last_file.get().unwrap_or((index, 0))).await?))
    }

    /// Records the log index that the copy of this directory in another store has reached. From then on, shard
    /// deletions wait for that copy too.
    pub fn note_copied(&self, index: u64) {
        self.copied_index.set(Some(index));
    }

    /// Records whether the directory is encrypted, which the leader is told from then on.
    pub fn note_encryption(&self, encryption: DiskEncryption) {
        self.encryption.set(encryption);
    }

    /// Runs until the directory cannot be written or the cluster refuses. The backup that was complete by then stays
    /// usable.
    pub async fn run(&self) -> NodeError {
        let Err(error) = self.keep_up().await;
        self.directory.discard_snapshot().await;
        error
    }

    async fn keep_up(&self) -> Result<Infallible, NodeError> {
        let mut can_go_on = self.resume().await?;
        loop {
            if !can_go_on {
                self.index.set(self.snapshot().await?);
                self.directory.discard_entries().await.map_err(unwritable)?;
            }
            (self.tell)(BackupEvent::Following(self.index.get()));
            tokio::select! {
                biased;
                ended = self.follow() => ended?,
                ended = self.renew_snapshots() => ended?,
            }
            self.meta.platform().cover("backup has lost the log");
            can_go_on = false;
        }
    }

    /// Checks what the directory holds. Returns whether entries can be added to it.
    async fn resume(&self) -> Result<bool, NodeError> {
        let damage = match self.directory.check().await {
            Ok(None) => return Ok(false),
            Ok(Some(contents)) => {
                self.index.set(contents.reach.position.index);
                self.snapshot_bytes.set(contents.snapshot_bytes);
                self.entries_bytes.set(contents.entries_bytes);
                contents.damage
            }
            Err(damage @ BackupError::Damaged { .. }) => Some(damage),
            Err(error) => return Err(error.into()),
        };
        if let Some(damage) = &damage {
            tracing::warn!(%damage, "the backup is taken anew");
            self.index.set(0);
        } else {
            // A process that was killed may have left its last batch unflushed.
            self.directory.flush_entries().await.map_err(unwritable)?;
        }
        Ok(damage.is_none())
    }

    /// Appends entries until the leader no longer has the next ones.
    async fn follow(&self) -> Result<(), NodeError> {
        let mut file = None;
        loop {
            let pause = match self.append_batch(&mut file).await {
                Ok(bytes) if bytes >= SMALL_BATCH_BYTES => continue,
                Ok(_) => BATCH_PAUSE,
                Err(Setback::Passing(why)) => {
                    tracing::warn!(why, "the backup waits for the metadata");
                    RETRY_PAUSE
                }
                Err(Setback::LogGone) => return Ok(()),
                Err(Setback::Final(error)) => return Err(error),
            };
            self.meta.platform().clock().sleep(pause).await;
        }
    }

    /// Returns the bytes written.
    async fn append_batch(&self, file: &mut Option<FrameWriter>) -> Result<u64, Setback> {
        let ask = Request::FollowLog(FollowLog {
            name: self.name.clone(),
            index: self.index.get(),
            copied_index: self.copied_index.get(),
            encryption: self.encryption.get().into(),
        });
        let batch = match self.meta.ask_for_backup(ask).await?.answer {
            Answer::LogBatch(batch) if batch.after_index == self.index.get() => batch,
            _ => return Err(Setback::unexpected()),
        };
        if batch.last_index == batch.after_index {
            return Ok(0);
        }
        let file = match file.take().filter(|open| open.len_bytes() < self.config.file_bytes) {
            Some(open) => file.insert(open),
            None => {
                self.last_file.set(Some((batch.after_index, 0)));
                file.insert(self.directory.begin_entries(batch.after_index).await?)
            }
        };
        let before = file.len_bytes();
        file.append(&batch).await?;
        file.flush().await?;
        self.index.set(batch.last_index);
        self.last_file.update(|last| last.map(|(number, _)| (number, file.len_bytes())));
        self.entries_bytes.update(|bytes| bytes + file.len_bytes() - before);
        Ok(file.len_bytes() - before)
    }

    /// Keeps taking new snapshots when they are due. It returns only with an error.
    async fn renew_snapshots(&self) -> Result<(), NodeError> {
        loop {
            self.meta.platform().clock().sleep(RETRY_PAUSE).await;
            if self.entries_bytes.get() > self.snapshot_bytes.get().max(self.config.entries_bytes_min) {
                self.snapshot().await?;
                self.meta.platform().cover("backup renews its snapshot");
                (self.tell)(BackupEvent::Following(self.index.get()));
            }
        }
    }

    /// Takes a snapshot, retrying until it succeeds, and returns its log index.
    async fn snapshot(&self) -> Result<u64, NodeError> {
        loop {
            match self.try_snapshot().await {
                Ok(index) => return Ok(index),
                Err(Setback::Passing(why)) => tracing::warn!(why, "the snapshot for the backup begins again"),
                Err(Setback::LogGone) => {}
                Err(Setback::Final(error)) => return Err(error),
            }
            self.meta.platform().clock().sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_snapshot(&self) -> Result<u64, Setback> {
        let ask = Request::BeginBackup(BeginBackup { name: self.name.clone() });
        let Answer::BackupSnapshot(snapshot) = self.meta.ask_for_backup(ask).await?.answer else {
            return Err(Setback::unexpected());
        };
        (self.tell)(BackupEvent::SnapshotBegun);
        let mut file = self.directory.begin_snapshot().await?;
        let older_entries_bytes = self.entries_bytes.get();
        file.append(&snapshot).await?;
        self.copy_pages(&snapshot, &mut file).await?;
        self.snapshot_bytes.set(file.len_bytes());
        self.directory.finish_snapshot(file, snapshot.index).await?;
        self.entries_bytes.update(|bytes| bytes - older_entries_bytes);
        Ok(snapshot.index)
    }

    async fn copy_pages(&self, snapshot: &BackupSnapshot, file: &mut FrameWriter) -> Result<(), Setback> {
        let mut next = Some(Vec::new());
        let mut hash = 0;
        while let Some(from) = next {
            let ask = Request::SnapshotRows(AskSnapshotRows { transfer: snapshot.transfer, from });
            let reply = self.meta.ask_for_backup(ask).await?;
            let Answer::SnapshotRows(page) = reply.answer else { return Err(Setback::unexpected()) };
            if hash_after(hash, &reply.payload) != Some(page.hash) {
                return Err(Setback::Passing("the rows do not have the leader's hash".to_owned()));
            }
            (next, hash) = (page.next, page.hash);
            (self.tell)(BackupEvent::Page(reply.payload.len() as u64));
            file.append(&BackupPage { rows: reply.payload, hash, is_last: next.is_none() }).await?;
        }
        Ok(())
    }
}

impl Setback {
    fn unexpected() -> Setback {
        Setback::Passing("the metaserver answered something else than was asked".to_owned())
    }
}

impl From<MetaError> for Setback {
    fn from(error: MetaError) -> Setback {
        let MetaError::Failed(failure) = error else { return Setback::Passing(error.to_string()) };
        match failure.code {
            code::LOG_GONE => Setback::LogGone,
            code::SUPERSEDED => Setback::Final(NodeError::conflict(RECOVERED)),
            code::CONFLICT | code::BAD_REQUEST | code::NOT_PERMITTED => {
                Setback::Final(NodeError::conflict(failure.text))
            }
            _ => Setback::Passing(failure.text),
        }
    }
}

impl From<DiskError> for Setback {
    fn from(error: DiskError) -> Setback {
        Setback::Final(unwritable(error))
    }
}

const RECOVERED: &str = "the cluster's metadata was recovered since this backup was begun. Keep this directory until the \
                         recovery is finished, and back up into an empty one";

fn unwritable(error: DiskError) -> NodeError {
    let advice = match error {
        DiskError::Full { .. } => "free some room there, which must hold three times the metadata, and start it again",
        _ => "start it again when the directory can be written",
    };
    NodeError::new(format!("{}; the backup is whole up to here, but stops: {advice}", BackupError::from(error)))
}

async fn own_directory(meta: &MetaClient, disk: &Disk) -> Result<BackupDirectory, NodeError> {
    let path = disk.path().display();
    let peers = meta.peers();
    let cluster = peers.cluster().0;
    let incarnation = peers.incarnation().own();
    disk.try_lock().map_err(|error| match error {
        DiskError::Locked { .. } => NodeError::conflict(format!("{path} is in use by another bixi process")),
        error => BackupError::from(error).into(),
    })?;
    let damaged = |error| NodeError::conflict(format!("{error}; give an empty directory"));
    match BackupDirectory::open(disk).await.map_err(damaged)? {
        Some(found) if found.label.cluster != cluster => {
            Err(NodeError::conflict(format!("{path} holds the backup of another cluster; give an empty directory")))
        }
        Some(found) if found.label.incarnation != incarnation => Err(NodeError::conflict(RECOVERED)),
        Some(found) => Ok(found),
        None => {
            if let Some(name) = disk.list().await.map_err(BackupError::from)?.first() {
                return Err(NodeError::conflict(format!(
                    "{path} is not empty, it contains `{name}`; give an empty directory"
                )));
            }
            let label = BackupLabel { cluster, incarnation, backup: random_id(meta.platform()) };
            BackupDirectory::create(disk, label).await.map_err(unwritable)
        }
    }
}
