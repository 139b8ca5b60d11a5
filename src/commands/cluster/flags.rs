//! The flags of `bixi cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::flags::{Access, ChangeArgs};

use super::secrets::{ExposedSecretsArgs, RotateSecretsArgs};
use crate::dev::flags::RotateArgs;
use crate::protection_flags::{DiskEncryptionArgs, KeyServiceArgs};

/// `bixi cluster ...`.
#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Make directories the first node of a cluster that others can join; they may hold data already,
    /// with the server stopped
    Init {
        /// Directories of the node
        #[arg(required = true, value_name = "DIR")]
        dirs: Vec<PathBuf>,
        #[command(flatten)]
        node: NodeDescription,
    },
    /// Print a token by which a machine can join, for a day
    Token {
        /// Days for which it is valid
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=30))]
        days: u64,
        /// Where the server is.
        #[command(flatten)]
        access: Access,
    },
    /// Make empty directories a node of a running cluster; start it with `bixi server DIR...`
    Join {
        /// What `bixi cluster token` printed, or - to read it from standard input
        token: String,
        /// Directories of the node
        #[arg(required = true, value_name = "DIR")]
        dirs: Vec<PathBuf>,
        #[command(flatten)]
        node: NodeDescription,
    },
    /// Take a drained node out of the cluster permanently
    Remove {
        /// Its name in `bixi node list`
        name: String,
        /// It will not come back: rebuild its data elsewhere from the remaining shards
        #[arg(long, requires = "yes")]
        lost: bool,
        /// With --lost: yes, I mean it
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Replace the program node by node, waiting for health in between; goes back if a node fails
    Upgrade(UpgradeArgs),
    /// End an upgrade: raise the feature level to what this version knows; older versions are shut out from
    /// then on
    Finalize {
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Change the redundancy of new data; existing data with less is transcoded in the background
    SetRedundancy {
        /// copies:N or ec:K+M
        policy: String,
        /// Yes, also if data then survives fewer losses than now
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Set how long a silent disk is waited for before its data is rebuilt elsewhere; 10m at first
    SetRebuildDelay {
        /// From 10s to 30d, such as 30m or 2h
        #[arg(value_name = "PERIOD", value_parser = types::period::parse_period)]
        seconds: u64,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Set how much of a disk's time repair gets while the disk serves clients; 30 at first
    SetRepairShare {
        /// From 5 to 90
        #[arg(value_name = "PERCENT", value_parser = parse_repair_share, allow_negative_numbers = true)]
        percent: u32,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Switch the compression of aged data on or off; it is on in new clusters, and off in upgraded ones
    SetCompression {
        #[arg(value_name = "on|off", value_parser = ["on", "off"], hide_possible_values = true)]
        switch: String,
        /// The age at which a finished chunk is compressed, such as 0s, 30m or 1d; 1h at first
        #[arg(long, value_name = "PERIOD", value_parser = types::period::parse_period)]
        after: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Rotate certificates, or the authority that signs them, without a restart
    RotateCertificates(RotateArgs),
    /// After a theft: replace all secrets that a node holds, and list what the thief still knows
    RotateSecrets(RotateSecretsArgs),
    /// List the keys and exports in use that are older than the last `rotate-secrets`
    ExposedSecrets(ExposedSecretsArgs),
}

fn parse_repair_share(text: &str) -> Result<u32, String> {
    let valid = proto::background::RepairShare::PERCENTS;
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok().filter(|percent| valid.contains(percent));
    percent.ok_or_else(|| format!("a whole number from {} to {} is wanted", valid.start(), valid.end()))
}

/// A node's name, address and failure domain.
#[derive(Args, Clone, Debug)]
pub struct NodeDescription {
    /// Where the other nodes reach it, by mutual TLS
    #[arg(long, value_name = "HOST:PORT", env = "BIXI_INTERNAL_ADDR")]
    pub internal_addr: String,
    /// Its name, unique in the cluster; by default the machine's
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Its zone (set it on all nodes or on none)
    #[arg(long, value_name = "ZONE", default_value = "", hide_default_value = true)]
    pub zone: String,
    /// Its rack (set it on all nodes or on none)
    #[arg(long, value_name = "RACK", default_value = "", hide_default_value = true)]
    pub rack: String,
    #[command(flatten)]
    pub key_service: KeyServiceArgs,
    #[command(flatten)]
    pub disk_encryption: DiskEncryptionArgs,
}

/// `bixi cluster upgrade`.
#[derive(Args, Clone, Debug)]
pub struct UpgradeArgs {
    /// The program that the nodes are to run; by default this one
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Runs a command as root on another node, like 'ssh root@{node}'. Without it only this machine is changed
    #[arg(long, value_name = "COMMAND")]
    pub ssh: Option<String>,
    /// The systemd unit of a node; may contain {node}
    #[arg(long, value_name = "UNIT", default_value = "bixi.service")]
    pub unit: String,
    /// Seconds for which the cluster must stay healthy after each restart
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(4..=3600))]
    pub settle: u64,
    /// Seconds to wait for health after a restart, before going back
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub health_timeout: u64,
    /// Also restart a node that the others cannot serve without
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}
