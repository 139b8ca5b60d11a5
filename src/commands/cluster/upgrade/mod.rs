//! `bixi cluster upgrade`: replaces the program node by node where systemd runs it, and names the steps elsewhere.
//!
//! At most one node is down at a time, and only while the cluster is healthy otherwise. The command keeps no state:
//! nodes that run the program already are skipped, so an interrupted upgrade is continued by running it again. It
//! never finalizes, because there is no way back from that.

mod health;
mod rollout;
mod service;

use std::io::IsTerminal;
use std::path::Path;

use admin_api::disks::Disk;
use admin_api::status::Status;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Output;
use cli::output::{print_json, print_line, printable};
use node::directories::checked_json;
use node::directories::identity::IDENTITY;
use node::directories::naming::{NODE_FILE, NodeFile};
use platform::Platform;
use proto::disk::identity::Identity;
use serde_json::json;

use self::health::HealthGate;
use self::rollout::ManagedNode;
use self::service::{Program, Service};
use super::flags::UpgradeArgs;

const FINALIZE: &str = "When all nodes run the new program and you will not go back: bixi cluster finalize";

pub async fn run(platform: &Platform, args: &UpgradeArgs) -> Result<(), Failure> {
    if args.ssh.as_ref().is_some_and(|ssh| !ssh.contains("{node}")) {
        return Err(Failure::usage("--ssh needs {node} in it, like 'ssh root@{node}'"));
    }
    let program = Program::read(args.program.as_deref().unwrap_or(Path::new("/proc/self/exe")))?;
    let admin = Admin::new(platform, &args.change.access)?.only_given_node();
    let gate = HealthGate { platform, admin: &admin, args };
    let plan = Plan::make(&gate, &program).await?;
    if args.change.dry_run {
        plan.print(args)?;
        return if plan.managed.is_empty() && plan.by_hand.is_empty() { Ok(()) } else { Err(Failure::would_change()) };
    }
    let is_interactive = std::io::stdin().is_terminal() && args.change.output == Output::Table;
    if is_interactive && plan.managed.is_empty() && plan.current.is_empty() {
        return guide(&gate, &plan.by_hand).await;
    }
    rollout::run(&gate, &plan.managed, &program).await?;
    plan.print(args)
}

/// The nodes, grouped by what the upgrade does with them.
#[derive(Default)]
struct Plan {
    /// The nodes that run the new program already.
    current: Vec<String>,
    managed: Vec<ManagedNode>,
    by_hand: Vec<String>,
}

impl Plan {
    async fn make(gate: &HealthGate<'_>, program: &Program) -> Result<Plan, Failure> {
        let status = gate.healthy().await?;
        let args = gate.args;
        let mut plan = Plan::default();
        for disk in one_disk_per_node(&status) {
            let name = disk.node.clone();
            let shell = args.ssh.as_deref().or_else(|| is_local(&status, disk).then_some("sh -c"));
            let service = shell.map(|shell| Service::new(&name, shell, &args.unit)).transpose()?;
            match service.map(|service| (service.serving(&disk.path), service)) {
                Some((Ok(before), _)) if before.sha256 == program.sha256 => plan.current.push(name),
                Some((Ok(before), service)) => plan.managed.push(ManagedNode { name, service, before }),
                Some((Err(failure), _)) if args.ssh.is_some() => {
                    return Err(Failure::failed(format!("{name}: {}; nothing was changed", failure.message)));
                }
                _ => plan.by_hand.push(name),
            }
        }
        for name in plan.managed.iter().map(|node| &node.name).chain(&plan.by_hand) {
            gate.may_restart(name).await?;
        }
        Ok(plan)
    }

    fn print(&self, args: &UpgradeArgs) -> Result<(), Failure> {
        let dry_run = args.change.dry_run;
        if args.change.output == Output::Json {
            let upgraded: Vec<&String> = self.managed.iter().map(|node| &node.name).collect();
            return print_json(&json!({
                "schema": 1, "dry_run": dry_run, "current": self.current, "upgraded": upgraded, "by_hand": self.by_hand,
            }));
        }
        let mut lines: Vec<String> = self.current.iter().map(|name| format!("{name}: runs this program")).collect();
        let verb = if dry_run { "would be" } else { "was" };
        lines.extend(self.managed.iter().map(|ManagedNode { name, before, .. }| {
            format!("{name}: {verb} restarted with the new program, keeping the old one as {}.previous", before.path)
        }));
        if !self.by_hand.is_empty() {
            lines.push("These nodes are left to you, one at a time, unless they are upgraded already:".to_owned());
            lines.extend(self.by_hand.iter().map(|name| format!("  {}", instruction(name))));
            lines.push("After each, wait until `bixi cluster upgrade --dry-run` shows this list again.".to_owned());
            lines.push(
                "Where systemd runs a node, this command does it: run it there as root, or use --ssh.".to_owned(),
            );
        }
        lines.iter().try_for_each(|line| print_line(&printable(line)))?;
        print_line(FINALIZE)
    }
}

/// Leads an operator at a terminal through the nodes.
async fn guide(gate: &HealthGate<'_>, nodes: &[String]) -> Result<(), Failure> {
    for name in nodes {
        gate.may_restart(name).await?;
        print_line(&format!("{} Then press Enter.", instruction(name)))?;
        if std::io::stdin().read_line(&mut String::new()).unwrap_or(0) == 0 {
            return Err(Failure::partial("stopped; run the command again to continue"));
        }
        print_line("Waiting for the cluster to be healthy.")?;
        gate.settle(|| Ok(())).await.map_err(|Failure { message, .. }| {
            Failure::partial(format!("{message}. Start the old program on {} again", printable(name)))
        })?;
    }
    print_line(FINALIZE)
}

fn instruction(node: &str) -> String {
    format!("On {}: keep a copy of the old program, install the new one, and restart the server.", printable(node))
}

/// The leader's node comes last, so that there is only one election.
fn one_disk_per_node(status: &Status) -> Vec<&Disk> {
    let mut disks: Vec<&Disk> = status.disks.iter().collect();
    disks.sort_by_key(|disk| (status.meta.leader == disk.node, &disk.node));
    disks.dedup_by_key(|disk| &disk.node);
    disks
}

/// Whether the disk is on this machine. Paths alone do not tell, since nodes often have the same.
fn is_local(status: &Status, disk: &Disk) -> bool {
    let read = |name| std::fs::read(Path::new(&disk.path).join(name)).ok();
    let identity = read(IDENTITY).and_then(|bytes| Identity::decode(&bytes).ok());
    let is_named = |bytes: Vec<u8>| checked_json::decode::<NodeFile>(&bytes).is_ok_and(|file| file.name == disk.node);
    identity.is_some_and(|own| format!("{:016x}", own.cluster.0) == status.cluster_id)
        && read(NODE_FILE).is_none_or(is_named)
}
