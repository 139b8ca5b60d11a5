//! Rehearses a restore: from the remote alone, it reads a random sample of the newest backups as far as the bytes of their files.
//! It uses nothing that the metadata knows of the repository except its key, and writes nothing into the cluster.

use proto::level;
use proto::remote::change::RemoteChange;
use proto::remote::rows::{JobKind, REHEARSAL_PERIOD_MS, RemoteRow};
use restic::files::{BlobKind, FileKind};
use restic::id::Id;
use restic::tree::{Node, NodeKind};

use super::archive;
use super::catalog::{Backup, Catalog};
use super::job::Job;
use crate::error::{RemoteError, Result};
use crate::repository::blobs::{MarkedPacks, Repository};

const DATASETS: usize = 4;
/// The files that are drawn from each dataset. One blob of each is read.
const FILES: usize = 4;
/// A backup ends with a rehearsal if the last one is older than this, or than the plan's interval.
const AFTER_BACKUP_MS: u64 = 3_600_000;

pub(super) async fn follows_backup(job: &Job<'_>, catalog: &Catalog, clock_ms: u64) -> Result<bool> {
    let every_ms = Some(job.plan()?.every_ms).filter(|every_ms| *every_ms != 0).unwrap_or(u64::MAX);
    let last = job.remote.record.rehearsal.as_ref().filter(|last| last.failure.is_empty());
    let is_due = last.is_none_or(|last| clock_ms >= last.attempt_clock_ms + every_ms.min(AFTER_BACKUP_MS));
    Ok(is_due && !catalog.backups.is_empty() && job.site.meta.feature_level().await? >= level::PROVEN_BACKUPS)
}

/// Whether a rehearsal is due as a job of its own. The first one follows a backup.
pub(super) fn is_overdue(remote: &RemoteRow, clock_ms: u64) -> bool {
    let last = remote.record.rehearsal.as_ref().filter(|_| remote.plan.is_some() && remote.outage.is_none());
    last.is_some_and(|last| clock_ms >= last.attempt_clock_ms + REHEARSAL_PERIOD_MS)
}

pub(super) async fn rehearse(job: &Job<'_>, catalog: &Catalog) -> Result<()> {
    job.reporter.set_activity("rehearsing a restore");
    let repository = Repository::open(&job.files, &job.key, &MarkedPacks::default()).await?;
    let failure = match read_sample(job, &repository, catalog).await {
        Ok(()) => String::new(),
        Err(RemoteError::Damaged(why) | RemoteError::Invalid(why)) => {
            job.reporter.note_problem("", &format!("a rehearsal of a restore has failed: {why}"));
            job.keep_damage(&repository).await?;
            job.note_damage(why.clone()).await?;
            why
        }
        Err(RemoteError::NotFound(why)) => {
            job.reporter.note_problem("", &why);
            why
        }
        Err(error) => return Err(error),
    };
    job.meta.change(RemoteChange::NoteRehearsal(failure)).await.map(drop)
}

async fn read_sample(job: &Job<'_>, repository: &Repository, catalog: &Catalog) -> Result<()> {
    require_key_file(job).await?;
    let mut newest = Vec::from_iter(catalog.by_dataset().filter_map(<[Backup]>::last));
    if newest.is_empty() {
        return Err(RemoteError::NotFound("the remote has no backup to rehearse".into()));
    }
    for _ in 0..DATASETS {
        let Some(backup) = draw(job, &mut newest) else { break };
        let in_backup = |error: RemoteError| match error {
            RemoteError::Damaged(why) | RemoteError::Invalid(why) => {
                RemoteError::Damaged(format!("in the backup of {}, {why}", backup.name))
            }
            error => error,
        };
        let (_, directories) = archive::read_root(repository, backup).await.map_err(in_backup)?;
        for _ in 0..FILES {
            let Some(top) = draw(job, &mut Vec::from_iter(directories.values())) else { break };
            read_any_file(job, repository, backup, top.clone()).await.map_err(in_backup)?;
        }
    }
    Ok(())
}

/// Another cluster needs a key file, which the passphrase opens. This one has the key itself, and would not notice the loss.
async fn require_key_file(job: &Job<'_>) -> Result<()> {
    for id in job.files.list(FileKind::Key).await?.into_keys() {
        if job.files.get(&FileKind::Key.path(id), None).await?.is_some_and(|bytes| Id::of(&bytes) == id) {
            return Ok(());
        }
    }
    Err(RemoteError::Damaged("the repository has no whole file in keys/, so no passphrase opens it".into()))
}

async fn read_any_file(job: &Job<'_>, repository: &Repository, backup: &Backup, mut node: Node) -> Result<()> {
    while let Some(tree) = node.subtree.filter(|_| node.kind == NodeKind::Dir) {
        let Some(below) = draw(job, &mut repository.tree(tree).await?) else { return Ok(()) };
        node = below;
    }
    if node.kind != NodeKind::File {
        return Ok(());
    }
    let indexed_len: Option<u64> = node.blobs().iter().map(|id| repository.plain_len(*id)).sum();
    let sample = draw(job, &mut node.blobs().to_vec());
    let read = repository.read(BlobKind::Data, sample).await?;
    if job.row.kind() == JobKind::Rehearsal {
        job.reporter.add_done(read.values().map(|bytes| bytes.len() as u64).sum());
    }
    if indexed_len == Some(node.size) && archive::has_all_bytes(backup.kind, &node) && read.len() == sample.iter().len()
    {
        return Ok(());
    }
    Err(RemoteError::Damaged(format!("the file {} is lost", String::from_utf8_lossy(&node.name))))
}

fn draw<T>(job: &Job<'_>, all: &mut Vec<T>) -> Option<T> {
    (!all.is_empty()).then(|| all.swap_remove(job.site.platform().random().below(all.len() as u64) as usize))
}
