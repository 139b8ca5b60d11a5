//! Deletes the backups that have expired, and then the packs that none of the others needs.
//!
//! ```text
//! copy what is used from wasteful packs -> mark packs in the metadata -> rewrite the index -> delete the packs -> drop the marks
//! ```
//!
//! A crash after any step leaves a whole repository. A replaced worker may go on deleting, but only packs that it has marked, and
//! no backup uses those.

use std::collections::BTreeSet;

use proto::remote::change::{NoteFindings, RemoteChange};
use proto::remote::rows::PackFate;
use proto::site::rows::Moment;
use restic::chunker::Chunk;
use restic::files::{BlobKind, FileKind, IndexFile, IndexedPack};
use restic::id::Id;

use super::catalog::{Backup, Catalog};
use super::job::Job;
use super::{checking, retention};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::Repository;
use crate::repository::index::{INDEX_FILE_BLOBS, Index, PrunePlan};
use crate::repository::writer::Writer;

/// The walk number that is used for the trees that the metadata refers to.
const OF_METADATA: u32 = u32::MAX - 1;

/// The snapshot files of the backups that have expired.
///
/// The backups of a dataset expire only if this cluster has made the last of them. It has never had the others.
pub(super) async fn expired(job: &Job<'_>, catalog: &Catalog) -> Result<BTreeSet<Id>> {
    job.reporter.set_activity("looking for expired backups");
    let rules = job.plan()?.keep;
    catalog.problems.iter().for_each(|problem| job.reporter.note_problem("", problem));
    let now = Moment { unix_ms: job.site.clock().unix_ms(), clock_ms: job.clock_ms().await? };
    let expired = catalog.by_dataset().flat_map(|backups| retention::expired(backups, rules, now));
    let mut expired: BTreeSet<Id> = expired.map(|backup| backup.id).collect();
    let is_own = |last: &Backup| last.is_made_by(job.site.cluster(), job.remote);
    for of_name in catalog.by_dataset() {
        let of_datasets = of_name.split_inclusive(|backup| backup.facts.is_last_of_name);
        let foreign = of_datasets.filter(|all| !all.last().is_some_and(is_own));
        foreign.flatten().for_each(|backup| _ = expired.remove(&backup.id));
    }
    // The next backup builds on the last one, which a worker of an earlier release may have given an earlier place.
    for last in job.meta.all_chains().await?.into_iter().filter_map(|chain| chain.last) {
        expired.remove(&Id::from_bytes(&last.file).unwrap_or_default());
    }
    Ok(expired)
}

/// Deletes them, and returns the rest. The caller has the exclusive lock. `known` is what the job has read before.
pub(super) async fn expire(job: &Job<'_>, known: Catalog) -> Result<Catalog> {
    let mut catalog = known.updated(&job.files, &job.key).await?;
    let expired = expired(job, &catalog).await?;
    if !expired.is_empty() {
        job.require_owner().await?;
        job.meta.change(RemoteChange::NoteFindings(NoteFindings { damage: None, has_garbage: Some(true) })).await?;
        job.files.delete(FileKind::Snapshot, &Vec::from_iter(expired.iter().copied())).await?;
        job.reporter.update(|progress| progress.expired_backups += expired.len() as u64);
        catalog.backups.retain(|backup| !expired.contains(&backup.id));
    }
    Ok(catalog)
}

/// The caller has the exclusive lock, and has written the snapshot files of all committed backups.
pub(super) async fn prune(job: &Job<'_>, known: Catalog) -> Result<()> {
    let catalog = expire(job, known).await?;
    let repository = job.open_repository().await?;
    let lost = checking::reach_all(job, &repository, &catalog).await?;
    reach_unlisted(job, &repository, &catalog).await?;
    // If a blob is stored twice, one copy is deleted, so first verify that the other is sound.
    let mut verified = BTreeSet::new();
    loop {
        let doubled = Vec::from_iter(&repository.study_index(Index::packs_with_used_doubles).await - &verified);
        if doubled.is_empty() {
            break;
        }
        checking::verify_packs(job, &repository, &doubled).await?;
        verified.extend(doubled);
    }
    job.keep_damage(&repository).await?;
    if let Some(what) = lost.or_else(|| catalog.problems.first().cloned()) {
        if job.remote.record.damage.is_empty() {
            job.note_damage(what).await?;
        }
        job.reporter.note_problem("", "nothing is pruned while a backup is damaged");
        return Ok(());
    }
    let PrunePlan { unused, to_repack } = repository.study_index(Index::plan_prune).await;
    let mut going = BTreeSet::from_iter(unused);
    going.extend(repack(job, &repository, &to_repack).await?);
    let freed_bytes: u64 = going.iter().filter_map(|pack| repository.index().pack_len(*pack)).sum();
    going.extend(job.meta.marked_packs().await?.deleting);
    let deleted = Vec::from_iter(going.iter().copied());
    job.require_owner().await?;
    job.meta.change_marks(RemoteChange::Mark, &deleted, PackFate::Deleting).await?;
    job.reporter.set_activity("rewriting the index");
    going.extend(repository.study_index(Index::missing_packs).await);
    let unmarked = Vec::from_iter(going.iter().copied());
    rewrite_index(job, &repository, going).await?;
    job.locker.require_held().await?;
    // Delete the unreadable index files. No backup needs a blob that only they list.
    job.files.delete(FileKind::Index, &Vec::from_iter(repository.problems.keys().copied())).await?;
    job.reporter.set_activity("deleting packs");
    job.locker.require_held().await?;
    job.files.delete(FileKind::Pack, &deleted).await?;
    job.reporter.update(|progress| progress.freed_bytes += freed_bytes);
    job.meta.change_marks(RemoteChange::Unmark, &unmarked, PackFate::Deleting).await?;
    job.meta.change(RemoteChange::NoteFindings(NoteFindings { damage: None, has_garbage: Some(false) })).await.map(drop)
}

