//! `bixi disk list|set|add|drain|undrain|replace|remove`.

mod drain_warning;
pub mod flags;
pub mod node;
pub mod safety;

use std::path::Path;
use std::time::Duration;

use admin_api::cluster::{CheckRemoval, GetPlan};
use admin_api::disks::{AddDisk, ConfigureDisks, Disk, DiskCondition, DrainDisks, DrainedDisks, RemoveDisk};
use admin_api::status::{GetStatus, Status};
use cli::clients::admin::{Admin, Reply};
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{
    end_dry_run, print_bytes, print_change, print_json, print_line, print_result, print_would, table, waits,
};
use i18n::{Sentence, sentence};
use platform::Platform;
use serde_json::json;
use types::size::format_size;

use self::flags::DiskCommand;

/// The intervals between polls of a drain, and between progress lines.
const POLL_PERIOD: Duration = Duration::from_secs(1);
const LINE_EVERY: Duration = Duration::from_secs(10);

pub async fn run(platform: Platform, command: DiskCommand) -> Result<(), Failure> {
    match command {
        DiskCommand::List(args) => list(&platform, args).await,
        DiskCommand::Set { disks, device_class, metadata_only, change } => {
            let request =
                ConfigureDisks { disks, device_class, metadata_only, slow_by_design: None, dry_run: change.dry_run };
            configure(&platform, &request, &change).await
        }
        DiskCommand::AcceptSlow { disks, undo, change } => {
            let request = ConfigureDisks {
                disks,
                slow_by_design: Some(!undo),
                dry_run: change.dry_run,
                ..ConfigureDisks::default()
            };
            configure(&platform, &request, &change).await
        }
        DiskCommand::Add { dir, node, change } => add(&platform, &dir, &node, &change).await,
        DiskCommand::Drain { disks, wait, change } => {
            set_draining(&platform, &disks, true, &change).await?;
            if wait.wait { wait_drained(&platform, &disks, &change).await } else { Ok(()) }
        }
        DiskCommand::Undrain { disks, change } => set_draining(&platform, &disks, false, &change).await,
        DiskCommand::Replace { disk, dir, change } => replace(&platform, disk, &dir, &change).await,
        DiskCommand::Remove { disk, lost, change, .. } => remove(&platform, disk, lost, &change).await,
    }
}

pub async fn all(admin: &Admin) -> Result<Vec<Disk>, Failure> {
    let status = admin.call(&GetStatus).await?;
    Ok(status.body.disks)
}

async fn one(admin: &Admin, disk: u64) -> Result<Disk, Failure> {
    let found = all(admin).await?.into_iter().find(|row| row.disk == disk);
    found.ok_or_else(|| Failure::not_found(format!("there is no disk {disk}; see bixi disk list")))
}

async fn list(platform: &Platform, args: ReadArgs) -> Result<(), Failure> {
    let status = Admin::new(platform, &args.access)?.call(&GetStatus).await?;
    if args.output == Output::Json {
        return print_json(&json!({"schema": 1, "disks": status.disks}));
    }
    print_bytes(as_table(&status.disks).as_bytes())?;
    Screen::of_user(platform).print_summary(&summary(&status))
}

/// The totals, and the next step for disks that are not in use.
pub fn summary(status: &Status) -> Vec<Sentence> {
    let with = |state| {
        status
            .disks
            .iter()
            .filter(move |disk| disk.state == state && !disk.starting && !disk.awaited)
            .map(|disk| disk.disk)
    };
    let used = with(DiskCondition::In).count();
    let count = status.disks.len();
    let free = status.available_bytes;
    let total = status.total_bytes;
    let mut sentences = vec![sentence!("cli.disks", used = used, count = count, free = free, total = total)];
    let pending = Vec::from_iter(status.disks.iter().filter(|disk| disk.is_pending()).map(|disk| disk.disk));
    sentences.extend((!pending.is_empty()).then(|| sentence!("cli.disks_pending", disks = pending)));
    for (state, code) in [
        (DiskCondition::Silent, "cli.disks_silent"),
        (DiskCondition::Failed, "cli.disks_failed"),
        (DiskCondition::Lost, "cli.disks_lost"),
        (DiskCondition::Draining, "cli.disks_draining"),
        (DiskCondition::Drained, "cli.disks_drained"),
    ] {
        let disks: Vec<u64> = with(state).collect();
        sentences.extend(disks.first().map(|first| sentence!(code, disks = disks, first = first)));
    }
    sentences
}

