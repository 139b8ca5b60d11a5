//! Restores datasets from a repository, in which it writes nothing but its lock. What is damaged there is named, and the rest is restored.

mod accounts;
mod batches;
mod files;
mod lacking_entries;
mod objects;
mod rows;
mod volumes;

use client::object::copies;
use proto::bucket::SettingKind;
use proto::bucket_copy::{BucketCopy, InCopy};
use proto::outcome::Registered;
use proto::query::AskBucket;
use proto::remote::archive::Manifest;
use proto::remote::change::{BeginRestore, FinishRestore, RemoteChange};
use proto::remote::rows::{RestoreOrder, RestoredCopy};
use proto::site::questions;
use proto::site::rows::DatasetKind;
use proto::{ask, level};
use restic::files::FileKind;
use s3_client::dates::iso8601;

use self::batches::Destination;
use self::rows::KeyImporter;
use super::catalog::{Backup, Catalog};
use super::job::{Job, ends_job};
use super::{archive, layout};
use crate::error::{RemoteError, Result};
use crate::remote::abilities::unless_refused;
use crate::repository::blobs::{MarkedPacks, Repository};
use crate::repository::locks::LockKind;

/// It takes a shared lock, so that no prune moves what it reads. The past of a repository does not change, and needs none.
pub(super) async fn restore(job: &Job<'_>, order: &RestoreOrder) -> Result<()> {
    if order.as_of_ms.is_some() || unless_refused(job.lock(LockKind::Shared).await)?.is_some() {
        return restore_all(job, order).await;
    }
    // The key may not write, or the remote is full.
    job.wait_until(async || job.locker.obstacle(LockKind::Shared).await).await?;
    let index_before = job.files.list(FileKind::Index).await?;
    restore_all(job, order).await?;
    let index_after = job.files.list(FileKind::Index).await?;
    if job.reporter.report(0).progress.problem_count > 0 && index_before.keys().any(|id| !index_after.contains_key(id))
    {
        return Err(RemoteError::Conflict(
            "the repository was pruned meanwhile, and this key cannot lock it. What seemed lost may be there: restore it again".into(),
        ));
    }
    Ok(())
}

async fn restore_all(job: &Job<'_>, order: &RestoreOrder) -> Result<()> {
    job.reporter.set_activity("reading the index");
    let catalog = Catalog::read(&job.files, &job.key).await?;
    // Another copy of a blob is preferred to one in a damaged pack. A pack that a prune has marked may still be read.
    let marked = job.meta.marked_packs().await?;
    let marked = MarkedPacks { damaged: &marked.damaged | &marked.deleting, ..MarkedPacks::default() };
    let repository = Repository::open(&job.files, &job.key, &marked).await?;
    catalog
        .problems
        .iter()
        .chain(repository.problems.values())
        .for_each(|problem| job.reporter.note_problem("", problem));
    let chosen = match order.files.is_empty() {
        true => catalog.all_at(order.at_ms),
        false => {
            catalog.backups.iter().filter(|backup| order.files.iter().any(|file| file[..] == backup.id.0)).collect()
        }
    };
    if chosen.len() < order.files.len() {
        return Err(RemoteError::NotFound("a backup has expired since it was chosen".into()));
    }
    let done = chosen.partition_point(|backup| backup.path() <= job.row.restored_upto);
    let bytes_of = |some: &[&Backup]| some.iter().map(|backup| backup.facts.bytes).sum();
    job.reporter
        .update(|progress| (progress.total_datasets, progress.total_bytes) = (chosen.len() as u64, bytes_of(&chosen)));
    for (position, backup) in chosen.iter().enumerate().skip(done) {
        job.reporter.update(|progress| {
            (progress.done_datasets, progress.done_bytes) = (position as u64, bytes_of(&chosen[..position]))
        });
        let name = if order.new_name.is_empty() { &backup.name } else { &order.new_name };
        job.reporter.set_activity(name);
        match Box::pin(restore_one(job, &repository, order, backup, name)).await {
            Ok(()) => {
                job.reporter.note(name, &format!("is restored from the backup of {}", iso8601(backup.facts.unix_ms)))
            }
            Err(error) if ends_job(&error) => return Err(error),
            Err(error) => job.reporter.note_problem(name, &format!("is not restored: {error}")),
        }
    }
    job.reporter.update(|progress| {
        (progress.done_datasets, progress.done_bytes) = (progress.total_datasets, progress.total_bytes)
    });
    Ok(())
}

