//! Handlers for backups. A worker runs their jobs; these ask for them and show them.

use admin_api::backups::{
    Backup, BackupJob, BackupList, BackupPlan, BackupStatus, CancelBackupJobs, GetBackups, JobKind, JobNote, KeepRules,
    ListBackups, PlanOutcome, RemoteBackups, RestoreBackups, SetBackupPlan, StartBackupJob, StartedJob, StartedRestore,
    StopBackups,
};
use admin_api::body::NoContent;
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use crypto::secret::Secret;
use proto::level;
use proto::remote::query::RemoteHealth;
use proto::remote::rows::{self, JobRow};
use remotes::backup::catalog;
use remotes::backup::operator::{self, NewPlan, RepositoryAccess, RestoreChoice};
use s3_gateway::operations::bucket::rename::Rename;

use super::errors::remote_error;
use super::{AdminCall, site_status};

const DAY_MS: u64 = 86_400_000;
const EVERY_MS_MIN: u64 = 1000;
const EVERY_MS_MAX: u64 = 3660 * DAY_MS;
const DEFAULT_KEEP: KeepRules = KeepRules { last: 0, hours: 0, days: 7, weeks: 4, months: 12, years: 0 };
const PATTERNS_MAX: usize = 256;
const PATTERN_LEN_MAX: usize = 256;

impl Handle<GetBackups> for AdminCall {
    async fn handle(&self, _: GetBackups) -> ApiResult<BackupStatus> {
        let (rows, clock_ms) = self.remotes().await?;
        let mut remotes = Vec::new();
        for row in rows {
            remotes.push(RemoteBackups {
                remote: super::remotes::describe(&row),
                plan: row.plan.as_ref().map(describe_plan),
                last_complete_ms: row.record.complete.map(|began| began.unix_ms.saturating_sub(row.record.lag_ms)),
                last_rehearsal_ms: row.record.rehearsal.as_ref().and_then(|last| Some(last.succeeded?.unix_ms)),
                rehearsal_failure: row.record.rehearsal.as_ref().and_then(|last| non_empty(last.failure.clone())),
                overdue: RemoteHealth::of(&row, &[], clock_ms).is_overdue(),
                jobs: operator::state(&self.backups, &row)
                    .await
                    .map_err(remote_error)?
                    .into_iter()
                    .map(describe_job)
                    .collect(),
                failure: non_empty(row.record.failure),
                damage: non_empty(row.record.damage),
            });
        }
        Ok(BackupStatus { schema: 1, now_ms: self.now_ms(), remotes })
    }
}

impl Handle<SetBackupPlan> for AdminCall {
    async fn handle(&self, request: SetBackupPlan) -> ApiResult<PlanOutcome> {
        let remote = self.remote(&request.remote).await?;
        let known = remote
            .plan
            .as_ref()
            .map_or(BackupPlan { every_ms: DAY_MS, keep: DEFAULT_KEEP, only: Vec::new() }, describe_plan);
        let plan = BackupPlan {
            every_ms: request.every_ms.unwrap_or(known.every_ms),
            keep: request.keep.unwrap_or(known.keep),
            only: request.only.unwrap_or(known.only),
        };
        check(&plan)?;
        let KeepRules { last, hours, days, weeks, months, years } = plan.keep;
        let new = NewPlan {
            every_ms: plan.every_ms,
            keep: rows::KeepRules { last, hours, days, weeks, months, years },
            only: plan.only.clone(),
            passphrase: request.passphrase.map(Secret::new),
        };
        let new_repository =
            operator::set_plan(&self.backups, &remote, new, request.dry_run).await.map_err(remote_error)?;
        let unmatched = operator::unmatched(&self.backups, &remote, &plan.only).await.map_err(remote_error)?;
        Ok(PlanOutcome { plan, new_repository, unmatched })
    }
}

impl Handle<StopBackups> for AdminCall {
    async fn handle(&self, request: StopBackups) -> ApiResult<NoContent> {
        let remote = self.remote(&request.remote).await?;
        if remote.plan.is_none() {
            return Err(ApiError::conflict(format!("no backups go to {}", remote.name)));
        }
        if !request.dry_run {
            operator::end_plan(&self.backups, &remote).await.map_err(remote_error)?;
        }
        Ok(NoContent)
    }
}

impl Handle<StartBackupJob> for AdminCall {
    async fn handle(&self, request: StartBackupJob) -> ApiResult<StartedJob> {
        let kind = match request.kind {
            JobKind::Backup => rows::JobKind::Backup,
            JobKind::Prune => rows::JobKind::Prune,
            JobKind::Check => rows::JobKind::Check,
            JobKind::QuickCheck => rows::JobKind::QuickCheck,
            JobKind::Rehearsal => self.require_level(level::PROVEN_BACKUPS).await.map(|()| rows::JobKind::Rehearsal)?,
            JobKind::Restore | JobKind::Other => {
                return Err(ApiError::invalid("the kind is backup, prune, check, quick_check or rehearsal"));
            }
        };
        let job = operator::ask_job(&self.backups, &self.remote(&request.remote).await?, kind).await;
        Ok(StartedJob { job: job.map_err(remote_error)? })
    }
}

