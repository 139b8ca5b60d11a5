//! Starts metadata replicas and restarts them when they stop.
//!
//! A replica stops when its disk fails or its state diverges from the others. It is then recovered from its directory
//! as at process start, with exponential backoff. One whose state is damaged is started as a new incarnation, which the others
//! refill. If they do not admit that, the damaged one gets another turn, since they may need its vote.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use metaserver::consensus::replica::{CatchUpConfig, ReplicaConfig, StartError};
use metaserver::consensus::shared_changes::SharedChanges;
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::server::times::ServerTimes;
use metaserver::store::StateStore;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBugs;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::query::health::StoppedReplica;
use proto::service::{class, code};
use rpc::call::{Handler, Reply};
use rpc::peers::Peers;

use crate::NodeError;
use crate::directories::identity::{self, DataDir};

/// What a starting replica knows about its Raft group.
#[derive(Clone, Default)]
pub struct Group {
    /// The founding replicas (Raft id to address); empty for a replica that joins.
    pub founders: BTreeMap<u64, String>,
    /// Replicas that it can reach at the start.
    pub contacts: BTreeMap<u64, String>,
    /// Addresses of nodes (HOST:PORT), in case `contacts` are unreachable.
    pub machines: Vec<String>,
    /// The founder in whose place it joins, 0 = none.
    pub replaces: u64,
}

/// The interval for checking that the replica runs, and the first and the longest delay before a restart.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
pub(super) const RESTART_PAUSE: Duration = Duration::from_secs(2);
pub(super) const RESTART_PAUSE_MAX: Duration = Duration::from_secs(120);
/// How long the successor of a damaged replica waits to be admitted: this long, and up to as long again at random.
const ADMISSION_PATIENCE_MS: u64 = 10_000;
/// The interval for checking that a stopped replica has closed its files.
const CLOSE_POLL: Duration = Duration::from_millis(100);

/// Keeps the state of replicas: RocksDB in a server, a map in the simulator.
pub trait StateEngine {
    /// Opens the state of the replica in `data_dir`.
    fn open<'a>(
        &'a self,
        platform: &'a Platform,
        data_dir: &'a DataDir,
    ) -> LocalBoxFuture<'a, Result<OpenedState, String>>;

    /// Is told the result of starting a replica on the opened state, before the replica applies any entry.
    fn started(&self, _result: &Result<MetaServer, StartError>) {}
}

/// The state that a replica starts on.
pub struct OpenedState {
    pub store: StateStore,
    /// Why the state was unusable, if `store` is an empty one in its place.
    pub damage: Option<String>,
}

/// What all replicas of a process are started with. [`ReplicaConfig`] explains the numbers.
#[derive(Clone)]
pub struct ReplicaSettings {
    /// Where their state lies.
    pub engine: Rc<dyn StateEngine>,
    pub times: ServerTimes,
    /// The highest feature level that they know.
    pub level: u64,
    /// Bytes of a segment of the log.
    pub segment_size: u64,
    /// Entries between two flushes of the state.
    pub flush_entries: u64,
    /// Entries that stay in memory behind a flushed state.
    pub keep_entries: u64,
    /// How members that are far behind are served.
    pub catch_up: CatchUpConfig,
    /// How often replicas compare their states.
    pub hash_every: Duration,
    pub shared_changes: SharedChanges,
}

impl ReplicaSettings {
    /// The sizes that a server runs with.
    pub fn new(engine: Rc<dyn StateEngine>, times: ServerTimes) -> ReplicaSettings {
        ReplicaSettings {
            engine,
            times,
            level: level::CURRENT,
            segment_size: 16 << 20,
            flush_entries: 20_000,
            keep_entries: 1000,
            catch_up: CatchUpConfig::default(),
            hash_every: Duration::from_secs(3600),
            shared_changes: SharedChanges::default(),
        }
    }
}

