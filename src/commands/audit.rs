//! `bixi audit list|verify`, on a server's log or on a copy of its directory.

use std::io;
use std::path::{Path, PathBuf};

use admin_api::audit::{AuditRecord, ListAudit, VerifyAudit};
use clap::Subcommand;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::{print_bytes, print_json, print_line, table};
use platform::Platform;
use serde_json::json;
use telemetry::audit_log;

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

pub async fn run(platform: Platform, command: AuditCommand) -> Result<(), Failure> {
    match command {
        AuditCommand::List { dir, limit, before, changes, read } => {
            let request = ListAudit { cursor: before, limit: None, changes_only: changes };
            print_records(&collect(&platform, dir.as_deref(), request, limit as usize, &read).await?, read.output)
        }
        AuditCommand::Verify { dir, anchor, read } => verify(&platform, dir.as_deref(), anchor, &read).await,
    }
}

/// The newest `limit` records, oldest first.
async fn collect(
    platform: &Platform,
    dir: Option<&Path>,
    mut request: ListAudit,
    limit: usize,
    read: &ReadArgs,
) -> Result<Vec<AuditRecord>, Failure> {
    let mut records = Vec::new();
    loop {
        request.limit = Some((limit - records.len()).min(audit_log::list::LIMIT_MAX));
        let page = match dir {
            Some(dir) => audit_log::list::page(dir, &request).map_err(|error| unreadable(dir, &error))?,
            None => Admin::new(platform, &read.access)?.only_given_node().call(&request).await?.body,
        };
        if !page.enabled {
            return Err(Failure::not_found("this server keeps no audit log; start it with --audit-dir DIR"));
        }
        records.extend(page.records);
        request.cursor = page.next_cursor;
        if request.cursor.is_none() || records.len() >= limit {
            records.reverse();
            return Ok(records);
        }
    }
}

fn print_records(records: &[AuditRecord], output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(&json!({"schema": 1, "records": records})),
        Output::Table => {
            let rows: Vec<Vec<String>> = records.iter().map(row).collect();
            print_bytes(table(&["RECORD", "TIME", "USER", "FROM", "ACTION", "RESULT", "RESOURCE"], &rows).as_bytes())
        }
    }
}

fn row(record: &AuditRecord) -> Vec<String> {
    let AuditRecord { sequence, time, account, principal, source, action, error, resource, .. } = record;
    let user = principal.split_once('/').map_or_else(|| account.clone(), |(_, name)| format!("{account}/{name}"));
    let is_dry_run = record.details.get("dry_run").is_some_and(|values| values == &["true"]);
    let result = match error.as_str() {
        "" if is_dry_run => "dry run",
        "" => "ok",
        error => error,
    };
    let cells: [&str; 7] = [&sequence.to_string(), time, &user, source, action, result, resource];
    cells.map(|cell| i18n::format::printable(if cell.is_empty() { "-" } else { cell })).to_vec()
}

async fn verify(
    platform: &Platform,
    dir: Option<&Path>,
    anchor: Option<String>,
    read: &ReadArgs,
) -> Result<(), Failure> {
    let parsed = anchor.as_deref().map(str::parse).transpose().map_err(Failure::usage)?;
    let check = match dir {
        Some(dir) => audit_log::verify::verify(dir, parsed).map_err(|error| unreadable(dir, &error))?,
        None => Admin::new(platform, &read.access)?.call(&VerifyAudit { anchor }).await?.body,
    };
    let is_intact = check.problems.is_empty();
    match read.output {
        Output::Json => print_json(&check)?,
        Output::Table if is_intact => print_line(&format!(
            "The audit log is intact: {} records, from record {} on.\n\
             Keep this on another machine for the next check: --anchor {}",
            check.records, check.first, check.anchor
        ))?,
        Output::Table => print_line(&check.problems.join("\n"))?,
    }
    let advice = "the audit log is not intact; keep a copy of its directory and compare it with a backup";
    if is_intact { Ok(()) } else { Err(Failure::failed(advice)) }
}

fn unreadable(dir: &Path, error: &io::Error) -> Failure {
    let text = format!("cannot read {}: {error}; name the directory that --audit-dir names", dir.display());
    if error.kind() == io::ErrorKind::NotFound { Failure::not_found(text) } else { Failure::failed(text) }
}
