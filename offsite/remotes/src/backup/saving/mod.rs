//! Backs every dataset up: each new backup is made from the one before and the diff of their internal snapshots.

mod accounts;
pub(super) mod commit;
mod content;
mod draft;
mod files;
mod objects;
mod succession;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use proto::remote::archive::LeftOut;
use proto::remote::change::{BeginBackup, RemoteChange};
use proto::remote::query::BackupSource;
use proto::remote::questions;
use proto::remote::rows::{BackupPlan, ChainId, ChainRow, CommittedBackup};
use proto::site::query::AskReports;
use proto::site::questions as site_questions;
use proto::site::rows::{ACCOUNTS_NAME, DatasetKind};

use self::draft::Draft;
use super::catalog::Catalog;
use super::job::{Job, ends_job};
use crate::error::{RemoteError, Result};
use crate::remote_metadata::RemoteMetadata;
use crate::repository::blobs::Repository;

/// How often the backup of a dataset is tried. The owner of a volume may be slow, or a damaged pack may invalidate the
/// last backup.
const ATTEMPTS: u32 = 4;
const ATTEMPT_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// A dataset that fails is noted in the job, and the others go on.
pub(super) async fn save_all(job: &Job<'_>, repository: &Repository, catalog: &Catalog) -> Result<()> {
    let existing = sources(job.meta).await?;
    let plan = job.plan()?;
    for pattern in unmatched(&plan.only, &existing) {
        job.reporter.note_gap("", &format!("the pattern {pattern} selects no dataset; see bixi backup set --only"));
    }
    let mut selected: BTreeMap<ChainId, &BackupSource> = existing.iter().map(|source| (source.id, source)).collect();
    let names = selected.clone();
    let mut with_base = BTreeSet::new();
    selected.retain(|_, source| plan.selects(&source.name, &source.group));
    let mut recent = BTreeMap::new();
    let clock_ms = job.meta.ask(questions::Jobs).await?.clock_ms;
    for chain in job.meta.all_chains().await? {
        let name = names.get(&chain.id).map(|source| source.name.as_str());
        let is_reused =
            |name: &str| existing.iter().any(|other| (other.id.kind, other.name.as_str()) == (chain.id.kind, name));
        if follow_changes(job, &chain, name, selected.contains_key(&chain.id), catalog, is_reused).await? {
            with_base.insert(chain.id);
        }
        // Only the accounts have no base after a backup, unless damage was found since.
        // A tree whose last backup lacks files has none either, and reading it whole again must wait for its interval.
        let newest = name.and_then(|name| catalog.of_name(chain.id.kind(), name).last());
        let lacks_some = newest.is_some_and(|newest| newest.facts.left_out_count > 0);
        let is_whole = chain.pending.is_none()
            && match chain.id.kind() {
                DatasetKind::Accounts => job.remote.record.damage.is_empty(),
                DatasetKind::Tree if lacks_some => true,
                _ => with_base.contains(&chain.id) && !lacks_some,
            };
        let last = chain.last.filter(|last| job.is_retry() && is_whole && name == Some(&last.name));
        if let Some(last) = last.filter(|last| clock_ms < last.taken.clock_ms.saturating_add(plan.every_ms)) {
            if lacks_some {
                job.reporter.note_gap(&last.name, "its last backup lacks files that could not be read");
            }
            let lag_ms = newest.map_or(0, |newest| last.taken.unix_ms.saturating_sub(newest.facts.unix_ms));
            job.reporter.lag_ms.update(|longest| longest.max(lag_ms));
            recent.insert(chain.id, last.taken);
        }
    }
    job.reporter.update(|progress| {
        progress.total_datasets = selected.len() as u64;
        progress.total_bytes =
            selected.values().filter(|source| !with_base.contains(&source.id)).map(|source| source.bytes).sum();
    });
    let mut groups: BTreeMap<(bool, bool, &str, Option<ChainId>), Vec<&BackupSource>> = BTreeMap::new();
    for source in selected.into_values() {
        // The accounts come last, so that they have the owners and the users of all that came before. Only
        // the dataset that has failed last time comes after them, because it may fill the remote again.
        let has_failed = |name: &str| job.remote.record.failure.starts_with(&format!("{name}: "));
        let order = (
            has_failed(if source.group.is_empty() { &source.name } else { &source.group }),
            source.id.kind() == DatasetKind::Accounts,
            source.group.as_str(),
            source.group.is_empty().then_some(source.id),
        );
        groups.entry(order).or_default().push(source);
    }
    for members in groups.into_values() {
        match members.iter().map(|member| recent.get(&member.id).copied()).collect::<Option<Vec<_>>>() {
            Some(times) => job
                .reporter
                .oldest_counted
                .update(|oldest| times.into_iter().chain(oldest).min_by_key(|time| time.clock_ms)),
            None => save_patiently(job, repository, catalog, &members).await?,
        }
        job.reporter.update(|progress| progress.done_datasets += members.len() as u64);
    }
    Ok(())
}

