//! Backs every dataset up: each new backup is made from the one before and the diff of their internal snapshots.

mod accounts;
pub(super) mod commit;
mod content;
mod draft;
mod files;
mod objects;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use proto::remote::change::{BeginBackup, RemoteChange};
use proto::remote::query::BackupSource;
use proto::remote::questions;
use proto::remote::rows::{ChainId, ChainRow};
use proto::site::rows::{ACCOUNTS_NAME, DatasetKind};
use restic::files::FileKind;
use restic::id::Id;

use self::draft::Draft;
use super::job::{Job, ends_job};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::Repository;

/// How often the backup of a dataset is tried. The owner of a volume may be slow, or a damaged pack may invalidate the
/// last backup.
const ATTEMPTS: u32 = 4;
const ATTEMPT_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// A dataset that fails is noted in the job, and the others go on.
pub(super) async fn save_all(job: &Job<'_>, repository: &Repository) -> Result<()> {
    let existing = sources(job).await?;
    let plan = job.plan()?;
    let listed: BTreeSet<Id> = job.files.list(FileKind::Snapshot).await?.into_keys().collect();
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
        if follow_changes(job, &chain, name, selected.contains_key(&chain.id), &listed, is_reused).await? {
            with_base.insert(chain.id);
        }
        // Only the accounts have no base after a backup, unless damage was found since.
        let is_whole = chain.pending.is_none()
            && (with_base.contains(&chain.id)
                || chain.id.kind() == DatasetKind::Accounts && job.remote.record.damage.is_empty());
        let last = chain.last.filter(|last| job.is_retry() && is_whole && name == Some(&last.name));
        recent.extend(
            last.filter(|last| clock_ms < last.taken.clock_ms.saturating_add(plan.every_ms))
                .map(|last| (chain.id, last.taken)),
        );
    }
    job.reporter.update(|progress| {
        progress.total_datasets = selected.len() as u64;
        progress.total_bytes =
            selected.values().filter(|source| !with_base.contains(&source.id)).map(|source| source.bytes).sum();
    });
    let mut groups: BTreeMap<(bool, &str, Option<ChainId>), Vec<&BackupSource>> = BTreeMap::new();
    for source in selected.into_values() {
        // The accounts come last, so that they have the owners and the users of all that came before.
        let order = (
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
            None => save_patiently(job, repository, &members).await?,
        }
        job.reporter.update(|progress| progress.done_datasets += members.len() as u64);
    }
    Ok(())
}

async fn sources(job: &Job<'_>) -> Result<Vec<BackupSource>> {
    let mut all = job.meta.all(questions::Sources, |view| view.sources).await?;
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
    listed: &BTreeSet<Id>,
    is_name_reused: impl Fn(&str) -> bool,
) -> Result<bool> {
    let last = chain.last.as_ref().filter(|last| Id::from_bytes(&last.file).is_some_and(|file| listed.contains(&file)));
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

async fn save_patiently(job: &Job<'_>, repository: &Repository, members: &[&BackupSource]) -> Result<()> {
    let name = if members.len() > 1 { &members[0].group } else { &members[0].name };
    for attempt in 1..=ATTEMPTS {
        let error = match Box::pin(save_group(job, repository, members)).await {
            Ok(()) => return Ok(()),
            Err(error) if ends_job(&error) => return Err(error),
            Err(error) => error,
        };
        commit::write_committed(job).await?;
        job.keep_damage(repository).await?;
        if let RemoteError::Damaged(why) = &error {
            job.note_damage(why.clone()).await?;
        }
        let existing = sources(job).await?;
        // If all members have been deleted meanwhile, that is no error. The next backup records their deletion.
        if members.iter().all(|member| existing.iter().all(|source| source.id != member.id)) {
            return Ok(());
        }
        if attempt == ATTEMPTS || matches!(error, RemoteError::Unreadable(_)) {
            job.reporter.note_failure(name, &error);
            break;
        }
        job.site.clock().sleep(ATTEMPT_PAUSE).await;
    }
    // A snapshot with lost bytes would fail for ever, also after they are deleted.
    for member in members {
        if job.meta.chain(member.id).await?.is_some() {
            job.meta.change(RemoteChange::DropPending(member.id)).await?;
        }
    }
    Ok(())
}

/// First finishes what an earlier attempt has begun. Unless that was this job's, it then backs the present state up.
async fn save_group(job: &Job<'_>, repository: &Repository, members: &[&BackupSource]) -> Result<()> {
    if save_pending(job, repository, members).await? {
        return Ok(());
    }
    let names = Vec::from_iter(members.iter().map(|member| member.name.clone()));
    let request = match members[0].id.kind() {
        DatasetKind::Volume if members.iter().all(|member| !member.is_standby) => {
            client::volume::request_snapshots(&job.site.volumes, &names).await?
        }
        _ => 0,
    };
    let ids = members.iter().map(|member| member.id).collect();
    let instant = job.site.platform().random().next_u64() >> 11;
    job.meta
        .change(RemoteChange::BeginBackup(BeginBackup { job: job.row.number, members: ids, request, instant }))
        .await?;
    if save_pending(job, repository, members).await? { Ok(()) } else { Err(RemoteError::SnapshotGone) }
}

/// Returns whether it has finished backups of all members that this job has begun.
async fn save_pending(job: &Job<'_>, repository: &Repository, members: &[&BackupSource]) -> Result<bool> {
    let mut are_current = true;
    for source in members {
        let chain = job.meta.chain(source.id).await?.unwrap_or_default();
        are_current &= chain.pending.as_ref().is_some_and(|pending| pending.job == job.row.number);
        if let Some(pending) = &chain.pending {
            job.reporter.set_activity(&source.name);
            let mut draft = Draft::open(job, repository, source, &chain, pending).await?;
            match source.id.kind() {
                DatasetKind::Accounts => Box::pin(accounts::save(&mut draft)).await?,
                DatasetKind::Bucket => Box::pin(objects::save(&mut draft)).await?,
                DatasetKind::Tree => Box::pin(files::save(&mut draft)).await?,
                DatasetKind::Volume => Box::pin(volumes::save(&mut draft)).await?,
            }
            let tree = draft.finish().await?;
            if let Some(last) = chain.last.as_ref().filter(|last| !last.is_last_of_name && last.name != source.name) {
                commit::end_name(job, chain.id, last).await?;
            }
            commit::finish(job, source, pending, tree).await?;
        }
    }
    Ok(are_current)
}
