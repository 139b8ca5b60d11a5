//! Makes a backup count: first in the metadata, which refuses a replaced worker, and then by its snapshot file.

use bytes::Bytes;
use proto::remote::change::{CommitBackup, RemoteChange};
use proto::remote::query::BackupSource;
use proto::remote::rows::{ChainId, CommittedBackup, PendingBackup};
use proto::site::rows::Moment;
use restic::files::{FileKind, SnapshotFacts, SnapshotFile};
use restic::id::Id;

use crate::backup::job::Job;
use crate::error::Result;

/// Index files must name all blobs of the tree.
pub(super) async fn finish(
    job: &Job<'_>,
    source: &BackupSource,
    pending: &PendingBackup,
    tree: Id,
    left_out_count: u64,
) -> Result<()> {
    job.reporter.lag_ms.update(|longest| longest.max(pending.lag_ms));
    let facts = SnapshotFacts {
        unix_ms: pending.taken.unix_ms.saturating_sub(pending.lag_ms),
        clock_ms: Some(pending.taken.clock_ms.saturating_sub(pending.lag_ms)),
        bytes: source.bytes,
        group: source.group.clone(),
        instant: pending.instant,
        member_count: pending.member_count,
        left_out_count,
        ..SnapshotFacts::default()
    };
    commit(job, source.id, (pending.snapshot, pending.taken), &source.name, tree, facts).await
}

/// Repeats the last backup, to say that no dataset has its name any more.
pub(super) async fn end_name(job: &Job<'_>, chain: ChainId, last: &CommittedBackup) -> Result<()> {
    // Take the time from the leader's clock, like that of the backups between which this one must be ordered.
    let facts = SnapshotFacts {
        unix_ms: job.row.asked_ms.max(last.taken.unix_ms + 1),
        clock_ms: Some(job.clock_ms().await?),
        is_last_of_name: true,
        ..SnapshotFacts::default()
    };
    commit(job, chain, (0, Moment::default()), &last.name, Id::from_bytes(&last.tree).unwrap_or_default(), facts).await
}

/// Writes the snapshot files that a worker has committed and may not have written.
pub(in crate::backup) async fn write_committed(job: &Job<'_>) -> Result<()> {
    for chain in job.meta.all_chains().await? {
        if let Some(last) = chain.last.filter(|last| !last.unwritten.is_empty()) {
            write(job, chain.id, last.unwritten).await?;
        }
    }
    Ok(())
}

async fn commit(
    job: &Job<'_>,
    chain: ChainId,
    (snapshot, taken): (u64, Moment),
    name: &str,
    tree: Id,
    facts: SnapshotFacts,
) -> Result<()> {
    let is_last_of_name = facts.is_last_of_name;
    let is_incomplete = facts.left_out_count > 0;
    job.last_order.update(|last| facts.unix_ms.max(last.saturating_add(1)));
    let facts = SnapshotFacts { order: job.last_order.get(), cluster: job.site.cluster(), ..facts };
    let file = SnapshotFile::new(chain.kind().path_of(name), tree, facts);
    let sealed = Bytes::from(job.key.seal_file(job.files.random(), &file));
    let [tree, file] = [tree, Id::of(&sealed)].map(|id| Bytes::copy_from_slice(&id.0));
    let backup = CommittedBackup {
        name: name.to_owned(),
        tree,
        file,
        unwritten: sealed.clone(),
        is_last_of_name,
        taken,
        is_incomplete,
    };
    job.require_owner().await?;
    job.meta.change(RemoteChange::CommitBackup(CommitBackup { chain, backup, snapshot })).await?;
    write(job, chain, sealed).await
}

async fn write(job: &Job<'_>, chain: ChainId, sealed: Bytes) -> Result<()> {
    job.files.put(FileKind::Snapshot, Id::of(&sealed), sealed).await?;
    job.meta.change(RemoteChange::NoteWritten(chain)).await.map(drop)
}
