//! `bixi site switchover|failover|rejoin`. The server begins a change, and these wait until it is done.

use std::time::Duration;

use admin_api::sites::{
    Dataset, DatasetKind, DatasetOutcome, DatasetOutcomes, DatasetRole, DivergedState, FailOver, GetSite, RejoinSite,
    STANDBY_BEHIND, SiteStatus, SwitchOver,
};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::input::times::Moment;
use cli::output::{end_dry_run, print_result, printable};
use platform::Platform;
use platform::clock::Instant;
use proto::site::own_settings::SiteSetting;
use s3_client::dates::iso8601;
use serde_json::json;

use super::diverged::amount;
use super::flags::RoleArgs;
use super::status::{pause_after, wait_until};

const CATCH_UP_POLL: Duration = Duration::from_millis(500);
/// A longer `--wait` counts as this.
const WAIT_MAX: Duration = Duration::from_secs(365 * 86_400);

pub async fn switchover(platform: &Platform, args: &RoleArgs, detach: bool) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.change.access)?;
    let deadline = deadline(platform, args);
    let dry_run = args.change.dry_run;
    let request = SwitchOver { datasets: args.datasets.clone(), detach, dry_run };
    let mut has_said_so = false;
    let outcomes = loop {
        let asked = platform.clock().now();
        match admin.call(&request).await {
            Err(failure) if failure.api_code == STANDBY_BEHIND && !dry_run && platform.clock().now() < deadline => {
                if !std::mem::replace(&mut has_said_so, true) {
                    eprintln!("waiting while the primary goes on: {}", failure.message);
                }
                pause_after(platform, asked, CATCH_UP_POLL).await;
            }
            answer => break answer?.body,
        }
    };
    if !dry_run {
        let after = wait_until(platform, &admin, &outcomes.datasets, Some(deadline), is_primary).await?;
        let has_moved = |dataset: &&Dataset| outcomes.datasets.iter().any(|outcome| outcome.id == dataset.id);
        if after.datasets.iter().filter(has_moved).any(has_accounts) {
            name_own_settings();
        }
    }
    let text =
        if dry_run { "would be written here from now on." } else { "is written here from now on. Nothing was lost." };
    report(&args.change, &outcomes, |_| text.to_owned())
}

pub async fn failover(platform: &Platform, args: &RoleArgs, at: Option<Moment>, force: bool) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.change.access)?;
    let deadline = deadline(platform, args);
    let dry_run = args.change.dry_run;
    let before = admin.call(&GetSite).await?.body;
    let request =
        FailOver { datasets: args.datasets.clone(), at_ms: at.map(|at| at.unix_ms(before.now_ms)), force, dry_run };
    let outcomes = admin.call(&request).await?.body;
    let after = if dry_run {
        before.clone()
    } else {
        wait_until(platform, &admin, &outcomes.datasets, Some(deadline), is_primary).await?
    };
    let describe = |outcome: &DatasetOutcome| {
        let Some(time) = outcome.complete_before_ms.map(iso8601) else {
            return "has all that this site had.".to_owned();
        };
        match newly_diverged(&before, &after, outcome) {
            Some((dataset, state)) => format!(
                "has everything written before {time}. Later writes that reached this site are kept in {}@{}.",
                printable(&dataset.name),
                state.snapshot
            ),
            None => format!("has everything written before {time}. Later writes are missing."),
        }
    };
    let with_losses = |outcome: &DatasetOutcome| {
        let known = before.datasets.iter().find(|dataset| dataset.id == outcome.id);
        let lost = match known.map_or(0, |dataset| dataset.unreadable_count) {
            0 => String::new(),
            count => format!(" Objects that the primary could not read have no bytes: {count}."),
        };
        describe(outcome) + &lost
    };
    let reported = report(&args.change, &outcomes, with_losses);
    if after.datasets.iter().any(has_accounts) && !before.datasets.iter().any(has_accounts) {
        eprintln!(
            "The other site's root credentials still rule all buckets here. If that site was attacked, find them with bixi key list, \
             and delete them with bixi key delete."
        );
        name_own_settings();
    }
    reported
}

fn has_accounts(dataset: &Dataset) -> bool {
    dataset.kind == Some(DatasetKind::Accounts) && is_primary(dataset)
}

