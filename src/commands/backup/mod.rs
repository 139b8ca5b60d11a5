//! `bixi backup set|list|restore|cancel|stop`, and the dispatch of its other commands.

pub mod flags;
mod status;

use admin_api::backups::{
    Backup, BackupStatus, CancelBackupJobs, GetBackups, JobKind, ListBackups, RemoteBackups, RestoreBackups,
    SetBackupPlan, StartBackupJob, StopBackups,
};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::{end_dry_run, print_change, print_line, print_result, printable, table};
use platform::Platform;
use s3_client::dates::iso8601;
use serde_json::json;
use types::size::format_size;

use self::flags::{BackupCommand, JobArgs, PassphraseArgs, RepositoryArgs, RestoreArgs};
use super::bucket::copies::policy_notes;

pub async fn run(platform: Platform, command: BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Set { remote, every, keep, only, passphrase, change } => {
            let request =
                SetBackupPlan { remote, every_ms: every, keep, only, passphrase: None, dry_run: change.dry_run };
            set(&platform, request, &passphrase, &change).await
        }
        BackupCommand::Status { remote, read } => status::show(&platform, remote.as_deref(), &read).await,
        BackupCommand::Run(job) => start(&platform, JobKind::Backup, &job).await,
        BackupCommand::Rehearse(job) => start(&platform, JobKind::Rehearsal, &job).await,
        BackupCommand::Prune(job) => start(&platform, JobKind::Prune, &job).await,
        BackupCommand::Check { quick, job } => {
            start(&platform, if quick { JobKind::QuickCheck } else { JobKind::Check }, &job).await
        }
        BackupCommand::List { remote, datasets, repository, read } => {
            list(&platform, remote.as_deref(), &datasets, &repository, &read).await
        }
        BackupCommand::Restore(args) => restore(&platform, args).await,
        BackupCommand::Cancel { remote, read } => {
            let admin = Admin::new(&platform, &read.access)?;
            let remote = chosen(admin.call(&GetBackups).await?.body, remote.as_deref())?;
            let count = remote.jobs.iter().filter(|job| job.ended_ms.is_none()).count();
            admin.call_for_bytes(&CancelBackupJobs { remote: remote.remote.name }).await?;
            print_result(read.output, &json!({ "cancelled": count }), &format!("Jobs cancelled: {count}."))
        }
        BackupCommand::Stop { remote, change } => {
            let name = printable(&remote);
            Admin::new(&platform, &change.access)?
                .call_for_bytes(&StopBackups { remote, dry_run: change.dry_run })
                .await?;
            if change.dry_run {
                return end_dry_run(change.output, &format!("would end the backups to {name}"));
            }
            print_result(
                change.output,
                &json!({ "stopped": name }),
                &format!("No more backups go to {name}. Those that it has stay there."),
            )
        }
    }
}

/// The remote of a name, or else the only one, or the only one with backups.
fn chosen(BackupStatus { mut remotes, .. }: BackupStatus, name: Option<&str>) -> Result<RemoteBackups, Failure> {
    let is_only = remotes.len() == 1;
    remotes.retain(|one| name.map_or(is_only || one.plan.is_some(), |name| one.remote.name == name));
    match (remotes.pop(), name) {
        (Some(found), _) if remotes.is_empty() => Ok(found),
        (None, Some(name)) => {
            Err(Failure::not_found(format!("there is no remote {}; see bixi remote list", printable(name))))
        }
        (None, None) => Err(Failure::not_found("no backups are set up; see bixi remote add and bixi backup set")),
        (Some(_), _) => Err(Failure::usage("backups go to several remotes; name one")),
    }
}

/// Returns the passphrase to send. It is optional for a remote with a backup plan, because the cluster has its key
/// already.
fn passphrase_for(remote: &RemoteBackups, args: &PassphraseArgs) -> Result<Option<String>, Failure> {
    if remote.plan.is_some() { args.input().given() } else { args.input().required().map(Some) }
}

