//! `bixi top`: the status and the disks, again and again. A server that stops answering leaves its last values.

use std::time::Duration;

use admin_api::overview::Level;
use admin_api::status::GetStatus;
use clap::Args;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Access;
use cli::output::print_bytes;
use cli::output::screen::{Screen, takes_escape_codes};
use i18n::sentence;
use platform::Platform;

use super::overview;
use crate::commands::disk;

/// `bixi top`.
#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    /// Seconds between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub interval: u64,
    /// End after this many updates [default: 1 without a terminal]
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    #[command(flatten)]
    pub access: Access,
}

const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";
const OVERVIEW_LINES_MAX: usize = 12;

/// Runs the command. The terminal's modes are not changed, so any signal may end it.
pub async fn run(platform: Platform, args: TopArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &args.access)?;
    let screen = Screen::of_user(&platform);
    let count = args.count.unwrap_or(if takes_escape_codes() { u64::MAX } else { 1 });
    let mut last = frame(&admin, &screen).await?;
    let mut answered_ms = platform.clock().unix_ms();
    let address = || args.access.ports.detour().unwrap_or_else(|| args.access.admin_addr.clone());
    let heading = |time| screen.say(&sentence!("cli.top", address = address(), time = time));
    draw(&heading(answered_ms), &last)?;
    for _ in 1..count {
        platform.clock().sleep(Duration::from_secs(args.interval)).await;
        match frame(&admin, &screen).await {
            Ok(text) => {
                (last, answered_ms) = (text, platform.clock().unix_ms());
                draw(&heading(answered_ms), &last)?;
            }
            Err(failure) => {
                let silent = sentence!("cli.no_answer", time = answered_ms, why = failure.message);
                draw(&screen.paint(Level::Trouble, &screen.say(&silent)), &last)?;
            }
        }
    }
    Ok(())
}

async fn frame(admin: &Admin, screen: &Screen) -> Result<String, Failure> {
    let overview = overview::fetch(admin).await?;
    let as_text = |overview| overview::as_text(screen, overview, OVERVIEW_LINES_MAX);
    if let Some(stale) = overview.as_ref().filter(|overview| overview.stale_since_ms.is_some()) {
        return Ok(as_text(stale));
    }
    let mut status = admin.call(&GetStatus).await?.body;
    let answers = overview.as_ref().map_or_else(|| status.headline() + "\n", as_text);
    // Disks that are out of service come first, so that a small window shows them.
    status.disks.sort_by_key(|disk| disk.state.is_served());
    Ok(format!("{answers}\n{}", disk::as_table(&status.disks)))
}

fn draw(heading: &str, frame: &str) -> Result<(), Failure> {
    let text = format!("{heading}\n\n{frame}");
    if !takes_escape_codes() {
        return print_bytes((text + "\n").as_bytes());
    }
    let (rows, columns) = terminal::Term::stdout().size();
    let mut used = 0;
    let fitting = text.split_inclusive('\n').take_while(|line| {
        used += terminal::measure_text_width(line).div_ceil(columns.max(1).into()).max(1);
        used < rows.into()
    });
    print_bytes(format!("{CLEAR_SCREEN}{}", fitting.collect::<String>()).as_bytes())
}
