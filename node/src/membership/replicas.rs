//! The metaserver replicas of a process that holds several: when the directory of one is removed, another directory
//! takes its place. One that cannot be spared moves before its directory is removed.
//!
//! The new replica joins as a learner, catches up, and then votes (`metaserver/src/consensus`, `membership`); the old
//! one leaves in the same change. The new Raft id is in the directory's identity before it starts, so that a crash in
//! between is repaired by the next start.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use platform::Platform;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::query::health::StoppedReplica;
use proto::rows::{DiskRow, DiskState};
use rpc::peers::{Peers, split_address};

use super::supervisor::{
    Group, RESTART_PAUSE, RESTART_PAUSE_MAX, ReplicaSettings, ReplicaSpec, StartFailure, SupervisedReplica,
};
use crate::NodeError;
use crate::directories::identity::{self, DataDir};
use crate::directories::naming::{Naming, local};
use crate::directories::replica_files::left_over;
use crate::stores::registration::RegisteredDisks;

/// How often a replica in a removed directory tries to leave the group, and the pause between.
const LEAVE_TRIES: u32 = 100;
const LEAVE_PAUSE: Duration = Duration::from_secs(3);

/// How long a removed replica may take to close its files.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of replicas in a process with three or more directories.
const REPLICAS: usize = 3;
const CLOSE_POLL: Duration = Duration::from_millis(50);

/// The next change to the local replicas; see [`Replicas::next_step`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplicaAction {
    Nothing,
    /// Start a replica in this directory.
    Begin(PathBuf),
    /// Remove the replica with this Raft id.
    Leave(u64),
}

/// A replica that has not started since the process has.
pub struct UnstartedReplica {
    pub spec: ReplicaSpec,
    pub failure: StartFailure,
}

impl UnstartedReplica {
    fn dir(&self) -> &Path {
        self.spec.data_dir.disk.path()
    }
}

struct SharedReplicas {
    platform: Platform,
    peers: Peers,
    meta: MetaClient,
    registered_disks: RegisteredDisks,
    naming: Naming,
    /// The target number of replicas, given enough directories; 0 on a cluster node, where `membership` decides.
    wanted: usize,
    keyring: Keyring,
    settings: ReplicaSettings,
    running: RefCell<Vec<SupervisedReplica>>,
    unstarted: RefCell<Vec<UnstartedReplica>>,
}

/// The replicas. Cheap to clone.
#[derive(Clone)]
pub struct Replicas(Rc<SharedReplicas>);

impl Replicas {
    /// Takes over the replicas that were started with the process.
    pub fn new(
        peers: &Peers,
        meta: &MetaClient,
        registered_disks: &RegisteredDisks,
        naming: &Naming,
        running: Vec<SupervisedReplica>,
        keyring: Keyring,
        settings: ReplicaSettings,
    ) -> Replicas {
        Replicas(Rc::new(SharedReplicas {
            platform: meta.platform().clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            registered_disks: registered_disks.clone(),
            naming: naming.clone(),
            wanted: if naming.is_cluster_node() { 0 } else { REPLICAS },
            keyring,
            settings,
            running: RefCell::new(running),
            unstarted: RefCell::default(),
        }))
    }

    /// Tries to start a replica until it runs, leaves the group or loses its directory.
    pub fn keep_trying(&self, replica: UnstartedReplica) {
        let dir = replica.dir().to_owned();
        self.0.unstarted.borrow_mut().push(replica);
        self.0.platform.spawn_worker(ReplicaStart { replicas: self.clone(), dir, pause: None });
    }

    /// The replicas here that are stopped, do not start, have met damage, or are set aside and not refilled yet.
    pub fn stopped(&self) -> Vec<StoppedReplica> {
        let unstarted = self.0.unstarted.borrow();
        let running = self.0.running.borrow();
        let unstarted = unstarted.iter().map(|one| one.failure.report(one.dir()));
        unstarted.chain(running.iter().filter_map(SupervisedReplica::report)).collect()
    }

