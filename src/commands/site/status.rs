//! `bixi site status`, and waiting for a status.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::sites::{Dataset, DatasetOutcome, GetSite, SiteSettings, SiteStatus};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::progress::{Progress, bar, period};
use cli::output::screen::Screen;
use cli::output::{print_json, print_line, printable, table};
use platform::Platform;
use platform::clock::Instant;
use s3_client::dates::iso8601;
use types::size::format_size;

use super::names::is_named;

const POLL_FIRST: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);
/// The pause between polls is this many times as long as the previous poll took, up to `SLOW_POLL_MAX`.
const PAUSE_PER_POLL: u32 = 4;
const SLOW_POLL_MAX: Duration = Duration::from_secs(5);

pub async fn show(platform: &Platform, names: &[String], waits: bool, read: &ReadArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &read.access)?;
    let mut status =
        if waits { follow_first_copy(platform, &admin, names).await? } else { admin.call(&GetSite).await?.body };
    if let Some(unknown) = names.iter().find(|name| !status.datasets.iter().any(|dataset| is_named(dataset, name))) {
        return Err(Failure::not_found(format!("there is no dataset {}", printable(unknown))));
    }
    status.datasets.retain(|dataset| is_meant(dataset, names));
    if read.output == Output::Json {
        print_json(&status)
    } else {
        print_line(&describe(&Screen::of_user(platform), &status))
    }
}

/// Asks for the status until all datasets that had no obstacle are done. What holds them up goes to standard error.
pub async fn wait_until(
    platform: &Platform,
    admin: &Admin,
    outcomes: &[DatasetOutcome],
    deadline: Option<Instant>,
    is_done: impl Fn(&Dataset) -> bool,
) -> Result<SiteStatus, Failure> {
    let awaited = begun_ids(outcomes);
    let mut pause = POLL_FIRST;
    let mut last_problem = None;
    loop {
        let asked = platform.clock().now();
        let status = admin.call(&GetSite).await?.body;
        let Some(open) = status.datasets.iter().find(|dataset| awaited.contains(&dataset.id) && !is_done(dataset))
        else {
            return Ok(status);
        };
        let name = printable(&open.name);
        let problem = status.link_problem.as_ref().or(open.problem.as_ref()).map(|problem| printable(problem));
        if deadline.is_some_and(|deadline| platform.clock().now() >= deadline) {
            let why = problem.map(|problem| format!(" ({problem})")).unwrap_or_default();
            return Err(Failure::unavailable(format!("{name} is not done yet{why}. It goes on; see bixi site status")));
        }
        if pause == POLL_MAX && problem != last_problem {
            problem.iter().for_each(|problem| eprintln!("waiting for {name}: {problem}"));
            last_problem = problem;
        }
        pause_after(platform, asked, pause).await;
        pause = (pause * 5 / 4).min(POLL_MAX);
    }
}

/// Returns the ids of the datasets whose change has begun, which are those without an obstacle.
pub fn begun_ids(outcomes: &[DatasetOutcome]) -> BTreeSet<&String> {
    outcomes.iter().filter(|outcome| outcome.obstacle.is_none()).map(|outcome| &outcome.id).collect()
}

/// Waits before the next poll. A poll that lists thousands of datasets takes long, so the pause grows with it, to leave
/// the server time for its work.
pub async fn pause_after(platform: &Platform, asked: Instant, least: Duration) {
    let took = platform.clock().now().saturating_since(asked);
    platform.clock().sleep((took * PAUSE_PER_POLL).min(SLOW_POLL_MAX).max(least)).await;
}

