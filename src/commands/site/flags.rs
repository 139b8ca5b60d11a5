//! The flags of `bixi site`.

use admin_api::sites::SettingsChange;
use clap::{Args, Subcommand};
use cli::flags::{ChangeArgs, ReadArgs};
use cli::input::times::{Moment, moment, period_ms};
use types::size::parse_size;

/// `bixi site ...`. A dataset is a bucket, a volume, a group of volumes, or `accounts`.
#[derive(Subcommand)]
pub enum SiteCommand {
    /// Print a token with which one other cluster becomes this one's standby. Whoever has it can read everything
    Token {
        /// What this site is called; by default its address
        #[arg(long)]
        name: Option<String>,
        /// For how long the token can be used [default: 1d]
        #[arg(long, value_name = "PERIOD", value_parser = period_ms)]
        valid_for: Option<u64>,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Make this cluster the standby of another: mirror all that it has and will have
    Pair {
        /// What `bixi site token` has printed there; - reads it from standard input
        token: String,
        /// What this site is called; by default its address
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Show which site is the primary of each dataset, and how far behind the standby is
    Status {
        /// Datasets; all by default
        datasets: Vec<String>,
        /// Show a bar until the first copy is complete
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Change this site's settings
    Set {
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// At the standby: compare all contents with the primary; exits with 1 if they differ
    Verify {
        /// Datasets; all by default
        datasets: Vec<String>,
        /// Fetch anew what differs
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// At the standby: try the copies out on writable clones, while mirroring goes on
    #[command(subcommand)]
    Drill(DrillCommand),
    /// At the standby: become the primary as planned. Nothing is lost, and the other site becomes the standby
    Switchover {
        /// Detach volumes that are attached at the primary
        #[arg(long)]
        detach: bool,
        #[command(flatten)]
        roles: RoleArgs,
    },
    /// At the standby: become the primary because the other site is gone. Its last writes will be missing
    Failover {
        /// Go back to the state of this time, like 2026-03-01T10:40:00Z, or of this long ago, like 2h
        #[arg(long, value_name = "TIME", value_parser = moment)]
        at: Option<Moment>,
        /// Also if the primary answers
        #[arg(long)]
        force: bool,
        /// Yes, I mean it
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        roles: RoleArgs,
    },
    /// After a failover, or when the primary has gone back in time: follow the other site, and keep what it lacks
    Rejoin(RoleArgs),
    /// List, clone or discard the writes that a rejoin or a failover to an earlier time has set aside
    Diverged(DivergedArgs),
    /// End the link. It needs no answer from the other site, which can then neither read nor fence this one
    Unpair(ChangeArgs),
}

/// `bixi site drill ...`.
#[derive(Subcommand)]
pub enum DrillCommand {
    /// Make a writable clone NAME.drill of each copy
    Start {
        /// Datasets; all by default
        datasets: Vec<String>,
        /// Serve the cloned buckets under their real names at this address of the server
        #[arg(long, value_name = "HOST:PORT")]
        s3_addr: Option<String>,
        /// Clone the state of this time, like 2026-03-01T10:40:00Z, or of this long ago, like 2h
        #[arg(long, value_name = "TIME", value_parser = moment)]
        at: Option<Moment>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Delete the clones, with all that was written to them
    Stop(ChangeArgs),
}

/// A command that changes roles.
#[derive(Args)]
pub struct RoleArgs {
    /// Datasets; all by default
    pub datasets: Vec<String>,
    /// For how long to wait. What has begun goes on afterwards
    #[arg(long, value_name = "PERIOD", value_parser = period_ms, default_value = "10m")]
    pub wait: u64,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// `bixi site diverged`.
#[derive(Args)]
pub struct DivergedArgs {
    /// DATASET, by its name or id, for its newest diverged state, or DATASET@diverged-N; without it, all states are listed
    pub dataset: Option<String>,
    /// Make a bucket or volume of this name from that state
    #[arg(long, value_name = "NAME", requires = "dataset", conflicts_with = "discard")]
    pub clone: Option<String>,
    /// Delete that state for good
    #[arg(long, requires = "dataset")]
    pub discard: bool,
    /// Discard it although objects in it have a legal hold
    #[arg(long, requires = "discard")]
    pub release_holds: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// The settings of a site.
#[derive(Args)]
pub struct SettingsArgs {
    /// Bytes a second that the standby pulls, like 50M; 0 = no limit
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bandwidth: Option<u64>,
    /// Leave out buckets and volumes of such names, like 'tmp-*'; may be repeated, and '' ends all exclusions
    #[arg(long, value_name = "PATTERN")]
    exclude: Option<Vec<String>>,
    /// How often the standby asks for a snapshot [at first: 2s]
    #[arg(long, value_name = "PERIOD", value_parser = period_ms)]
    every: Option<u64>,
    /// For how long the standby keeps earlier states [at first: 14d]
    #[arg(long, value_name = "PERIOD", value_parser = period_ms)]
    history: Option<u64>,
    /// A longer lag raises an alert [at first: 1m]
    #[arg(long, value_name = "PERIOD", value_parser = period_ms)]
    max_lag: Option<u64>,
    /// A standby holds at most so many times an account's quota for it, history included; 0 for no limit [at first: 4]
    #[arg(long, value_name = "COUNT")]
    history_factor: Option<u32>,
}

impl From<SettingsArgs> for SettingsChange {
    fn from(
        SettingsArgs { bandwidth, exclude, every, history, max_lag, history_factor }: SettingsArgs,
    ) -> SettingsChange {
        let exclude = exclude.map(|patterns| patterns.into_iter().filter(|pattern| !pattern.is_empty()).collect());
        SettingsChange { every_ms: every, history_ms: history, max_lag_ms: max_lag, bandwidth, exclude, history_factor }
    }
}
