//! Keeps the nodes' addresses up to date in a process that may not call the admin API for weeks.

use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};

use super::admin::Admin;
use crate::failure::Failure;

/// Shorter than it takes to add a node, and to drain and remove another.
const PERIOD: Duration = Duration::from_secs(5);
/// For a server that does not name the nodes yet. Each refusal is a record of its audit log.
const OLDER_SERVER_PERIOD: Duration = Duration::from_secs(600);

/// The worker. Its function gives the client for each round, so a process that rereads its key can do so here too.
pub struct NodeFollower<F>(pub F);

impl<F: Fn() -> Result<Admin, Failure> + 'static> Worker for NodeFollower<F> {
    fn name(&self) -> String {
        "node-addresses".to_owned()
    }

    fn state(&self) -> String {
        "following".to_owned()
    }

    async fn step(&mut self) -> StepResult {
        match async { (self.0)()?.ask_for_nodes().await }.await {
            Ok(()) => Ok(Next::After(PERIOD)),
            Err(failure) if failure.is_not_found() => Ok(Next::After(OLDER_SERVER_PERIOD)),
            Err(failure) => Err(Problem::new("the nodes' addresses are not known", failure.message, PERIOD)),
        }
    }
}
