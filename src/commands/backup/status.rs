//! `bixi backup status`, and waiting for a job.

use std::time::Duration;

use admin_api::backups::{BackupJob, BackupPlan, GetBackups, JobKind, RemoteBackups};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::progress::{Progress, bar, period};
use cli::output::{print_result, printable, table};
use platform::Platform;
use s3_client::dates::iso8601;
use serde_json::json;
use types::size::format_size;

use super::flags::describe_keep;

const POLL_FIRST: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);
/// A job outlives a restart of the server, so the command waits for that too.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SHOWN_JOBS: usize = 6;

pub async fn show(platform: &Platform, name: Option<&str>, read: &ReadArgs) -> Result<(), Failure> {
    let mut status = Admin::new(platform, &read.access)?.call(&GetBackups).await?.body;
    status.remotes.retain(|one| name.is_none_or(|name| one.remote.name == name));
    let text = match (&status.remotes[..], name) {
        ([], Some(name)) => {
            return Err(Failure::not_found(format!("there is no remote {}; see bixi remote list", printable(name))));
        }
        ([], None) => "No backups are set up; see bixi remote add and bixi backup set.".to_owned(),
        (remotes, _) => Vec::from_iter(remotes.iter().map(|remote| describe(remote, status.now_ms))).join("\n\n"),
    };
    print_result(read.output, &status, &text)
}

pub fn leave(output: Output, job: u64) -> Result<(), Failure> {
    print_result(output, &json!({ "job": job }), &format!("Job {job} is asked for; see bixi backup status."))
}

/// Shows a bar until the job has ended, and then its result.
pub async fn follow(
    platform: &Platform,
    admin: &Admin,
    remote: &str,
    number: u64,
    output: Output,
) -> Result<(), Failure> {
    let clock = platform.clock();
    let progress = Progress::start(platform);
    let mut pause = POLL_FIRST;
    let mut heard = clock.now();
    let mut activity = String::new();
    let job = loop {
        clock.sleep(pause).await;
        pause = (pause * 9 / 8).min(POLL_MAX);
        let status = match admin.call(&GetBackups).await {
            Err(failure) if failure.is_temporary() && clock.now() < heard + SILENCE_MAX => continue,
            answer => answer?.body,
        };
        heard = clock.now();
        let mut jobs = status.remotes.into_iter().filter(|one| one.remote.name == remote).flat_map(|one| one.jobs);
        let job =
            jobs.find(|job| job.number == number).ok_or_else(|| Failure::not_found("the job or its remote is gone"))?;
        if job.ended_ms.is_some() {
            break job;
        }
        progress.follow(&job.progress(status.now_ms));
        if std::mem::replace(&mut activity, job.activity) != activity {
            progress.show(&activity);
        }
    };
    progress.finish();
    print_result(output, &job, &Vec::from_iter(notes(&job).chain([result(&job)])).join("\n"))?;
    match (&job.error, job.problem_count) {
        (Some(error), _) => Err(Failure::failed(printable(error))),
        (None, 0) => Ok(()),
        (None, count) => Err(Failure::partial(format!("problems: {count}"))),
    }
}

pub fn describe_plan(plan: &BackupPlan) -> String {
    let every =
        if plan.every_ms == 0 { "only on request".to_owned() } else { format!("every {}", period(plan.every_ms)) };
    let only = if plan.only.is_empty() { String::new() } else { format!(", only {}", printable(&plan.only.join(" "))) };
    format!("{every}, keeping {}{only}", describe_keep(plan.keep))
}

