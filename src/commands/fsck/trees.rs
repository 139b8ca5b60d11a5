//! The part of `bixi fsck` that has the leader check each tree bucket.

use std::time::Duration;

use admin_api::trees::{CheckTree, ListTrees, TreeCheck, TreeTotals};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::{printable, table};
use platform::Platform;
use serde::Serialize;

/// The pause between two requests for a result starts at this value, and doubles up to the next constant.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(500);

#[derive(Serialize)]
pub(super) struct TreeReport {
    #[serde(flatten)]
    pub totals: TreeTotals,
    pub check: TreeCheck,
}

impl TreeReport {
    pub fn is_sound(&self) -> bool {
        self.totals.incomplete || self.check.done && self.check.problem_count == 0
    }
}

/// Checks one tree after the other, and warns if they are too large together.
pub(super) async fn check_all(platform: &Platform, admin: &Admin) -> Result<Vec<TreeReport>, Failure> {
    let trees = match admin.call(&ListTrees).await {
        // The server is older than trees.
        Err(failure) if failure.is_not_found() => Vec::new(),
        listed => listed?.body.trees,
    };
    let mut reports = Vec::new();
    for totals in trees {
        let check =
            if totals.incomplete { TreeCheck::default() } else { check(platform, admin, &totals.bucket).await? };
        reports.push(TreeReport { check, totals });
    }
    Ok(reports)
}

pub(super) fn problem_count(trees: &[TreeReport]) -> u64 {
    trees.iter().map(|tree| tree.check.problem_count).sum()
}

/// A table of the trees, then their problems.
pub(super) fn as_text(trees: &[TreeReport]) -> String {
    if trees.is_empty() {
        return String::new();
    }
    let mut rows = Vec::new();
    let mut problems = String::new();
    for TreeReport { totals, check } in trees {
        let mut row = vec![totals.bucket.clone()];
        row.extend(
            [totals.inodes, totals.mounts as u64, totals.orphans, totals.open_orphans].map(|count| count.to_string()),
        );
        let found = [check.unheld_orphans, check.over_quota, check.problem_count];
        row.extend(found.map(|count| if check.done { count.to_string() } else { "-".to_owned() }));
        rows.push(row);
        if totals.incomplete {
            problems +=
                &format!("{}: not checked, because its first copy from the other site has not ended\n", totals.bucket);
        }
        problems.extend(check.problems.iter().map(|what| format!("{}: {}\n", totals.bucket, printable(what))));
    }
    let heads = ["tree", "inodes", "mounts", "orphans", "open orphans", "unheld orphans", "over quota", "problems"];
    format!("\n{}{problems}", table(&heads, &rows))
}

async fn check(platform: &Platform, admin: &Admin, bucket: &str) -> Result<TreeCheck, Failure> {
    let request = CheckTree { bucket: bucket.to_owned(), id: platform.random().next_u64() };
    poll(platform, async || Ok(admin.call(&request).await?.body), |check: &TreeCheck| check.done).await
}

/// Repeats the request for a check until it is done.
pub async fn poll<T: Default>(
    platform: &Platform,
    ask: impl AsyncFn() -> Result<T, Failure>,
    is_done: fn(&T) -> bool,
) -> Result<T, Failure> {
    let mut pause = PAUSE_MIN;
    loop {
        let check = match ask().await {
            // The bucket was deleted meanwhile, or the server does not have this check.
            Err(failure) if failure.is_not_found() => return Ok(T::default()),
            answer => answer?,
        };
        if is_done(&check) {
            return Ok(check);
        }
        platform.clock().sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}