    /// Makes a replica that has started reachable in its process.
    pub fn register_local(peers: &Peers, replica: &SupervisedReplica) {
        let server = replica.server();
        peers.register_local(server.replica().address(), replica.handler());
        // The replica is also registered under its address from before the process became a cluster node, which local replicas
        // may still use.
        peers.register_local(&local(server.replica().raft_id()), replica.handler());
    }

    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// Whether the replicas here could not wrap keys, because the root key is not unwrapped yet.
    pub(super) fn await_root_key(&self) -> bool {
        self.0.keyring.is_awaiting()
    }

    pub fn servers(&self) -> Vec<MetaServer> {
        self.0.running.borrow().iter().map(SupervisedReplica::server).collect()
    }

    /// The replica that a call addresses: by Raft id, or by the number in its address, which stays the same in a new
    /// incarnation. 0 means the leader, or else any.
    pub fn addressed(&self, number: u64) -> Option<MetaServer> {
        let servers = self.servers();
        if number != 0 {
            let numbers =
                |server: &MetaServer| [server.replica().raft_id(), split_address(server.replica().address()).1];
            return servers.into_iter().find(|server| numbers(server).contains(&number));
        }
        servers.iter().find(|server| server.replica().is_leader()).or(servers.first()).cloned()
    }

    /// The Raft id of the replica in this directory, 0 = it has none.
    pub fn raft_id_in(&self, data_dir: &DataDir) -> u64 {
        let running = self.0.running.borrow();
        let here = running.iter().find(|one| one.dir() == data_dir.disk.path());
        let named = || data_dir.identity.as_ref().map_or(0, |own| own.raft_id);
        here.map_or_else(named, |one| one.server().replica().raft_id())
    }

    pub fn has_one_in(&self, dir: &Path) -> bool {
        self.0.running.borrow().iter().any(|one| one.dir() == dir)
    }

    /// Whether this replica is here and has not stopped, as it does on a dead disk.
    pub fn runs(&self, raft_id: u64) -> bool {
        self.servers().iter().any(|one| one.replica().raft_id() == raft_id && one.replica().stopped().is_none())
    }

    /// Members of the group that replicas here know, by Raft id.
    pub fn known(&self) -> BTreeMap<u64, String> {
        let servers = self.servers();
        let newest = servers.iter().max_by_key(|server| server.replica().applied());
        newest.map(|server| server.replica().group()).unwrap_or_default()
    }

    /// Stops a replica that has left the group, and returns its directory.
    pub fn take_out(&self, raft_id: u64, why: &str) -> Option<PathBuf> {
        let mut running = self.0.running.borrow_mut();
        let at = running.iter().position(|one| one.server().replica().raft_id() == raft_id)?;
        let gone = running.remove(at);
        gone.retire(why);
        Some(gone.dir().to_owned())
    }

    /// Stops the replica in a removed directory. On a cluster node it leaves the group first.
    pub fn stop_in(&self, dir: &Path) {
        self.0.unstarted.borrow_mut().retain(|one| one.dir() != dir);
        if self.0.naming.is_cluster_node() {
            let raft_id = {
                let running = self.0.running.borrow();
                running.iter().find(|one| one.dir() == dir).map(|one| one.server().replica().raft_id())
            };
            if let Some(raft_id) = raft_id {
                let this = self.clone();
                self.0.platform.tasks().spawn(async move { this.leave(raft_id).await });
            }
            return;
        }
        let mut running = self.0.running.borrow_mut();
        let gone = running.iter().position(|one| one.dir() == dir).map(|at| running.remove(at));
        if let Some(gone) = gone {
            gone.retire("its directory was removed");
        }
    }

    async fn leave(&self, raft_id: u64) {
        for _ in 0..LEAVE_TRIES {
            match self.0.meta.leave_replica(raft_id).await {
                Ok(()) => {
                    self.take_out(raft_id, "its directory was removed");
                    return;
                }
                Err(error) => tracing::warn!(%error, "the replica in the directory that was removed stays for now"),
            }
            self.0.platform.clock().sleep(LEAVE_PAUSE).await;
        }
    }

