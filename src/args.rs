//! The command line: names, flags, defaults, environment. No behaviour.
//!
//! Sizes take k, M, G as binary units. Flags win over the environment, the environment over files.

mod audit;
mod bench;
mod bucket;
mod cluster;
mod file;
mod iam;
mod kms;
mod migrate;
mod operate;
mod server;
mod usage;
mod volume;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

pub use self::audit::AuditCommand;
pub use self::bench::*;
pub use self::bucket::*;
pub use self::cluster::*;
pub use self::file::*;
pub use self::iam::*;
pub use self::kms::*;
pub use self::migrate::*;
pub use self::operate::*;
pub use self::server::{DevArgs, ServerArgs};
pub use self::usage::*;
pub use self::volume::*;

/// The default of `--credentials`: where `make run` keeps them.
pub const CREDENTIALS_FILE: &str = "./data/credentials";

/// A distributed storage engine: one pool of disks, S3 in front.
#[derive(Parser)]
#[command(name = "bixi", version = env!("BIXI_VERSION"), about, max_term_width = 100, arg_required_else_help = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Every command.
#[derive(Subcommand)]
pub enum Command {
    /// Run everything in one process on the given directories
    #[command(
        after_help = "BIXI_ROOT_ACCESS_KEY and BIXI_ROOT_SECRET_KEY set the root user's key at the first start; \
        with _FILE appended they name files that hold it. Without them a random key is made and printed."
    )]
    Server(Box<ServerArgs>),
    /// Run a whole cluster of processes on this machine's loopback
    Dev(DevArgs),
    /// Show whether the cluster is safe, fast and how full
    Status(StatusArgs),
    /// Show the status and the disks, and keep them up to date
    Top(TopArgs),
    /// Examine this machine and its server, running or not, and name causes and remedies; exits with 1 if it finds any
    Doctor(Box<DoctorArgs>),
    /// Compare what disks hold with what the metadata says; exits with 1 if they differ
    Fsck(ReadArgs),
    /// Make, list and delete buckets
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Copy, list, show and remove objects (remote names are s3://BUCKET/KEY)
    #[command(subcommand)]
    Object(ObjectCommand),
    /// Show what buckets and accounts store, and their quotas
    Usage(ReadArgs),
    /// Limit what a bucket or an account may store
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// List and set the redundancy of storage classes
    #[command(subcommand)]
    Class(ClassCommand),
    /// Copy buckets, versions, settings and users from MinIO or another S3 store; run it again to resume
    Migrate(Box<MigrateArgs>),
    /// Mount a tree bucket as a file system
    Mount(MountArgs),
    /// Manage a tree bucket: usage, quotas, snapshots, restoring and removing
    #[command(subcommand)]
    Fs(FsCommand),
    /// Make, list and delete access keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Make, list and delete the IAM users of an account
    User(InAccount<UserCommand>),
    /// Manage policies and give them to users
    Policy(InAccount<PolicyCommand>),
    /// Manage the named keys that encrypt objects (SSE-KMS)
    #[command(subcommand)]
    Kms(KmsCommand),
    /// List, add, drain, replace and remove disks
    #[command(subcommand)]
    Disk(DiskCommand),
    /// List and drain nodes: the processes that disks belong to
    Node(NodeArgs),
    /// Make, list, resize and delete volumes: block devices for machines
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// List and verify the audit log
    #[command(subcommand)]
    Audit(AuditCommand),
    /// List the background workers of a server process
    #[command(subcommand)]
    Task(TaskCommand),
    /// Show what the cluster would move now, and why
    Plan(ReadArgs),
    /// Ask whether disks or nodes can be removed at once, now, without losing data or the metadata's majority; exits
    /// with 1 if not
    SafeToRemove(SafeArgs),
    /// Estimate how likely the cluster as it stands loses data within a year
    Durability(DurabilityArgs),
    /// Create, join and manage a cluster of several nodes
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Check configuration files
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Measure a running server, or this machine
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Look at stored bytes; the server need not run
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Write a man page for each command
    Manual {
        /// Where to, created if missing
        dir: PathBuf,
    },
    /// Print completions for a shell
    Completions {
        /// bash, zsh, fish, elvish or powershell
        shell: clap_complete::Shell,
    },
}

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

