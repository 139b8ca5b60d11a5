//! The worker `backups` of one remote. It asks for the backups that are due, and runs the remote's jobs in turn.

use std::rc::Rc;
use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::remote::change::RemoteChange;
use proto::remote::questions;
use proto::remote::rows::{JobKind, JobRow, RemoteRow};

use super::context::BackupContext;
use super::running::{self, LeasedRemote};
use crate::error::Result;
use crate::lease::Lease;

/// A backup that was not complete is tried again after this long, or after its interval if that is shorter.
const RETRY_MS: u64 = 600_000;

pub(crate) struct Backups {
    context: Rc<BackupContext>,
    lease: Rc<Lease>,
    job_count: u64,
}

impl Backups {
    pub fn new(context: &Rc<BackupContext>, lease: &Rc<Lease>) -> Backups {
        Backups { context: Rc::clone(context), lease: Rc::clone(lease), job_count: 0 }
    }

    /// Runs the oldest job that has not ended, or else a scheduled one if that is due.
    async fn run_next_job(&mut self) -> Result<()> {
        let Lease { meta, snapshots, needs_probe, .. } = &*self.lease;
        // The row that has woken this worker may be older than the end of its last job.
        let list = self.context.remotes().await?;
        let Some(row) = list.remotes.into_iter().find(|row| row.id() == meta.remote) else { return Ok(()) };
        if row.ended_job == row.last_job {
            let Some(kind) = due_job(&row, list.clock_ms) else { return Ok(()) };
            let scheduled = JobRow { kind: kind.into(), is_scheduled: true, ..JobRow::default() };
            meta.change(RemoteChange::AskJob(scheduled)).await?;
        }
        let jobs = meta.ask(questions::Jobs).await?.jobs;
        // An operator may have cancelled the job since the row was read.
        let Some(job) = jobs.into_iter().find(|job| job.number == row.ended_job + 1 && job.ended_ms.is_none()) else {
            return Ok(());
        };
        let remote = LeasedRemote { meta: meta.clone(), store: self.lease.open(&row).await?, row };
        let _snapshots = if job.kind() == JobKind::Backup { Some(snapshots.lock().await) } else { None };
        let result = Box::pin(running::run(&self.context, &remote, &job)).await;
        needs_probe.set(true);
        result?;
        self.job_count += 1;
        self.context.changed.notify_waiters();
        Ok(())
    }
}

impl Worker for Backups {
    fn name(&self) -> String {
        "backups".into()
    }

    fn state(&self) -> String {
        format!("remote {}: has run {} jobs", self.lease.row().name, self.job_count)
    }

    async fn step(&mut self) -> StepResult {
        let (row, clock_ms) = self.lease.next_row().await;
        if row.ended_job != row.last_job || due_job(&row, clock_ms).is_some() {
            let result = Box::pin(self.run_next_job()).await;
            result.map_err(|error| {
                Problem::new("a job has not begun, or its result is not stored", error, Duration::ZERO)
            })?;
        }
        Ok(Next::Now)
    }
}

fn due_job(row: &RemoteRow, clock_ms: u64) -> Option<JobKind> {
    // The rehearsal goes first: it is short, and backups that keep failing may always be due.
    let rehearsal = super::rehearsing::is_overdue(row, clock_ms).then_some(JobKind::Rehearsal);
    rehearsal.or(is_backup_due(row, clock_ms).then_some(JobKind::Backup))
}

fn is_backup_due(row: &RemoteRow, clock_ms: u64) -> bool {
    let Some(every_ms) = row.plan.as_ref().map(|plan| plan.every_ms).filter(|every_ms| *every_ms != 0) else {
        return false;
    };
    let due_ms = match row.record.failure.is_empty() {
        true => row.record.complete.map_or(0, |began| began.clock_ms.saturating_add(every_ms)),
        false => row.record.attempt_clock_ms.saturating_add(every_ms.min(RETRY_MS)),
    };
    row.outage.is_none() && clock_ms >= due_ms
}

#[cfg(test)]
mod tests {
    use proto::remote::rows::{BackupPlan, Outage};
    use proto::site::rows::Moment;

    use super::{RETRY_MS, RemoteRow, is_backup_due};

    #[test]
    fn a_backup_is_due_at_once_then_after_its_interval_sooner_after_a_failure_and_never_in_an_outage() {
        let every_ms = 10 * RETRY_MS;
        let mut row =
            RemoteRow { plan: Some(BackupPlan { every_ms, ..BackupPlan::default() }), ..RemoteRow::default() };
        assert!(is_backup_due(&row, 5));
        row.record.complete = Some(Moment { unix_ms: 0, clock_ms: 5 });
        assert_eq!([4, 5].map(|more_ms| is_backup_due(&row, every_ms + more_ms)), [false, true]);
        (row.record.failure, row.record.attempt_clock_ms) = ("it broke".into(), 9);
        assert_eq!([8, 9].map(|more_ms| is_backup_due(&row, RETRY_MS + more_ms)), [false, true]);
        row.outage = Some(Outage::default());
        assert!(!is_backup_due(&row, u64::MAX));
    }
}
