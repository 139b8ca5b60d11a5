//! What a recovery can start from: a replica of this node, a backup, or the folder of any replica.

use std::path::{Path, PathBuf};
use std::time::Duration;

use metaserver::backup::BackupError;
use metaserver::backup::directory::BackupDirectory;
use metaserver::backup::restore::{StoppedReplica, restore_backup};
use metaserver::backup::selection::Selection;
use metaserver::consensus::salvage::LogPosition;
use metaserver::store::StateStore;
use platform::Platform;
use proto::level;
use types::ids::ClusterId;

use crate::NodeError;
use crate::directories::identity::DataDir;
use crate::directories::replica_files;
use crate::membership::supervisor::StateEngine;

const CLOSE_POLL: Duration = Duration::from_millis(10);

pub(super) struct Source {
    pub path: PathBuf,
    pub selection: Selection,
    pub incarnation: u64,
    /// About the bytes that restoring it reads.
    pub bytes: u64,
    /// A description of the damage at which the source ends although it has later entries.
    pub damage: Option<String>,
    /// The error of rows that cannot be read, and would stay so after a recovery.
    pub damaged_rows: Option<String>,
    /// Its state is damaged, and is made again from its whole log.
    pub is_log_alone: bool,
    pub kind: SourceKind,
}

pub(super) enum SourceKind {
    Replica(Box<StoppedReplica>),
    Backup(BackupDirectory),
}

impl Source {
    /// The replica in a directory; `None` if it holds none.
    pub(super) async fn replica_in(
        platform: &Platform,
        engine: &dyn StateEngine,
        data_dir: &DataDir,
        stop_before: Option<u64>,
    ) -> Result<Option<Source>, NodeError> {
        let disk = &data_dir.disk;
        let path = data_dir.disk.path().to_owned();
        let failed = |why: &dyn std::fmt::Display| NodeError::new(format!("the replica in {}: {why}", path.display()));
        if !replica_files::has_files(disk).await.map_err(|error| failed(&error))? {
            return Ok(None);
        }
        let state = engine.open(platform, data_dir).await.map_err(|why| failed(&why))?;
        let mut read = match state.damage {
            Some(why) => Err(failed(&why)),
            None => StoppedReplica::read(disk, &state.store, stop_before).await.map_err(|fault| failed(&fault)),
        };
        let replica = read.as_ref().ok().and_then(Option::as_ref);
        let mut damaged_rows = replica.and_then(|replica| replica.check_rows().err()).map(|fault| failed(&fault).text);
        let mut is_log_alone = false;
        if (read.is_err() || damaged_rows.is_some())
            && let Some(log) = StoppedReplica::read_log_alone(disk, stop_before).await
            && (read.is_err() || log.damage.is_none())
        {
            close(platform, &state.store).await;
            read = Ok(Some(log));
            damaged_rows = None;
            is_log_alone = true;
        }
        let read = read.and_then(|found| match (&found, stop_before) {
            (Some(replica), _) => check_can_stop("replica", &path, &replica.selection).map(|()| found),
            (None, Some(index)) => Err(failed(&format!("it holds no cluster before entry {index}"))),
            (None, None) => Ok(None),
        });
        let replica = match read {
            Ok(Some(replica)) if replica.cluster.feature_level <= level::CURRENT => replica,
            other => {
                close(platform, &state.store).await;
                return other?.map_or(Ok(None), |_| Err(failed(&"it is of a newer version; recover with that one")));
            }
        };
        let selection = replica.selection;
        let incarnation = replica.cluster.incarnation;
        let bytes = replica.store.size_bytes();
        let damage = replica.damage.clone().filter(|_| !selection.reaches_the_stop());
        let kind = SourceKind::Replica(Box::new(replica));
        Ok(Some(Source { path, selection, incarnation, bytes, damage, damaged_rows, is_log_alone, kind }))
    }