/// The patterns of a plan that select none of the datasets.
pub(super) fn unmatched<'a>(patterns: &'a [String], sources: &[BackupSource]) -> Vec<&'a String> {
    let selects_any = |pattern: &String| {
        let alone = BackupPlan { only: vec![pattern.clone()], ..BackupPlan::default() };
        sources.iter().any(|source| alone.selects(&source.name, &source.group))
    };
    patterns.iter().filter(|pattern| !selects_any(pattern)).collect()
}

pub(super) async fn sources(meta: &RemoteMetadata) -> Result<Vec<BackupSource>> {
    let mut all = meta.all(questions::Sources, |view| view.sources).await?;
    let id = ChainId { kind: DatasetKind::Accounts.into(), local: 0 };
    all.push(BackupSource { id, name: ACCOUNTS_NAME.into(), ..BackupSource::default() });
    Ok(all)
}

/// Follows a dataset's deletion or new name, and the loss of its last backup. Returns whether the next one builds on that.
async fn follow_changes(
    job: &Job<'_>,
    chain: &ChainRow,
    name: Option<&str>,
    is_selected: bool,
    catalog: &Catalog,
    is_name_reused: impl Fn(&str) -> bool,
) -> Result<bool> {
    // restic gives a snapshot file another id when it changes its tags, so the backup is known by its tree.
    let is_listed = |last: &&CommittedBackup| {
        catalog.of_name(chain.id.kind(), &last.name).iter().any(|backup| last.tree[..] == backup.tree.0)
    };
    let last = chain.last.as_ref().filter(is_listed);
    if let Some(last) = last.filter(|last| !last.is_last_of_name && name != Some(&last.name)) {
        // Until it has a backup under its new name, a restore of everything must find it under the old one.
        if !is_selected || is_name_reused(&last.name) {
            commit::end_name(job, chain.id, last).await?;
        }
    }
    if !is_selected {
        job.meta.change(RemoteChange::DropChain(chain.id)).await?;
    } else if last.is_none() && chain.base != 0 {
        // The last backup was removed with `restic forget`, and its blobs may have been pruned.
        job.meta.change(RemoteChange::DropSnapshots(chain.id)).await?;
    }
    Ok(last.is_some() && chain.base != 0)
}

async fn save_patiently(
    job: &Job<'_>,
    repository: &Repository,
    catalog: &Catalog,
    members: &[&BackupSource],
) -> Result<()> {
    let name = if members.len() > 1 { &members[0].group } else { &members[0].name };
    let sent_before = job.files.remote.sent_bytes();
    let pending = async || Ok::<_, RemoteError>(job.meta.chain(members[0].id).await?.and_then(|chain| chain.pending));
    let resumed = pending().await?;
    for attempt in 1..=ATTEMPTS {
        let error = match Box::pin(save_group(job, repository, catalog, members)).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        // A store that still answers may refuse only this dataset, as one does that has no room for it. An outage keeps the
        // checkpoint, unless the backup has failed at the same point as the one before.
        let is_refused = match &error {
            RemoteError::Denied(_) => true,
            RemoteError::Unreachable(_) => resumed.is_some() && resumed == pending().await?,
            _ => false,
        };
        if ends_job(&error) && !(is_refused && job.files.remote.try_reading().await.is_ok()) {
            return Err(error);
        }
        repository.uploads.wait_for_all().await;
        commit::write_committed(job).await?;
        job.keep_damage(repository).await?;
        if let RemoteError::Damaged(why) = &error {
            job.note_damage(why.clone()).await?;
        }
        let existing = sources(job.meta).await?;
        // If all members have been deleted meanwhile, that is no error. The next backup records their deletion.
        if members.iter().all(|member| existing.iter().all(|source| source.id != member.id)) {
            return Ok(());
        }
        // The snapshot of an earlier job may hold what has been deleted since, so a new one is tried.
        let is_of_earlier_job = pending().await?.is_some_and(|pending| pending.job != job.row.number);
        let is_final = is_refused || matches!(error, RemoteError::Unreadable(_) | RemoteError::NameTaken(_));
        let is_store_error = is_refused || matches!(error, RemoteError::Conflict(_));
        job.reporter
            .has_wasted_packs
            .update(|had| had || is_store_error && job.files.remote.sent_bytes() > sent_before);
        if attempt == ATTEMPTS || is_final && !is_of_earlier_job {
            job.reporter.note_failure(name, &error);
            break;
        }
        if is_of_earlier_job && (is_final || is_store_error) {
            drop_pending(job, members).await?;
        }
        job.site.clock().sleep(ATTEMPT_PAUSE).await;
    }
    // A snapshot with lost bytes would fail for ever, also after they are deleted.
    drop_pending(job, members).await
}

