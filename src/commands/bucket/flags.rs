//! The flags of `bixi bucket`.

use clap::{Args, Subcommand, ValueEnum};

use crate::flags::{ChangeArgs, ReadArgs};

/// `--kind`.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BucketKind {
    /// Objects, for S3
    Flat,
    /// Files and directories, for mounts and S3
    Tree,
}

/// `bixi bucket ...`.
#[derive(Subcommand)]
pub enum BucketCommand {
    /// Make a bucket
    Create {
        /// Its name, also as s3://NAME
        name: String,
        /// What it holds; this cannot be changed later
        #[arg(long, value_enum, default_value_t = BucketKind::Flat)]
        kind: BucketKind,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List buckets
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Delete a bucket: an empty one permanently, or one with all it holds into the trash
    Delete {
        /// Its name, also as s3://NAME
        name: String,
        #[command(flatten)]
        trash: TrashArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Stop reading missing keys from the store that `bixi migrate --follow` named; what is not copied is no longer served
    Unfollow {
        /// Its name, also as s3://NAME
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List the buckets in the trash
    Trash {
        /// The action; list is the default
        #[arg(value_enum, default_value_t = TrashCommand::List, hide_default_value = true)]
        what: TrashCommand,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Take a bucket out of the trash, as it was
    Restore {
        /// The name it had, or its id in the trash
        #[arg(value_name = "NAME|ID")]
        bucket: String,
        /// Give it this name
        #[arg(long = "as", value_name = "NEW")]
        new_name: Option<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a bucket in the trash permanently, before its time is over
    Purge {
        /// The name it had, or its id in the trash
        #[arg(value_name = "NAME|ID")]
        bucket: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// How a bucket with objects is deleted.
#[derive(Args, Clone, Debug)]
pub struct TrashArgs {
    /// With all it holds, into the trash (needs the root user's key)
    #[arg(long)]
    pub with_objects: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "with_objects")]
    pub yes: bool,
    /// Days for which it can be restored; by default what the server was started with
    #[arg(long, value_name = "DAYS", requires = "with_objects")]
    pub keep_days: Option<f64>,
}

/// What `bixi bucket trash` and `bixi volume trash` do.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrashCommand {
    /// List
    List,
}
