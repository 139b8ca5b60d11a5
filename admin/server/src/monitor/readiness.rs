//! Takes a process's readiness away while it reaches no leader of the metadata, without which it serves nothing, and
//! while the leader calls its machine slow.

use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use platform::worker::{Next, StepResult, Worker};
use s3_gateway::gateway::Gateway;

const PERIOD: Duration = Duration::from_millis(250);
/// How long the leader may be unreachable before the process reports that it is not ready. Heartbeats are a second
/// apart. A change of leader takes less than this, so it does not make load balancers drop all nodes.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub struct ReadinessWatch {
    /// The client that sends the process's heartbeats.
    pub meta: MetaClient,
    pub gateway: Rc<Gateway>,
}

impl Worker for ReadinessWatch {
    fn name(&self) -> String {
        "readiness".to_owned()
    }

    fn state(&self) -> String {
        let state = match self.gateway.is_cut_off.get() {
            true if self.meta.is_machine_slow() => "the leader calls this machine slow",
            true => "no answer from the leader",
            false => "the leader answers",
        };
        state.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let (_, answered) = self.meta.trust();
        let silence = self.meta.platform().clock().now().saturating_since(answered);
        self.gateway.is_cut_off.set(silence > SILENCE_MAX || self.meta.is_machine_slow());
        Ok(Next::After(PERIOD))
    }
}
