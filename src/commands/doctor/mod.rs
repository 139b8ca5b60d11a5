//! `bixi doctor`: names what is wrong with a machine and its server, and the remedy. The server need not run.
//!
//! Each area has facts, which `gather` collects without changing anything, and rules, which see only the facts. A
//! support bundle is the facts as JSON, so it gives the same findings on any machine. Facts hold no secrets.

mod facts;
mod files;
mod finding;
pub mod flags;
mod setup;

mod certificates;
mod directories;
mod encryption;
mod file_systems;
mod logs;
mod machine;
mod network;
mod server;

use cli::failure::Failure;
use cli::flags::Output;
use cli::output::screen::{Screen, labelled};
use cli::output::{print_bytes, print_json};
use i18n::sentence;
use platform::Platform;
use serde_json::json;

use self::facts::Facts;
use self::finding::{Finding, Severity};
use self::flags::DoctorArgs;
use self::setup::Setup;

/// Runs the command; fails if there is more than notes.
pub async fn run(platform: Platform, args: DoctorArgs) -> Result<(), Failure> {
    let facts = match &args.from_bundle {
        Some(path) => Facts::read_bundle(path)?,
        None => Facts::gather(&platform, &Setup::find(&args)?).await?,
    };
    let screen = Screen::of_user(&platform);
    if let Some(path) = &args.bundle {
        facts.write_bundle(path)?;
        eprintln!("{}", screen.say(&sentence!("doctor.bundle_written", path = path)));
    }
    let findings = facts.findings();
    let problems = findings.iter().filter(|finding| finding.severity != Severity::Note).count();
    match args.read.output {
        Output::Json => print_json(
            &json!({"schema": 1, "healthy": problems == 0, "findings": findings, "encryption": facts.encryption.directories}),
        )?,
        Output::Table => {
            let list: String = findings.iter().map(|finding| as_text(&screen, finding)).collect();
            let verdict = sentence!(if problems == 0 { "doctor.healthy" } else { "doctor.problems" }, count = problems);
            let encrypted = String::from_iter(facts.encryption.summary().iter().map(|line| screen.say(line) + "\n"));
            print_bytes(format!("{list}{encrypted}{}\n", screen.say_all([&facts.scope(), &verdict])).as_bytes())?;
        }
    }
    if problems == 0 { Ok(()) } else { Err(Failure::failed("")) }
}

fn as_text(screen: &Screen, finding: &Finding) -> String {
    let cause =
        labelled(&finding.severity.label(screen), &screen.say_all(finding.title.iter().chain([&finding.cause])));
    cause + &labelled("", &screen.say(&finding.remedy)) + "\n"
}