/// What a replica is started with, each time.
#[derive(Clone)]
pub struct ReplicaSpec {
    pub platform: Platform,
    pub peers: Peers,
    pub data_dir: DataDir,
    /// Its display name.
    pub name: String,
    pub address: String,
    pub group: Group,
    /// The root key, which unwraps the keys of volumes.
    pub keyring: Keyring,
    /// What it shares with the other replicas of the process.
    pub settings: ReplicaSettings,
}

/// Why a replica does not start.
#[derive(Clone)]
pub struct StartFailure {
    /// With the directory and the remedy.
    pub text: String,
    /// What is wrong with its files, if they are the reason.
    damage: Option<String>,
}

impl StartFailure {
    pub(super) fn report(&self, dir: &Path) -> StoppedReplica {
        StoppedReplica {
            dir: dir.display().to_string(),
            why: self.damage.as_ref().unwrap_or(&self.text).clone(),
            is_damaged: self.damage.is_some(),
            awaits_refill: false,
        }
    }
}

impl From<NodeError> for StartFailure {
    fn from(error: NodeError) -> StartFailure {
        StartFailure { text: error.text, damage: None }
    }
}

struct SharedReplica {
    start: ReplicaSpec,
    server: RefCell<MetaServer>,
    is_retired: Cell<bool>,
    is_state_handed_over: Cell<bool>,
    /// Why the last attempt to start the replica again has failed.
    start_failure: RefCell<Option<StartFailure>>,
}

/// A replica that is kept running. Cheap to clone.
#[derive(Clone)]
pub struct SupervisedReplica(Rc<SharedReplica>);

impl SupervisedReplica {
    /// Starts the replica. Fails on a disk error, or if it has damage that only peers could repair and there are no
    /// peers.
    pub async fn start(start: ReplicaSpec) -> Result<SupervisedReplica, NodeError> {
        SupervisedReplica::try_start(start).await.map_err(|failure| NodeError::new(failure.text))
    }

    /// Like [`SupervisedReplica::start`], for a caller that goes on without the replica.
    pub async fn try_start(start: ReplicaSpec) -> Result<SupervisedReplica, StartFailure> {
        let server = start_once(&start, None).await?;
        let platform = start.platform.clone();
        let kept = SupervisedReplica(Rc::new(SharedReplica {
            start,
            server: RefCell::new(server),
            is_retired: Cell::new(false),
            is_state_handed_over: Cell::new(false),
            start_failure: RefCell::default(),
        }));
        platform.spawn_worker(ReplicaSupervisor {
            replica: kept.clone(),
            pause: RESTART_PAUSE,
            started: platform.clock().now(),
            is_restart_due: false,
            admission_deadline: None,
            later_contacts: BTreeMap::new(),
        });
        Ok(kept)
    }

    /// The replica as it runs now.
    pub fn server(&self) -> MetaServer {
        self.0.server.borrow().clone()
    }

    pub fn dir(&self) -> &Path {
        self.0.start.data_dir.disk.path()
    }

    /// What keeps it from being a sound member, if anything does.
    pub(super) fn report(&self) -> Option<StoppedReplica> {
        if let Some(failure) = &*self.0.start_failure.borrow() {
            return Some(failure.report(self.dir()));
        }
        let server = self.server();
        let replica = server.replica();
        let damage = replica.damage();
        let refill = replica.awaited_refill();
        let is_damaged = damage.is_some() || refill.is_some();
        let awaits_refill = refill.is_some() || is_damaged && replica.stopped().is_some() && replica.has_peers();
        let why = damage.or(refill).or(replica.stopped())?;
        Some(StoppedReplica { dir: self.dir().display().to_string(), why, is_damaged, awaits_refill })
    }

    /// Stops it permanently, and closes its files in the background.
    pub fn retire(&self, why: &str) {
        self.0.is_retired.set(true);
        let replica = self.server().replica().clone();
        tracing::info!(
            replica = format!("{:x}", replica.raft_id()),
            dir = %self.dir().display(),
            why,
            "metaserver replica is retired"
        );
        replica.retire(why);
    }

