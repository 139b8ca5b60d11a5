//! `bixi job list`: how far the long jobs of all features are.

use admin_api::jobs::{Job, ListJobs};
use clap::Subcommand;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ReadArgs;
use cli::output::progress::bar;
use cli::output::{print_result, table};
use platform::Platform;

/// `bixi job ...`.
#[derive(Subcommand)]
pub enum JobCommand {
    /// List first copies, backups, restores, clones, migrations, cold data and replication that are under way
    #[command(visible_alias = "ls")]
    List(ReadArgs),
}

pub async fn run(platform: Platform, JobCommand::List(args): JobCommand) -> Result<(), Failure> {
    let list = Admin::new(&platform, &args.access)?.call(&ListJobs).await?.body;
    let text = match &list.jobs[..] {
        [] => "No job is under way.".to_owned(),
        jobs => table(&["JOB", "NAME", "WITH", "PROGRESS"], &Vec::from_iter(jobs.iter().map(row))),
    };
    print_result(args.output, &list, &text)
}

fn row(job: &Job) -> Vec<String> {
    let progress = if job.waiting { "waits".to_owned() } else { bar(&job.progress) };
    let problem = job.progress.problem.as_ref().map(|problem| format!("; problem: {problem}")).unwrap_or_default();
    let other = job.other.clone().unwrap_or_else(|| "-".to_owned());
    vec![job.job_type.to_string(), job.name.clone(), other, progress + &problem]
}
