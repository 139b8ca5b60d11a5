//! `bixi site verify` and `bixi site drill`: the two ways to find out whether the standby could take over.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::bucket_snapshots::ListBucketSnapshots;
use admin_api::sites::{BeginVerification, Dataset, DatasetOutcome, GetSite, StartDrill, StopDrill};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::input::times::Moment;
use cli::output::{end_dry_run, print_result, printable};
use platform::Platform;
use proto::drill_names;
use s3_client::dates::iso8601;
use serde_json::json;
use types::size::format_size;

use super::names::{kind_of, unique_name};
use super::roles::{lines, report, require_no_obstacle};
use super::status::{begun_ids, pause_after, wait_until};

const CLONE_POLL: Duration = Duration::from_millis(200);

pub async fn verify(platform: &Platform, names: Vec<String>, repair: bool, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let request = BeginVerification { datasets: names, repair, dry_run: change.dry_run };
    let outcomes = admin.call(&request).await?.body;
    if change.dry_run {
        return report(change, &outcomes, |_| "would be compared.".to_owned());
    }
    let begun = begun_ids(&outcomes.datasets);
    let is_verified = |dataset: &&Dataset| begun.contains(&dataset.id);
    let mut last_count = u64::MAX;
    let mut first = None;
    // A repair mends the first differences of each dataset, and only another comparison shows what is left.
    let (last, count) = loop {
        let status = wait_until(platform, &admin, &outcomes.datasets, None, |dataset| {
            dataset.deleted || !dataset.verification.running
        })
        .await?;
        let found: Vec<Dataset> =
            status.datasets.iter().filter(is_verified).filter(|dataset| !dataset.deleted).cloned().collect();
        let differing = found.iter().filter(|dataset| dataset.verification.difference_count > 0);
        let count: u64 = differing.clone().map(|dataset| dataset.verification.difference_count).sum();
        if !repair || count == 0 || count >= std::mem::replace(&mut last_count, count) {
            break (found, count);
        }
        admin
            .call(&BeginVerification {
                datasets: differing.map(|dataset| unique_name(dataset, &status.datasets)).collect(),
                ..request
            })
            .await?;
        first.get_or_insert(found);
    };
    let of = |all: &[Dataset], outcome: &DatasetOutcome| {
        all.iter().find(|dataset| dataset.id == outcome.id).map(|dataset| dataset.verification.clone())
    };
    let repaired = |outcome: &DatasetOutcome| {
        let [before, after] = [first.as_deref().unwrap_or_default(), &last]
            .map(|all| of(all, outcome).unwrap_or_default().difference_count);
        before.saturating_sub(after)
    };
    let describe = |outcome: &DatasetOutcome| match (of(&last, outcome), repaired(outcome)) {
        (None, _) => "was deleted meanwhile.".to_owned(),
        (Some(found), _) if found.difference_count > 0 => {
            format!("differs. Rows or blocks: {}.", found.difference_count)
        }
        (Some(found), 0) => format!("equal, {} compared.", format_size(found.compared_bytes)),
        (Some(_), repaired) => format!("equal now. Rows or blocks repaired: {repaired}."),
    };
    let entry = |outcome: &DatasetOutcome| json!({"id": outcome.id, "name": outcome.name, "obstacle": outcome.obstacle, "verification": of(&last, outcome), "repaired": repaired(outcome)});
    let result = json!({"schema": 1, "datasets": outcomes.datasets.iter().map(entry).collect::<Vec<_>>()});
    print_result(change.output, &result, &lines(&outcomes, describe))?;
    match count {
        0 => require_no_obstacle(&outcomes),
        _ if repair => Err(Failure::failed("the sites still differ; run bixi fsck at both")),
        _ => Err(Failure::failed("the sites differ; --repair fetches what differs anew")),
    }
}

pub async fn start_drill(
    platform: &Platform,
    names: Vec<String>,
    s3_address: Option<String>,
    at: Option<Moment>,
    change: &ChangeArgs,
) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let status = admin.call(&GetSite).await?.body;
    let request = StartDrill {
        datasets: names,
        at_ms: at.map(|at| at.unix_ms(status.now_ms)),
        s3_address,
        dry_run: change.dry_run,
    };
    let outcomes = admin.call(&request).await?.body;
    let buckets: BTreeSet<&String> = status
        .datasets
        .iter()
        .filter(|dataset| kind_of(dataset).is_some_and(|kind| kind.is_bucket()))
        .map(|dataset| &dataset.id)
        .collect();
    // Servers of the release 6211faea do not send the name.
    let clone_name =
        |outcome: &DatasetOutcome| outcome.clone_name.clone().unwrap_or_else(|| drill_names::plain(&outcome.name));
    for outcome in &outcomes.datasets {
        if !change.dry_run && outcome.obstacle.is_none() && buckets.contains(&outcome.id) {
            wait_for_bucket(platform, &admin, clone_name(outcome)).await?;
        }
    }
    report(change, &outcomes, |outcome| {
        let name = printable(&clone_name(outcome));
        let verb = if change.dry_run { "would be" } else { "is" };
        let time = outcome.complete_before_ms.map(|ms| format!(", with everything written before {}", iso8601(ms)));
        format!("{verb} cloned as {name}{}.", time.unwrap_or_default())
    })
}

pub async fn stop_drill(platform: &Platform, change: &ChangeArgs) -> Result<(), Failure> {
    Admin::new(platform, &change.access)?.call_for_bytes(&StopDrill { dry_run: change.dry_run }).await?;
    if change.dry_run {
        return end_dry_run(change.output, "would delete the drill's clones");
    }
    print_result(change.output, &json!({"state": "stopped"}), "The drill has ended, and its clones are deleted.")
}

/// A clone of a bucket appears when its rows are copied.
async fn wait_for_bucket(platform: &Platform, admin: &Admin, bucket: String) -> Result<(), Failure> {
    let request = ListBucketSnapshots { bucket };
    loop {
        let asked = platform.clock().now();
        match admin.call(&request).await {
            Err(failure) if failure.is_not_found() && admin.call(&GetSite).await?.drill.is_some() => {
                pause_after(platform, asked, CLONE_POLL).await
            }
            answer => return answer.map(drop),
        }
    }
}
