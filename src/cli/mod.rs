//! The command line's behaviour: runs a command, prints, and turns what happened into an exit code.
//!
//! Leaves to others: the servers themselves (`server.rs`, `dev.rs`).
//! Invariants: results on standard output, everything else on standard error;
//! a closed standard output ends quietly; no escape codes unless it is a terminal.

// Commands work on the user's files and environment; no cluster decision depends on them.
#![allow(clippy::disallowed_methods)]

pub mod failure;
pub mod output;
mod screen;
mod spelling;

pub mod tilde;

mod admin;
pub mod credentials;
mod host;
mod package;
mod s3_endpoint;
pub mod session;
mod timeout;
mod tree;

mod audit;
pub mod bucket;
mod class;
pub mod cluster;
pub mod disk;
mod doctor;
pub mod durability;
mod fs;
pub mod fsck;
mod fsck_trees;
pub mod iam;
pub mod key;
pub mod kms;
mod migrate;
mod mount;
pub mod node;
mod overview;
pub mod plan;
pub mod policy;
mod policy_file;
mod policy_lint;
pub mod safety;
pub mod status;
mod task;
mod top;
pub mod trash;
mod tree_limit;
mod upgrade;
mod usage;
pub mod user;
pub mod volume;
mod volume_attach;
mod volume_image;
mod volume_lines;
mod volume_trash;

mod copies;
pub mod download;
pub mod listing;
pub mod object;
pub mod progress;
mod server_copy;
pub mod upload;

mod bench;

pub mod config;
pub mod debug;

use std::future::Future;
use std::io::IsTerminal;

use clap::{CommandFactory, FromArgMatches};
use platform::Platform;
use tracing_subscriber::EnvFilter;

use self::failure::Failure;
use crate::args::{Cli, Command, ConfigCommand, DebugCommand, LogFormat, NodeArgs};
use crate::{dev, server};

/// Runs the command of this process' arguments; returns its exit code.
pub fn main() -> i32 {
    let matches = tilde::expand_in_arguments(Cli::command()).try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are printed on standard output and are no mistakes.
            let _ = error.print();
            return if error.use_stderr() { failure::USAGE } else { 0 };
        }
    };
    // A server starts its log once it has read its configuration file.
    if !matches!(cli.command, Command::Server(_)) {
        start_log(LogFormat::Text);
    }
    match run(cli.command) {
        Ok(()) => 0,
        Err(failure) => {
            if !failure.message.is_empty() {
                eprintln!("bixi: {}", failure.message);
            }
            failure.exit_code
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Server(args) => server::run(*args),
        Command::Dev(args) => dev::run(args),
        Command::Node(NodeArgs { spec: Some(spec), .. }) => dev::run_node(&spec),
        Command::Node(NodeArgs { command: Some(command), .. }) => {
            with_platform(|platform| node::run(platform, command))
        }
        Command::Node(_) => Err(Failure::usage("say what to do: bixi node list|drain|undrain")),
        Command::Disk(command) => with_platform(|platform| disk::run(platform, command)),
        Command::Volume(command) => with_platform(|platform| volume::run(platform, command)),
        Command::Audit(command) => with_platform(|platform| audit::run(platform, command)),
        Command::Task(command) => with_platform(|platform| task::run(platform, command)),
        Command::Plan(args) => with_platform(|platform| plan::run(platform, args)),
        Command::Durability(args) => with_platform(|platform| durability::run(platform, args)),
        Command::SafeToRemove(args) => with_platform(|platform| safety::run(platform, args)),
        Command::Status(args) => with_platform(|platform| status::run(platform, args)),
        Command::Top(args) => with_platform(|platform| top::run(platform, args)),
        Command::Doctor(args) => with_platform(|platform| doctor::run(platform, *args)),
        Command::Fsck(args) => with_platform(|platform| fsck::run(platform, args)),
        Command::Bucket(command) => with_platform(|platform| bucket::run(platform, command)),
        Command::Object(command) => with_platform(|platform| object::run(platform, command)),
        Command::Usage(args) => with_platform(|platform| usage::show(platform, args)),
        Command::Quota(command) => with_platform(|platform| usage::quota(platform, command)),
        Command::Class(command) => with_platform(|platform| class::run(platform, command)),
        Command::Migrate(args) => with_platform(|platform| migrate::run(platform, *args)),
        Command::Mount(args) => mount::run(&args),
        Command::Fs(command) => with_platform(|platform| fs::run(platform, command)),
        Command::User(command) => with_platform(|platform| user::run(platform, command)),
        Command::Policy(command) => with_platform(|platform| policy::run(platform, command)),
        Command::Kms(command) => with_platform(|platform| kms::run(platform, command)),
        Command::Key(command) => with_platform(|platform| key::run(platform, command)),
        Command::Cluster(command) => with_platform(|platform| cluster::run(platform, command)),
        Command::Config(ConfigCommand::Check { file, output }) => config::check(file, output),
        Command::Bench(command) => bench::run(command),
        Command::Debug(DebugCommand::Records { dir, request, output }) => debug::records(&dir, request, output),
        Command::Manual { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
            .map_err(|error| Failure::caused(&format!("cannot write to {}", dir.display()), &error)),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "bixi", &mut script);
            output::print_bytes(&script)
        }
    }
}

fn with_platform<F: Future<Output = Result<(), Failure>>>(make: impl FnOnce(Platform) -> F) -> Result<(), Failure> {
    platform::run(make)
}

/// Logs go to standard error; BIXI_LOG filters them (`info`, `debug`, `s3_gateway=debug`...).
pub fn start_log(format: LogFormat) {
    let filter = EnvFilter::try_from_env("BIXI_LOG").unwrap_or_else(|_| EnvFilter::new("warn,bixi=info"));
    let ansi = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(ansi);
    match format {
        LogFormat::Text => builder.init(),
        LogFormat::Json => builder.json().init(),
    }
}
