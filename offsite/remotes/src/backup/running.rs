//! Runs one job from its start to its result, and tells the leader how far it is.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use proto::remote::change::{EndJob, RemoteChange};
use proto::remote::rows::{JobCounters, JobKind, JobRow, RemoteRow};
use proto::site::change::Nothing;

use super::catalog::Catalog;
use super::context::BackupContext;
use super::job::{Job, JobReporter};
use super::{checking, pruning, rehearsing, restoring, saving};
use crate::error::{RemoteError, Result};
use crate::remote::store::Remote;
use crate::remote_metadata::RemoteMetadata;
use crate::repository::files::Files;
use crate::repository::keys;
use crate::repository::locks::{LockKind, Locker};

const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// A backup prunes afterwards if the last prune was longer ago.
const PRUNE_PERIOD_MS: u64 = 86_400_000;

/// What a worker has of a remote.
pub(super) struct LeasedRemote {
    pub meta: RemoteMetadata,
    pub row: RemoteRow,
    pub store: Rc<Remote>,
}

/// Runs a job. After an error the job is still open, and the next worker takes it up.
pub(super) async fn run(context: &BackupContext, remote: &LeasedRemote, row: &JobRow) -> Result<()> {
    let reporter = JobReporter::resuming(if row.kind() == JobKind::Restore {
        row.progress.clone()
    } else {
        JobCounters::default()
    });
    let sent_before = remote.store.sent_bytes();
    let count_sent = || reporter.update(|progress| progress.sent_bytes = remote.store.sent_bytes() - sent_before);
    let result = match remote.meta.change(RemoteChange::Report(reporter.report(row.number))).await {
        Ok(_) => Box::pin(work(context, remote, row, &reporter, &count_sent)).await,
        Err(error) => Err(error),
    };
    count_sent();
    reporter.set_activity("");
    let error = result.err().map(|error| error.to_string());
    match &error {
        Some(error) => tracing::warn!(remote = remote.row.name, kind = ?row.kind(), error, "a job has failed"),
        None => tracing::info!(remote = remote.row.name, kind = ?row.kind(), "a job has ended"),
    }
    let failure =
        reporter.failure().or_else(|| error.clone().filter(|_| !reporter.has_saved_all())).unwrap_or_default();
    if let Some(error) = error.clone().filter(|_| row.kind() == JobKind::Rehearsal) {
        remote.meta.change(RemoteChange::NoteRehearsal(error)).await?;
    }
    if row.kind() == JobKind::Restore {
        remote.meta.change(RemoteChange::DiscardRestore(Nothing {})).await?;
    }
    let end = EndJob {
        report: reporter.report(row.number),
        error: error.unwrap_or_default(),
        failure,
        oldest_counted: reporter.oldest_counted.get(),
        lag_ms: reporter.lag_ms.get(),
    };
    remote.meta.change(RemoteChange::EndJob(end)).await.map(drop)
}

async fn work(
    context: &BackupContext,
    remote: &LeasedRemote,
    row: &JobRow,
    reporter: &JobReporter,
    count_sent: &dyn Fn(),
) -> Result<()> {
    reporter.set_activity("opening the repository");
    let sealed_key =
        row.restore.as_ref().map(|order| &order.sealed_key).or(remote.row.plan.as_ref().map(|plan| &plan.sealed_key));
    let key =
        context.open_key(sealed_key.ok_or_else(|| RemoteError::Conflict("the backups were stopped".into()))?).await?;
    let files = Files::as_of(&remote.store, row.restore.as_ref().and_then(|order| order.as_of_ms)).await?;
    let locker = Locker::new(&files, &key, context.owner_of(&remote.row), !remote.row.is_read_only);
    let job = Job {
        site: &context.site,
        meta: &remote.meta,
        remote: &remote.row,
        row,
        files,
        key,
        locker,
        reporter,
        last_order: Default::default(),
        started: context.site.clock().now(),
        started_unix_ms: context.site.clock().unix_ms(),
    };
    let result = tokio::select! {
        biased;
        result = Box::pin(dispatch(context, &job)) => result,
        Err(error) = keep_reporting(&job, count_sent) => Err(error),
        Err(error) = job.locker.keep_fresh() => Err(error),
    };
    // The next job removes a lock that is left.
    if !matches!(result, Err(RemoteError::Unreachable(_)))
        && let Err(error) = job.locker.release().await
    {
        tracing::debug!(%error, "the lock of a job stays");
    }
    result
}