impl Handle<CancelBackupJobs> for AdminCall {
    async fn handle(&self, request: CancelBackupJobs) -> ApiResult<NoContent> {
        operator::cancel(&self.backups, &self.remote(&request.remote).await?)
            .await
            .map(|()| NoContent)
            .map_err(remote_error)
    }
}

impl Handle<ListBackups> for AdminCall {
    async fn handle(&self, request: ListBackups) -> ApiResult<BackupList> {
        let access = RepositoryAccess { passphrase: request.passphrase.map(Secret::new), as_of_ms: request.as_of_ms };
        let catalog = operator::catalog(&self.backups, &self.remote(&request.remote).await?, &access)
            .await
            .map_err(remote_error)?;
        Ok(BackupList {
            schema: 1,
            backups: catalog.backups.iter().map(describe_backup).collect(),
            problems: catalog.problems,
        })
    }
}

impl Handle<RestoreBackups> for AdminCall {
    async fn handle(&self, request: RestoreBackups) -> ApiResult<StartedRestore> {
        let remote = self.remote(&request.remote).await?;
        let access = RepositoryAccess { passphrase: request.passphrase.map(Secret::new), as_of_ms: request.as_of_ms };
        if request.with_deleted_keys {
            self.require_level(level::PROVEN_BACKUPS).await?;
        }
        let choice = RestoreChoice {
            names: request.datasets,
            new_name: request.new_name.clone(),
            at_ms: request.at_ms,
            restores_deleted_keys: request.with_deleted_keys,
        };
        let (backups, job) =
            operator::restore(&self.backups, &remote, &access, choice, request.dry_run).await.map_err(remote_error)?;
        let mut policies = None;
        if let ([backup], Some(new)) = (&backups[..], &request.new_name)
            && backup.kind.is_bucket()
            && backup.name != *new
        {
            // The restore has begun, so its answer must not fail for the sake of this list.
            policies = self.policies_of_source(Rename { old: &backup.name, new }).await.ok();
        }
        Ok(StartedRestore { job, policies, backups: backups.iter().map(describe_backup).collect() })
    }
}

fn check(plan: &BackupPlan) -> ApiResult<()> {
    if plan.every_ms != 0 && !(EVERY_MS_MIN..=EVERY_MS_MAX).contains(&plan.every_ms) {
        return Err(ApiError::invalid("the interval is between a second and ten years, or 0 for none"));
    }
    if plan.keep == KeepRules::default() {
        return Err(ApiError::invalid("the rules keep no backup; give a count or a period"));
    }
    let is_pattern = |text: &String| (1..=PATTERN_LEN_MAX).contains(&text.len()) && !text.contains(char::is_control);
    if plan.only.len() > PATTERNS_MAX || !plan.only.iter().all(is_pattern) {
        return Err(ApiError::invalid(format!(
            "there are at most {PATTERNS_MAX} patterns, of 1 to {PATTERN_LEN_MAX} printable bytes"
        )));
    }
    Ok(())
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn describe_plan(plan: &rows::BackupPlan) -> BackupPlan {
    let rows::KeepRules { last, hours, days, weeks, months, years } = plan.keep;
    BackupPlan {
        every_ms: plan.every_ms,
        keep: KeepRules { last, hours, days, weeks, months, years },
        only: plan.only.clone(),
    }
}

fn describe_job(job: JobRow) -> BackupJob {
    let kind = match job.kind() {
        rows::JobKind::Backup => JobKind::Backup,
        rows::JobKind::Prune => JobKind::Prune,
        rows::JobKind::Check => JobKind::Check,
        rows::JobKind::QuickCheck => JobKind::QuickCheck,
        rows::JobKind::Restore => JobKind::Restore,
        rows::JobKind::Rehearsal => JobKind::Rehearsal,
    };
    let note =
        |note: rows::JobNote| JobNote { dataset: non_empty(note.dataset), text: note.text, problem: note.is_problem };
    let progress = job.progress;
    BackupJob {
        number: job.number,
        kind,
        asked_ms: job.asked_ms,
        began_ms: job.began.map(|began| began.unix_ms),
        ended_ms: job.ended_ms,
        activity: progress.activity,
        done_bytes: progress.done_bytes,
        total_bytes: progress.total_bytes,
        done_datasets: progress.done_datasets,
        total_datasets: progress.total_datasets,
        sent_bytes: progress.sent_bytes,
        freed_bytes: progress.freed_bytes,
        expired_backups: progress.expired_backups,
        notes: progress.notes.into_iter().map(note).collect(),
        problem_count: progress.problem_count,
        error: non_empty(job.error),
    }
}

fn describe_backup(backup: &catalog::Backup) -> Backup {
    Backup {
        id: backup.id.to_string(),
        name: backup.name.clone(),
        kind: site_status::describe_kind(backup.kind),
        path: backup.path(),
        time_ms: backup.facts.unix_ms,
        bytes: backup.facts.bytes,
        group: non_empty(backup.facts.group.clone()),
        deleted: backup.facts.is_last_of_name,
        left_out_count: backup.facts.left_out_count,
    }
}