    /// Starts replicas in directories without one, in place of those whose directories were removed. Returns the
    /// updated directories.
    pub async fn fill(&self, data_dirs: &[DataDir]) -> Vec<DataDir> {
        let mut begun = Vec::new();
        let mut gone = match self.gone().await {
            Ok(gone) => gone,
            Err(error) => {
                tracing::warn!(%error, "it is not known whether a metaserver replica is missing");
                return begun;
            }
        };
        for data_dir in data_dirs {
            let has_one = data_dir.identity.as_ref().is_none_or(|own| own.raft_id != 0);
            if has_one || self.0.running.borrow().len() >= self.0.wanted {
                continue;
            }
            let Some(replaces) = gone.pop() else { break };
            let contacts = self.contacts();
            match self.start_in(data_dir, replaces, contacts).await {
                Ok(data_dir) => {
                    tracing::warn!(dir = %data_dir.disk.path().display(), "a metaserver replica begins here");
                    begun.push(data_dir);
                }
                Err(error) => tracing::error!(%error, "no metaserver replica begins here"),
            }
        }
        begun
    }

    /// Whether [`Replicas::next_step`] may find something to do.
    pub fn need_attention(&self) -> bool {
        !self.0.running.borrow().is_empty()
            && (self.known().len() < REPLICAS || self.has_too_many() || self.lacks_one() || self.has_stopped_one())
    }

    fn has_stopped_one(&self) -> bool {
        !self.0.naming.is_cluster_node() && self.servers().iter().any(|server| server.replica().stopped().is_some())
    }

    /// A replica of the group does not run: its directory may have been removed, and [`Replicas::fill`] is to begin
    /// another one.
    pub fn lacks_one(&self) -> bool {
        !self.0.naming.is_cluster_node() && self.0.running.borrow().len() < self.known().len()
    }

    /// Whether the process has surplus replicas, which happens when a replaced replica returns with its directory. On a
    /// cluster node `membership` handles that.
    fn has_too_many(&self) -> bool {
        !self.0.naming.is_cluster_node() && self.known().len() > REPLICAS
    }