/// Ends when the job is cancelled or the lease is lost.
async fn keep_reporting(job: &Job<'_>, count_sent: &dyn Fn()) -> Result<Infallible> {
    loop {
        job.site.clock().sleep(REPORT_PERIOD).await;
        count_sent();
        match job.report().await {
            Ok(()) | Err(RemoteError::Unavailable(_)) => {}
            Err(error) => return Err(error),
        }
    }
}

async fn dispatch(context: &BackupContext, job: &Job<'_>) -> Result<()> {
    if let Some(order) = &job.row.restore {
        return Box::pin(restoring::restore(job, order)).await;
    }
    job.require_owner().await?;
    keys::require_writable(&job.files, &job.key).await?;
    if job.row.kind() == JobKind::Prune {
        job.lock_for_prune().await?;
    } else {
        job.lock(LockKind::Shared).await?;
    }
    saving::commit::write_committed(job).await?;
    match job.row.kind() {
        JobKind::Backup => Box::pin(back_up(context, job)).await,
        JobKind::Prune => Box::pin(pruning::prune(job, Catalog::default())).await,
        JobKind::Rehearsal => Box::pin(rehearsing::rehearse(job, &Catalog::read(&job.files, &job.key).await?)).await,
        JobKind::Check | JobKind::QuickCheck => Box::pin(checking::check(job)).await,
        JobKind::Restore => Err(RemoteError::Invalid("the restore names nothing".into())),
    }
}

async fn back_up(context: &BackupContext, job: &Job<'_>) -> Result<()> {
    let catalog = Catalog::read(&job.files, &job.key).await?;
    job.last_order.set(catalog.backups.iter().map(|backup| backup.facts.order()).max().unwrap_or(0));
    let repository = job.open_repository().await?;
    checking::look_for_lost_packs(job, &repository, &catalog).await?;
    Box::pin(saving::save_all(job, &repository, &catalog)).await?;
    job.reporter.note_saved_all();
    if !job.is_retry() {
        checking::read_back(job, &repository).await?;
    }
    drop(repository);
    let catalog = catalog.updated(&job.files, &job.key).await?;
    let has_expired = !pruning::expired(job, &catalog).await?.is_empty();
    let view = context.remotes().await?;
    if rehearsing::follows_backup(job, &catalog, view.clock_ms).await? {
        Box::pin(rehearsing::rehearse(job, &catalog)).await?;
    }
    let record = view.remotes.iter().find(|remote| remote.id == job.remote.id).map(|remote| &remote.record);
    let is_due = record.is_some_and(|record| {
        (record.has_garbage || has_expired)
            && view.clock_ms >= record.pruned_clock_ms.max(record.planned_clock_ms) + PRUNE_PERIOD_MS
    });
    let prunes = is_due || job.reporter.has_wasted_packs.get();
    if !prunes && !has_expired {
        return Ok(());
    }
    // A reader under a shared lock may be using any snapshot. What has expired then stays for a later backup to delete.
    match job.locker.try_take(LockKind::Exclusive).await? {
        Some(holder) => {
            job.reporter.note("", &format!("old backups stay for now, because {holder} is using the repository"))
        }
        None if prunes => Box::pin(pruning::prune(job, catalog)).await?,
        None => _ = pruning::expire(job, catalog).await?,
    }
    Ok(())
}
