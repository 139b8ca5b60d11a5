//! `bixi usage` and `bixi quota set|clear`.

use admin_api::usage::{AccountUsage, GetUsage, SetQuota, Totals};
use clap::{ArgGroup, Args, Subcommand};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::{print_bytes, print_change, print_json, table};
use platform::Platform;
use types::size::format_size;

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
    /// The account, with all its buckets and volumes; of the root account only the flat buckets
    #[arg(long, value_name = "NAME")]
    pub account: Option<String>,
}

/// Runs `bixi usage`.
pub async fn show(platform: Platform, args: ReadArgs) -> Result<(), Failure> {
    let report = Admin::new(&platform, &args.access)?.call(&GetUsage).await?.body;
    if args.output == Output::Json {
        return print_json(&report);
    }
    let buckets = report.buckets.iter().map(|entry| {
        let note = match (entry.in_trash, entry.is_counted) {
            (true, _) => " (in the trash)",
            (false, false) => " (still being counted)",
            (false, true) => "",
        };
        row(&entry.account, format!("{}{note}", entry.bucket), &entry.totals)
    });
    let mut rows: Vec<_> = report.accounts.iter().flat_map(account_rows).chain(buckets).collect();
    rows.sort_by(|left, right| left[0].cmp(&right[0]));
    let mut text = table(&["ACCOUNT", "BUCKET", "USED", "OBJECTS", "OLD VERSIONS", "QUOTA"], &rows);
    text.extend(report.space.map(|space| format!("\n{}", crate::commands::cluster::space::as_table(&space))));
    print_bytes(text.as_bytes())
}

/// Runs `bixi quota`.
pub async fn quota(platform: Platform, command: QuotaCommand) -> Result<(), Failure> {
    let (of, bytes, objects, change) = match command {
        QuotaCommand::Set { of, bytes, objects, change } => (of, bytes, objects, change),
        QuotaCommand::Clear { of, change } => (of, Some(0), Some(0), change),
    };
    let request = SetQuota { bucket: of.bucket, account: of.account, bytes, objects, dry_run: change.dry_run };
    let found = Admin::new(&platform, &change.access)?.call(&request).await?.body;
    let used = format_size(found.quota_used_bytes.unwrap_or(found.totals.bytes));
    let name = request.bucket.or(request.account).unwrap_or_default();
    print_change(&change, &format!("quota of {name}: {}; {used} used", limits(&found.totals)), &found)
}

/// A row for each service that the account uses. The limits stand beside the sum that they are compared with.
fn account_rows(entry: &AccountUsage) -> Vec<Vec<String>> {
    let AccountUsage { account, totals, tree_bytes, volume_bytes, snapshot_bytes, quota_used_bytes } = entry;
    let size_row = |what: &str, bytes: u64| {
        vec![account.clone(), what.to_owned(), format_size(bytes), "-".to_owned(), "-".to_owned(), "-".to_owned()]
    };
    let mut rows = match quota_used_bytes.filter(|bytes| *bytes != totals.bytes) {
        Some(bytes) => vec![
            row(account, "(in all)".into(), &Totals { bytes, ..totals.clone() }),
            size_row("(all flat buckets)", totals.bytes),
        ],
        None => vec![row(account, "(all flat buckets)".into(), totals)],
    };
    let others =
        [("(all trees)", tree_bytes), ("(all volumes)", volume_bytes), ("(only in snapshots)", snapshot_bytes)];
    rows.extend(others.into_iter().filter(|(_, bytes)| **bytes > 0).map(|(what, bytes)| size_row(what, *bytes)));
    rows
}

fn row(account: &str, bucket: String, totals: &Totals) -> Vec<String> {
    vec![
        account.into(),
        bucket,
        format_size(totals.bytes),
        totals.objects.to_string(),
        totals.old_versions.to_string(),
        limits(totals),
    ]
}

fn limits(totals: &Totals) -> String {
    match (totals.quota_bytes, totals.quota_objects) {
        (0, 0) => "none".into(),
        (bytes, 0) => format_size(bytes),
        (0, objects) => format!("{objects} objects"),
        (bytes, objects) => format!("{}, {objects} objects", format_size(bytes)),
    }
}
