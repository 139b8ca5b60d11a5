//! `bixi fs mounts|locks|evict|acknowledge`: who holds what in a tree bucket.

use admin_api::tree_mounts::{
    AcknowledgeSavedChanges, EvictMount, FileLock, ListLocks, ListMounts, SavedChanges, TreeMount,
};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output};
use cli::output::{end_dry_run, print_result, printable, table};
use s3_client::dates::iso8601;
use serde_json::json;

use super::tree::split;

pub async fn mounts(admin: &Admin, source: &str, output: Output) -> Result<(), Failure> {
    let bucket = whole_bucket(source)?;
    let list = admin.call(&ListMounts { bucket: bucket.clone() }).await?.body;
    let rows = Vec::from_iter(list.mounts.iter().map(mount_row));
    let mut lines = vec![table(&["MOUNT", "HOST", "PLACE", "KIND", "STATE", "DELEGATED"], &rows)];
    lines.extend(list.saved_changes.iter().map(describe_saved));
    if !list.saved_changes.is_empty() {
        lines.push(format!("Next: copy what you need from there, and run bixi fs acknowledge {bucket}"));
    }
    print_result(
        output,
        &json!({"schema": 1, "mounts": list.mounts, "saved_changes": list.saved_changes}),
        lines.join("\n").trim_end(),
    )
}

pub async fn locks(admin: &Admin, source: &str, output: Output) -> Result<(), Failure> {
    let (bucket, path) = split(source);
    let top = format!("/{path}/").replace("//", "/");
    let mut locks = Vec::new();
    let mut next = Some(0);
    while let Some(after) = next {
        let page = admin.call(&ListLocks { bucket: bucket.to_owned(), after }).await?.body;
        locks.extend(page.locks.into_iter().filter(|lock| format!("{}/", lock.path).starts_with(&top)));
        next = page.next_after;
    }
    let rows = Vec::from_iter(locks.iter().map(lock_row));
    let text = table(&["PATH", "STATE", "LOCK", "BYTES", "MOUNT", "HOST", "PID"], &rows);
    print_result(output, &json!({"schema": 1, "locks": locks}), text.trim_end())
}

pub async fn evict(admin: &Admin, source: &str, mount: u64, change: &ChangeArgs) -> Result<(), Failure> {
    let found = admin.call(&EvictMount { bucket: whole_bucket(source)?, mount, dry_run: change.dry_run }).await?.body;
    let name = format!("mount {mount} of {}", printable(&found.host));
    if change.dry_run {
        return end_dry_run(change.output, &format!("would evict {name}"));
    }
    let text = format!("evicted {name}; its locks and delegations have ended. Next: unmount it on that machine");
    print_result(change.output, &json!({"schema": 1, "mount": found}), &text)
}

pub async fn acknowledge(admin: &Admin, source: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let bucket = whole_bucket(source)?;
    let saved = admin.call(&ListMounts { bucket: bucket.clone() }).await?.body.saved_changes;
    let result = json!({"schema": 1, "acknowledged": saved});
    if saved.is_empty() {
        return print_result(change.output, &result, &format!("{bucket} has no saved changes to acknowledge"));
    }
    let lines = saved.iter().map(describe_saved).collect::<Vec<_>>().join("\n");
    if change.dry_run {
        return end_dry_run(change.output, &format!("would acknowledge:\n{lines}"));
    }
    admin.call(&AcknowledgeSavedChanges { bucket, ids: saved.iter().map(|one| one.id).collect() }).await?;
    print_result(
        change.output,
        &result,
        &format!("acknowledged:\n{lines}\nThe saved files stay until you remove them."),
    )
}

fn whole_bucket(source: &str) -> Result<String, Failure> {
    match split(source) {
        (bucket, "") => Ok(bucket.to_owned()),
        _ => Err(Failure::usage("mounts belong to a whole bucket; give its name without a path")),
    }
}

fn mount_row(mount: &TreeMount) -> Vec<String> {
    let kind = match mount {
        _ if mount.gateway => "server",
        _ if mount.writeback => "writeback",
        _ => "default",
    };
    let paths = printable(&mount.delegated_paths.join(" "));
    let delegated =
        if paths.is_empty() { mount.delegations.to_string() } else { format!("{}: {paths}", mount.delegations) };
    vec![
        mount.id.to_string(),
        printable(&mount.host),
        printable(&mount.place),
        kind.to_owned(),
        mount.state.clone(),
        delegated,
    ]
}

fn lock_row(lock: &FileLock) -> Vec<String> {
    vec![
        if lock.path.is_empty() { format!("(removed, inode {})", lock.inode) } else { printable(&lock.path) },
        if lock.waiting { "waiting" } else { "held" }.to_owned(),
        format!("{} {}", lock.kind, if lock.exclusive { "exclusive" } else { "shared" }),
        format!("{}-{}", lock.first, lock.last.map_or("end".to_owned(), |last| last.to_string())),
        lock.mount.to_string(),
        printable(&lock.host),
        if lock.pid == 0 { "-".to_owned() } else { lock.pid.to_string() },
    ]
}

fn describe_saved(saved: &SavedChanges) -> String {
    let fate = match saved {
        _ if saved.path.is_empty() => "could be saved nowhere, and are lost".to_owned(),
        _ if saved.local => format!("are saved on its machine, in {}", saved.path),
        _ => format!("are saved in the tree, in {}", saved.path),
    };
    printable(&format!("{}: {} changes of {} {fate}", iso8601(saved.saved_ms), saved.changes, saved.mount))
}
