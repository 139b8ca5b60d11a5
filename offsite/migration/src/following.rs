//! Buckets that follow another store: how `status` and `bucket list` show them, and `bixi bucket unfollow`.

use std::time::Duration;

use admin_api::migration::{Following, ListFollowing, Unfollow};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output};
use cli::output::{end_dry_run, print_json, print_line, printable};
use platform::Platform;

/// How long a command that is about something else waits for the list.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);
const NAMED_MAX: usize = 3;

/// Lists the buckets that follow another store. The list is also empty if the admin API is unreachable, or too old to
/// have this route.
pub async fn list(platform: &Platform, admin: &Admin) -> Vec<Following> {
    let asked = platform.clock().timeout(OPTIONAL_TIMEOUT, admin.call(&ListFollowing)).await;
    asked.ok().and_then(Result::ok).map(|list| list.body.buckets).unwrap_or_default()
}

/// The line of `bixi status`.
pub fn line(following: &[Following]) -> Option<String> {
    let names: Vec<_> = following.iter().take(NAMED_MAX).map(|entry| entry.bucket.as_str()).collect();
    let more =
        if following.len() > NAMED_MAX { format!(" and {} more", following.len() - NAMED_MAX) } else { String::new() };
    let url = &following.first()?.url;
    let store = if following.iter().all(|entry| entry.url == *url) { url } else { "other stores" };
    let next = "run `bixi migrate` again, or `bixi bucket unfollow NAME`";
    Some(printable(&format!("still following {store}: {}{more}; {next}", names.join(", "))))
}

pub async fn end(platform: &Platform, bucket: &str, change: &ChangeArgs) -> Result<(), Failure> {
    let request = Unfollow { bucket: bucket.into(), dry_run: change.dry_run };
    let done = Admin::new(platform, &change.access)?.call(&request).await?.body;
    let text = match done.url.as_deref().map(printable) {
        None => format!("{bucket} follows no other store"),
        Some(url) if change.dry_run => {
            return end_dry_run(change.output, &format!("would stop following {url}: {bucket}"));
        }
        Some(url) => format!("{bucket} no longer follows {url}; `bixi migrate` fetches what is not copied yet"),
    };
    if change.output == Output::Json { print_json(&done) } else { print_line(&text) }
}
