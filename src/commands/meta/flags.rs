//! The flags of `bixi meta`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::flags::{Access, ChangeArgs};

/// `bixi meta ...`.
#[derive(Subcommand)]
pub enum MetaCommand {
    /// Keep a backup of the metadata in a directory, until stopped; run it as a service, on a machine without a replica
    Backup {
        /// An empty directory, or that of an earlier run
        dir: PathBuf,
        /// Where the server is.
        #[command(flatten)]
        access: Access,
    },
    /// Stop waiting for a backup that has ended for good
    ForgetBackup {
        /// Its id in `bixi status --all`
        id: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Bring the cluster back after most or all replicas of the metadata are lost; run it on a stopped node
    Recover(RecoverArgs),
    /// Set how many replicas of the metadata there are
    Voters {
        #[arg(value_enum)]
        count: VoterCount,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// `bixi meta recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// The directories of this node, as `bixi server` gets them
    #[arg(value_name = "DIR", required_unless_present = "finish")]
    pub dirs: Vec<PathBuf>,
    /// A backup, or the folder of a replica; without it, the furthest replica of this node is used
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
    /// A node that is lost or cannot be reached; may be repeated
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub absent: Vec<String>,
    /// Use a backup whose entries are damaged, and lose what follows the damage
    #[arg(long)]
    pub up_to_damage: bool,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
    /// On the running cluster: accept the recovery, so that shards and the old replicas are deleted
    #[arg(long, conflicts_with_all = ["dirs", "from", "absent", "up_to_damage"])]
    pub finish: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub enum VoterCount {
    /// Survives the loss of one
    #[value(name = "3")]
    Three,
    /// Survives the loss of two
    #[value(name = "5")]
    Five,
    /// Five from seven nodes on, else three
    Auto,
}
