//! `bixi audit`.

use std::path::PathBuf;

use clap::Subcommand;

use super::ReadArgs;

/// `bixi audit ...`.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the newest records
    #[command(visible_alias = "ls")]
    List {
        /// Read this directory instead of asking the server
        dir: Option<PathBuf>,
        /// How many records to show
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        limit: u32,
        /// Show only records with a lower number
        #[arg(long, value_name = "SEQUENCE")]
        before: Option<u64>,
        /// Leave out reads, unless access was denied
        #[arg(long)]
        changes: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Check that no record was changed, removed, reordered or cut off; exits with 1 if one was
    Verify {
        /// Read this directory instead of asking the server
        dir: Option<PathBuf>,
        /// What an earlier check printed; detects a log that was rewritten with new hashes
        #[arg(long, value_name = "SEQUENCE:HASH")]
        anchor: Option<String>,
        #[command(flatten)]
        read: ReadArgs,
    },
}
