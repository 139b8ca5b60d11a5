//! Watches the cluster's health for the overview, the console and `/metrics`.
//!
//! ```text
//! every process: reporter --> leader's summary --> Monitor --> assessor (pure) --> answers, findings, events
//! ```
//!
//! Each process with an admin API has a monitor and keeps its own history, so it can answer without a quorum.

pub mod assessor;
pub mod local_state;
pub mod readiness;
pub mod reporter;
pub mod roll_call;
pub mod survey;
pub mod uncertainty;

pub(crate) mod capacity;
pub mod encryption;
mod events;
pub mod findings;
mod inventory;
pub mod machines;
mod progress;
mod remotes;
mod safety;
pub mod second_site;
pub(crate) mod space;
mod speed;
mod units;

mod history_file;
pub mod survival;

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use admin_api::overview::Overview;
use client::damage::DamageWatch;
use client::meta::{MetaClient, MetaError};
use client::volume::VolumeContext;
use futures_util::future::{Either, select};
use platform::clock::Instant;
use platform::reactor::remote::Remote;
use platform::worker::{Next, StepResult, Worker};
use proto::ask::{self, ClusterView};
use proto::level;
use proto::query::health::AskHealth;
use proto::service::code;
use tokio::sync::{Mutex, OnceCell};

use self::assessor::{Assessor, Memory};
use self::local_state::LocalState;
use self::survey::Survey;
use self::uncertainty::Uncertainty;

/// The interval between two observations in the background.
const PERIOD: Duration = Duration::from_secs(5);
/// The target rate of disk entries that all monitors together request from the leader.
const ENTRIES_PER_SECOND: u64 = 1000;
/// Without an answer for this long, the metadata counts as unavailable. A change of leader takes less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// That time is counted in steps of this length, so that a pause of this process is only one step.
const STEP: Duration = Duration::from_millis(250);
/// How long the overview waits for heartbeats that the leader awaits. Those of nodes that run come within this time.
const OVERVIEW_PATIENCE: Duration = Duration::from_millis(1500);
/// How long the status waits for them, which is until the leader has given up on a dead machine. Scripts act on its counts.
const STATUS_PATIENCE: Duration = Duration::from_secs(6);
/// The interval between two saves of the history.
const SAVE_PERIOD: Duration = Duration::from_secs(60);

/// Feeds the [`Assessor`] and stores what it remembers.
pub struct Monitor {
    meta: MetaClient,
    local: Remote<Rc<LocalState>>,
    /// Loaded on first use, so that it does not delay the start.
    assessor: OnceCell<RefCell<Assessor>>,
    /// Held during an observation, so that an older answer never replaces a newer one.
    observing: Mutex<()>,
    /// When the last observation for a request began. Requests that came before share it.
    observed: Cell<Instant>,
}

impl Monitor {
    /// Starts its worker, on the reactor of `meta`.
    pub fn start(meta: &MetaClient, local: Remote<Rc<LocalState>>) -> Rc<Monitor> {
        let platform = meta.platform();
        let monitor = Rc::new(Monitor {
            meta: meta.clone(),
            local,
            assessor: OnceCell::new(),
            observing: Mutex::new(()),
            observed: Cell::new(Instant(0)),
        });
        platform.spawn_worker(Watch { monitor: Rc::clone(&monitor), saved: platform.clock().now() });
        monitor
    }

    /// Starts the worker that finds out whether lost bytes are still needed. It works on the first server that reports.
    pub fn watch_damage(self: &Rc<Self>, volumes: VolumeContext) {
        let monitor = Rc::clone(self);
        let is_due = async move || {
            let assessor = monitor.last().await.borrow();
            let Survey { status, health, .. } = assessor.survey();
            let able = health.servers.iter().filter(|server| !server.admin.is_empty());
            let first = able.filter(|server| server.level >= level::BOUNDED_DAMAGE).map(|server| &server.node).min();
            !assessor.is_stale() && status.has_damaged_data() && first.is_none_or(|first| first == monitor.meta.name())
        };
        self.meta.platform().spawn_worker(DamageWatch::new(volumes, is_due));
    }

    /// The overview after a new observation. The leader collects the nodes' reports of stopped replicas. While there is no
    /// leader, this process asks the machines of the voters itself.
    pub async fn overview(&self) -> Overview {
        let assessor = self.current().await;
        let mut overview = assessor.borrow().overview(self.meta.platform().clock().unix_ms());
        if overview.stale_since_ms.is_none() {
            return overview;
        }
        let voters = assessor.borrow().survey().voters.clone();
        let mut stopped = roll_call::stopped_replicas(&self.meta, &voters).await;
        let own = self.local.call(self.meta.platform(), async |local| local.stopped_replicas()).await;
        stopped.extend(own.into_iter().flatten().map(|replica| (self.meta.name().to_owned(), replica)));
        overview.findings.retain(|found| found.code != "replica_damaged");
        let found = Vec::from_iter(stopped.iter().map(|(machine, one)| findings::of_replica(machine, one, false)));
        if let Some(first) = found.first() {
            overview.safe.details = vec![first.cause.clone(), first.remedy.clone()];
        }
        let after_outage = overview.findings.len().min(1);
        overview.findings.splice(after_outage..after_outage, found);
        overview
    }