    /// Decides the next change. Fails if no leader responds in time.
    ///
    /// With more than three replicas one leaves, preferably one that is not running, because each raises the quorum.
    ///
    /// The last replica leaves a draining directory in two steps: a new one starts in a directory that stays, and the
    /// old one leaves once the new one votes. A crash or a cancelled drain in between leaves both; one is then removed,
    /// because a group of two tolerates no failure.
    ///
    /// With enough directories the group grows to three, and a replica whose disk was given up gets a successor.
    /// Without a free directory, the replica of a removed directory is dropped before another directory goes.
    pub async fn next_step(&self, data_dirs: &[DataDir]) -> Result<ReplicaAction, NodeError> {
        let runs = |id: &u64| self.runs(*id);
        if self.has_too_many() {
            let group = self.known();
            let leaving = group.keys().find(|id| !runs(id)).or_else(|| group.keys().last());
            return Ok(leaving.map_or(ReplicaAction::Nothing, |id| ReplicaAction::Leave(*id)));
        }
        let disks = self.0.meta.query(ask::Disks).await.map_err(|error| NodeError::new(error.to_string()))?;
        let row = |data_dir: &DataDir| {
            let store = data_dir.identity.as_ref().map(|own| own.store.0);
            disks.iter().map(|disk| &disk.row).find(|row| Some(row.store) == store)
        };
        let stays =
            |data_dir: &&DataDir| row(data_dir).is_some_and(|row| row.state() == DiskState::In && !row.draining);
        let leaves = |data_dir: &&DataDir| row(data_dir).is_some_and(|row| row.draining && !row.removed);
        let raft_id = |data_dir: &DataDir| self.raft_id_in(data_dir);
        let group = self.known();
        let votes = |id: u64| self.servers().iter().any(|server| server.replica().voters().contains(&id));
        let holders = |of: &dyn Fn(&&DataDir) -> bool| -> Vec<u64> {
            data_dirs.iter().filter(|data_dir| of(data_dir)).map(raft_id).filter(|id| group.contains_key(id)).collect()
        };
        let is_removed = |address: &String| disks.iter().any(|disk| disk.row.removed && disk.row.replica == *address);
        let has_free = data_dirs.iter().filter(stays).any(|data_dir| raft_id(data_dir) == 0);
        if !self.0.naming.is_cluster_node() && !has_free && !holders(&leaves).is_empty() {
            // The replica of a removed directory cannot be replaced, and counting it would cost the majority.
            if let Some((dead, _)) = group.iter().find(|(id, address)| is_removed(address) && !runs(id)) {
                return Ok(ReplicaAction::Leave(*dead));
            }
        }
        let is_settled = !group.is_empty() && group.keys().all(|id| votes(*id));
        let has_room = data_dirs.iter().filter(stays).count() >= REPLICAS;
        let may_grow = !self.0.naming.is_cluster_node() && is_settled && has_room;
        let is_given_up = |address: &String| {
            disks
                .iter()
                .any(|disk| disk.row.state() == DiskState::Lost && !disk.row.removed && disk.row.replica == *address)
        };
        let is_joining = |server: &MetaServer| !group.contains_key(&server.replica().raft_id());
        let needs_successor = group.iter().any(|(id, address)| is_given_up(address) && !runs(id))
            && !self.servers().iter().any(is_joining);
        Ok(match (&holders(&leaves)[..], &holders(&stays)[..]) {
            ([old, ..], [other, ..]) if votes(*other) => ReplicaAction::Leave(*old),
            ([], [_] | [_, _]) if may_grow && (group.len() < REPLICAS || needs_successor) => {
                let mut free: Vec<&DataDir> =
                    data_dirs.iter().filter(stays).filter(|data_dir| raft_id(data_dir) == 0).collect();
                free.sort_by_key(|data_dir| row(data_dir).map(DiskRow::replica_fitness));
                for data_dir in free {
                    if !left_over(data_dir).await? {
                        return Ok(ReplicaAction::Begin(data_dir.disk.path().to_owned()));
                    }
                }
                ReplicaAction::Nothing
            }
            // A group of two shrinks to one, except on a cluster node, where `voters` may be about to add more
            // replicas.
            ([], [one, other])
                if group.len() == 2 && !self.0.naming.is_cluster_node() && votes(*one) && votes(*other) =>
            {
                ReplicaAction::Leave(*other)
            }
            ([_, ..], []) if data_dirs.iter().filter(stays).all(|data_dir| raft_id(data_dir) == 0) => {
                let free = data_dirs.iter().filter(stays);
                free.min_by_key(|data_dir| row(data_dir).map(DiskRow::replica_fitness))
                    .map_or(ReplicaAction::Nothing, |data_dir| ReplicaAction::Begin(data_dir.disk.path().to_owned()))
            }
            _ => ReplicaAction::Nothing,
        })
    }

    /// Starts an additional replica.
    pub async fn begin_in(&self, data_dir: &DataDir) -> Result<DataDir, NodeError> {
        if left_over(data_dir).await? {
            return Err(NodeError::new(format!("{} still holds an earlier replica", data_dir.disk.path().display())));
        }
        tracing::warn!(dir = %data_dir.disk.path().display(), "a replica of the metadata begins here");
        self.start_in(data_dir, 0, self.contacts()).await
    }

    /// Removes a local replica from the group, and returns whether all its files are closed. Fails if the leader
    /// refuses.
    pub async fn leave_group(&self, raft_id: u64) -> Result<bool, NodeError> {
        self.0.meta.leave_replica(raft_id).await.map_err(|error| NodeError::new(error.to_string()))?;
        let is_it =
            |one: &UnstartedReplica| one.spec.data_dir.identity.as_ref().is_some_and(|own| own.raft_id == raft_id);
        self.0.unstarted.borrow_mut().retain(|one| !is_it(one));
        let gone = {
            let mut running = self.0.running.borrow_mut();
            let at = running.iter().position(|one| one.server().replica().raft_id() == raft_id);
            at.map(|at| running.remove(at))
        };
        let Some(gone) = gone else { return Ok(false) };
        gone.retire("it has left the group");
        self.0.registered_disks.has_no_replica(gone.server().replica().address());
        let clock = self.0.platform.clock();
        let deadline = clock.now() + CLOSE_TIMEOUT;
        while !gone.server().replica().let_go() {
            if clock.now() >= deadline {
                return Ok(false);
            }
            clock.sleep(CLOSE_POLL).await;
        }
        Ok(true)
    }

