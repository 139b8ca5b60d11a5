//! The queue of a remote's jobs, and the results of the last ones.

use proto::keys;
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::remote::change::{EndJob, JobReport};
use proto::remote::rows::{JobKind, JobRow, RemoteRow};
use proto::site::rows::Moment;
use types::ids::RemoteId;

use super::registry;
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::Txn;

/// Jobs that may wait or run.
const OPEN_MAX: u64 = 16;
/// Jobs whose results are kept.
const ENDED_MAX: u64 = 20;

/// Queues a job for a remote. If an equal job is already queued and has not begun, that one serves this request too.
pub(super) fn ask(txn: &mut Txn<'_>, env: &Env, mut remote: RemoteRow, asked: &JobRow) -> Applied<Registered> {
    let name = &remote.name;
    if asked.kind() != JobKind::Restore && remote.plan.is_none() {
        return refuse(Refusal::RemoteState, format!("no backups go to {name}; see bixi backup set"));
    }
    let last = txn.get::<JobRow>(&keys::remotes::remote_job(remote.id(), remote.last_job))?;
    if last.is_some_and(|last| {
        (last.kind, last.is_scheduled) == (asked.kind, asked.is_scheduled)
            && last.restore.is_none()
            && last.began.is_none()
            && is_open(&last)
    }) {
        return Ok(Registered { id: remote.last_job });
    }
    if remote.last_job - remote.ended_job >= OPEN_MAX {
        return refuse(Refusal::RemoteState, format!("{OPEN_MAX} jobs wait for {name}; see bixi backup status"));
    }
    remote.last_job += 1;
    let number = remote.last_job;
    let restore = asked.restore.clone();
    txn.put(
        keys::remotes::remote_job(remote.id(), number),
        &JobRow {
            number,
            kind: asked.kind,
            asked_ms: env.now_ms,
            restore,
            is_scheduled: asked.is_scheduled,
            ..JobRow::default()
        },
    );
    registry::save(txn, &remote);
    Ok(Registered { id: number })
}

/// Marks the remote's unfinished jobs as cancelled. The worker ends them when it sees the mark.
pub(super) fn cancel(txn: &mut Txn<'_>, remote: &RemoteRow) -> Applied {
    for number in remote.ended_job + 1..=remote.last_job {
        let job = row(txn, remote.id(), number)?;
        txn.put(keys::remotes::remote_job(remote.id(), number), &JobRow { is_cancelled: true, ..job });
    }
    Ok(())
}

pub(super) fn report(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, report: &JobReport) -> Applied {
    let job = row(txn, remote, report.job)?;
    if !is_open(&job) {
        return refuse(Refusal::RemoteState, "it was cancelled");
    }
    let began = job.began.or(Some(Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms }));
    txn.put(keys::remotes::remote_job(remote, job.number), &JobRow { began, progress: report.progress.clone(), ..job });
    Ok(())
}

pub(super) fn note_restored(txn: &mut Txn<'_>, remote: RemoteId, number: u64, path: &str) -> Applied {
    txn.put(
        keys::remotes::remote_job(remote, number),
        &JobRow { restored_upto: path.to_owned(), ..row(txn, remote, number)? },
    );
    Ok(())
}

pub(super) fn end(txn: &mut Txn<'_>, env: &Env, mut remote: RemoteRow, end: &EndJob) -> Applied {
    let mut job = row(txn, remote.id(), end.report.job)?;
    if job.number != remote.ended_job + 1 {
        return refuse(Refusal::RemoteState, "it is not the job that runs");
    }
    // A scheduled backup that is cancelled counts as failed, or it would begin again at once.
    let is_of_plan = job.began.is_some_and(|began| began.clock_ms >= remote.record.planned_clock_ms);
    if job.kind() == JobKind::Backup && remote.plan.is_some() && (!job.is_cancelled || job.is_scheduled && is_of_plan) {
        let record = &mut remote.record;
        (record.attempt_clock_ms, record.failure) = (env.clock_ms, end.failure.clone());
        let oldest = job.began.into_iter().chain(end.oldest_counted).min_by_key(|moment| moment.clock_ms);
        if end.failure.is_empty() && env.level >= proto::level::PROVEN_BACKUPS {
            record.lag_ms = end.lag_ms;
        }
        record.complete = oldest.filter(|_| end.failure.is_empty()).or(record.complete);
    }
    job.restore.iter_mut().for_each(|order| order.sealed_key.clear());
    let progress = end.report.progress.clone();
    let error = end.error.clone();
    remote.ended_job = job.number;
    txn.put(
        keys::remotes::remote_job(remote.id(), job.number),
        &JobRow { progress, error, ended_ms: Some(env.now_ms), ..job },
    );
    txn.delete(keys::remotes::remote_job(remote.id(), remote.ended_job.saturating_sub(ENDED_MAX)));
    registry::save(txn, &remote);
    Ok(())
}

fn is_open(job: &JobRow) -> bool {
    !job.is_cancelled && job.ended_ms.is_none()
}

fn row(txn: &Txn<'_>, remote: RemoteId, number: u64) -> Applied<JobRow> {
    txn.get(&keys::remotes::remote_job(remote, number))?
        .map_or_else(|| refuse(Refusal::RemoteState, "there is no such job"), Ok)
}
