//! `bixi volume group create|list|delete|snapshot`.

use admin_api::volume_groups::{
    CreateVolumeGroup, DeleteVolumeGroup, ListVolumeGroups, TakeGroupSnapshot, VolumeGroup,
};
use clap::Subcommand;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, ReadArgs};
use cli::output::{end_dry_run, print_result, printable, table};
use platform::Platform;

/// `bixi volume group ...`.
#[derive(Subcommand)]
pub enum GroupCommand {
    /// Make a group. Its snapshots, and its copy at a second site, are of one instant
    Create {
        /// Its name; the operator writes ACCOUNT/NAME for a tenant's group
        name: String,
        /// Its volumes, which are in no other group
        #[arg(required = true)]
        volumes: Vec<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List groups
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// End a group; its volumes and their snapshots stay
    Delete {
        /// The group
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Give each volume of a group a snapshot, all of one instant
    Snapshot {
        /// The group, and the name of the snapshots
        #[arg(value_name = "GROUP@SNAPSHOT")]
        snapshot: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

pub async fn run(platform: &Platform, command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::Create { name, volumes, change } => {
            let request = CreateVolumeGroup { name, volumes, dry_run: change.dry_run };
            let group = Admin::new(platform, &change.access)?.call(&request).await?.body;
            report(&change, &group, ["make", "made"], "group")
        }
        GroupCommand::List(read) => {
            let found = Admin::new(platform, &read.access)?.call(&ListVolumeGroups).await?.body;
            let rows: Vec<Vec<String>> =
                found.groups.iter().map(|group| vec![group.name.clone(), group.volumes.join(" ")]).collect();
            print_result(read.output, &found, &table(&["GROUP", "VOLUMES"], &rows))
        }
        GroupCommand::Delete { name, change } => {
            let request = DeleteVolumeGroup { name, dry_run: change.dry_run };
            let group = Admin::new(platform, &change.access)?.call(&request).await?.body;
            report(&change, &group, ["end", "ended"], "group")
        }
        GroupCommand::Snapshot { snapshot, change } => {
            let (name, snapshot) =
                snapshot.split_once('@').ok_or_else(|| Failure::usage("name the snapshot as GROUP@SNAPSHOT"))?;
            let request = TakeGroupSnapshot {
                name: name.to_owned(),
                volumes: Vec::new(),
                snapshot: snapshot.to_owned(),
                dry_run: change.dry_run,
            };
            let group = Admin::new(platform, &change.access)?.call(&request).await?.body;
            report(&change, &group, ["take", "took"], &format!("snapshot {} of group", printable(snapshot)))
        }
    }
}

fn report(change: &ChangeArgs, group: &VolumeGroup, [present, past]: [&str; 2], what: &str) -> Result<(), Failure> {
    let what = format!("{what} {}: {}", printable(&group.name), group.volumes.join(", "));
    if change.dry_run {
        return end_dry_run(change.output, &format!("would {present} {what}"));
    }
    print_result(change.output, group, &format!("{past} {what}"))
}
