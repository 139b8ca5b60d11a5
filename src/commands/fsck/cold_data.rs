//! The part of `bixi fsck` that looks whether the remotes still have the cold data.

use admin_api::remotes::{CheckColdData, ListRemotes};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::printable;
use serde::Serialize;
use types::size::format_size;

#[derive(Default, Serialize)]
pub struct RemoteReport {
    remote: String,
    checked_count: u64,
    missing_count: u64,
    missing_bytes: u64,
    /// Why the remote could not be compared.
    problem: Option<String>,
}

impl RemoteReport {
    pub fn is_sound(&self) -> bool {
        self.missing_count == 0 && self.problem.is_none()
    }

    pub fn as_text(&self) -> String {
        let RemoteReport { remote, checked_count, missing_count, missing_bytes, problem } = self;
        let found = match problem {
            Some(problem) => format!("not compared: {problem}"),
            None => format!("{missing_count} of {checked_count} blobs are missing ({})", format_size(*missing_bytes)),
        };
        printable(&format!("cold data in {remote}: {found}")) + "\n"
    }
}

/// Remotes without cold data are left out, and so are all if the server is of a release that cannot compare them.
pub async fn check_all(admin: &Admin) -> Result<Vec<RemoteReport>, Failure> {
    let remotes = match admin.call(&ListRemotes).await {
        Err(failure) if failure.is_not_found() => Vec::new(),
        answer => answer?.body.remotes,
    };
    let mut reports = Vec::new();
    for remote in remotes {
        let mut report = RemoteReport { remote: remote.name, ..RemoteReport::default() };
        match check(admin, &mut report).await {
            Err(failure) if !failure.is_not_found() => report.problem = Some(failure.message),
            _ => {}
        }
        reports.extend((report.checked_count > 0 || report.problem.is_some()).then_some(report));
    }
    Ok(reports)
}

async fn check(admin: &Admin, report: &mut RemoteReport) -> Result<(), Failure> {
    let mut request = CheckColdData { name: report.remote.clone(), cursor: None };
    loop {
        let page = admin.call(&request).await?.body;
        report.checked_count += page.checked_count;
        report.missing_count += page.missing_count;
        report.missing_bytes += page.missing_bytes;
        request.cursor = page.next;
        if request.cursor.is_none() {
            return Ok(());
        }
    }
}