    /// Stops it permanently, and leaves its state open. The caller closes that.
    pub fn hand_over_state(&self, why: &str) -> StateStore {
        self.0.is_state_handed_over.set(true);
        self.retire(why);
        self.server().replica().store().clone()
    }

    /// Passes calls to the running replica, also after a restart.
    pub fn handler(&self) -> Handler {
        let replica = self.clone();
        Rc::new(move |call| {
            let server = replica.server();
            Box::pin(async move {
                let reply = server.handle(call).await;
                reply.unwrap_or_else(|| Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a metaserver's request"))
            })
        })
    }
}

struct ReplicaSupervisor {
    replica: SupervisedReplica,
    /// The delay before the next restart.
    pause: Duration,
    /// The time of the last attempt to start.
    started: Instant,
    is_restart_due: bool,
    /// When a new incarnation that is not admitted gives way to its damaged predecessor.
    admission_deadline: Option<Instant>,
    /// The other members that the replica has last known. A founder's process may have started before there were any.
    later_contacts: BTreeMap<u64, String>,
}

impl ReplicaSupervisor {
    /// The steps between two attempts count as failed too, so that the time of the failure adds up.
    fn next_after(&self, pause: Duration) -> StepResult {
        match &*self.replica.0.start_failure.borrow() {
            Some(failure) => Err(Problem::new("the replica does not start", &failure.text, pause).without_backoff()),
            None => Ok(Next::After(pause)),
        }
    }
}

impl Worker for ReplicaSupervisor {
    fn name(&self) -> String {
        "replica-supervisor".to_owned()
    }

    fn state(&self) -> String {
        let state = if self.replica.server().replica().stopped().is_some() { "stopped" } else { "running" };
        format!("{}: {state}", self.replica.0.start.name)
    }

