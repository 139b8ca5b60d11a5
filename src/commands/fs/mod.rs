//! `bixi fs usage|quota|snapshots|restore|rm`. They connect as a mount does, but need no FUSE.

pub mod flags;
pub mod mount;
pub mod tree;

use std::time::Duration;

use client::file::restore;
use client::meta::MetaError;
use platform::Platform;
use proto::tree::change::{Action, Dentry, SetQuota, SetSnapDirectory, SnapshotName};
use proto::tree::errno::Errno;
use proto::tree::query::{Question, TreeStatus};
use proto::tree::rows::{Directory, Quota, Schedule};
use s3_client::dates::iso8601;
use serde_json::json;
use types::size::format_size;

use self::flags::{FsCommand, SnapDirectory, SnapshotsArgs};
use self::tree::{Tree, failure, split};
use crate::failure::Failure;
use crate::flags::{Access, ChangeArgs, Output};
use crate::output::{end_dry_run, print_bytes, print_json, print_line, print_result, table};

const KEEP: u32 = 24;
/// The units of `--every`, in milliseconds.
const UNITS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];

pub async fn run(platform: Platform, command: FsCommand) -> Result<(), Failure> {
    let connect = async |path: &str, access: &Access| {
        Tree::connect(&platform, access, split(path).0, Duration::from_secs(access.timeout)).await
    };
    match command {
        FsCommand::Usage { path, read } => {
            let tree = connect(&path, &read.access).await?;
            tree.client.flush_mounts().await.map_err(failure(&path))?;
            print_usage(&path, directory(&tree, &path).await?.1, read.output)
        }
        FsCommand::Quota { path, bytes, inodes, change } => {
            let tree = connect(&path, &change.access).await?;
            let (inode, found) = directory(&tree, &path).await?;
            let quota =
                Quota { bytes: bytes.unwrap_or(found.quota.bytes), inodes: inodes.unwrap_or(found.quota.inodes) };
            if quota != found.quota {
                stop_if_dry_run(&change, &format!("change the quota of {path}"))?;
                tree.client.manage(Action::SetQuota(SetQuota { inode, quota })).await.map_err(failure(&path))?;
            }
            print_usage(&path, Directory { quota, ..found }, change.output)
        }
        FsCommand::Snapshots(args) => snapshots(&connect(&args.bucket, &args.change.access).await?, &args).await,
        FsCommand::Restore { path, from, change } => {
            let mut tree = connect(&path, &change.access).await?;
            tree.client = tree.client.with_hidden_snapshots();
            restore(&tree, &path, &from, &change).await
        }
        FsCommand::Rm { path, change } => remove(&connect(&path, &change.access).await?, &path, &change).await,
    }
}

async fn snapshots(Tree { client, .. }: &Tree, args: &SnapshotsArgs) -> Result<(), Failure> {
    let SnapshotsArgs { bucket, change, .. } = args;
    if !split(bucket).1.is_empty() {
        return Err(Failure::usage("a snapshot covers a whole bucket; give its name without a path"));
    }
    if let Some(name) = &args.take {
        stop_if_dry_run(change, &format!("take snapshot {name}"))?;
        client.take_snapshot(name).await.map_err(failure(&format!("snapshot {name}")))?;
    } else if let Some(name) = &args.delete {
        stop_if_dry_run(change, &format!("delete snapshot {name}"))?;
        let delete = Action::DeleteSnapshot(SnapshotName { name: name.clone() });
        client.manage(delete).await.map_err(failure(&format!("snapshot {name}")))?;
    } else if let Some(period) = &args.every {
        let before = client.status().await.map_err(failure(bucket))?.schedule.keep;
        let keep = args.keep.unwrap_or(if before == 0 { KEEP } else { before });
        let schedule = Schedule { every_ms: parse_period_ms(period)?, keep };
        stop_if_dry_run(change, &format!("set automatic snapshots: {}", describe(schedule)))?;
        client.manage(Action::SetSchedule(schedule)).await.map_err(failure(bucket))?;
    } else if let Some(wanted) = args.snapdir {
        let is_hidden = wanted == SnapDirectory::Off;
        if is_hidden != client.status().await.map_err(failure(bucket))?.hides_snapshots {
            stop_if_dry_run(change, &format!("switch .snap {}", describe_snap_directory(is_hidden)))?;
            client.set_snap_directory(SetSnapDirectory { is_hidden }).await.map_err(|error| match error {
                MetaError::Failed(refusal) => Failure::conflict(refusal.text),
                error => Failure::failed(format!("{bucket}: {error}")),
            })?;
        }
    }
    print_snapshots(&client.status().await.map_err(failure(bucket))?, change.output)
}

async fn restore(tree: &Tree, path: &str, snapshot: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let to = dentry(tree, path).await?;
    if !tree.client.status().await.map_err(failure(path))?.snapshots.iter().any(|known| known.name == snapshot) {
        return Err(Failure::not_found(format!("there is no snapshot {snapshot}; bixi fs snapshots lists them")));
    }
    let source = tree.client.resolve(format!(".snap/{snapshot}/{}", split(path).1).as_bytes()).await;
    let source = source.map_err(failure(&format!("{path} in snapshot {snapshot}")))?.attributes;
    stop_if_dry_run(change, &format!("replace {path} by its version in snapshot {snapshot}"))?;
    let mount = tree.mount().await?;
    let restored = restore::restore(&mount, source, to).await;
    restored.and(mount.stop().await).map_err(failure(&format!("cannot restore {path}")))?;
    print_done(path, "restored", change.output)
}