/// `bixi safe-to-remove`.
#[derive(Args, Clone, Debug)]
pub struct SafeArgs {
    /// `disk ID` or `node NAME`; repeat for all that would be removed together
    #[arg(required = true, num_args = 2.., value_name = "KIND NAME")]
    pub what: Vec<String>,
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
    /// How to print
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// `bixi durability`.
#[derive(Args, Clone, Debug)]
pub struct DurabilityArgs {
    /// Annual rate of permanent disk failures
    #[arg(long, default_value_t = 2.0, value_name = "PERCENT", value_parser = parse_percent)]
    pub disk_failures_percent: f64,
    /// Annual rate of permanent node failures
    #[arg(long, default_value_t = 0.5, value_name = "PERCENT", value_parser = parse_percent)]
    pub node_failures_percent: f64,
    /// What one node rebuilds in a second
    #[arg(long, default_value_t = 64.0, value_name = "MIB", value_parser = parse_above_zero)]
    pub repair_mib_per_s: f64,
    /// From a failure to the beginning of the repair
    #[arg(long, default_value_t = 10.0, value_name = "MINUTES", value_parser = parse_above_zero)]
    pub notice_minutes: f64,
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
    /// How to print
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// How log lines look.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// Human-readable
    Text,
    /// For machines
    Json,
}

/// How results are printed.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Output {
    /// Human-readable
    Table,
    /// For machines: JSON and nothing else on standard output
    Json,
}

/// The server's address and the credentials for it.
#[derive(Args, Clone, Debug)]
pub struct Access {
    /// Where the server's admin API is
    #[arg(long, value_name = "HOST:PORT", env = "BIXI_ADMIN_ADDR", default_value = "127.0.0.1:9001")]
    pub admin_addr: String,
    /// File with access_key= and secret_key= lines; if the default is missing, that of the installed service
    #[arg(long, value_name = "FILE", env = "BIXI_CREDENTIALS", default_value = CREDENTIALS_FILE)]
    pub credentials: PathBuf,
    /// Where S3 is, for commands that speak it, if not at the admin API's host: behind a proxy, or a container's port
    #[arg(long, value_name = "URL", env = "BIXI_S3_URL")]
    pub s3_url: Option<String>,
    /// Certificates in PEM to trust when S3 is served with TLS; without it those that this machine trusts
    #[arg(long, value_name = "FILE", env = "BIXI_CA_FILE")]
    pub ca_file: Option<PathBuf>,
    /// Seconds to wait for a response
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub timeout: u64,
}