    /// The assessor as of the last observation.
    pub async fn last(&self) -> &RefCell<Assessor> {
        let load = async || {
            let loaded = self.local.call(self.meta.platform(), async |local| local.history.load().await).await;
            RefCell::new(loaded.unwrap_or_else(|_| Assessor::new(Memory::default())))
        };
        self.assessor.get_or_init(load).await
    }

    /// The assessor after a new observation. During an outage it returns at once and leaves the retries to the worker.
    pub async fn current(&self) -> &RefCell<Assessor> {
        let clock = self.meta.platform().clock();
        let mut assessor = self.observed_now().await;
        let deadline = clock.now() + OVERVIEW_PATIENCE;
        while assessor.borrow().awaits_heartbeats() && clock.now() < deadline {
            clock.sleep(STEP).await;
            assessor = self.observed_now().await;
        }
        assessor
    }

    /// One answer of the leader, which is waited for as by any other request.
    pub async fn survey(&self) -> Result<Survey, MetaError> {
        let clock = self.meta.platform().clock();
        let mut deadline = None;
        loop {
            let view = self.query(AskHealth { is_background: false }).await?;
            let survey = self.last().await.borrow().survey_of(view);
            let may_wait = clock.now() < *deadline.get_or_insert(clock.now() + STATUS_PATIENCE);
            if !may_wait || survey.status.lost > 0 || Uncertainty::of(&survey) != Some(Uncertainty::Heartbeats) {
                return Ok(survey);
            }
            clock.sleep(STEP).await;
        }
    }

    async fn observed_now(&self) -> &RefCell<Assessor> {
        let clock = self.meta.platform().clock();
        let asked = clock.now();
        let assessor = self.last().await;
        let is_due = || !assessor.borrow().is_stale() && self.observed.get() < asked;
        if is_due() {
            let _turn = self.observing.lock().await;
            if is_due() {
                let began = clock.now();
                self.observe(AskHealth { is_background: false }).await;
                self.observed.set(began);
            }
        }
        assessor
    }

    pub async fn save(&self) {
        let memory = self.last().await.borrow().memory().clone();
        // Reactor 0 ends only with the process.
        _ = self.local.call(self.meta.platform(), async move |local| local.history.save(memory).await).await;
    }

    async fn observe(&self, ask: AskHealth) {
        let clock = self.meta.platform().clock();
        let assessor = self.last().await;
        let asked_ms = clock.unix_ms();
        // A query that began before a pause of this process may have run out of time in it.
        let answer = async {
            loop {
                match self.query(ask.clone()).await {
                    Ok(view) => return view,
                    Err(_) => clock.sleep(STEP).await,
                }
            }
        };
        let timeout = async {
            for _ in 0..LEADER_TIMEOUT.as_millis() / STEP.as_millis() {
                clock.sleep(STEP).await;
            }
        };
        match select(pin!(answer), pin!(timeout)).await {
            Either::Left((view, _)) => assessor.borrow_mut().observe(clock.unix_ms(), view),
            Either::Right(_) => assessor.borrow_mut().observe_silence(asked_ms),
        }
    }

    async fn query(&self, ask: AskHealth) -> Result<ClusterView, MetaError> {
        match self.meta.query(ask::Health(ask)).await {
            // The leader runs an older program.
            Err(MetaError::Failed(failure)) if failure.code == code::BAD_REQUEST => Ok(ClusterView {
                status: self.meta.query(ask::Status).await?,
                disks: self.meta.query(ask::Disks).await?,
                cluster: self.meta.query(ask::Cluster).await?,
                health: None,
            }),
            answer => answer,
        }
    }
}

/// The background worker that observes the cluster when no request has triggered an observation.
struct Watch {
    monitor: Rc<Monitor>,
    saved: Instant,
}

impl Watch {
    fn is_stale(&self) -> bool {
        self.monitor.assessor.get().is_some_and(|assessor| assessor.borrow().is_stale())
    }
}

impl Worker for Watch {
    fn name(&self) -> String {
        "health-monitor".to_owned()
    }

    fn state(&self) -> String {
        if self.is_stale() { "no answer from the leader" } else { "watching" }.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let turn = self.monitor.observing.lock().await;
        self.monitor.observe(AskHealth { is_background: true }).await;
        drop(turn);
        let now = self.monitor.meta.platform().clock().now();
        if now >= self.saved + SAVE_PERIOD {
            self.saved = now;
            self.monitor.save().await;
        }
        Ok(Next::After(pause(&self.monitor.last().await.borrow())))
    }
}

/// Every machine asks for every disk, so large clusters ask less often.
fn pause(assessor: &Assessor) -> Duration {
    let entries = (assessor.survey().machines.len() * assessor.survey().disks.len()) as u64;
    match assessor.is_stale() {
        true => PERIOD / 10,
        false => Duration::from_secs(entries / ENTRIES_PER_SECOND).clamp(PERIOD, SAVE_PERIOD),
    }
}

#[cfg(test)]
mod tests;