    /// The backup or replica that an operator has named. All of a backup is checked.
    pub(super) async fn named(
        platform: &Platform,
        engine: &dyn StateEngine,
        path: &Path,
        cluster: ClusterId,
        stop_before: Option<u64>,
    ) -> Result<Source, NodeError> {
        let disk = platform.open_disk(path).map_err(BackupError::from)?;
        let refused = |why: &str| NodeError::conflict(format!("{} {why}", path.display()));
        let Some(backup) = BackupDirectory::open(&disk).await? else {
            disk.try_lock().map_err(|_| refused("is in use by another bixi process"))?;
            let source = Source::replica_in(platform, engine, &DataDir::new(disk, None), stop_before).await?;
            let source = source.ok_or_else(|| refused("holds neither a backup nor a replica of the metadata"))?;
            if let Some(why) = &source.damaged_rows {
                return Err(refused(&format!("cannot be copied: {why}")));
            }
            let is_foreign =
                matches!(&source.kind, SourceKind::Replica(replica) if replica.cluster.cluster != cluster.0);
            return if is_foreign { Err(refused("holds a replica of another cluster")) } else { Ok(source) };
        };
        if backup.label.cluster != cluster.0 {
            return Err(refused("holds the backup of another cluster"));
        }
        let found = Selection::of_backup(&backup, stop_before).await?;
        let (selection, contents) =
            found.ok_or_else(|| refused("holds a backup whose first snapshot was never finished"))?;
        check_can_stop("backup", path, &selection)?;
        Ok(Source {
            path: path.to_owned(),
            selection,
            incarnation: backup.label.incarnation,
            bytes: contents.snapshot_bytes + contents.entries_bytes,
            damage: contents.damage.filter(|_| !selection.reaches_the_stop()).map(|damage| damage.to_string()),
            damaged_rows: None,
            is_log_alone: false,
            kind: SourceKind::Backup(backup),
        })
    }

    /// Replaces the content of `target` by what is selected of this source.
    pub(super) async fn copy_to(
        &self,
        platform: &Platform,
        target: &StateStore,
        progress: &dyn Fn(u64),
    ) -> Result<(), NodeError> {
        let Selection { stop_before, kept, .. } = self.selection;
        match &self.kind {
            SourceKind::Replica(replica) => Ok(replica.copy_to(platform, target, progress).await?),
            SourceKind::Backup(backup) => {
                match restore_backup(platform, backup, stop_before, target, progress).await? {
                    Some(contents)
                        if contents.reach.position >= kept.position
                            && stop_before.is_none_or(|index| contents.snapshot.index < index) =>
                    {
                        Ok(())
                    }
                    _ => {
                        Err(NodeError::new(format!("{} has changed while it was read; try again", self.path.display())))
                    }
                }
            }
        }
    }

    /// Whether it gives at least as much as `other`. The whole logs are compared, since only the furthest one is sure to
    /// hold the committed entries. Damaged rows are the last resort, since no replica can be filled from them.
    pub(super) fn is_as_good_as(&self, other: &Source) -> bool {
        if self.damaged_rows.is_some() != other.damaged_rows.is_some() {
            return other.damaged_rows.is_some();
        }
        if self.selection.kept.position == other.selection.kept.position {
            return self.damage.is_none() || other.damage.is_some();
        }
        self.selection.end.position >= other.selection.end.position
    }

    /// Whether a replica whose log ends at `end` may have wanted entries that this source lacks.
    pub(super) fn is_behind(&self, end: LogPosition) -> bool {
        let own = self.selection.end.position;
        let is_prefix = matches!(self.kind, SourceKind::Backup(_)) || own.term == end.term;
        end > own && !(is_prefix && self.selection.reaches_the_stop())
    }

    pub(super) async fn close(&self, platform: &Platform) {
        if let SourceKind::Replica(replica) = &self.kind {
            close(platform, &replica.store).await;
        }
    }
}

/// An entry that has been applied to the stored rows cannot be taken out of them.
fn check_can_stop(kind: &str, path: &Path, selection: &Selection) -> Result<(), NodeError> {
    let stored = selection.stored_index;
    match selection.stop_before {
        Some(index) if index <= stored => Err(NodeError::conflict(format!(
            "the {kind} in {} cannot stop before entry {index}, because its stored state already holds all entries up to \
             {stored}. Check the index, or use an older source",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// Closes a state store, and returns when its files may be moved.
pub(super) async fn close(platform: &Platform, store: &StateStore) {
    while !store.close(platform) {
        platform.clock().sleep(CLOSE_POLL).await;
    }
}