async fn remove(tree: &Tree, path: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let at = dentry(tree, path).await?;
    let found = tree.client.ask(Question::Lookup(at.clone())).await.map_err(failure(path))?;
    let files = found.directory.map_or(1, |directory| directory.usage.files);
    stop_if_dry_run(change, &format!("remove {path} (files: {files})"))?;
    tree.client.manage(Action::RemoveAll(at)).await.map_err(failure(path))?;
    print_done(path, "removed", change.output)
}

/// The inode number and totals of `BUCKET[/PATH]`.
async fn directory(tree: &Tree, path: &str) -> Result<(u64, Directory), Failure> {
    let view = tree.client.resolve(split(path).1.as_bytes()).await.map_err(failure(path))?;
    Ok((view.attributes.inode, view.directory.ok_or(Errno::NotDirectory).map_err(failure(path))?))
}

/// The last name of `BUCKET/PATH`, which need not exist.
async fn dentry(tree: &Tree, path: &str) -> Result<Dentry, Failure> {
    let is_plain = split(path).1.split('/').all(|name| !matches!(name, "" | "." | ".." | ".snap"));
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((parent, name)) if is_plain => Ok(Dentry::new(directory(tree, parent).await?.0, name)),
        _ => Err(Failure::usage(format!("{path}: give a path inside the bucket, without `.`, `..` or `.snap`"))),
    }
}

fn parse_period_ms(text: &str) -> Result<u64, Failure> {
    if text == "off" || text == "0" {
        return Ok(0);
    }
    let parsed = UNITS.iter().find_map(|(unit, ms)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(*ms));
    parsed.ok_or_else(|| Failure::usage(format!("--every {text}: give a period such as 30s, 15m, 1h or 7d, or off")))
}

fn describe(Schedule { every_ms, keep }: Schedule) -> String {
    let (unit, ms) = UNITS.into_iter().find(|(_, ms)| every_ms.is_multiple_of(*ms)).unwrap_or(("ms", 1));
    if every_ms == 0 { "off".to_owned() } else { format!("every {}{unit}, keeping {keep}", every_ms / ms) }
}

fn describe_snap_directory(is_hidden: bool) -> &'static str {
    if is_hidden { "off" } else { "on" }
}

fn stop_if_dry_run(change: &ChangeArgs, action: &str) -> Result<(), Failure> {
    if change.dry_run {
        return end_dry_run(change.output, &format!("would {action}"));
    }
    Ok(())
}

fn print_usage(path: &str, Directory { usage, quota, .. }: Directory, output: Output) -> Result<(), Failure> {
    let [bytes_max, inodes_max] = [quota.bytes, quota.inodes].map(|limit| (limit > 0).then_some(limit));
    if output == Output::Json {
        return print_json(&json!({
            "schema": 1, "path": path, "bytes": usage.bytes, "files": usage.files, "directories": usage.directories,
            "quota_bytes": bytes_max, "quota_inodes": inodes_max,
        }));
    }
    let row = vec![
        path.to_owned(),
        format_size(usage.bytes.try_into().unwrap_or(0)),
        usage.files.to_string(),
        usage.directories.to_string(),
        bytes_max.map_or("-".to_owned(), format_size),
        inodes_max.map_or("-".to_owned(), |limit| limit.to_string()),
    ];
    print_bytes(table(&["PATH", "SIZE", "FILES", "DIRECTORIES", "SIZE QUOTA", "INODE QUOTA"], &[row]).as_bytes())
}

fn print_snapshots(status: &TreeStatus, output: Output) -> Result<(), Failure> {
    let TreeStatus { snapshots, schedule, hides_snapshots, .. } = status;
    if output == Output::Json {
        let rows = snapshots
            .iter()
            .map(|one| json!({"name": one.name, "created_ms": one.created_ms, "automatic": one.is_automatic}));
        let schedule = (schedule.every_ms > 0).then(|| json!({"every_ms": schedule.every_ms, "keep": schedule.keep}));
        return print_json(&json!({
            "schema": 1, "snapshots": rows.collect::<Vec<_>>(), "schedule": schedule, "snapshots_hidden": hides_snapshots,
        }));
    }
    let rows: Vec<_> = snapshots.iter().map(|one| vec![one.name.clone(), iso8601(one.created_ms)]).collect();
    let (schedule, snap_directory) = (describe(*schedule), describe_snap_directory(*hides_snapshots));
    print_line(&format!(
        "{}\n.snap: {snap_directory}\nautomatic snapshots: {schedule}",
        table(&["SNAPSHOT", "TAKEN"], &rows)
    ))
}

fn print_done(path: &str, done: &str, output: Output) -> Result<(), Failure> {
    print_result(output, &json!({"path": path, "state": done}), &format!("{done} {path}"))
}
