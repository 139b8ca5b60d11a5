//! The running server: whether it answers, its version, and its own findings, which are passed on unchanged.

use admin_api::overview::Overview;
use admin_api::sign_in::CheckSignIn;
use admin_api::status::{GetStatus, NOT_CHECKED, Status};
use cli::clients::admin::Admin;
use cli::failure::{self, Failure};
use cli::flags::Access;
use i18n::sentence;
use platform::Platform;
use serde::{Deserialize, Serialize};

use super::finding::Findings;
use super::setup::Setup;
use crate::commands::status::overview;

const TIMEOUT_MAX_S: u64 = 20;
const CLOCK_DIFFERENCE_MAX_S: u64 = 60;

#[derive(Default, Serialize, Deserialize)]
pub struct Server {
    address: String,
    /// The version of the program that gathered the facts.
    own_version: String,
    has_process: bool,
    is_program_replaced: bool,
    /// The exit code and message of a call that failed.
    failure: Option<(i32, String)>,
    clock_difference_s: u64,
    overview: Option<Overview>,
    status: Option<Status>,
    #[serde(default)]
    sign_in_problems: Vec<String>,
}

impl Server {
    pub async fn gather(platform: &Platform, setup: &Setup) -> Server {
        let program = setup.process.as_ref().and_then(|process| process.join("exe").read_link().ok());
        let mut server = Server {
            address: setup.access.admin_addr.clone(),
            own_version: env!("CARGO_PKG_VERSION").to_owned(),
            has_process: setup.process.is_some(),
            is_program_replaced: program.is_some_and(|path| path.to_string_lossy().ends_with(" (deleted)")),
            ..Server::default()
        };
        let access = Access { timeout: setup.access.timeout.min(TIMEOUT_MAX_S), ..setup.access.clone() };
        server.failure = server.ask(platform, &access).await.err().map(|failure| (failure.exit_code, failure.message));
        server
    }

    async fn ask(&mut self, platform: &Platform, access: &Access) -> Result<(), Failure> {
        let admin = Admin::new(platform, access)?.only_given_node();
        self.overview = overview::fetch(&admin).await?;
        if let Some(overview) = &self.overview {
            self.clock_difference_s = overview.now_ms.abs_diff(platform.clock().unix_ms()) / 1000;
        }
        if self.overview.as_ref().is_none_or(|overview| overview.stale_since_ms.is_none()) {
            self.status = Some(admin.call(&GetStatus).await?.body);
            // The status has waited for the heartbeats that the overview lacked.
            if self.is_unchecked() {
                self.overview = overview::fetch(&admin).await?;
            }
            self.sign_in_problems = match admin.call(&CheckSignIn::default()).await {
                Ok(check) => check.body.problems,
                Err(failure) if failure.is_temporary() => vec![format!("the test has not ended: {}", failure.message)],
                // An older server has no providers, and a key that is not the operator's may not test them.
                Err(_) => Vec::new(),
            };
        }
        Ok(())
    }

    fn is_unchecked(&self) -> bool {
        let headline = self.overview.as_ref().and_then(|overview| overview.headline.as_ref());
        headline.is_some_and(|line| line.starts_with(NOT_CHECKED))
    }

    pub fn is_running(&self) -> bool {
        self.has_process || self.failure.is_none()
    }

    pub fn check(&self, should_run: bool, found: &mut Findings) {
        self.check_answer(should_run, found);
        if self.is_program_replaced {
            found.warning(sentence!("program_replaced"));
        }
        if self.clock_difference_s > CLOCK_DIFFERENCE_MAX_S {
            found.warning(sentence!("clock_differs"));
        }
        for finding in self.overview.iter().flat_map(|overview| &overview.findings) {
            found.push(finding.clone().into());
        }
        if self.is_unchecked() {
            found.warning(sentence!("not_checked"));
        }
        for problem in &self.sign_in_problems {
            found.warning(sentence!("sign_in", problem = problem));
        }
        let Some(status) = &self.status else { return };
        if self.overview.is_none() {
            found.warning(sentence!("server_old"));
        } else if status.version != self.own_version {
            found.note(sentence!("version_differs", server = status.version, own = self.own_version));
        }
        if status.upgrade.level < status.upgrade.known {
            found.note(sentence!("not_finalized", level = status.upgrade.level, known = status.upgrade.known));
        }
    }

    fn check_answer(&self, should_run: bool, found: &mut Findings) {
        let Some((exit_code, why)) = &self.failure else { return };
        let code = match *exit_code {
            failure::USAGE if self.has_process => "credentials_unreadable",
            failure::USAGE if !should_run => return found.note(sentence!("no_server")),
            failure::NOT_PERMITTED if why.ends_with(failure::advice_for("RequestTimeTooSkewed")) => "clock_differs",
            failure::NOT_PERMITTED => "credentials_refused",
            _ if self.has_process => "server_silent",
            _ => "server_down",
        };
        found.error(sentence!(code, address = self.address, why = why));
    }
}
