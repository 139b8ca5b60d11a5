//! `bixi status`, `top` and `doctor`.

use std::path::PathBuf;

use clap::Args;

use super::{Access, ReadArgs};

/// `bixi status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    /// List every value that the server reports
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub read: ReadArgs,
}

/// `bixi top`.
#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    /// Seconds between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub interval: u64,
    /// End after this many updates [default: 1 without a terminal]
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    #[command(flatten)]
    pub access: Access,
}

/// `bixi doctor`.
#[derive(Args, Clone, Debug)]
pub struct DoctorArgs {
    /// Data directories; by default those of the server that the credentials belong to
    #[arg(value_name = "DIR")]
    pub dirs: Vec<PathBuf>,
    /// The server's configuration file
    #[arg(long, value_name = "FILE", env = "BIXI_CONFIG")]
    pub config: Option<PathBuf>,
    /// The user that the server runs as, by name or number
    #[arg(long, value_name = "USER")]
    pub user: Option<String>,
    /// The server's log; by default the file that it writes to, or the journal of bixi.service
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Also write all that was seen to a new file, without secrets, for support
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
    /// Examine a file written by --bundle instead of this machine
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dirs", "bundle", "log", "user", "server_flags"])]
    pub from_bundle: Option<PathBuf>,
    #[command(flatten)]
    pub read: ReadArgs,
    /// Flags of `bixi server` to examine; by default those of the running server or of the package
    #[arg(last = true, value_name = "SERVER FLAGS")]
    pub server_flags: Vec<String>,
}
