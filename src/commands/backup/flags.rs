//! The flags of `bixi backup`.

use std::path::PathBuf;

use admin_api::backups::KeepRules;
use clap::{Args, Subcommand};
use cli::flags::{ChangeArgs, ReadArgs};
use cli::input::secrets::SecretInput;
use cli::input::times::{Moment, moment, period_ms};

/// `bixi backup ...`. A dataset is a bucket, a volume, a group of volumes, or `accounts`.
#[derive(Subcommand)]
pub enum BackupCommand {
    /// Back everything up to a remote, from now on. The first time it asks for a passphrase, without which nothing can be restored
    Set {
        /// Where the backups go; see bixi remote add
        remote: String,
        /// How often, like 6h; off for only on request [default: 1d]
        #[arg(long, value_name = "PERIOD", value_parser = interval_ms)]
        every: Option<u64>,
        /// The newest of so many hours, days, weeks, months or years, like 7d,4w,12m; a bare number keeps the last ones [default: 7d,4w,12m]
        #[arg(long, value_name = "RULES", value_parser = keep_rules)]
        keep: Option<KeepRules>,
        /// Only the datasets of such names, where * is any text; repeat it for several, and give '*' for all again
        #[arg(long, value_name = "PATTERN")]
        only: Option<Vec<String>>,
        #[command(flatten)]
        passphrase: PassphraseArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Show when the last complete backup was, and how far the jobs are
    Status {
        /// A remote; all by default
        remote: Option<String>,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Back up now; exits with 7 if a dataset was left out
    Run(JobArgs),
    /// List the backups in a remote
    List {
        /// The remote, unless there is only one
        remote: Option<String>,
        /// Datasets; all by default
        datasets: Vec<String>,
        #[command(flatten)]
        repository: RepositoryArgs,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Read all backups, and name what is damaged; exits with 7 if anything is
    Check {
        /// Only look that nothing is missing, and read no data
        #[arg(long)]
        quick: bool,
        #[command(flatten)]
        job: JobArgs,
    },
    /// Read a random sample of the newest backups as a restore would; exits with 7 if that fails. Backups do it by themselves
    Rehearse(JobArgs),
    /// Delete expired backups and free their room now. Backups do that once a day
    Prune(JobArgs),
    /// Restore datasets, or everything. It overwrites nothing; exits with 7 if anything was left out
    Restore(RestoreArgs),
    /// Cancel the jobs that wait or run. The next backup goes on where a cancelled one has stopped
    Cancel {
        /// The remote, unless there is only one
        remote: Option<String>,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// End the backups to a remote. Those that it has stay
    Stop {
        /// The remote
        remote: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(Args)]
pub struct JobArgs {
    /// The remote, unless there is only one
    pub remote: Option<String>,
    /// Return at once; bixi backup status shows how far it is
    #[arg(long)]
    pub no_wait: bool,
    #[command(flatten)]
    pub read: ReadArgs,
}

#[derive(Args)]
pub struct RestoreArgs {
    /// The remote
    pub remote: String,
    /// Datasets; by default all that there were
    pub datasets: Vec<String>,
    /// Give the one dataset this name
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,
    /// Take the last backup before this time, like 2026-03-01T10:40:00Z, or before this long ago, like 2d
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub at: Option<Moment>,
    /// Bring back KMS keys that this cluster has deleted. They then open the objects of all buckets again
    #[arg(long)]
    pub with_deleted_keys: bool,
    /// Return at once; bixi backup status shows how far it is
    #[arg(long)]
    pub no_wait: bool,
    #[command(flatten)]
    pub repository: RepositoryArgs,
    #[command(flatten)]
    pub change: ChangeArgs,
}

#[derive(Args)]
pub struct RepositoryArgs {
    /// Read the remote as it was at this time, before it was tampered with. Its bucket must have had versioning
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub as_of: Option<Moment>,
    #[command(flatten)]
    pub passphrase: PassphraseArgs,
}

#[derive(Args)]
pub struct PassphraseArgs {
    /// A file with the passphrase, or - for standard input; else BIXI_BACKUP_PASSPHRASE, or a prompt
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

impl PassphraseArgs {
    pub fn input(&self) -> SecretInput<'_> {
        SecretInput {
            name: "passphrase",
            flag: "--passphrase-file",
            file: self.passphrase_file.as_deref(),
            variable: "BIXI_BACKUP_PASSPHRASE",
        }
    }
}

fn interval_ms(text: &str) -> Result<u64, String> {
    if ["off", "0"].contains(&text) { Ok(0) } else { period_ms(text) }
}

fn keep_rules(text: &str) -> Result<KeepRules, String> {
    let mut rules = KeepRules::default();
    let expected = || "expected counts like 7d,4w,12m, each unit of h, d, w, m and y once".to_owned();
    for rule in text.to_ascii_lowercase().split(',').map(str::trim) {
        let (digits, unit) =
            rule.split_at(rule.find(|character: char| !character.is_ascii_digit()).unwrap_or(rule.len()));
        let count = match unit {
            "" => &mut rules.last,
            "h" => &mut rules.hours,
            "d" => &mut rules.days,
            "w" => &mut rules.weeks,
            "m" => &mut rules.months,
            "y" => &mut rules.years,
            _ => return Err(expected()),
        };
        *count = digits.parse().ok().filter(|new| *count == 0 && *new != 0).ok_or_else(expected)?;
    }
    Ok(rules)
}

/// As `--keep` takes them.
pub fn describe_keep(KeepRules { last, hours, days, weeks, months, years }: KeepRules) -> String {
    let rules = [(last, ""), (hours, "h"), (days, "d"), (weeks, "w"), (months, "m"), (years, "y")];
    Vec::from_iter(rules.iter().filter(|(count, _)| *count != 0).map(|(count, unit)| format!("{count}{unit}")))
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::{describe_keep, keep_rules};

    #[test]
    fn rules_are_read_in_any_order_and_odd_ones_refused() {
        assert_eq!(keep_rules("12M, 7d,3").map(describe_keep).as_deref(), Ok("3,7d,12m"));
        for text in ["", "7d,", "7d,3d", "0d", "d", "-1", "7x", "1.5d", "99999999999d", "７d"] {
            assert!(keep_rules(text).is_err(), "{text}");
        }
    }
}