fn name_own_settings() {
    eprintln!(
        "Each site has these for itself. Make those here that the other site had; bixi status names what is lacking."
    );
    for setting in SiteSetting::ALL {
        setting.command().inspect(|command| eprintln!("  {}: {command}", setting.name()));
    }
}

pub async fn rejoin(platform: &Platform, args: &RoleArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.change.access)?;
    let deadline = deadline(platform, args);
    let dry_run = args.change.dry_run;
    let before = admin.call(&GetSite).await?.body;
    let outcomes = admin.call(&RejoinSite { datasets: args.datasets.clone(), dry_run }).await?.body;
    if outcomes.datasets.is_empty() {
        return print_result(args.change.output, &outcomes, "Nothing is fenced here, so nothing has to rejoin.");
    }
    if dry_run {
        return report(&args.change, &outcomes, |_| "would become a standby.".to_owned());
    }
    let has_rejoined = |dataset: &Dataset| {
        dataset.role != DatasetRole::Fenced
            && !dataset.changing
            && dataset.diverged.iter().all(|state| state.bytes.is_some())
    };
    let after = wait_until(platform, &admin, &outcomes.datasets, Some(deadline), has_rejoined).await?;
    let peer = printable(after.peer.as_deref().unwrap_or_default());
    let describe = |outcome: &DatasetOutcome| match newly_diverged(&before, &after, outcome) {
        Some((dataset, state)) => format!(
            "{} never reached {peer}. They are kept in {}@{}.",
            amount(dataset, state),
            printable(&dataset.name),
            state.snapshot
        ),
        None => format!("everything had reached {peer}."),
    };
    let entry = |outcome: &DatasetOutcome| json!({"id": outcome.id, "name": outcome.name, "obstacle": outcome.obstacle, "diverged": newly_diverged(&before, &after, outcome).map(|(_, state)| state)});
    let result = json!({"schema": 1, "datasets": outcomes.datasets.iter().map(entry).collect::<Vec<_>>()});
    print_result(args.change.output, &result, &lines(&outcomes, describe))
}

/// Prints a line for each dataset, and fails if one had an obstacle.
pub fn report(
    change: &ChangeArgs,
    outcomes: &DatasetOutcomes,
    describe: impl Fn(&DatasetOutcome) -> String,
) -> Result<(), Failure> {
    if change.dry_run {
        return end_dry_run(change.output, &lines(outcomes, describe));
    }
    print_result(change.output, outcomes, &lines(outcomes, describe))?;
    require_no_obstacle(outcomes)
}

pub fn require_no_obstacle(outcomes: &DatasetOutcomes) -> Result<(), Failure> {
    match outcomes.datasets.iter().filter(|outcome| outcome.obstacle.is_some()).count() {
        0 => Ok(()),
        count => Err(Failure::partial(format!("left out: {count} of {} datasets", outcomes.datasets.len()))),
    }
}

pub fn lines(outcomes: &DatasetOutcomes, describe: impl Fn(&DatasetOutcome) -> String) -> String {
    let text_of = |outcome: &DatasetOutcome| {
        outcome
            .obstacle
            .as_ref()
            .map_or_else(|| describe(outcome), |obstacle| format!("left out: {}.", printable(obstacle)))
    };
    outcomes
        .datasets
        .iter()
        .map(|outcome| format!("{}: {}", printable(&outcome.name), text_of(outcome)))
        .collect::<Vec<_>>()
        .join("\n")
}

fn deadline(platform: &Platform, args: &RoleArgs) -> Instant {
    platform.clock().now() + Duration::from_millis(args.wait).min(WAIT_MAX)
}

fn is_primary(dataset: &Dataset) -> bool {
    dataset.role == DatasetRole::Primary && !dataset.changing
}

fn newly_diverged<'a>(
    before: &SiteStatus,
    after: &'a SiteStatus,
    outcome: &DatasetOutcome,
) -> Option<(&'a Dataset, &'a DivergedState)> {
    let is_it = |dataset: &&Dataset| dataset.id == outcome.id;
    let known =
        before.datasets.iter().find(is_it).and_then(|dataset| dataset.diverged.last()).map(|state| state.number);
    let dataset = after.datasets.iter().find(is_it)?;
    Some((dataset, dataset.diverged.last().filter(|state| Some(state.number) > known)?))
}
