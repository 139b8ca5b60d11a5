//! Checks a repository: that its packs have their bytes, and that its backups have their blobs.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use proto::remote::change::{NoteFindings, RemoteChange};
use proto::remote::rows::{JobKind, PackFate};
use proto::site::rows::DatasetKind;
use restic::files::{BlobKind, FileKind};
use restic::id::Id;
use restic::tree::Node;
use s3_client::dates::iso8601;

use super::archive;
use super::catalog::Catalog;
use super::job::Job;
use crate::error::Result;
use crate::repository::blobs::Repository;
use crate::repository::index::Index;
use crate::repository::walk::{Visit, Walk};

const PACKS_AT_ONCE: usize = 4;
/// Each backup reads back one in this many packs to verify it.
const READ_BACK_SHARE: usize = 100;
/// Blobs of a damaged pack that are read together.
const BLOBS_AT_ONCE: usize = 16;

pub(super) async fn check(job: &Job<'_>) -> Result<()> {
    // Read the snapshot files before the index, so that a backup that restic itself finishes meanwhile does not look
    // damaged.
    let catalog = Catalog::read(&job.files, &job.key).await?;
    let repository = job.open_repository().await?;
    let reads_data = job.row.kind() == JobKind::Check;
    catalog.problems.iter().for_each(|problem| job.reporter.note_problem("", problem));
    for chain in job.meta.all_chains().await? {
        let last = chain.last.filter(|last| !last.is_last_of_name);
        if let Some(last) = last.filter(|last| catalog.of_name(chain.id.kind(), &last.name).is_empty()) {
            job.reporter.note_problem(&last.name, "has no backup in the remote any more; run bixi backup run");
        }
    }
    if reads_data {
        job.reporter.set_activity("reading all packs");
        let packs = Vec::from_iter(repository.study_index(Index::packs).await);
        job.reporter.update(|progress| {
            progress.total_bytes = packs.iter().filter_map(|pack| repository.index().pack_len(*pack)).sum()
        });
        verify_packs(job, &repository, &packs).await?;
    }
    let lost = reach_all(job, &repository, &catalog).await?;
    job.keep_damage(&repository).await?;
    if let Some(what) = lost.or_else(|| catalog.problems.iter().chain(repository.problems.values()).next().cloned()) {
        return job.note_damage(what).await;
    }
    if reads_data && job.reporter.report(0).progress.problem_count == 0 {
        job.meta
            .change(RemoteChange::NoteFindings(NoteFindings { damage: Some(String::new()), has_garbage: None }))
            .await?;
    }
    Ok(())
}

/// Reads a random part of the packs, at least one.
pub(super) async fn read_back(job: &Job<'_>, repository: &Repository) -> Result<()> {
    let mut packs = Vec::from_iter(repository.study_index(Index::packs).await);
    packs.retain(|pack| !repository.index().is_damaged(*pack));
    let random = job.site.platform().random();
    let count = packs.len().div_ceil(READ_BACK_SHARE);
    let chosen = Vec::from_iter((0..count).map(|_| packs.swap_remove(random.below(packs.len() as u64) as usize)));
    job.reporter.set_activity("reading back a part");
    verify_packs(job, repository, &chosen).await?;
    job.keep_damage(repository).await
}

/// Before a backup builds on the last one: finds out whether that needs a pack which has vanished.
///
/// A replaced worker can also leave an index file that names a deleted pack. That harms nothing.
pub(super) async fn look_for_lost_packs(job: &Job<'_>, repository: &Repository, catalog: &Catalog) -> Result<()> {
    let marked = job.meta.marked_packs().await?;
    let missing = repository.study_index(Index::missing_packs).await;
    let vanished = Vec::from_iter(
        missing.into_iter().filter(|pack| !marked.deleting.contains(pack) && !marked.damaged.contains(pack)),
    );
    if vanished.is_empty() && repository.problems.is_empty() {
        return Ok(());
    }
    if let Some(what) = reach_all(job, repository, catalog).await? {
        job.note_damage(what).await?;
    }
    job.meta.change(RemoteChange::NoteFindings(NoteFindings { damage: None, has_garbage: Some(true) })).await?;
    job.meta.change_marks(RemoteChange::Mark, &vanished, PackFate::Damaged).await
}

