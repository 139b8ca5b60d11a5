//! The flags of `bixi fs`.

use clap::{Args, Subcommand, ValueEnum};
use cli::flags::{ChangeArgs, ReadArgs};

/// `bixi fs ...`.
#[derive(Subcommand)]
pub enum FsCommand {
    /// Show the bytes, files and directories below a directory
    Usage {
        /// The directory
        #[arg(value_name = "BUCKET[/PATH]")]
        path: String,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Show or set the limits of a directory; a limit that is not given stays
    Quota {
        /// The directory
        #[arg(value_name = "BUCKET[/PATH]")]
        path: String,
        /// The most that the sizes of its files may add up to (0: no limit)
        #[arg(long, value_name = "SIZE", value_parser = types::size::parse_size)]
        bytes: Option<u64>,
        /// The most files and directories (0: no limit)
        #[arg(long, value_name = "N")]
        inodes: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List, take, delete or schedule snapshots; every directory shows them in .snap, unless that is switched off
    Snapshots(SnapshotsArgs),
    /// Replace a file or directory by its version in a snapshot
    Restore {
        /// What to restore
        #[arg(value_name = "BUCKET/PATH")]
        path: String,
        /// The snapshot
        #[arg(long, value_name = "NAME")]
        from: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a file, or a directory with everything in it, in one step
    Rm {
        /// What to remove
        #[arg(value_name = "BUCKET/PATH")]
        path: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List the mounts of a tree bucket, their delegations, and the changes that they could not commit
    Mounts {
        /// A tree bucket
        bucket: String,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// List the locks on files, with their holders and waiters
    Locks {
        /// A tree bucket, or a file or directory in it
        #[arg(value_name = "BUCKET[/PATH]")]
        path: String,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// End the locks and delegations of a mount at once; it commits nothing afterwards
    Evict {
        /// A tree bucket
        bucket: String,
        /// The number that bixi fs mounts shows
        mount: u64,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Acknowledge the changes that mounts could not commit, so that fsync works there again
    Acknowledge {
        /// A tree bucket
        bucket: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// `bixi fs snapshots BUCKET`.
#[derive(Args)]
pub struct SnapshotsArgs {
    /// A tree bucket; a snapshot covers all of it
    pub bucket: String,
    /// Take a snapshot
    #[arg(long, value_name = "NAME", group = "action")]
    pub take: Option<String>,
    /// Delete a snapshot
    #[arg(long, value_name = "NAME", group = "action")]
    pub delete: Option<String>,
    /// Take one automatically in each period, such as 30s, 15m, 1h or 7d; off ends that
    #[arg(long, value_name = "PERIOD", group = "action")]
    pub every: Option<String>,
    /// How many automatic snapshots stay [default: as before, at first 24]
    #[arg(long, value_name = "N", requires = "every", conflicts_with_all = ["take", "delete", "snapdir"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..tree::snapshots::SNAPSHOTS_MAX as i64))]
    pub keep: Option<u32>,
    /// Whether mounts, NFS and S3 reach the snapshots through .snap; these commands always do
    #[arg(long, value_enum, group = "action")]
    pub snapdir: Option<SnapDirectory>,
    /// Where the server is, and how to print.
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// The values of `--snapdir`.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SnapDirectory {
    /// Every directory has a .snap
    On,
    /// There is no .snap, and files that are open in one become stale
    Off,
}