    /// Members whose directories were removed.
    async fn gone(&self) -> Result<Vec<u64>, MetaError> {
        let disks = self.0.meta.query(ask::Disks).await?;
        let removed: BTreeSet<String> =
            disks.into_iter().filter(|entry| entry.row.removed).map(|entry| entry.row.replica).collect();
        let Some(server) = self.servers().into_iter().find(|server| server.replica().stopped().is_none()) else {
            return Ok(Vec::new());
        };
        let members = server.replica().group();
        Ok(members.into_iter().filter(|(_, address)| removed.contains(address)).map(|(id, _)| id).collect())
    }

    fn contacts(&self) -> BTreeMap<u64, String> {
        let address = |one: &SupervisedReplica| {
            let server = one.server();
            (server.replica().raft_id(), server.replica().address().to_owned())
        };
        self.0.running.borrow().iter().map(address).collect()
    }

    /// Starts a replica in a directory without one; it joins through `contacts`.
    pub async fn start_in(
        &self,
        data_dir: &DataDir,
        replaces: u64,
        contacts: BTreeMap<u64, String>,
    ) -> Result<DataDir, NodeError> {
        let platform = &self.0.platform;
        let Some(mut own) = data_dir.identity.clone() else { return Err(NodeError::new("directory without identity")) };
        own.raft_id = identity::random_id(platform);
        let raft_id = own.raft_id;
        let address = self.0.naming.replica(own.raft_id);
        let store = own.store;
        let mut data_dir = data_dir.clone();
        identity::begin_founding(&data_dir).await?;
        identity::write_identity(&mut data_dir, own).await?;
        let group = Group { contacts, replaces, ..Group::default() };
        let name = self.0.naming.replica_name(&format!("meta-{raft_id:x}"));
        let peers = self.0.peers.clone();
        let keyring = self.0.keyring.clone();
        let platform = platform.clone();
        let at = address.clone();
        let start = ReplicaSpec {
            platform,
            peers,
            data_dir: data_dir.clone(),
            name,
            address: at,
            group,
            keyring,
            settings: self.0.settings.clone(),
        };
        let replica = SupervisedReplica::start(start).await?;
        self.0.peers.register_local(&address, replica.handler());
        self.0.meta.add_address(&address);
        self.0.registered_disks.has_replica(store, &address);
        self.0.running.borrow_mut().push(replica);
        Ok(data_dir)
    }
}

/// The worker of [`Replicas::keep_trying`].
struct ReplicaStart {
    replicas: Replicas,
    dir: PathBuf,
    /// The last pause; the first step only waits.
    pause: Option<Duration>,
}

impl Worker for ReplicaStart {
    fn name(&self) -> String {
        "replica-supervisor".to_owned()
    }

    fn state(&self) -> String {
        format!("{}: not started", self.dir.display())
    }

    async fn step(&mut self) -> StepResult {
        let shared = &self.replicas.0;
        let position = || shared.unstarted.borrow().iter().position(|one| one.dir() == self.dir);
        let Some(at) = position() else { return Ok(Next::Done) };
        let Some(pause) = self.pause.map(|pause| (pause * 2).min(RESTART_PAUSE_MAX)) else {
            self.pause = Some(RESTART_PAUSE);
            return Ok(Next::After(RESTART_PAUSE));
        };
        let spec = shared.unstarted.borrow()[at].spec.clone();
        match (SupervisedReplica::try_start(spec).await, position()) {
            (Ok(replica), Some(at)) => {
                tracing::warn!(dir = %self.dir.display(), "a metaserver replica that did not start runs now");
                shared.unstarted.borrow_mut().remove(at);
                Replicas::register_local(&shared.peers, &replica);
                shared.meta.add_address(replica.server().replica().address());
                shared.running.borrow_mut().push(replica);
            }
            (Ok(replica), None) => replica.retire("it was given up while it started"),
            (Err(failure), Some(at)) => {
                let problem = Problem::new("the replica does not start", &failure.text, pause).without_backoff();
                shared.unstarted.borrow_mut()[at].failure = failure;
                self.pause = Some(pause);
                return Err(problem);
            }
            (Err(_), None) => {}
        }
        Ok(Next::Done)
    }
}
