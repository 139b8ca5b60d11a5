//! What the metaserver's workers share: a period, a condition on the replica's role, and the handling of errors.

use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};

use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

/// The most chunks that one command of a worker changes. Apply reads each from the disk, and all requests wait meanwhile.
pub(super) const CHUNKS_PER_COMMAND: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RunsOn {
    EveryReplica,
    /// A replica that believes it leads. Its state may be behind.
    Leader,
    /// The leader of an initialised cluster, after a read barrier. Required for judging silence: a new leader, or one
    /// that was suspended, first restarts all liveness timers.
    ConfirmedLeader,
}

/// A worker that runs in rounds.
pub(super) trait Periodic: 'static {
    /// See [`Worker::name`].
    const NAME: &str;
    const RUNS_ON: RunsOn;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_secs(1)
    }

    /// See [`Worker::state`].
    fn state(&self) -> String;

    /// An error ends the round; the next one tries again.
    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError>;
}

/// Runs the first round after one period, and the last one before the replica stops.
pub(super) fn spawn(context: &Rc<Context>, work: impl Periodic) {
    context.platform.spawn_worker(Runner { context: Rc::clone(context), work, started: None });
}

/// Pauses after a page of work for twice the time it took, which leaves most of the leader's time to clients.
pub(super) async fn yield_to_clients(context: &Context, began: Instant) {
    let clock = context.platform.clock();
    clock.sleep((clock.now().saturating_since(began) * 2).max(Duration::from_millis(5))).await;
}

struct Runner<P> {
    context: Rc<Context>,
    work: P,
    started: Option<Instant>,
}

impl<P: Periodic> Runner<P> {
    fn is_active(&self) -> bool {
        P::RUNS_ON == RunsOn::EveryReplica || self.context.replica.is_leader()
    }

    async fn round(&mut self) -> Result<(), MetaServerError> {
        if P::RUNS_ON == RunsOn::ConfirmedLeader && !confirm_leader(&self.context).await? {
            return Ok(());
        }
        self.work.round(&self.context).await
    }
}

impl<P: Periodic> Worker for Runner<P> {
    fn name(&self) -> String {
        P::NAME.to_owned()
    }

    fn state(&self) -> String {
        let state = if self.is_active() { self.work.state() } else { "not the leader".to_owned() };
        format!("replica {:x}: {state}", self.context.replica.raft_id())
    }

    async fn step(&mut self) -> StepResult {
        if self.context.replica.stopped().is_some() {
            return Ok(Next::Done);
        }
        let round = if self.started.is_some() && self.is_active() { self.round().await } else { Ok(()) };
        // Rounds start at multiples of the period, so that workers wake together and share a read barrier.
        let now = self.context.platform.clock().now();
        let period = P::period(&self.context.times);
        let elapsed = now.saturating_since(*self.started.get_or_insert(now));
        let into_period = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
        let pause = period - Duration::from_nanos(into_period as u64);
        round.map_err(|error| Problem::new("a round stopped early", &error.failure().text, pause).without_backoff())?;
        Ok(Next::After(pause))
    }
}

/// See [`RunsOn::ConfirmedLeader`]. Returns whether the cluster is initialised.
async fn confirm_leader(context: &Context) -> Result<bool, MetaServerError> {
    let check_timers = || context.liveness.borrow_mut().begin(context.replica.term(), context.platform.clock().now());
    check_timers();
    context.replica.read_barrier().await?;
    // The process may have been suspended during the barrier.
    check_timers();
    Ok(context.cluster().is_ok())
}
