//! `bixi node list|maintenance|drain|undrain`: a node is a process that disks belong to.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::body::to_json;
use admin_api::cluster::SetMaintenance;
use admin_api::disks::DiskCondition::{self, Drained, Draining, In, Silent};
use admin_api::disks::{Disk, DrainDisks};
use admin_api::machines::{ListMachines, Machine, MachineDisk};
use admin_api::status::GetStatus;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{end_dry_run, print_bytes, print_json, print_result, table};
use i18n::sentence;
use platform::Platform;
use serde::Serialize;
use serde_json::json;
use types::size::format_size;

use super::flags::NodeCommand;
use super::{POLL_PERIOD, all, drain_warning, print_draining, summary, wait_drained};

/// How long to wait for a metadata replica to move. It is enough to copy a state of 50 GB at 30 MB/s.
const REPLICA_PATIENCE: Duration = Duration::from_secs(1800);

pub async fn run(platform: Platform, command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => list(&platform, &args).await,
        NodeCommand::Drain { name, wait, change } => {
            let disks = set_draining(&platform, &name, true, &change).await?;
            if wait.wait {
                wait_drained(&platform, &disks, &change).await?;
                wait_replica_moved(&platform, &name, &change).await?;
            }
            Ok(())
        }
        NodeCommand::Maintenance { name, seconds: Some(0), .. } => {
            Err(Failure::usage(format!("--for needs a period; `bixi node maintenance {name} --end` ends one")))
        }
        NodeCommand::Maintenance { name, seconds, change, .. } => {
            set_maintenance(&platform, name, seconds.unwrap_or(0), &change).await
        }
        NodeCommand::Undrain { name, change } => set_draining(&platform, &name, false, &change).await.map(|_| ()),
    }
}

/// Waits while a drained node has a replica of the metadata that another node can take.
async fn wait_replica_moved(platform: &Platform, name: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let clock = platform.clock();
    let deadline = clock.now() + REPLICA_PATIENCE;
    let can_take =
        |one: &Machine| one.answering && !one.holds_metadata && one.disks.iter().any(|own| own.disk.state == In);
    let is_pending = |one: &Machine| one.awaited || one.disks.iter().any(|own| own.disk.is_pending());
    let mut is_told = false;
    loop {
        let machines = admin.call(&ListMachines).await?.body.machines;
        let has_replica = machines.iter().any(|one| one.name == name && one.holds_metadata);
        // The new replica votes before the old one leaves, so there is one too many for a moment.
        let holders = machines.iter().filter(|one| one.holds_metadata).count();
        let is_moving = machines.iter().any(|one| can_take(one) || is_pending(one)) || holders > 3 && holders % 2 == 0;
        let do_all_answer = machines.iter().all(|one| one.answering || one.awaited || !one.holds_metadata);
        if !has_replica {
            return Ok(());
        }
        if !is_moving || !do_all_answer || clock.now() >= deadline {
            eprintln!(
                "{name} still has a replica of the metadata; ask `bixi safe-to-remove node {name}` before you stop it"
            );
            return Ok(());
        }
        if !std::mem::replace(&mut is_told, true) {
            eprintln!("its replica of the metadata is being moved");
        }
        clock.sleep(POLL_PERIOD).await;
    }
}

async fn list(platform: &Platform, args: &ReadArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.access)?;
    let status = admin.call(&GetStatus).await?;
    let nodes = nodes(&status.disks);
    if args.output == Output::Json {
        return print_json(&json!({"schema": 1, "nodes": nodes}));
    }
    // Older servers lack the route, and only the root user may call it.
    let machines = admin.call(&ListMachines).await.map(|list| list.body.machines).unwrap_or_default();
    print_bytes(as_table(&nodes, &machines).as_bytes())?;
    let in_maintenance = |row: &NodeSummary| {
        row.maintenance_until_ms.map(|until| sentence!("safe.maintenance", machine = row.node, until = until))
    };
    let sentences: Vec<_> = summary(&status).into_iter().chain(nodes.iter().filter_map(in_maintenance)).collect();
    Screen::of_user(platform).print_summary(&sentences)
}

/// The sums over the disks of one node.
#[derive(Serialize)]
struct NodeSummary {
    node: String,
    state: DiskCondition,
    /// Why it is silent, if that may end by itself.
    #[serde(skip)]
    pending: Option<String>,
    disks: Vec<u64>,
    disks_in_use: usize,
    shards: u64,
    shard_bytes: u64,
    total_bytes: u64,
    available_bytes: u64,
    maintenance_until_ms: Option<u64>,
}

fn nodes(disks: &[Disk]) -> Vec<NodeSummary> {
    let mut by_node: BTreeMap<&str, Vec<&Disk>> = BTreeMap::new();
    for disk in disks {
        by_node.entry(&disk.node).or_default().push(disk);
    }
    let summary = |(name, disks): (&str, Vec<&Disk>)| {
        let count = |state| disks.iter().filter(|disk| disk.state == state).count();
        NodeSummary {
            node: name.to_owned(),
            state: [In, Draining, Drained].into_iter().find(|state| count(*state) > 0).unwrap_or(Silent),
            pending: disks.iter().find(|disk| disk.is_pending()).map(|disk| disk.condition()),
            disks: disks.iter().map(|disk| disk.disk).collect(),
            disks_in_use: count(In),
            shards: disks.iter().map(|disk| disk.shards).sum(),
            shard_bytes: disks.iter().map(|disk| disk.shard_bytes).sum(),
            total_bytes: disks.iter().map(|disk| disk.total_bytes).sum(),
            available_bytes: disks.iter().map(|disk| disk.available_bytes).sum(),
            maintenance_until_ms: disks.iter().filter_map(|disk| disk.maintenance_until_ms).max(),
        }
    };
    by_node.into_iter().map(summary).collect()
}