/// Notes in the index what the backups need, and in the job which of their files are lost. Returns the first of those.
pub(super) async fn reach_all(job: &Job<'_>, repository: &Repository, catalog: &Catalog) -> Result<Option<String>> {
    job.reporter.set_activity("reading the trees");
    let own = catalog.by_dataset().zip(1..).flat_map(|(backups, number)| {
        backups.iter().rev().map(move |backup| {
            let described = format!("the backup of {}", iso8601(backup.facts.unix_ms));
            (number, backup.name.clone(), described, backup.tree, Some(backup.kind))
        })
    });
    let foreign = catalog
        .foreign
        .iter()
        .map(|(id, tree)| (u32::MAX, String::new(), format!("restic's snapshot {}", id.short()), *tree, None));
    let mut first = None;
    let mut damaged_trees = BTreeSet::new();
    for (number, dataset, backup, tree, kind) in own.chain(foreign) {
        reach(repository, tree, number, kind, |path| {
            let text = format!("{path} is lost in {backup}, and in the older ones that share it");
            job.reporter.note_problem(&dataset, &text);
            first.get_or_insert(text);
            damaged_trees.insert(tree);
        })
        .await?;
    }
    // The next backup must not build on a backup whose tree is damaged.
    for chain in job.meta.all_chains().await?.into_iter().filter(|chain| chain.base != 0) {
        if chain.last.and_then(|last| Id::from_bytes(&last.tree)).is_some_and(|tree| damaged_trees.contains(&tree)) {
            job.meta.change(RemoteChange::DropSnapshots(chain.id)).await?;
        }
    }
    Ok(first)
}

/// Like `reach_all`, for one tree. It skips what a walk with the same number has already reached. With the kind of
/// one of Bixi's backups, a node whose rows do not fit it counts as lost too.
pub(super) async fn reach(
    repository: &Repository,
    tree: Id,
    number: u32,
    kind: Option<DatasetKind>,
    mut on_lost: impl FnMut(String),
) -> Result<()> {
    let mut walk = Walk::numbered(repository, tree, number);
    while let Some(visit) = walk.next().await? {
        match visit {
            Visit::LostDirectory(path) => on_lost(format!("{}/", path.text)),
            Visit::Node(path, node) if !has_content(repository, &node, number).await? => on_lost(path.text),
            Visit::Node(path, node) if kind.is_some_and(|kind| !archive::is_intact(kind, &path.text, &node)) => {
                on_lost(path.text)
            }
            Visit::Node(..) => {}
        }
    }
    Ok(())
}

async fn has_content(repository: &Repository, node: &Node, number: u32) -> Result<bool> {
    let mut has_all = true;
    let mut in_damaged_packs = BTreeSet::new();
    for id in node.blobs() {
        let mut index = repository.index_mut();
        match index.reach(BlobKind::Data, *id, number) {
            None => has_all = false,
            Some(_) if !index.has_sound(BlobKind::Data, *id) => _ = in_damaged_packs.insert(*id),
            Some(_) => {}
        }
    }
    for some in Vec::from_iter(in_damaged_packs).chunks(BLOBS_AT_ONCE) {
        has_all &= repository.read(BlobKind::Data, some.iter().copied()).await?.len() == some.len();
    }
    Ok(has_all)
}

pub(super) async fn verify_packs(job: &Job<'_>, repository: &Repository, packs: &[Id]) -> Result<()> {
    let verify = async |pack: Id| {
        let bytes = job.files.get(&FileKind::Pack.path(pack), None).await?.unwrap_or_default();
        let key = job.key.clone();
        if job.row.kind() == JobKind::Check {
            job.reporter.add_done(bytes.len() as u64);
        }
        if job.files.compute(move || restic::pack::verify(&key, pack, &bytes)).await.is_err() {
            job.reporter.note_problem("", &format!("the pack {pack} is damaged"));
            repository.note_damaged(pack);
        }
        Ok(())
    };
    stream::iter(packs.iter().copied()).map(verify).buffer_unordered(PACKS_AT_ONCE).try_collect().await
}
