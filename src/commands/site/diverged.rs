//! `bixi site diverged`: the writes that never reached the other site.

use admin_api::sites::{Dataset, DatasetKind, DiscardDiverged, DivergedState, GetSite, ListDiverged};
use admin_api::volumes::CloneVolume;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output};
use cli::output::{end_dry_run, print_bytes, print_line, print_result, printable, table};
use platform::Platform;
use s3_client::dates::iso8601;
use serde_json::json;
use types::size::format_size;

use super::flags::DivergedArgs;
use super::names::is_called;
use crate::commands::bucket::flags::CloneArgs;
use crate::commands::bucket::snapshots::{self, describe_change};

pub async fn run(platform: &Platform, args: &DivergedArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.change.access)?;
    let change = &args.change;
    let datasets = admin.call(&GetSite).await?.body.datasets;
    let all: Vec<(&Dataset, &DivergedState)> =
        datasets.iter().flat_map(|dataset| dataset.diverged.iter().map(move |state| (dataset, state))).collect();
    let Some(given) = &args.dataset else { return list_states(&all, change.output) };
    let (name, snapshot) = snapshots::split(given);
    let is_meant = |(dataset, state): &&(&Dataset, &DivergedState)| {
        (is_called(dataset, &name) || dataset.id == name)
            && snapshot.as_ref().is_none_or(|snapshot| *snapshot == state.snapshot)
    };
    let &(dataset, state) = all
        .iter()
        .rfind(is_meant)
        .ok_or_else(|| Failure::not_found(format!("{} has no diverged state", printable(given))))?;
    if let Some((other, _)) = all.iter().filter(is_meant).find(|(other, _)| other.id != dataset.id) {
        let [one, other] = [dataset, *other]
            .map(|one| format!("{} for the {}", one.id, one.kind.map(|kind| kind.to_string()).unwrap_or_default()));
        return Err(Failure::usage(format!("several datasets are called {}; say {one}, or {other}", printable(&name))));
    }
    let name = dataset.name.clone();
    let id = Some(dataset.id.clone());
    let number = Some(state.number);
    match &args.clone {
        Some(clone) => make_clone(platform, &admin, (dataset, state), clone, change).await,
        None if args.discard => {
            admin
                .call(&DiscardDiverged { name, id, number, release_holds: args.release_holds, dry_run: change.dry_run })
                .await?;
            let what = format!("{}@{}, with {}", printable(&dataset.name), state.snapshot, amount(dataset, state));
            if change.dry_run {
                return end_dry_run(change.output, &format!("would discard {what}"));
            }
            print_result(change.output, state, &format!("discarded {what}"))
        }
        None => list_writes(&admin, ListDiverged { name, id, number, cursor: None }, change.output).await,
    }
}

/// What a diverged state holds, like "14 objects (31 MiB)".
pub fn amount(dataset: &Dataset, state: &DivergedState) -> String {
    let size = state.bytes.map_or("not measured yet".to_owned(), format_size);
    let (one, many) = match dataset.kind {
        Some(DatasetKind::Volume) => return format!("writes ({size})"),
        _ if state.objects == 0 => return "deletions or other changes".to_owned(),
        Some(DatasetKind::Accounts) => return format!("changes of users or keys ({})", state.objects),
        Some(DatasetKind::Tree) => ("file", "files"),
        _ => ("object", "objects"),
    };
    format!("{} {} ({size})", state.objects, if state.objects == 1 { one } else { many })
}

fn list_states(all: &[(&Dataset, &DivergedState)], output: Output) -> Result<(), Failure> {
    let rows = all.iter().map(|(dataset, state)| {
        vec![format!("{}@{}", dataset.name, state.snapshot), iso8601(state.created_ms), amount(dataset, state)]
    });
    let text = if all.is_empty() {
        "Nothing has diverged.".to_owned()
    } else {
        table(&["STATE", "SET ASIDE", "HOLDS"], &rows.collect::<Vec<_>>())
    };
    let entries = all.iter().map(|(dataset, state)| json!({"dataset": dataset.name, "id": dataset.id, "state": state}));
    print_result(output, &json!({"schema": 1, "diverged": entries.collect::<Vec<_>>()}), &text)
}

/// Prints page by page, so a list of any size takes little memory.
async fn list_writes(admin: &Admin, mut request: ListDiverged, output: Output) -> Result<(), Failure> {
    let mut page = admin.call(&request).await?.body;
    let is_json = output == Output::Json;
    let mut separator = "";
    if is_json {
        print_bytes(b"{\"schema\":1,\"changes\":[")?;
    }
    loop {
        let changes = page.changes.iter().map(|change| (json!(change), describe_change(change)));
        let ranges = page.ranges.iter().map(|range| {
            let word = if range.trimmed { "trimmed" } else { "written" };
            (json!(range), format!("{word}  {} bytes at {}", range.length, range.start))
        });
        for (value, text) in changes.chain(ranges) {
            match is_json {
                true => print_bytes(format!("{}{value}", std::mem::replace(&mut separator, ",")).as_bytes())?,
                false => print_line(&text)?,
            }
        }
        request.cursor = page.next;
        if request.cursor.is_none() {
            return if is_json { print_line("]}") } else { Ok(()) };
        }
        page = admin.call(&request).await?.body;
    }
}

async fn make_clone(
    platform: &Platform,
    admin: &Admin,
    (dataset, state): (&Dataset, &DivergedState),
    name: &str,
    change: &ChangeArgs,
) -> Result<(), Failure> {
    let source = format!("{}@{}", dataset.name, state.snapshot);
    let name = name.to_owned();
    match dataset.kind {
        Some(DatasetKind::Accounts) => {
            Err(Failure::usage("accounts cannot be cloned; list what diverged, and make it again at the primary"))
        }
        Some(DatasetKind::Volume) if change.dry_run => {
            admin.has_no_volume(&name).await?;
            end_dry_run(change.output, &format!("would clone {source} to {name}"))
        }
        Some(DatasetKind::Volume) => {
            let from = dataset.name.clone();
            let snapshot = state.snapshot.clone();
            let request = CloneVolume {
                from,
                snapshot,
                name,
                size: 0,
                redundancy: String::new(),
                provisioning_request: None,
                trash: None,
            };
            let clone = admin.call(&request).await?.body;
            print_result(change.output, &clone, &format!("cloned {source} to {}", clone.name))
        }
        _ => {
            snapshots::clone(
                platform,
                &CloneArgs {
                    source,
                    name,
                    without_locks: false,
                    no_wait: false,
                    cancel: false,
                    change: change.clone(),
                },
            )
            .await
        }
    }
}
