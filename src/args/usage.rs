//! Arguments of `bixi quota` and `bixi class`, and of lifecycle rules.

use clap::{ArgGroup, Args, Parser, Subcommand};

use super::{ChangeArgs, ReadArgs};

/// `bixi quota`.
#[derive(Subcommand)]
pub enum QuotaCommand {
    /// Limit what a bucket or an account may store; a limit that is not given stays
    #[command(group(ArgGroup::new("limit").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        of: QuotaHolder,
        /// The most bytes of all versions and unfinished uploads (0: no limit)
        #[arg(long, value_name = "SIZE", group = "limit", alias = "size", value_parser = types::size::parse_size)]
        bytes: Option<u64>,
        /// The most objects, old versions included (0: no limit)
        #[arg(long, value_name = "N", group = "limit")]
        objects: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove the limits of a bucket or an account
    Clear {
        #[command(flatten)]
        of: QuotaHolder,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// A bucket or an account.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub struct QuotaHolder {
    /// The bucket
    #[arg(long, value_name = "NAME")]
    pub bucket: Option<String>,
    /// The account, with all its flat buckets
    #[arg(long, value_name = "NAME")]
    pub account: Option<String>,
}

/// `bixi class`.
#[derive(Subcommand)]
pub enum ClassCommand {
    /// List the storage classes and their redundancy
    List(ReadArgs),
    /// Give a class a redundancy of its own, for what is written to it from now on
    Set {
        /// One of S3's names, such as STANDARD_IA
        name: String,
        /// copies:N or ec:K+M
        #[arg(long, value_name = "POLICY")]
        redundancy: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Store new objects of a class like those of STANDARD again
    Unset {
        /// The class
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// The pace of lifecycle rules.
#[derive(Parser, Clone, Copy, Debug)]
#[command(about = None, long_about = None)]
pub struct LifecycleArgs {
    /// Seconds that a day has in lifecycle rules. Shorten it only to test rules, alike on all nodes
    #[arg(long, value_name = "SECONDS", env = "BIXI_LIFECYCLE_DAY_SECONDS", default_value_t = 86_400)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub lifecycle_day_seconds: u64,
}
