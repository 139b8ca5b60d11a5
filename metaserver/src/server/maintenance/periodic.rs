//! What the metaserver's workers share: a period, a condition on the replica's role, and the handling of errors.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use platform::clock::Instant;
use platform::tasks::pin_in_place;
use platform::worker::{Next, Problem, StepResult, Worker};

use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

/// The most chunks that one command of a worker changes. Apply reads each from the disk, and all requests wait meanwhile.
pub(super) const CHUNKS_PER_COMMAND: usize = 128;
/// A worker with a longer period looks this often whether its round is due.
const TICK: Duration = Duration::from_secs(1);
/// A round that has failed is repeated after this long, or after its period if that is shorter.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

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
    /// The wall clock decides what is due, so no round begins while that is in doubt.
    const FOLLOWS_CALENDAR: bool = false;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_secs(1)
    }

    /// See [`Worker::state`].
    fn state(&self) -> String;

    /// An error ends the round; the next one tries again.
    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError>;
}

/// Runs rounds until the replica stops. The first one of a start or a term does not wait for a long period, which neither may outlast.
pub(super) fn spawn<P: Periodic>(context: &Rc<Context>, work: P) {
    context.platform.spawn_worker(Runner {
        context: Rc::clone(context),
        name: P::NAME,
        runs_on: P::RUNS_ON,
        follows_calendar: P::FOLLOWS_CALENDAR,
        period: P::period(&context.times),
        work: Box::new(work),
        started: None,
        rest: None,
    });
}

/// Pauses after a page of work for twice the time it took, which leaves most of the leader's time to clients.
pub(super) async fn yield_to_clients(context: &Context, began: Instant) {
    let clock = context.platform.clock();
    clock.sleep((clock.now().saturating_since(began) * 2).max(Duration::from_millis(5))).await;
}

/// A [`Periodic`] whatever its type, so that [`Runner`] is compiled once.
trait AnyPeriodic {
    fn state(&self) -> String;
    fn round<'a>(&'a mut self, context: &'a Context) -> LocalBoxFuture<'a, Result<(), MetaServerError>>;
}

impl<P: Periodic> AnyPeriodic for P {
    fn state(&self) -> String {
        Periodic::state(self)
    }

    fn round<'a>(&'a mut self, context: &'a Context) -> LocalBoxFuture<'a, Result<(), MetaServerError>> {
        pin_in_place(move || Periodic::round(self, context))
    }
}

struct Runner {
    context: Rc<Context>,
    name: &'static str,
    runs_on: RunsOn,
    follows_calendar: bool,
    period: Duration,
    work: Box<dyn AnyPeriodic>,
    started: Option<Instant>,
    rest: Option<Rest>,
}

/// No round is due until then, unless the term changes.
#[derive(Clone, Copy)]
struct Rest {
    until: Instant,
    term: u64,
}

impl Runner {
    fn is_active(&self) -> bool {
        self.runs_on == RunsOn::EveryReplica || self.context.replica.is_leader()
    }

    async fn round_if_due(&mut self, period: Duration) -> Result<(), MetaServerError> {
        let context = &*self.context;
        let now = context.platform.clock().now();
        let term = if self.runs_on == RunsOn::EveryReplica { 0 } else { context.replica.term() };
        if self.rest.is_some_and(|rest| rest.term == term && now < rest.until)
            || self.runs_on == RunsOn::ConfirmedLeader && !confirm_leader(context).await?
            || self.follows_calendar && context.doubts_wall_clock().await?
        {
            return Ok(());
        }
        self.work.round(context).await?;
        self.rest = (period > TICK).then(|| Rest { until: now + period - TICK / 2, term });
        Ok(())
    }
}

impl Worker for Runner {
    fn name(&self) -> String {
        self.name.to_owned()
    }

    fn state(&self) -> String {
        let state = if self.is_active() { self.work.state() } else { "not the leader".to_owned() };
        format!("replica {:x}: {state}", self.context.replica.raft_id())
    }

    async fn step(&mut self) -> StepResult {
        if self.context.replica.stopped().is_some() {
            return Ok(Next::Done);
        }
        let period = self.period;
        let round = if self.started.is_some() && self.is_active() { self.round_if_due(period).await } else { Ok(()) };
        // Rounds start at multiples of the period, so that workers wake together and share a read barrier.
        let now = self.context.platform.clock().now();
        let period = period.min(if round.is_ok() { TICK } else { RETRY_PAUSE });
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