/// Keeps what the metadata counts and the listing lacks: checkpoints, and backups whose snapshot file is not seen.
///
/// Whatever is missing of those is found when a backup is about to build on them.
async fn reach_unlisted(job: &Job<'_>, repository: &Repository, catalog: &Catalog) -> Result<()> {
    let listed: BTreeSet<Id> = catalog.backups.iter().map(|backup| backup.tree).collect();
    for chain in job.meta.all_chains().await? {
        let checkpoint = chain.pending.and_then(|pending| pending.checkpoint).map(|checkpoint| checkpoint.tree);
        let trees =
            checkpoint.into_iter().chain(chain.last.map(|last| last.tree)).filter_map(|tree| Id::from_bytes(&tree));
        for tree in trees.filter(|tree| !listed.contains(tree)) {
            checking::reach(repository, tree, OF_METADATA, None, drop).await?;
        }
    }
    Ok(())
}

/// Returns the packs whose blobs are all copied.
async fn repack(job: &Job<'_>, repository: &Repository, packs: &[IndexedPack]) -> Result<Vec<Id>> {
    job.reporter.set_activity("copying from packs that are partly used");
    let len_of = |pack: &IndexedPack| pack.blobs.iter().map(|blob| u64::from(blob.length)).sum::<u64>();
    job.reporter.update(|progress| progress.total_bytes = progress.done_bytes + packs.iter().map(len_of).sum::<u64>());
    let writer = Writer::new(repository, &job.locker);
    let mut copied = Vec::new();
    for pack in packs {
        let mut has_all = true;
        for some in batches(pack) {
            let read = repository.read(some.kind, some.ids.iter().copied()).await?;
            has_all &= read.len() == some.ids.len();
            let chunks = some.ids.iter().filter_map(|id| Some(Chunk { id: *id, bytes: read.get(id)?.clone() }));
            writer.copy(some.kind, chunks.collect()).await?;
        }
        copied.extend(has_all.then_some(pack.id));
        job.reporter.add_done(len_of(pack));
    }
    writer.flush().await?;
    job.keep_damage(repository).await.map(|()| copied)
}

struct BlobBatch {
    kind: BlobKind,
    ids: Vec<Id>,
}

/// Splits a pack's blobs into batches, because even a small pack can hold GiBs once they are decompressed.
fn batches(pack: &IndexedPack) -> Vec<BlobBatch> {
    const PLAIN_LEN_MAX: u64 = 16 << 20;
    let mut all = Vec::<BlobBatch>::new();
    let mut len = 0;
    for blob in &pack.blobs {
        match all.last_mut().filter(|last| last.kind == blob.kind && len < PLAIN_LEN_MAX) {
            Some(last) => last.ids.push(blob.id),
            None => {
                all.push(BlobBatch { kind: blob.kind, ids: vec![blob.id] });
                len = 0;
            }
        }
        len += blob.plain_len();
    }
    all
}

/// The old files go only when the new ones are all written.
async fn rewrite_index(job: &Job<'_>, repository: &Repository, going: BTreeSet<Id>) -> Result<()> {
    let (outdated, mut left_out) = repository.study_index(move |index| (index.files_to_rewrite(&going), going)).await;
    let mut packs = Vec::new();
    let mut blob_count = 0;
    for id in &outdated {
        let file: Option<IndexFile> = job.files.open(&job.key, FileKind::Index, *id).await?;
        for pack in
            file.ok_or_else(|| RemoteError::Unreachable("an index file has vanished during the prune".into()))?.packs
        {
            if left_out.insert(pack.id) {
                blob_count += pack.blobs.len();
                packs.push(pack);
            }
        }
        if blob_count >= INDEX_FILE_BLOBS || Some(id) == outdated.last() && !packs.is_empty() {
            job.locker.require_held().await?;
            job.files.save(&job.key, FileKind::Index, IndexFile { packs: std::mem::take(&mut packs) }).await?;
            blob_count = 0;
        }
    }
    job.locker.require_held().await?;
    job.files.delete(FileKind::Index, &outdated).await
}