async fn drop_pending(job: &Job<'_>, members: &[&BackupSource]) -> Result<()> {
    for member in members {
        if job.meta.chain(member.id).await?.is_some() {
            job.meta.change(RemoteChange::DropPending(member.id)).await?;
        }
    }
    Ok(())
}

/// First finishes what an earlier attempt has begun. Unless that was this job's, it then backs the present state up.
async fn save_group(
    job: &Job<'_>,
    repository: &Repository,
    catalog: &Catalog,
    members: &[&BackupSource],
) -> Result<()> {
    if save_pending(job, repository, catalog, members).await? {
        return Ok(());
    }
    let names = Vec::from_iter(members.iter().map(|member| member.name.clone()));
    let request = match members[0].id.kind() {
        DatasetKind::Volume if members.iter().all(|member| !member.is_standby) => {
            client::volume::request_snapshots_patiently(&job.site.volumes, &names).await?
        }
        _ => 0,
    };
    for tree in members.iter().filter(|member| member.id.kind() == DatasetKind::Tree && !member.is_standby) {
        let text = match job.site.flush_mounts(types::ids::BucketId(tree.id.local)).await {
            Ok(missed) if missed.is_empty() => continue,
            Ok(missed) => {
                format!("the backup may lack the last changes of {}, which did not answer", missed.join(", "))
            }
            Err(error) => format!("the backup may lack the last changes of mounts with write-back: {error}"),
        };
        job.reporter.note(&tree.name, &text);
    }
    let lag_ms = reported_lag_ms(job, members).await?;
    let ids = members.iter().map(|member| member.id).collect();
    let instant = job.site.platform().random().next_u64() >> 11;
    job.meta
        .change(RemoteChange::BeginBackup(BeginBackup { job: job.row.number, members: ids, request, instant, lag_ms }))
        .await?;
    if save_pending(job, repository, catalog, members).await? { Ok(()) } else { Err(RemoteError::SnapshotGone) }
}

/// At a standby: the longest lag that the site's workers report for the datasets of these names.
async fn reported_lag_ms(job: &Job<'_>, members: &[&BackupSource]) -> Result<Option<u64>> {
    let may_be_copy = |member: &&BackupSource| member.is_standby || member.id.kind() == DatasetKind::Accounts;
    if !members.iter().any(may_be_copy) {
        return Ok(None);
    }
    let progress = job.site.meta.ask(site_questions::Reports(AskReports::default())).await?.progress;
    let named = progress.iter().filter(|one| members.iter().any(|member| member.name == one.name));
    let lags = named.map(|one| one.lag_ms).collect::<Option<Vec<u64>>>();
    Ok(lags.filter(|lags| lags.len() >= members.len()).and_then(|lags| lags.into_iter().max()))
}

/// Returns whether it has finished backups of all members that this job has begun.
async fn save_pending(
    job: &Job<'_>,
    repository: &Repository,
    catalog: &Catalog,
    members: &[&BackupSource],
) -> Result<bool> {
    let mut are_current = true;
    for source in members {
        let chain = job.meta.chain(source.id).await?.unwrap_or_default();
        are_current &= chain.pending.as_ref().is_some_and(|pending| pending.job == job.row.number);
        if let Some(pending) = &chain.pending {
            job.reporter.set_activity(&source.name);
            if !succession::admits(job, repository, catalog, source).await? {
                job.reporter.note(
                    &source.name,
                    "are left as another cluster has saved them, because this one has no users yet",
                );
                drop_pending(job, &[source]).await?;
                continue;
            }
            let mut draft = Draft::open(job, repository, source, &chain, pending).await?;
            match source.id.kind() {
                DatasetKind::Accounts => Box::pin(accounts::save(&mut draft)).await?,
                DatasetKind::Bucket => Box::pin(objects::save(&mut draft)).await?,
                DatasetKind::Tree => Box::pin(files::save(&mut draft)).await?,
                DatasetKind::Volume => Box::pin(volumes::save(&mut draft)).await?,
            }
            let left_out = draft.left_out.clone();
            let tree = draft.finish().await?;
            if let Some(last) = chain.last.as_ref().filter(|last| !last.is_last_of_name && last.name != source.name) {
                commit::end_name(job, chain.id, last).await?;
            }
            commit::finish(job, source, pending, tree, left_out.len() as u64).await?;
            for LeftOut { name, .. } in left_out.values() {
                job.reporter
                    .note_gap(&source.name, &format!("{name} cannot be read, and is left out; repair or delete it"));
            }
            // Nothing says where a file of a tree belongs, so only a backup of the whole tree tries it again.
            if source.id.kind() == DatasetKind::Tree && !left_out.is_empty() {
                job.meta.change(RemoteChange::DropSnapshots(source.id)).await?;
            }
        }
    }
    Ok(are_current)
}