/// A command that only reads.
#[derive(Args, Clone, Debug)]
pub struct ReadArgs {
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
    /// How to print
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// A command that changes something.
#[derive(Args, Clone, Debug)]
pub struct ChangeArgs {
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
    /// Say what would be done and do nothing (exit code 8 if anything would change)
    #[arg(long)]
    pub dry_run: bool,
    /// How to print
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// `bixi key ...`.
#[derive(Subcommand)]
pub enum KeyCommand {
    /// Make a key for a user; its secret is shown once
    Create {
        /// The key's owner; buckets belong to users
        #[arg(long)]
        user: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List keys, without secrets
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Delete a key
    Delete {
        /// The access key id
        access_key: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// `bixi task ...`.
#[derive(Subcommand)]
pub enum TaskCommand {
    /// List the workers of the process at --admin-addr, with their state and next step
    #[command(visible_alias = "ls")]
    List(ReadArgs),
}

/// `bixi config ...`.
#[derive(Subcommand)]
pub enum ConfigCommand {
    /// List every error of a file at once
    Check {
        /// The file; BIXI_CONFIG or ./bixi.toml by default
        file: Option<PathBuf>,
        /// How to print
        #[arg(long, short, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
}

/// `bixi debug ...`.
#[derive(Subcommand)]
pub enum DebugCommand {
    /// List the records of a data directory: what each holds and which request wrote it
    Records {
        /// A directory of `bixi server`, or of a chunkserver
        dir: PathBuf,
        /// Only records of this request (an x-amz-request-id)
        #[arg(long, value_name = "ID", value_parser = parse_request)]
        request: Option<u64>,
        /// How to print; json prints one object a line
        #[arg(long, short, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
}

/// Parses an annual failure rate. The model is undefined at 100 %.
fn parse_percent(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(percent) if (0.0..100.0).contains(&percent) => Ok(percent),
        _ => Err("a number from 0 to below 100 is wanted".to_owned()),
    }
}

fn parse_above_zero(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err("a number above 0 is wanted".to_owned()),
    }
}

fn parse_request(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "a request id is 16 hex digits".to_owned())
}

#[cfg(test)]
mod tests {
    use super::Cli;
    use clap::{CommandFactory, Parser};

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_minor_version_is_the_feature_level() {
        assert_eq!(env!("CARGO_PKG_VERSION_MINOR"), proto::level::CURRENT.to_string(), "raise `version` in Cargo.toml");
    }

    #[test]
    fn every_command_of_the_manual_parses() {
        for line in [
            "bixi server a b c --s3-addr 127.0.0.1:1 --admin-addr 127.0.0.1:2 --redundancy ec:4+2",
            "bixi dev --data d --meta 3 --chunk 6 --redundancy ec:4+2",
            "bixi status --output json",
            "bixi fsck --output json",
            "bixi bucket create b --admin-addr h:1 --credentials f",
            "bixi bucket delete b --with-objects --yes --keep-days 0.5",
            "bixi bucket trash --output json",
            "bixi bucket trash list",
            "bixi bucket restore b --as c",
            "bixi bucket purge 5:3 --yes --dry-run",
            "bixi object cp -r a s3://b/c",
            "bixi object ls",
            "bixi key create --user u --output json",
            "bixi disk list --output json",
            "bixi disk add d --node n",
            "bixi disk drain 3 4 --wait",
            "bixi disk undrain 3",
            "bixi disk replace 3 d --dry-run",
            "bixi disk remove 3",
            "bixi disk remove 3 --lost --yes",
            "bixi task list --output json",
            "bixi node list",
            "bixi node drain n",
            "bixi node undrain n",
            "bixi node --spec f",
            "bixi cluster init a b --internal-addr h:1 --name n --zone z --rack r",
            "bixi cluster token --days 2",
            "bixi cluster join T a b --internal-addr h:1",
            "bixi cluster remove n",
            "bixi cluster remove n --lost --yes",
            "bixi cluster set-redundancy ec:4+2 --dry-run",
            "bixi cluster set-redundancy copies:1 --yes",
            "bixi cluster finalize --dry-run",
            "bixi cluster rotate-certificates --authority",
            "bixi cluster rotate-certificates --data d --dry-run",
            "bixi plan --output json",
            "bixi safe-to-remove disk 3 node n --output json",
            "bixi config check f",
            "bixi bench s3 --op put --size 4k -c 16 --secs 5 --output json",
            "bixi bench s3 --op get --size 1M -c 8 --cold",
            "bixi bench disk d",
            "bixi debug records d --request 00000000000000AB --output json",
            "bixi completions bash",
        ] {
            assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
        for line in [
            "bixi disk remove 3 --lost",
            "bixi bucket delete b --keep-days 3",
            "bixi node",
            "bixi cluster rotate-certificates",
            "bixi safe-to-remove disk",
            "bixi server",
            "bixi statsu",
            "bixi status --outptu json",
            "bixi bench s3 --op put --size 4x",
        ] {
            assert!(Cli::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }
}