    async fn step(&mut self) -> StepResult {
        let shared = &self.replica.0;
        let server = self.replica.server();
        let clock = shared.start.platform.clock();
        if shared.is_retired.get() {
            let is_done = shared.is_state_handed_over.get() || server.replica().let_go();
            return Ok(if is_done { Next::Done } else { Next::After(CLOSE_POLL) });
        }
        if server.replica().stopped().is_none() {
            if self.admission_deadline.is_none_or(|at| clock.now() < at) || !server.replica().is_unadmitted() {
                return Ok(Next::After(CHECK_PERIOD));
            }
            shared.start.platform.cover("damaged replica gets another turn");
            server.replica().retire("no majority has admitted the successor of a damaged replica");
            self.pause = RESTART_PAUSE;
            self.is_restart_due = true;
        }
        if !self.is_restart_due {
            server.replica().record_damage().await;
            if clock.now().saturating_since(self.started) > RESTART_PAUSE_MAX * 2 {
                self.pause = RESTART_PAUSE;
            }
            self.is_restart_due = true;
            return self.next_after(self.pause);
        }
        // A state that is still open cannot be opened again, and would be taken for damaged.
        if !server.replica().let_go() {
            return self.next_after(CLOSE_POLL);
        }
        self.is_restart_due = false;
        self.pause = (self.pause * 2).min(RESTART_PAUSE_MAX);
        let damage = server.replica().damage().filter(|_| server.replica().has_peers());
        let distrust = server.replica().stopped().filter(|_| server.replica().must_rejoin());
        let is_for_damage = damage.is_some();
        if server.replica().applied() > 0 {
            self.later_contacts = server.replica().group();
            self.later_contacts.remove(&server.replica().raft_id());
        }
        let mut spec = shared.start.clone();
        spec.group.contacts.extend(self.later_contacts.clone());
        match start_once(&spec, damage.or(distrust)).await {
            Ok(again) if shared.is_retired.get() => {
                again.replica().retire("it was retired while it started");
                *shared.server.borrow_mut() = again;
            }
            Ok(again) => {
                let patience_ms =
                    || ADMISSION_PATIENCE_MS + shared.start.platform.random().below(ADMISSION_PATIENCE_MS);
                self.admission_deadline = is_for_damage.then(|| clock.now() + Duration::from_millis(patience_ms()));
                shared.start_failure.take();
                tracing::warn!(name = shared.start.name, "a metaserver replica that had stopped runs again");
                *shared.server.borrow_mut() = again;
                shared.start.platform.cover("replica that stopped is started again");
            }
            Err(failure) => {
                tracing::warn!(error = failure.text, "a metaserver replica that has stopped does not start yet");
                shared.start_failure.replace(Some(failure));
            }
        }
        self.started = clock.now();
        self.next_after(CHECK_PERIOD)
    }
}

/// With a reason to `distrust` what the directory holds, the replica rejoins under a new id.
async fn start_once(start: &ReplicaSpec, distrust: Option<String>) -> Result<MetaServer, StartFailure> {
    let ReplicaSpec { platform, peers, data_dir, name, address, group, keyring, settings } = start;
    let identity = data_dir.identity.as_ref().ok_or_else(|| NodeError::new("directory without identity"))?;
    let path = data_dir.disk.path().to_owned();
    let failed = |error: &dyn std::fmt::Display| NodeError::new(format!("metaserver in {}: {error}", path.display()));
    let state = settings.engine.open(platform, data_dir).await.map_err(|error| failed(&error))?;
    let founding = identity::is_founding(data_dir).await?;
    let config = ReplicaConfig {
        raft_id: identity.raft_id,
        address: address.clone(),
        founders: group.founders.clone(),
        contacts: group.contacts.clone(),
        machines: group.machines.clone(),
        replaces: group.replaces,
        founding,
        injected: InjectedBugs::default(),
        state_damaged: state.damage.or(distrust),
        store: identity.store,
        level: settings.level,
        tick: Duration::from_millis(50),
        election_ticks: 9,
        segment_size: settings.segment_size,
        flush_entries: settings.flush_entries,
        keep_entries: settings.keep_entries,
        catch_up: settings.catch_up,
        hash_every: settings.hash_every,
        shared_changes: settings.shared_changes.clone(),
    };
    let platform = platform.clone();
    let disk = data_dir.disk.clone();
    let peers = peers.clone();
    let keyring = keyring.clone();
    let started =
        MetaServer::start(platform, disk, state.store, peers, name.clone(), config, settings.times, keyring).await;
    settings.engine.started(&started);
    let server = started.map_err(|error| {
        let damage = if let StartError::Damaged(why) = &error { Some(why.clone()) } else { None };
        StartFailure { text: failed(&error).text, damage }
    })?;
    if founding && let Err(error) = identity::founding_is_over(data_dir).await {
        // The next attempt must not find this one running in the same directory.
        server.replica().retire("its directory cannot be written");
        return Err(error.into());
    }
    Ok(server)
}

/// How often a replica's process looks at the cluster's feature level.
const LEVEL_PERIOD: Duration = Duration::from_secs(2);

/// The worker that copies the cluster's feature level from a replica's state to the directory's identity.
pub struct FeatureLevelSync {
    pub data_dir: DataDir,
    pub replica: SupervisedReplica,
}

impl Worker for FeatureLevelSync {
    fn name(&self) -> String {
        "feature-level-sync".to_owned()
    }

    fn state(&self) -> String {
        format!("level {}", self.data_dir.identity.as_ref().map_or(0, |own| own.feature_level))
    }

    async fn step(&mut self) -> StepResult {
        let raised = identity::raised(self.data_dir.clone(), self.replica.server().level()).await;
        self.data_dir = raised.map_err(|error| {
            tracing::warn!(%error, "the new feature level was not written to the directory");
            Problem::new("the new feature level is not written to the directory", error, LEVEL_PERIOD)
        })?;
        Ok(Next::After(LEVEL_PERIOD))
    }
}