pub fn describe_settings(settings: &SiteSettings) -> String {
    let bandwidth =
        if settings.bandwidth == 0 { "no limit".to_owned() } else { format!("{}/s", format_size(settings.bandwidth)) };
    let excluded = if settings.exclude.is_empty() {
        String::new()
    } else {
        format!("; excluded: {}", printable(&settings.exclude.join(" ")))
    };
    let [every, history, max_lag] = [settings.every_ms, settings.history_ms, settings.max_lag_ms].map(period);
    let per_account = match settings.history_factor {
        0 => String::new(),
        factor => format!(", up to {factor} times an account's quota"),
    };
    format!(
        "a snapshot every {every}; history: {history}{per_account}; alert at a lag of {max_lag}; bandwidth: {bandwidth}{excluded}"
    )
}

fn is_meant(dataset: &Dataset, names: &[String]) -> bool {
    names.is_empty() || names.iter().any(|name| is_named(dataset, name))
}

async fn follow_first_copy(platform: &Platform, admin: &Admin, names: &[String]) -> Result<SiteStatus, Failure> {
    let progress = Progress::start(platform);
    let mut expected_bytes = 0;
    let mut last_left_bytes = 0u64;
    loop {
        let asked = platform.clock().now();
        let status = admin.call(&GetSite).await?.body;
        let awaited = status
            .datasets
            .iter()
            .filter(|dataset| is_meant(dataset, names) && !dataset.deleted && !dataset.name_taken);
        if status.peer.is_none() || awaited.clone().all(|dataset| dataset.lag_ms.is_some()) {
            progress.finish();
            return Ok(status);
        }
        let left_bytes: u64 = awaited
            .filter_map(|dataset| dataset.first_copy.as_ref())
            .map(|copy| copy.total_bytes.saturating_sub(copy.copied_bytes))
            .sum();
        progress.add(std::mem::replace(&mut last_left_bytes, left_bytes).saturating_sub(left_bytes));
        let more_bytes = (progress.bytes() + left_bytes).saturating_sub(expected_bytes);
        progress.expect(more_bytes);
        expected_bytes += more_bytes;
        pause_after(platform, asked, POLL_MAX / 2).await;
    }
}

fn describe(screen: &Screen, status: &SiteStatus) -> String {
    let mut lines = vec![screen.say_all(&status.summary)];
    lines.extend(status.link_problem.as_ref().map(|problem| format!("The link is down: {}", printable(problem))));
    lines.extend(status.drill.as_ref().map(|drill| {
        let port =
            drill.s3_address.as_ref().map(|address| format!(", with S3 at {}", printable(address))).unwrap_or_default();
        format!("A drill is going on since {}{port}.", iso8601(drill.began_ms))
    }));
    if !status.datasets.is_empty() {
        let row = |dataset: &Dataset| {
            let kind = dataset.kind.map(|kind| kind.to_string());
            let lag = dataset.lag_ms.map(period);
            vec![
                dataset.name.clone(),
                kind.unwrap_or("-".into()),
                dataset.role.to_string(),
                lag.unwrap_or("-".into()),
                notes(dataset),
            ]
        };
        let rows: Vec<Vec<String>> = status.datasets.iter().map(row).collect();
        lines.extend([
            String::new(),
            table(&["DATASET", "KIND", "ROLE", "LAG", "NOTE"], &rows),
            String::new(),
            describe_settings(&status.settings),
        ]);
    }
    lines.join("\n")
}

fn notes(dataset: &Dataset) -> String {
    let differences = dataset.verification.difference_count;
    let notes = [
        dataset.group.as_ref().map(|group| format!("in group {group}")),
        dataset.deleted.then(|| "deleted at the primary".to_owned()),
        dataset.changing.then(|| "changing its role".to_owned()),
        dataset.first_copy.as_ref().map(|copy| bar(&copy.progress())),
        if dataset.name_taken { Some("name taken".to_owned()) } else { dataset.problem.clone() },
        dataset.verification.running.then(|| "being verified".to_owned()),
        (dataset.unreadable_count > 0).then(|| format!("unreadable at the primary: {}", dataset.unreadable_count)),
        (differences > 0).then(|| format!("differences: {differences}")),
        (!dataset.diverged.is_empty()).then(|| format!("diverged states: {}", dataset.diverged.len())),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join("; ")
}