async fn set(
    platform: &Platform,
    mut request: SetBackupPlan,
    passphrase: &PassphraseArgs,
    change: &ChangeArgs,
) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let remote = chosen(admin.call(&GetBackups).await?.body, Some(&request.remote))?;
    request.passphrase = passphrase_for(&remote, passphrase)?;
    request.passphrase.iter().try_for_each(|typed| passphrase.input().confirm(typed))?;
    let outcome = admin.call(&request).await?.body;
    let mut text = format!("Backups to {}: {}.", printable(&request.remote), status::describe_plan(&outcome.plan));
    if outcome.new_repository {
        text.push_str("\nKeep the passphrase outside this cluster. It is stored nowhere, and no other cluster can restore without it.");
    }
    for pattern in &outcome.unmatched {
        text +=
            &format!("\nThe pattern {} selects no dataset. No backup is complete until it does.", printable(pattern));
    }
    print_change(change, &text, &outcome)
}

async fn start(platform: &Platform, kind: JobKind, args: &JobArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &args.read.access)?;
    let remote = chosen(admin.call(&GetBackups).await?.body, args.remote.as_deref())?.remote.name;
    let job = admin.call(&StartBackupJob { remote: remote.clone(), kind }).await?.body.job;
    if args.no_wait {
        status::leave(args.read.output, job)
    } else {
        status::follow(platform, &admin, &remote, job, args.read.output).await
    }
}

async fn list(
    platform: &Platform,
    remote: Option<&str>,
    names: &[String],
    repository: &RepositoryArgs,
    read: &ReadArgs,
) -> Result<(), Failure> {
    let admin = Admin::new(platform, &read.access)?;
    let status = admin.call(&GetBackups).await?.body;
    let as_of_ms = repository.as_of.map(|at| at.unix_ms(status.now_ms));
    let remote = chosen(status, remote)?;
    let request = ListBackups {
        passphrase: passphrase_for(&remote, &repository.passphrase)?,
        remote: remote.remote.name,
        as_of_ms,
    };
    let mut list = admin.call(&request).await?.body;
    list.backups.retain(|backup| {
        names.is_empty() || names.iter().any(|name| *name == backup.name || backup.group.as_ref() == Some(name))
    });
    print_result(
        read.output,
        &list,
        &if list.backups.is_empty() { "There is no backup.".into() } else { table_of(&list.backups) },
    )?;
    if list.problems.is_empty() { Ok(()) } else { Err(Failure::partial(printable(&list.problems.join("; ")))) }
}

async fn restore(platform: &Platform, args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { remote, datasets, new_name, at, with_deleted_keys, no_wait, repository, change } = args;
    let admin = Admin::new(platform, &change.access)?;
    let status = admin.call(&GetBackups).await?.body;
    let [at_ms, as_of_ms] = [at, repository.as_of].map(|time| time.map(|time| time.unix_ms(status.now_ms)));
    let passphrase = passphrase_for(&chosen(status, Some(&remote))?, &repository.passphrase)?;
    let request = RestoreBackups {
        remote,
        datasets,
        new_name,
        at_ms,
        as_of_ms,
        passphrase,
        with_deleted_keys,
        dry_run: change.dry_run,
    };
    let started = admin.call(&request).await?.body;
    if let Some(new) = request.new_name.as_ref().filter(|_| started.policies.is_some() && change.output != Output::Json)
    {
        print_line(&format!("{} is a copy{}", printable(new), policy_notes(started.policies.as_ref(), new)))?;
    }
    match started.job {
        None => end_dry_run(change.output, &format!("would restore:\n{}", table_of(&started.backups))),
        Some(job) if no_wait => status::leave(change.output, job),
        Some(job) => status::follow(platform, &admin, &request.remote, job, change.output).await,
    }
}

fn table_of(backups: &[Backup]) -> String {
    let row = |backup: &Backup| {
        let size = match backup.left_out_count {
            _ if backup.deleted => "deleted".to_owned(),
            0 => format_size(backup.bytes),
            count => format!("{}, lacks {count}", format_size(backup.bytes)),
        };
        vec![backup.name.clone(), backup.kind.to_string(), iso8601(backup.time_ms), size, format!("{:.8}", backup.id)]
    };
    table(&["DATASET", "KIND", "TIME", "SIZE", "ID"], &Vec::from_iter(backups.iter().map(row)))
}