pub fn as_table(disks: &[Disk]) -> String {
    let row = |row: &Disk| {
        vec![
            row.disk.to_string(),
            row.condition(),
            row.node.clone(),
            row.shards.to_string(),
            format_size(row.shard_bytes),
            format_size(row.available_bytes),
            row.path.clone(),
            row.device_class.as_deref().unwrap_or("-").to_owned()
                + if row.metadata_only { ", metadata only" } else { "" }
                + if row.slow { ", slow" } else { "" }
                + if row.slow_by_design { ", slow by design" } else { "" },
        ]
    };
    let rows: Vec<Vec<String>> = disks.iter().map(row).collect();
    table(&["DISK", "STATE", "NODE", "SHARDS", "HELD", "AVAILABLE", "DIRECTORY", "DEVICE"], &rows)
}

async fn configure(platform: &Platform, request: &ConfigureDisks, change: &ChangeArgs) -> Result<(), Failure> {
    let done = Admin::new(platform, &change.access)?.call(request).await?.body;
    let class = request.device_class.as_ref().map(|class| format!("device class {class}"));
    let purpose =
        request.metadata_only.map(|only| if only { "for the metadata alone" } else { "for shards too" }.to_owned());
    let speed =
        request.slow_by_design.map(|slow| if slow { "slow by design" } else { "compared with the others" }.to_owned());
    let disks: Vec<String> = done.disks.iter().map(u64::to_string).collect();
    let what: Vec<String> = class.into_iter().chain(purpose).chain(speed).collect();
    print_change(change, &format!("disk {}: {}", disks.join(", "), what.join(", ")), &done)
}

/// Resolves a relative path on this machine, assuming that the node runs here.
fn absolute(dir: &Path) -> Result<String, Failure> {
    let path = std::path::absolute(dir).map_err(|error| Failure::caused(&dir.display().to_string(), &error))?;
    path.into_os_string().into_string().map_err(|path| Failure::usage(format!("{} is not UTF-8", path.display())))
}

async fn add(platform: &Platform, dir: &Path, node: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let path = absolute(dir)?;
    if change.dry_run {
        return end_dry_run(change.output, &format!("would be added: {path}"));
    }
    let added = admin.call(&AddDisk { path: path.clone(), node: node.to_owned() }).await?;
    print_result(change.output, &added.json, &format!("added disk {}: {path}", added.disk))
}

async fn set_draining(platform: &Platform, disks: &[u64], draining: bool, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    if draining {
        drain_warning::print(platform, &admin, |row| disks.contains(&row.disk)).await?;
    }
    if change.dry_run {
        let mut left = false;
        for disk in disks {
            let row = one(&admin, *disk).await?;
            if row.draining != draining {
                left = true;
                let what = if draining { "drained" } else { "taken back into use" };
                let bytes = format_size(row.shard_bytes);
                print_would(change.output, &format!("would be {what}: disk {disk}, {} shards, {bytes}", row.shards))?;
            }
        }
        return if left { Err(Failure::would_change()) } else { Ok(()) };
    }
    let done = admin.call(&DrainDisks { disks: disks.to_vec(), node: String::new(), draining }).await?;
    print_draining(&done, change.output)
}

/// Prints which disks have started or stopped draining.
pub fn print_draining(done: &Reply<DrainedDisks>, output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        return print_json(&done.json);
    }
    let draining = done.draining;
    for disk in &done.disks {
        let line = if draining {
            format!("disk {disk} is being drained; bixi disk list shows the progress, then bixi disk remove {disk}")
        } else {
            format!("disk {disk} is in use again")
        };
        print_line(&line)?;
    }
    Ok(())
}

/// Waits until the disks are empty, with progress on standard error.
pub async fn wait_drained(platform: &Platform, disks: &[u64], change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let clock = platform.clock();
    let mut last_printed = None;
    loop {
        let mut shards = 0;
        let mut bytes = 0;
        let mut is_counting = false;
        for disk in disks {
            let row = one(&admin, *disk).await?;
            if !row.draining {
                return Err(Failure::conflict(format!("disk {disk} is not drained any more")));
            }
            is_counting |= row.shards == 0 && row.state == DiskCondition::Draining;
            shards += row.shards;
            bytes += row.shard_bytes;
        }
        if shards == 0 && !is_counting {
            return Ok(());
        }
        let now = clock.now();
        if last_printed.is_none_or(|at| now.saturating_since(at) >= LINE_EVERY) {
            eprintln!("{shards} shards with {} are left", format_size(bytes));
            // A drain that ends before its second line needs no explanation, and one goes on without a plan.
            if last_printed.replace(now).is_some()
                && let Ok(plan) = admin.call(&GetPlan).await
            {
                let screen = Screen::of_user(platform);
                waits::reasons(&plan).iter().for_each(|reason| eprintln!("  {}", screen.say(reason)));
            }
        }
        clock.sleep(POLL_PERIOD).await;
    }
}

