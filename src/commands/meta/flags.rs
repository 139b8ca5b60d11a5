//! The flags of `bixi meta`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use cli::flags::{Access, ChangeArgs, Output};

use crate::protection_flags::DiskEncryptionArgs;

/// The fields of [`CopyArgs`].
const OF_COPY: [&str; 8] = [
    "access_key",
    "secret_key_file",
    "passphrase_file",
    "region",
    "virtual_hosted",
    "remote_ca_file",
    "session_token_file",
    "proxy",
];

/// `bixi meta ...`.
#[derive(Subcommand)]
pub enum MetaCommand {
    /// Keep a backup of the metadata in a directory, until stopped; run it as a service, on a machine without a replica
    #[command(group(ArgGroup::new("of_copy").multiple(true).requires("copy_to").args(OF_COPY)))]
    Backup {
        /// An empty directory, or that of an earlier run
        dir: PathBuf,
        /// Keep an encrypted copy in any S3 store too: https://HOST/BUCKET/PREFIX
        #[arg(long, value_name = "URL", requires = "access_key")]
        copy_to: Option<String>,
        #[command(flatten)]
        copy: CopyArgs,
        #[command(flatten)]
        disk_encryption: DiskEncryptionArgs,
        /// Where the server is.
        #[command(flatten)]
        access: Access,
    },
    /// Bring the copy of a backup from an S3 store into a directory, to recover from it; it needs no cluster
    FetchBackup(FetchArgs),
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

/// The S3 store with the copy of a backup.
#[derive(Args)]
#[group(skip)]
pub struct CopyArgs {
    /// A key of the other store
    #[arg(long, value_name = "KEY")]
    pub access_key: Option<String>,
    /// A file with its secret; else BIXI_REMOTE_SECRET_KEY, or a prompt
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: Option<PathBuf>,
    /// A file with the passphrase of the copy; else BIXI_BACKUP_PASSPHRASE, or a prompt
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// The region for which requests to the other store are signed
    #[arg(long, default_value = "us-east-1")]
    pub region: String,
    /// Send them to BUCKET.HOST
    #[arg(long)]
    pub virtual_hosted: bool,
    /// Certificates in PEM to trust for it
    #[arg(long, value_name = "FILE")]
    pub remote_ca_file: Option<PathBuf>,
    /// A file with the session token of a temporary key; else BIXI_REMOTE_SESSION_TOKEN
    #[arg(long, value_name = "FILE")]
    pub session_token_file: Option<PathBuf>,
    /// Reach the other store through this HTTP proxy, like http://proxy:3128
    #[arg(long, value_name = "URL")]
    pub proxy: Option<String>,
}

/// `bixi meta fetch-backup`.
#[derive(Args)]
pub struct FetchArgs {
    /// As `bixi meta backup --copy-to` got it
    pub url: String,
    /// An empty directory
    pub dir: PathBuf,
    /// Which backup, if several were copied there; by default the one that was updated last
    #[arg(long)]
    pub id: Option<String>,
    #[command(flatten)]
    pub copy: CopyArgs,
    #[command(flatten)]
    pub disk_encryption: DiskEncryptionArgs,
    /// How the result is printed
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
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
    /// Use a source that is damaged, and lose what follows the damage
    #[arg(long)]
    pub up_to_damage: bool,
    /// Leave out the log entry of this index, which no replica can apply, and lose all that follow it
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub stop_before: Option<u64>,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
    /// On the running cluster: accept the recovery, so that shards and the old replicas are deleted
    #[arg(long, conflicts_with_all = ["dirs", "from", "absent", "up_to_damage", "stop_before"])]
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
