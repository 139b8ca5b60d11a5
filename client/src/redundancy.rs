//! Polls the cluster's redundancy, which an operator may change while processes run. A heartbeat that shows a change
//! brings the next poll forward.

use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use types::redundancy::Redundancy;

use crate::meta::MetaClient;

const PERIOD: Duration = Duration::from_secs(5);

/// Starts a worker that calls `apply` after every successful poll. The first poll is one period from now at the latest.
pub(crate) fn follow(meta: &MetaClient, name: &'static str, apply: impl FnMut(Redundancy) + 'static) {
    let poller = Poller { meta: meta.clone(), name, apply: Box::new(apply), last: None };
    meta.platform().spawn_worker(poller).detach();
}

struct Poller {
    meta: MetaClient,
    name: &'static str,
    apply: Box<dyn FnMut(Redundancy)>,
    last: Option<Redundancy>,
}

impl Worker for Poller {
    fn name(&self) -> String {
        self.name.into()
    }

    fn state(&self) -> String {
        self.last.map_or_else(|| "not polled yet".into(), |policy| format!("redundancy is {policy}"))
    }

    async fn step(&mut self) -> StepResult {
        let _ = self.meta.platform().clock().timeout(PERIOD, self.meta.redundancy_changed()).await;
        let cluster = self.meta.query(ask::Cluster).await.map_err(|error| {
            Problem::new("the cluster's redundancy is not known", error, Duration::ZERO).without_backoff()
        })?;
        if let Some(policy) = cluster.and_then(|row| row.redundancy.policy()) {
            self.last = Some(policy);
            (self.apply)(policy);
        }
        Ok(Next::Now)
    }
}