fn as_table(nodes: &[NodeSummary], machines: &[Machine]) -> String {
    let row = |row: &NodeSummary| {
        let machine = machines.iter().find(|machine| machine.name == row.node);
        let disks = row.disks.len().to_string();
        vec![
            row.node.clone(),
            row.pending.clone().filter(|_| row.state == Silent).unwrap_or_else(|| row.state.to_string()),
            disks,
            row.shards.to_string(),
            format_size(row.shard_bytes),
            format_size(machine.map_or(row.available_bytes, available_bytes)),
            machine.and_then(|machine| machine.version.as_deref()).unwrap_or("-").to_owned(),
            machine.map_or("-", |machine| if machine.may_stop { "yes" } else { "no" }).to_owned(),
        ]
    };
    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    table(&["NODE", "STATE", "DISKS", "SHARDS", "HELD", "AVAILABLE", "VERSION", "MAY STOP"], &rows)
}

/// Counts a file system once, however many directories are on it.
fn available_bytes(machine: &Machine) -> u64 {
    let is_first = |(index, one): &(usize, &MachineDisk)| {
        !machine.disks[..*index].iter().any(|other| one.shares_filesystem_with.contains(&other.disk.disk))
    };
    machine.disks.iter().enumerate().filter(is_first).map(|(_, one)| one.disk.available_bytes).sum()
}

async fn set_maintenance(platform: &Platform, node: String, seconds: u64, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let screen = Screen::of_user(platform);
    let done = admin.call(&SetMaintenance { node: node.clone(), seconds, dry_run: change.dry_run }).await?;
    if change.dry_run {
        let what = if seconds == 0 { "end" } else { "begin" };
        return end_dry_run(change.output, &format!("would {what}: maintenance of {node}"));
    }
    let Some(until) = done.until_ms else {
        return print_result(change.output, &done.json, &format!("the maintenance of {node} has ended"));
    };
    let machines = admin.call(&ListMachines).await?.body.machines;
    let if_it_stops = machines.iter().find(|machine| machine.name == node).map(|machine| &machine.if_it_fails.sentence);
    let begun = sentence!("safe.maintenance", machine = node, until = until);
    print_result(change.output, &done.json, &screen.say_all(std::iter::once(&begun).chain(if_it_stops)))
}

async fn set_draining(
    platform: &Platform,
    name: &str,
    draining: bool,
    change: &ChangeArgs,
) -> Result<Vec<u64>, Failure> {
    let admin = Admin::new(platform, &change.access)?;
    if draining {
        drain_warning::print(platform, &admin, |row| row.node == name).await?;
    }
    if change.dry_run {
        let nodes = nodes(&all(&admin).await?);
        let Some(node) = nodes.iter().find(|node| node.node == name) else {
            return Err(Failure::not_found(format!("there is no node {name}; see bixi node list")));
        };
        let what = if draining { "drained" } else { "taken back into use" };
        let bytes = format_size(node.shard_bytes);
        return end_dry_run(
            change.output,
            &format!("would be {what}: disks {}, {} shards, {bytes}", to_json(&node.disks), node.shards),
        );
    }
    let done = admin.call(&DrainDisks { disks: Vec::new(), node: name.to_owned(), draining }).await?;
    print_draining(&done, change.output)?;
    Ok(done.body.disks)
}

#[cfg(test)]
mod tests {
    use super::{Disk, Drained, Draining, In, Machine, MachineDisk, available_bytes, nodes};

    #[test]
    fn a_shared_file_system_counts_once() {
        let disks = [(1, vec![2]), (2, vec![1]), (3, vec![])].map(|(disk, shares_filesystem_with)| MachineDisk {
            disk: Disk { disk, available_bytes: 10, ..Disk::default() },
            shares_filesystem_with,
            ..MachineDisk::default()
        });
        assert_eq!(available_bytes(&Machine { disks: disks.into(), ..Machine::default() }), 20);
    }

    #[test]
    fn node_is_drained_when_all_its_disks_are() {
        let disk = |disk, node: &str, state| Disk { disk, node: node.into(), state, shards: 2, ..Disk::default() };
        let state = |disks: &[Disk]| nodes(disks)[0].state;
        assert_eq!(state(&[disk(1, "a", In), disk(2, "a", Drained)]), In);
        assert_eq!(state(&[disk(1, "a", Draining), disk(2, "a", Drained)]), Draining);
        assert_eq!(state(&[disk(1, "a", Drained), disk(2, "a", Drained)]), Drained);
        let two = nodes(&[disk(1, "b", In), disk(2, "a", In), disk(3, "b", In)]);
        assert_eq!((two.len(), two[1].node.as_str(), two[1].shards), (2, "b", 4));
    }
}
