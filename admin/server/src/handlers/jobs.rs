//! The handler that lists the long jobs of all features in one shape. It reads what the features' own routes answer.

use std::cell::RefCell;
use std::collections::BTreeMap;

use admin_api::backups::{GetBackups, JobKind};
use admin_api::classes::ListClasses;
use admin_api::error::ApiResult;
use admin_api::jobs::{Job, JobList, JobProgress, JobType, ListJobs, mean_rate};
use admin_api::replication::{GetReplication, ReplicationState};
use admin_api::routes::Handle;
use admin_api::sites::{FirstCopy, GetSite};
use platform::clock::Instant;
use proto::level;

use super::errors::{meta_error, object_error};
use super::{AdminCall, bucket_clones};

impl Handle<ListJobs> for AdminCall {
    async fn handle(&self, _: ListJobs) -> ApiResult<JobList> {
        let feature_level = self.objects().cluster().await.map_err(object_error)?.feature_level;
        let mut jobs = self.migration_jobs();
        if feature_level >= level::BUCKET_SNAPSHOTS {
            jobs.append(&mut self.clone_jobs().await?);
        }
        if feature_level >= level::SITES {
            jobs.append(&mut Box::pin(self.first_copies()).await?);
        }
        jobs.append(&mut Box::pin(self.backup_jobs()).await?);
        jobs.append(&mut Box::pin(self.cold_data_jobs()).await?);
        jobs.append(&mut Box::pin(self.replication_jobs()).await?);
        jobs.sort_by(|one, other| (one.job_type, &one.name).cmp(&(other.job_type, &other.name)));
        Ok(JobList { schema: 1, jobs })
    }
}

impl AdminCall {
    fn migration_jobs(&self) -> Vec<Job> {
        let running = self.migrations.running(self.meta().platform().clock().now()).into_iter();
        running.map(|one| job(JobType::Migration, one.bucket, Some(one.url), one.progress)).collect()
    }

    async fn clone_jobs(&self) -> ApiResult<Vec<Job>> {
        let clones = self.objects().clones().await.map_err(meta_error)?;
        let described = clones.iter().map(|row| {
            let age_ms = self.now_ms().saturating_sub(row.bucket.created_ms);
            job(JobType::Clone, row.bucket.name.clone(), None, bucket_clones::progress(row).progress().with_age(age_ms))
        });
        Ok(described.collect())
    }

    /// A dataset of which this site has no copy yet is listed before its size is known.
    async fn first_copies(&self) -> ApiResult<Vec<Job>> {
        let site = self.handle(GetSite).await?;
        let copied = site.datasets.into_iter().filter(|one| one.first_copy.is_some() || one.kind.is_none());
        let described = copied.filter(|_| site.peer.is_some()).map(|dataset| {
            let progress = dataset.first_copy.as_ref().map(FirstCopy::progress).unwrap_or_default();
            let name_taken = dataset.name_taken.then(|| "the standby has another bucket or volume of this name".into());
            let problem = name_taken.or(dataset.problem).or_else(|| site.link_problem.clone());
            job(JobType::FirstCopy, dataset.name, site.peer.clone(), JobProgress { problem, ..progress })
        });
        Ok(described.collect())
    }

    async fn backup_jobs(&self) -> ApiResult<Vec<Job>> {
        let status = self.handle(GetBackups).await?;
        let mut jobs = Vec::new();
        for backups in &status.remotes {
            for open in backups.jobs.iter().filter(|job| job.ended_ms.is_none()) {
                let job_type = match open.kind {
                    JobKind::Backup => JobType::Backup,
                    JobKind::Restore => JobType::Restore,
                    JobKind::Prune => JobType::Prune,
                    JobKind::Check | JobKind::QuickCheck => JobType::Check,
                    JobKind::Other => JobType::Other,
                };
                let mut progress = open.progress(status.now_ms);
                progress.problem = backups.remote.problem.clone().or(progress.problem);
                let running = job(job_type, backups.remote.name.clone(), None, progress);
                jobs.push(Job { waiting: open.began_ms.is_none(), ..running });
            }
        }
        Ok(jobs)
    }

    async fn cold_data_jobs(&self) -> ApiResult<Vec<Job>> {
        let mut jobs = Vec::new();
        for tier in self.handle(ListClasses).await?.tiers {
            jobs.extend(tier.moves().map(|moves| job(JobType::ColdMove, tier.remote.clone(), None, moves)));
            jobs.extend(tier.fetches().map(|fetches| job(JobType::ColdFetch, tier.remote.clone(), None, fetches)));
        }
        self.cold_rates.measure(&mut jobs, self.meta().platform().clock().now());
        Ok(jobs)
    }

    async fn replication_jobs(&self) -> ApiResult<Vec<Job>> {
        let buckets = self.handle(GetReplication).await?.buckets;
        let sending = buckets.iter().filter(|one| one.state == ReplicationState::Sending);
        Ok(sending
            .map(|one| job(JobType::Replication, one.bucket.clone(), Some(one.remote.clone()), one.progress()))
            .collect())
    }
}

fn job(job_type: JobType, name: String, other: Option<String>, progress: JobProgress) -> Job {
    Job { job_type, name, other, waiting: false, progress }
}

/// Measures the rate of jobs whose beginning is not stored, from an earlier request that has listed them.
#[derive(Default)]
pub(super) struct ObservedRates(RefCell<BTreeMap<(JobType, String), Observation>>);

#[derive(Clone, Copy)]
struct Observation {
    /// The job's rate is counted from this time, at which it had done so many bytes.
    since: Instant,
    done_bytes: u64,
    last_listed: Instant,
}

impl ObservedRates {
    /// After a longer time between two requests, the job may have ended and another one begun.
    const GAP_MAX_S: u64 = 600;

    fn measure(&self, jobs: &mut [Job], now: Instant) {
        let earlier = self.0.take();
        for Job { job_type, name, progress, .. } in jobs {
            let key = (*job_type, name.clone());
            let first = Observation { since: now, done_bytes: progress.done_bytes, last_listed: now };
            let is_same_job = |known: &Observation| {
                known.done_bytes <= progress.done_bytes
                    && now.saturating_since(known.last_listed).as_secs() <= Self::GAP_MAX_S
            };
            let known = earlier.get(&key).copied().filter(is_same_job).unwrap_or(first);
            let took_ms = now.saturating_since(known.since).as_millis() as u64;
            progress.bytes_per_second = mean_rate(progress.done_bytes - known.done_bytes, took_ms);
            self.0.borrow_mut().insert(key, Observation { last_listed: now, ..known });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Instant, JobProgress, JobType, ObservedRates, job};

    #[test]
    fn a_rate_is_measured_between_requests_and_begins_anew_after_a_gap_or_an_end() {
        let rates = ObservedRates::default();
        let rate_at = |seconds, done_bytes| {
            let mut jobs =
                [job(JobType::ColdMove, "cold".into(), None, JobProgress { done_bytes, ..JobProgress::default() })];
            rates.measure(&mut jobs, Instant(0) + Duration::from_secs(seconds));
            jobs[0].progress.bytes_per_second
        };
        assert_eq!([rate_at(10, 5000), rate_at(12, 5200), rate_at(20, 5200)], [None, Some(100), Some(20)]);
        assert_eq!([rate_at(1000, 9000), rate_at(1001, 9007)], [None, Some(7)]);
        assert_eq!(rate_at(1002, 10), None);
        rates.measure(&mut [], Instant(0) + Duration::from_secs(1003));
        assert_eq!(rate_at(1004, 500), None);
    }
}