async fn restore_one(
    job: &Job<'_>,
    repository: &Repository,
    order: &RestoreOrder,
    backup: &Backup,
    name: &str,
) -> Result<()> {
    let (mut manifest, mut directories) = archive::read_root(repository, backup).await?;
    let level = job.site.meta.feature_level().await?;
    if manifest.feature_level > level {
        return Err(RemoteError::Conflict(format!(
            "its backup has feature level {}, and this cluster only {level}",
            manifest.feature_level
        )));
    }
    let has_new_name = name != backup.name;
    let copy = if has_new_name { give_new_name(job, &mut manifest, backup, name, level).await? } else { None };
    let saved_keys = std::mem::take(&mut manifest.kms_keys);
    let kms_keys = match order.restores_deleted_keys {
        true => KeyImporter::of_all(saved_keys),
        false => {
            KeyImporter::without_deleted(job, saved_keys, backup.is_made_by(job.site.cluster(), job.remote)).await?
        }
    };
    for item in std::mem::take(&mut manifest.left_out) {
        job.reporter.note_problem(
            name,
            &format!("{} could not be read for this backup; an earlier one may have it", item.name),
        );
    }
    let volume = manifest.description.volume.clone().unwrap_or_default();
    let encryption = match manifest.volume_key.take() {
        Some(key) => job.site.meta.ask(questions::WrapVolumeKey(key)).await?.encryption,
        None => None,
    };
    manifest.description.name = name.to_owned();
    let begin = BeginRestore { job: job.row.number, manifest: manifest.clone(), encryption, copy };
    let local = job.meta.change(RemoteChange::BeginRestore(begin)).await?.read::<Registered>().id;
    let destination =
        Destination { job, repository, name, strips_acls: has_new_name && copy.is_none(), local, manifest };
    let main = directories.remove(backup.kind.directory().as_bytes()).ok_or_else(layout::malformed)?;
    let [versions, removed] = [layout::VERSIONS, layout::REMOVED].map(|top| directories.remove(top.as_bytes()));
    match backup.kind {
        DatasetKind::Accounts => Box::pin(accounts::restore(&destination, &main, kms_keys)).await?,
        DatasetKind::Bucket => Box::pin(objects::restore(&destination, [Some(main), versions], kms_keys)).await?,
        DatasetKind::Tree => Box::pin(files::restore(&destination, main, removed)).await?,
        DatasetKind::Volume => Box::pin(volumes::restore(&destination, &main)).await?,
    }
    // Record what is missing before the dataset counts as restored.
    job.report().await?;
    job.meta
        .change(RemoteChange::FinishRestore(FinishRestore {
            local,
            path: backup.path(),
            group: volume.group,
            qos: volume.qos,
        }))
        .await
        .map(drop)
}

/// Changes the manifest of a dataset that gets another name. A volume leaves its group, and a bucket gets the settings of a copy.
async fn give_new_name(
    job: &Job<'_>,
    manifest: &mut Manifest,
    backup: &Backup,
    name: &str,
    feature_level: u64,
) -> Result<Option<RestoredCopy>> {
    if let Some(volume) = &mut manifest.description.volume {
        volume.group.clear();
        volume.provisioning = None;
        volume.aliases.clear();
    }
    let Some(described) = manifest.description.bucket.as_ref().filter(|_| backup.kind.is_bucket()) else {
        return Ok(None);
    };
    let found = job.site.meta.0.query(ask::Bucket(AskBucket { name: backup.name.clone() })).await?;
    // Another bucket may have the name by now.
    let source = found.bucket.filter(|bucket| bucket.origin() == described.origin).map(|bucket| bucket.id);
    if manifest.settings.iter().any(|entry| entry.kind().in_copy() == InCopy::Dropped) {
        job.reporter.note(name, "has another name, so it gets no lifecycle rules, notifications or access log");
    }
    let can_withhold = feature_level >= level::BUCKET_COPIES;
    if (source.is_none() || !can_withhold) && manifest.settings.iter().any(|entry| entry.kind() == SettingKind::Policy)
    {
        job.reporter.note(name, "has another name, so it gets only the statements of its policy that deny, and no ACL");
    }
    manifest.settings = copies::settings_of(&BucketCopy {
        source_name: &backup.name,
        name,
        settings: &manifest.settings,
        source_settings: source.map(|_| &found.settings[..]),
        is_of_past: true,
        feature_level,
    });
    Ok(can_withhold.then_some(RestoredCopy { source }))
}
