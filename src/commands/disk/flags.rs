//! The flags of `bixi disk` and `bixi node`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::flags::{ChangeArgs, ReadArgs};

/// `bixi node ...`; with `--spec` one process of a `bixi dev` cluster, started by it.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct NodeArgs {
    /// The file that says what this process is
    #[arg(long, value_name = "FILE", hide = true, required = true)]
    pub spec: Option<PathBuf>,
    /// What to do.
    #[command(subcommand)]
    pub command: Option<NodeCommand>,
}

/// `bixi node ...`.
#[derive(Subcommand)]
pub enum NodeCommand {
    /// List nodes
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Move everything off all disks of a node
    Drain {
        /// Its name in `bixi node list`
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Expect a node to be off for a while: its data is not rebuilt meanwhile
    #[command(group = clap::ArgGroup::new("what").required(true))]
    Maintenance {
        /// Its name in `bixi node list`
        name: String,
        /// From now on, such as 30m or 2h; 7d at most
        #[arg(long = "for", value_name = "PERIOD", group = "what", value_parser = types::period::parse_period)]
        seconds: Option<u64>,
        /// End it now
        #[arg(long, group = "what")]
        end: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Take all disks of a node back into use
    Undrain {
        /// Its name in `bixi node list`
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// `bixi disk ...`. Disks are named by their numbers in `bixi disk list`.
#[derive(Subcommand)]
pub enum DiskCommand {
    /// List disks
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Correct the device class of disks, or keep them for the metadata alone
    #[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
    Set {
        /// Their numbers
        #[arg(required = true, value_name = "DISK")]
        disks: Vec<u64>,
        /// ssd, hdd, or auto for what is detected
        #[arg(long, value_name = "CLASS", group = "what", visible_alias = "class", alias = "devices")]
        device_class: Option<String>,
        /// Take no shards, and give up those that are there; =false ends that
        #[arg(long, value_name = "BOOL", group = "what", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        metadata_only: Option<bool>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Accept that disks are slower than the others by design, so that they are neither reported nor avoided
    AcceptSlow {
        /// Their numbers
        #[arg(required = true, value_name = "DISK")]
        disks: Vec<u64>,
        /// Compare them with the others again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Take a new directory into the pool of a running node, now and at every start
    Add {
        /// The directory, on the node's machine
        dir: PathBuf,
        /// The node it belongs to; needed if there are several
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        node: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Move everything off disks; no new data goes there
    Drain {
        /// Its number
        #[arg(required = true, value_name = "ID")]
        disks: Vec<u64>,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Take drained disks back into use
    Undrain {
        /// Its number
        #[arg(required = true, value_name = "ID")]
        disks: Vec<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Add a directory in a disk's place, and drain that disk
    Replace {
        /// Number of the disk to replace
        #[arg(value_name = "ID")]
        disk: u64,
        /// The new directory, on the machine of the disk's node
        dir: PathBuf,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Take a drained disk out of the pool permanently
    Remove {
        /// Its number
        #[arg(value_name = "ID")]
        disk: u64,
        /// It will not come back: rebuild its data elsewhere from the remaining shards
        #[arg(long, requires = "yes")]
        lost: bool,
        /// With --lost: yes, I mean it
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// Whether a command waits for what it has begun.
#[derive(Args, Clone, Debug)]
pub struct WaitArgs {
    /// Wait until the drain is complete, and print its progress
    #[arg(long)]
    pub wait: bool,
}