fn describe(
    RemoteBackups {
        remote,
        plan,
        last_complete_ms,
        overdue,
        failure,
        damage,
        last_rehearsal_ms,
        rehearsal_failure,
        jobs,
    }: &RemoteBackups,
    now_ms: u64,
) -> String {
    let last = match last_complete_ms {
        Some(at_ms) => format!(
            "The last complete backup began at {}, {} ago.",
            iso8601(*at_ms),
            period(now_ms.saturating_sub(*at_ms))
        ),
        None => "There is no complete backup yet.".to_owned(),
    };
    let rehearsed = match last_rehearsal_ms {
        Some(at_ms) => format!(
            "A rehearsal of a restore last succeeded at {}, {} ago.",
            iso8601(*at_ms),
            period(now_ms.saturating_sub(*at_ms))
        ),
        None => "No rehearsal of a restore has succeeded yet.".to_owned(),
    };
    let lines = [
        Some(format!(
            "{} ({}): {}",
            remote.name,
            remote.url,
            plan.as_ref().map_or("no backups go there".into(), describe_plan)
        )),
        plan.as_ref().map(|_| last + if *overdue { " The next is overdue." } else { "" }),
        plan.as_ref().map(|_| rehearsed),
        rehearsal_failure.as_ref().map(|failure| format!("The last rehearsal has failed: {failure}.")),
        remote.problem.as_ref().map(|problem| format!("The remote does not work: {problem}.")),
        failure.as_ref().map(|failure| format!("The last backup was not complete: {failure}.")),
        damage.as_ref().map(|damage| format!("Damage was found: {damage}.")),
    ];
    let mut lines = Vec::from_iter(lines.iter().flatten().map(|line| printable(line)));
    let row = |job: &BackupJob| {
        vec![
            job.number.to_string(),
            job.kind.to_string(),
            iso8601(job.began_ms.unwrap_or(job.asked_ms)),
            state(job, now_ms),
        ]
    };
    let open_count = jobs.iter().filter(|job| job.ended_ms.is_none()).count();
    let rows = Vec::from_iter(jobs[jobs.len().saturating_sub(SHOWN_JOBS + open_count)..].iter().map(row));
    lines.extend((!rows.is_empty()).then(|| format!("\n{}", table(&["JOB", "KIND", "BEGAN", "STATE"], &rows))));
    let last_result = jobs.iter().rfind(|job| job.ended_ms.is_some());
    lines.extend(last_result.filter(|job| job.problem_count > 0).into_iter().flat_map(notes));
    lines.join("\n")
}

fn state(job: &BackupJob, now_ms: u64) -> String {
    match (job.began_ms, job.ended_ms) {
        (_, Some(_)) => result(job),
        (None, None) => "waits".to_owned(),
        (Some(_), None) => format!("{} {}", bar(&job.progress(now_ms)), job.activity),
    }
}

fn notes(job: &BackupJob) -> impl Iterator<Item = String> {
    let unlisted = job.problem_count.saturating_sub(job.notes.iter().filter(|note| note.problem).count() as u64);
    let lines = job.notes.iter().map(|note| {
        printable(&format!(
            "{}{}.",
            note.dataset.as_ref().map(|name| format!("{name}: ")).unwrap_or_default(),
            note.text
        ))
    });
    lines.chain((unlisted > 0).then(|| format!("More problems: {unlisted}.")))
}

/// One line about a job that has ended.
fn result(job: &BackupJob) -> String {
    let [read, sent, freed] = [job.done_bytes, job.sent_bytes, job.freed_bytes].map(format_size);
    let datasets = job.done_datasets;
    let expired = job.expired_backups;
    let figures = match job.kind {
        JobKind::Backup => format!("datasets: {datasets}, read: {read}, sent: {sent}, expired backups: {expired}"),
        JobKind::Prune => format!("expired backups: {expired}, deleted: {freed}, written anew: {sent}"),
        JobKind::Restore => format!("datasets: {datasets}, size: {read}"),
        JobKind::Check | JobKind::QuickCheck | JobKind::Rehearsal | JobKind::Other => format!("data read: {read}"),
    };
    match (&job.error, job.problem_count) {
        (Some(error), _) => format!("Failed: {}", printable(error)),
        (None, 0) => format!("Done ({figures})."),
        (None, count) => format!("Done, with problems: {count} ({figures})."),
    }
}