async fn replace(platform: &Platform, disk: u64, dir: &Path, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let path = absolute(dir)?;
    let row = one(&admin, disk).await?;
    let is_lost = row.state == DiskCondition::Lost;
    let what = if is_lost { "removed" } else { "drained" };
    if change.dry_run {
        return end_dry_run(change.output, &format!("would be added: {path}; disk {disk} would be {what}"));
    }
    let added = admin.call(&AddDisk { path: path.clone(), node: row.node }).await?;
    if is_lost {
        admin.call(&RemoveDisk { disk, lost: false }).await?;
    } else {
        admin.call(&DrainDisks { disks: vec![disk], node: String::new(), draining: true }).await?;
    }
    print_result(
        change.output,
        &json!({"disk": added.disk, "path": path, "replaces": disk, "old": what}),
        &format!("added disk {}: {path}; disk {disk} is {what}", added.disk),
    )
}

async fn remove(platform: &Platform, disk: u64, lost: bool, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    if change.dry_run {
        let row = one(&admin, disk).await?;
        let shards = row.shards;
        if shards > 0 && !lost && row.state != DiskCondition::Lost {
            return Err(Failure::conflict(format!("disk {disk} holds {shards} shards; drain it first")));
        }
        let safety = admin.call(&CheckRemoval { disks: vec![disk], nodes: Vec::new() }).await?;
        if row.state.is_served() && !safety.safe {
            return Err(Failure::conflict(format!("disk {disk} is needed: {}", safety.reason)));
        }
        return end_dry_run(change.output, &format!("would be removed: disk {disk}, {shards} shards"));
    }
    let status = admin.call(&GetStatus).await?;
    let done = admin.call(&RemoveDisk { disk, lost }).await?;
    let rows = &status.disks;
    let own = rows.iter().find(|row| row.disk == disk);
    let is_there = |row: &&Disk| own.is_some_and(|own| row.node == own.node && row.path == own.path);
    let now_there = rows.iter().filter(|row| row.disk != disk && row.state != DiskCondition::Lost).find(is_there);
    print_result(
        change.output,
        &done.json,
        &match now_there {
            Some(other) => format!("removed disk {disk}; its directory is that of disk {} now", other.disk),
            None if lost => format!("removed disk {disk}; what its directory holds is not used any more"),
            None => format!("removed disk {disk}; its directory is not needed any more{}", start_with(rows, own)),
        },
    )
}

/// Names the directories for the node's next start. All of its original ones may have been removed, and a start with
/// only empty directories would create a new cluster.
fn start_with(rows: &[Disk], own: Option<&Disk>) -> String {
    let Some(own) = own else { return String::new() };
    let stays = |row: &&Disk| row.node == own.node && row.disk != own.disk && row.state != DiskCondition::Lost;
    let left: Vec<&str> = rows.iter().filter(stays).map(|row| row.path.as_str()).collect();
    if left.is_empty() {
        return String::new();
    }
    format!("; start {} with {} from now on", own.node, left.join(" "))
}

#[cfg(test)]
mod tests {
    use admin_api::disks::DiskCondition::{Draining, In, Lost};

    use super::{Disk, as_table, start_with};

    #[test]
    fn removing_a_disk_names_the_directories_for_the_next_start() {
        let row = |disk, node: &str, state| Disk {
            disk,
            node: node.into(),
            state,
            path: format!("/d{disk}"),
            ..Disk::default()
        };
        let rows = [row(1, "a", Draining), row(2, "a", In), row(3, "a", Lost), row(4, "b", In), row(5, "a", In)];
        assert_eq!(start_with(&rows, rows.first()), "; start a with /d2 /d5 from now on");
        assert_eq!(start_with(&rows, rows.get(3)), "");
    }

    #[test]
    fn disks_are_listed_with_what_they_hold() {
        let disk = Disk { disk: 3, state: Draining, node: "n".into(), shards: 7, path: "/d".into(), ..Disk::default() };
        let text = as_table(&[disk]);
        let line = text.lines().nth(1).unwrap_or_default();
        let cells: Vec<&str> = line.split_whitespace().collect();
        assert_eq!((cells[0], cells[1], cells[2], cells[3]), ("3", "draining", "n", "7"), "{text}");
        assert_eq!(cells[cells.len() - 2..], ["/d", "-"], "{text}");
    }
}
