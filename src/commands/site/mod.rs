//! `bixi site token|pair|set|unpair`, and the dispatch of its other commands.

mod diverged;
pub mod flags;
mod names;
mod roles;
mod status;
mod trials;

use std::io::Read as _;

use admin_api::sites::{ConfigureSite, IssueSiteToken, PairSite, UnpairSite};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::output::{end_dry_run, print_change, print_result, printable};
use platform::Platform;
use s3_client::dates::iso8601;

use self::flags::{DrillCommand, SiteCommand};

/// The most bytes that are read as a token. A real token has a few thousand.
const TOKEN_BYTES_MAX: u64 = 60_000;

pub async fn run(platform: Platform, command: SiteCommand) -> Result<(), Failure> {
    match command {
        SiteCommand::Token { name, valid_for, read } => {
            let issued =
                Admin::new(&platform, &read.access)?.call(&IssueSiteToken { name, lifetime_ms: valid_for }).await?.body;
            eprintln!(
                "Give this to `bixi site pair` at the standby, before {}. It works once.",
                iso8601(issued.expires_ms)
            );
            print_result(read.output, &issued, &issued.token)
        }
        SiteCommand::Pair { token, name, settings, change } => {
            let request =
                PairSite { token: read_token(token)?, name, settings: settings.into(), dry_run: change.dry_run };
            pair(&platform, &request, &change).await
        }
        SiteCommand::Set { settings, change } => {
            let request = ConfigureSite { settings: settings.into(), dry_run: change.dry_run };
            let settings = Admin::new(&platform, &change.access)?.call(&request).await?.body;
            print_change(&change, &status::describe_settings(&settings), &settings)
        }
        SiteCommand::Unpair(change) => unpair(&platform, &change).await,
        SiteCommand::Status { datasets, wait, read } => status::show(&platform, &datasets, wait, &read).await,
        SiteCommand::Verify { datasets, repair, change } => trials::verify(&platform, datasets, repair, &change).await,
        SiteCommand::Drill(DrillCommand::Start { datasets, s3_addr, at, change }) => {
            trials::start_drill(&platform, datasets, s3_addr, at, &change).await
        }
        SiteCommand::Drill(DrillCommand::Stop(change)) => trials::stop_drill(&platform, &change).await,
        SiteCommand::Switchover { detach, roles } => roles::switchover(&platform, &roles, detach).await,
        SiteCommand::Failover { yes: false, roles, .. } if !roles.change.dry_run => Err(Failure::usage(
            "a failover leaves out the primary's last writes; --dry-run shows from when, and --yes does it",
        )),
        SiteCommand::Failover { at, force, roles, .. } => roles::failover(&platform, &roles, at, force).await,
        SiteCommand::Rejoin(roles) => roles::rejoin(&platform, &roles).await,
        SiteCommand::Diverged(args) => diverged::run(&platform, &args).await,
    }
}

fn read_token(given: String) -> Result<String, Failure> {
    if given != "-" {
        return Ok(given);
    }
    platform::text_file::read_from(std::io::stdin().take(TOKEN_BYTES_MAX))
        .map_err(|error| Failure::caused("cannot read the token", &error))
}

async fn pair(platform: &Platform, request: &PairSite, change: &ChangeArgs) -> Result<(), Failure> {
    let paired = Admin::new(platform, &change.access)?.call(request).await?.body;
    let peer = printable(&paired.peer);
    if change.dry_run {
        return end_dry_run(change.output, &format!("would pair this site with {peer}"));
    }
    print_result(
        change.output,
        &paired,
        &format!("This site is paired with {peer}. `bixi site status --wait` follows the first copy."),
    )
}

async fn unpair(platform: &Platform, change: &ChangeArgs) -> Result<(), Failure> {
    let ended = Admin::new(platform, &change.access)?.call(&UnpairSite { dry_run: change.dry_run }).await?.body;
    let what =
        if ended.peer.is_empty() { "the token".to_owned() } else { format!("the link to {}", printable(&ended.peer)) };
    if change.dry_run {
        return end_dry_run(change.output, &format!("would end {what}"));
    }
    print_result(
        change.output,
        &ended,
        &format!("Ended {what}. Copies here stay read-only until `bixi site failover`."),
    )
}
