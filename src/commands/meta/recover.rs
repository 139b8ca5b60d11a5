//! `bixi meta recover`: says what may be lost, asks, and has `node::recovery` do the rest.

use std::path::{Path, PathBuf};

use admin_api::metadata::FinishRecovery;
use admin_api::status::GetStatus;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::output::progress::Progress;
use cli::output::{ask_to_type, end_dry_run, print_result, printable, shell_word};
use metaserver::backup::directory::Reach;
use node::recovery::recover::{RecoverOptions, Recovery, RecoveryPlan};
use platform::Platform;
use s3_client::dates::iso8601;
use serde_json::json;

use super::flags::RecoverArgs;
use crate::server::state;

pub async fn run(platform: &Platform, args: RecoverArgs) -> Result<(), Failure> {
    let RecoverArgs { dirs, from, absent, up_to_damage, stop_before, yes, change, .. } = args;
    let from = from.as_deref().map(existing).transpose()?;
    let start: Vec<String> = dirs.iter().map(|dir| shell_word(&dir.to_string_lossy())).collect();
    // A disk that is gone may have left no directory.
    let dirs: Vec<PathBuf> = dirs.into_iter().filter(|dir| dir.exists()).collect();
    if dirs.is_empty() {
        return Err(Failure::not_found("none of these directories exists"));
    }
    eprintln!("asking the other nodes, and checking the sources");
    let options = RecoverOptions { dirs, from, absent, up_to_damage, stop_before, engine: state::engine() };
    let recovery = Recovery::prepare(platform, options).await?;
    let plan = recovery.plan.clone();
    if change.dry_run {
        return end_dry_run(change.output, &describe(&plan, stop_before));
    }
    eprintln!("{}", describe(&plan, stop_before));
    if !yes {
        match ask_to_type("Type `recover` to go on: ")? {
            None => return Err(Failure::usage("the metadata would go back to that state; say --yes if that is meant")),
            Some(typed) if typed == "recover" => {}
            Some(_) => return Err(Failure::failed("nothing was done")),
        }
    }
    let progress = Progress::start(platform);
    progress.expect(plan.copied_bytes);
    let recovered = recovery.run(&|bytes| progress.add(bytes)).await;
    progress.finish();
    recovered?;
    let result = json!({
        "incarnation": plan.incarnation,
        "source": plan.source.to_string_lossy(),
        "index": plan.reach.position.index,
        "last_change_ms": plan.reach.changed_ms,
        "entries_left_out": plan.source_end.position.index - plan.reach.position.index,
        "absent": plan.absent,
    });
    let text = format!(
        "The metadata is recovered. Start this node:\n\n  bixi server {}\n\nThen run `bixi fsck`, start a new backup, and \
         run `bixi meta recover --finish` when you are content. Until then, or for a week, no shard is deleted.",
        start.join(" ")
    );
    print_result(change.output, &result, &text)
}

pub async fn finish(platform: &Platform, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    if change.dry_run {
        return match admin.call(&GetStatus).await?.meta.keeps_shards_seconds {
            Some(_) => end_dry_run(change.output, "would finish the recovery; no other source can be used then"),
            None => Ok(()),
        };
    }
    let done = admin.call(&FinishRecovery).await?;
    let text = match done.finished {
        true => "the recovery is finished; unneeded shards and the old replicas are being deleted",
        false => "there is no recovery to finish",
    };
    print_result(change.output, &done.json, text)
}

fn existing(path: &Path) -> Result<PathBuf, Failure> {
    if !path.is_dir() {
        return Err(Failure::not_found(format!("--from {}: there is no such directory", path.display())));
    }
    std::path::absolute(path).map_err(|error| Failure::caused("--from", &error))
}

fn describe_entry(reach: Reach) -> String {
    let time = reach.changed_ms.map_or_else(String::new, |changed_ms| format!(", of {}", iso8601(changed_ms)));
    format!("entry {}{time}", reach.position.index)
}

fn describe_stop(plan: &RecoveryPlan, index: u64) -> String {
    if plan.source_end.position.index < index {
        return format!("- The source ends before entry {index}, so none of its entries is left out.");
    }
    let fate = if plan.is_in_place { "They are removed from this replica for good" } else { "The source keeps them" };
    format!(
        "- The entries from {index} to {}, the source's last, are left out. {fate}. If a replica has applied them, \
         changes that were confirmed to clients are lost, and data that they moved may be unreadable.",
        plan.source_end.position.index
    )
}

fn describe(plan: &RecoveryPlan, stop_before: Option<u64>) -> String {
    let kind = if plan.is_backup { "backup" } else { "replica" };
    let ends = if plan.reach == plan.source_end { "ends with" } else { "is used up to" };
    let mut lines = vec![
        format!("The source is the {kind} in {}. It {ends} {}.", plan.source.display(), describe_entry(plan.reach)),
        "- What was written or changed after that is lost. What was deleted after that comes back, and may be unreadable.".to_owned(),
        "- If the source fell behind while the cluster ran on, older data that was moved meanwhile may be unreadable too.".to_owned(),
        "- Keys, users, policies and exports that were revoked after that are valid again: revoke them again.".to_owned(),
        "- Volumes may go back in time: stop their guests, and then run `bixi volume detach` for each. Mounts must be made again.".to_owned(),
    ];
    lines.extend(stop_before.map(|index| describe_stop(plan, index)));
    lines.extend(plan.damage.iter().map(|damage| format!("- It ends there because {damage}.")));
    lines.extend(
        plan.damaged_rows.iter().map(|why| format!("- Requests that need its damaged rows keep failing: {why}.")),
    );
    if plan.undoes_recovery {
        lines.push("- The source is older than the last recovery: all that was written since that is lost.".to_owned());
    }
    if !plan.present.is_empty() {
        lines.push(format!("- These nodes restart themselves: {}.", plan.present.join(", ")));
    }
    if !plan.absent.is_empty() {
        let absent = plan.absent.join(", ");
        lines.push(format!(
            "- These nodes are absent: {absent}. A replica of theirs may hold more; it is set aside if they return."
        ));
    }
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}
