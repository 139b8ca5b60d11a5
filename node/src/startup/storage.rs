//! Starts the stores and metadata replicas, then registers with the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chunkserver::service::ChunkService;
use client::meta::MetaClient;
use futures_util::future::{join, join_all};
use metaserver::consensus::failed_entry::REMEDY_FOR_DAMAGE;
use metaserver::consensus::replica::Replica;
use platform::Platform;
use platform::disk::Disk;
use platform::reactor::Reactor;
use platform::tasks::TaskHandle;
use proto::ask;
use proto::query::health::StoppedReplica;
use proto::rows::ClusterRow;
use rpc::call::Handler;
use rpc::peers::split_address;
use types::ids::StoreId;
use types::redundancy::Redundancy;

use super::local_node::{InternalPort, LocalNode, NodeConfig};
use crate::directories::bootstrap;
use crate::directories::known_nodes::KnownNodes;
use crate::directories::naming::{Naming, NodeFile};
use crate::gateways::{self, reactors};
use crate::membership::discovery::{GroupDiscovery, ask_group};
use crate::membership::disks::{Directories, DirectoryContext, chunk_handler};
use crate::membership::founding;
use crate::membership::heartbeat::Heartbeat;
use crate::membership::hosts::MountIssuer;
use crate::membership::incarnation::{self, OldReplicaRemoval};
use crate::membership::reconcile::ReplicaMembership;
use crate::membership::replicas::{Replicas, UnstartedReplica};
use crate::membership::root_key_workers;
use crate::membership::root_keys::RootKeys;
use crate::membership::rotation_state::RotationState;
use crate::membership::service::NodeService;
use crate::membership::supervisor::{Group, ReplicaSpec, SupervisedReplica};
use crate::stores::registration::{DiskLocation, RegisteredDisks};
use crate::stores::{Stores, wait_until_open};
use crate::{NodeError, certificates};

/// How often an early election checks whether the replicas have compared their logs, and the pause between checks.
/// Checks are counted instead of time, so that a stalled process still gives the replicas their turns.
const COMPARE_POLLS: u32 = 150;
const COMPARE_POLL: Duration = Duration::from_millis(2);
const LEADER_PAUSE: Duration = Duration::from_secs(1);
/// The successor may be stopping too.
const HAND_OVER_PATIENCE: Duration = Duration::from_millis(300);
const HAND_OVER_POLL: Duration = Duration::from_millis(5);

/// The running stores and metadata replicas of this process.
pub struct Storage {
    pub meta: MetaClient,
    pub service: ChunkService,
    /// The service for other nodes; `None` for a standalone server.
    pub node_service: Option<NodeService>,
    registered_disks: RegisteredDisks,
    pub replicas: Replicas,
    directories: Directories,
    pub root_keys: RootKeys,
    /// Runs on a cluster node until the leader has responded once.
    discovery: Option<TaskHandle<()>>,
    /// Whether this is a cluster node that runs a replica or knows another node. Any other process would wait for a
    /// leader in vain.
    may_expect_leader: bool,
}

/// What a process learns when it registers.
pub struct Registration {
    pub cluster: ClusterRow,
    /// The redundancy in force.
    pub policy: Redundancy,
    pub voters: usize,
    /// The cluster has removed this node and refuses all its disks.
    pub is_refused: bool,
}

impl Storage {
    /// Recovers the stores, starts the replicas and serves both to other nodes. It needs no leader.
    pub async fn start(
        platform: &Platform,
        config: &NodeConfig,
        node: &LocalNode,
        port: Option<InternalPort>,
        others: &[Reactor],
    ) -> Result<Storage, NodeError> {
        let LocalNode { data_dirs, naming, peers, .. } = node;
        if platform::reactor::leave_first_to_metadata(1 + others.len()) {
            peers.use_helpers(others).await?;
        }
        let stores = Stores::new(platform, others, config.stores);
        let service = stores.service().clone();
        let contacts = node.file.as_ref().map(NodeFile::contacts).unwrap_or_default();
        // `node.json` and `--contact` may have newer addresses of the other nodes than the local metadata.
        let machines = contacts.values().map(|address| split_address(address).0).filter(|at| *at != naming.stores);
        let machines: BTreeSet<String> = machines.map(str::to_owned).chain(named_others(config, naming)).collect();
        // All recover concurrently; slow ones go on in the background.
        let opened = join_all(data_dirs.iter().map(|data_dir| stores.start(data_dir)));
        let (started, opened) = join(start_replicas(platform, config, node, &contacts, &machines), opened).await;
        let other_nodes = KnownNodes::read(data_dirs).await.others(&naming.node);
        let knows_others = !machines.is_empty() || !other_nodes.is_empty();
        if !naming.is_cluster_node() || !knows_others {
            started.check_has_metadata(naming.is_cluster_node())?;
        }
        let StartedReplicas { running: servers, unstarted } = started;
        let has_replicas = !servers.is_empty() || !unstarted.is_empty();
        let registered_disks = describe_disks(node, opened)?;

        let mut addresses: Vec<String> =
            servers.iter().map(|one| one.server().replica().address().to_owned()).collect();
        addresses.extend(contacts.values().filter(|address| !addresses.contains(address)).cloned().collect::<Vec<_>>());
        addresses.extend(named_others(config, naming));
        let was_recovered = peers.incarnation().own() > 0;
        let may_expect_leader = naming.is_cluster_node() && (knows_others || was_recovered || !servers.is_empty());
        if addresses.is_empty() {
            // No replica is known: a recovery set this node's replicas aside before it had learned of any other.
            // Discovery finds the new ones.
            addresses.push(naming.replica(0));
        }
        let meta = MetaClient::new(peers.clone(), &naming.node, addresses);
        let replicas = Replicas::new(
            peers,
            &meta,
            &registered_disks,
            naming,
            servers,
            node.keys.keyring().clone(),
            config.replicas.clone(),
        );
        let discovery = GroupDiscovery {
            meta: meta.clone(),
            replicas: replicas.clone(),
            machines,
            in_turn: other_nodes.clone().into(),
        };
        let discovery = naming.is_cluster_node().then(|| platform.spawn_worker(discovery));
        let parts = DirectoryContext {
            platform: platform.clone(),
            stores,
            registered_disks: registered_disks.clone(),
            meta: meta.clone(),
            naming: naming.clone(),
            domain: None,
            replicas: Some(replicas.clone()),
            is_root_key_given: config.key_source.is_file(),
            disk_policy: config.disk_policy.clone(),
            state_dir: config.state_dir.clone(),
        };
        let (given, added) = data_dirs.split_at(node.given_count);
        let directories = Directories::new(given, node.added.clone(), parts)?;
        directories.add_served(added);
        peers.register_local(&naming.stores, chunk_handler(&directories));
        let root_keys = RootKeys {
            meta: meta.clone(),
            directories: directories.clone(),
            store: node.keys.clone(),
            in_use: Default::default(),
        };
        root_key_workers::spawn_check(&root_keys);
        let mut storage = Storage {
            meta,
            service,
            node_service: None,
            registered_disks,
            replicas,
            directories,
            root_keys,
            discovery,
            may_expect_leader,
        };
        if let Some((file, port)) = node.file.clone().zip(port) {
            let service = storage.serve_other_nodes(config, node, file, port, others).await?;
            if has_replicas {
                incarnation::ask_all(peers, &other_nodes).await;
            }
            service.has_asked_nodes.set(true);
            storage.node_service = Some(service);
        }
        unstarted.into_iter().for_each(|replica| storage.replicas.keep_trying(replica));
        Ok(storage)
    }

    async fn serve_other_nodes(
        &self,
        config: &NodeConfig,
        node: &LocalNode,
        file: NodeFile,
        port: InternalPort,
        others: &[Reactor],
    ) -> Result<NodeService, NodeError> {
        let platform = self.meta.platform();
        certificates::spawn_reload(platform, self.served_disks(), port.tls.clone(), port.certificates);
        let node_service = NodeService {
            platform: platform.clone(),
            directories: self.directories.clone(),
            tls: port.tls,
            file,
            cluster: node.cluster,
            meta: self.meta.clone(),
            replicas: self.replicas.clone(),
            stores: self.chunk_handler(),
            root_keys: self.root_keys.clone(),
            exchange: RotationState::default(),
            has_asked_nodes: Default::default(),
            volumes: Default::default(),
            host_renewals: Default::default(),
        };
        let config = crate::port::internal(&node.peers, config.call_bytes);
        let handler = node_service.clone().handler();
        let others = reactors::spread_handler(&node.peers, others, &self.service, &handler).await?;
        platform.tasks().spawn(rpc::server::serve_spread(platform.clone(), port.listener, config, handler, others));
        platform.spawn_worker(node_service.clone().renewal());
        Ok(node_service)
    }

    /// The handler of chunkserver requests on reactor 0.
    pub fn chunk_handler(&self) -> Handler {
        chunk_handler(&self.directories)
    }

    /// On a cluster node, waits for a leader however long it takes: machines boot in any order.
    pub async fn wait_for_leader(&self) {
        while self.may_expect_leader
            && let Err(error) = self.meta.query(ask::Cluster).await
        {
            tracing::warn!(%error, "{}", self.awaited());
            self.meta.platform().clock().sleep(LEADER_PAUSE).await;
        }
    }

    /// Describes what [`Storage::wait_for_leader`] is waiting for, and what an operator can do about it.
    pub fn awaited(&self) -> String {
        let addresses = self.meta.addresses();
        let nodes: BTreeSet<&str> = addresses.iter().map(|address| split_address(address).0).collect();
        format!(
            "waiting for the metadata: start more than half of the nodes that hold it (last known at {}), or the one that \
             has just recovered it. If all nodes were given new addresses, name another one with --contact{}",
            Vec::from_iter(nodes).join(", "),
            describe_stopped(&self.replicas)
        )
    }

    /// Adds what may be the reason why no leader answers.
    fn with_hints(&self, error: NodeError, node: Option<&NodeFile>) -> NodeError {
        let error = with_contact_hint(error, node);
        NodeError { text: error.text + &describe_stopped(&self.replicas), exit: error.exit }
    }

    /// Initializes a new cluster, registers the disks and starts the heartbeat.
    pub async fn register(&self, config: &NodeConfig, node: &LocalNode) -> Result<Registration, NodeError> {
        let Storage { meta, registered_disks, directories, .. } = self;
        let file = node.file.as_ref();
        self.wait_for_leader().await;
        if meta.peers().incarnation().own() > 0 {
            meta.platform().spawn_worker(OldReplicaRemoval { meta: meta.clone(), data_dirs: node.data_dirs.clone() });
        }
        // Only the founding node can find the cluster uninitialized.
        if !node.founders.is_empty() {
            let policy = config.redundancy.unwrap_or_else(|| bootstrap::default_redundancy(node.data_dirs.len()));
            meta.bare_command(bootstrap::init_command(node.cluster.0, policy)).await.map_err(|error| {
                let text = format!("{error}; are more than half of the metaserver's directories there and sound?");
                self.with_hints(NodeError::new(text), file)
            })?;
        }
        let (cluster, policy) = gateways::cluster(meta).await.map_err(|error| self.with_hints(error, file))?;
        self.discovery.iter().for_each(TaskHandle::abort);
        if config.redundancy.is_some_and(|wanted| wanted != policy) {
            return Err(NodeError::conflict(format!(
                "the cluster has --redundancy {policy}; start without the flag. `bixi cluster set-redundancy` changes it"
            )));
        }
        if let Some(own) = file {
            founding::check_name_unique(meta, own).await?;
        }
        registered_disks.register(meta).await.map_err(|error| NodeError::new(error.to_string()))?;
        directories.heartbeat().await.map_err(|error| NodeError::new(error.to_string()))?;
        if node.is_new {
            // Without the cluster's first commands in a flushed state, damage at the start of the log would leave nothing to recover.
            self.settle_replicas().await;
        }
        let is_refused = registered_disks.is_refused();
        directories.spawn_replica_check();
        meta.platform().spawn_worker(Heartbeat::with_disks(
            meta.clone(),
            registered_disks.clone(),
            directories.clone(),
        ));
        root_key_workers::spawn_follower(&self.root_keys, &self.replicas);
        if let Some(service) = &self.node_service {
            service.fetch_missing_node_secret().await;
        }
        let voters = match file {
            Some(file) => self.start_membership(file, &named_others(config, &node.naming)).await?,
            None => self.replicas.servers().len(),
        };
        if wait_until_open(meta.platform(), &self.service).await
            && let Err(error) = directories.heartbeat().await
        {
            tracing::debug!(%error, "the disks that have just opened are reported with the next heartbeat");
        }
        Ok(Registration { cluster, policy, voters, is_refused })
    }

    /// Starts the membership worker of a cluster node. Returns the number of voters.
    async fn start_membership(&self, file: &NodeFile, contacts: &[String]) -> Result<usize, NodeError> {
        let known = file.contacts().into_values().chain(self.replicas.known().into_values());
        let group =
            ask_group(&self.meta, &known.chain(contacts.iter().cloned()).chain(self.meta.addresses()).collect())
                .await?;
        let meta = self.meta.clone();
        let replicas = self.replicas.clone();
        let directories = self.directories.clone();
        let membership = ReplicaMembership::new(meta, replicas, directories, file.clone(), contacts.to_vec());
        self.meta.platform().spawn_worker(membership);
        Ok(group.voters.len())
    }

    /// Lists, whenever it is called, the directories whose stores have not failed.
    pub fn working_disks(&self) -> impl Fn() -> Vec<Disk> + use<> {
        let service = self.service.clone();
        let disks = self.registered_disks.clone();
        move || disks.working(&service)
    }

    /// Lists, whenever it is called, all directories that are served.
    pub fn served_disks(&self) -> impl Fn() -> Vec<Disk> + use<> {
        let directories = self.directories.clone();
        move || directories.data_dirs().into_iter().map(|data_dir| data_dir.disk).collect()
    }

    pub fn mount_issuer(&self) -> MountIssuer {
        match &self.node_service {
            Some(node) => MountIssuer::Node(Box::new(node.clone())),
            None => MountIssuer::Standalone {
                replicas: self.replicas.clone(),
                stores: self.chunk_handler(),
                port: Default::default(),
            },
        }
    }

    /// Passes the leadership of the metadata to another node, if this one has it. A node that stops calls this first, so that
    /// clients do not wait for an election.
    pub async fn hand_over_leadership(&self) {
        let servers = self.replicas.servers();
        let own = Vec::from_iter(servers.iter().map(|server| server.replica().raft_id()));
        let Some(leader) = servers.iter().map(|server| server.replica()).find(|one| one.is_leader()) else { return };
        let others = leader.answering().into_iter().filter(|id| !own.contains(id));
        let Some(successor) = others.max_by_key(|id| leader.matched(*id)) else { return };
        leader.transfer_leadership(successor);
        let clock = self.meta.platform().clock();
        let deadline = clock.now() + HAND_OVER_PATIENCE;
        while leader.leader() != successor && clock.now() < deadline {
            clock.sleep(HAND_OVER_POLL).await;
        }
        // A new leader grants no chunks while it expects the first heartbeat of a node.
        _ = clock.timeout(HAND_OVER_PATIENCE, self.directories.heartbeat()).await;
    }

    /// Checkpoints stores and replicas, so that the next start has little to replay.
    pub async fn settle(&self) {
        join(self.service.checkpoint(self.meta.platform()), self.settle_replicas()).await;
    }

    async fn settle_replicas(&self) {
        for server in self.replicas.servers() {
            server.replica().settle().await;
        }
    }
}

/// Lists the opened stores for registration. A store that failed to open is fatal only if it is the only one.
fn describe_disks(node: &LocalNode, stores: Vec<Result<StoreId, NodeError>>) -> Result<RegisteredDisks, NodeError> {
    let LocalNode { data_dirs, names, naming, .. } = node;
    let registered_disks = RegisteredDisks::default();
    for ((opened, name), data_dir) in stores.into_iter().zip(names).zip(data_dirs) {
        let raft_id = data_dir.identity.as_ref().map_or(0, |own| own.raft_id);
        let replica = if raft_id == 0 { String::new() } else { naming.replica(raft_id) };
        match opened {
            Ok(store) => {
                let domain = naming.domain(name);
                let node = &naming.node;
                let address = &naming.stores;
                registered_disks.add(
                    store,
                    &data_dir.disk,
                    &DiskLocation { node, domain: &domain, address, replica: &replica },
                );
            }
            Err(error) if data_dirs.len() > 1 => {
                tracing::error!(%error, "this directory is not served; its chunks are read from the others");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(registered_disks)
}

/// Sentences about the replicas here that do not serve, to follow another one.
fn describe_stopped(replicas: &Replicas) -> String {
    let stopped = replicas.stopped();
    let describe = |one: &StoppedReplica| {
        let what = if one.is_damaged { "is damaged" } else { "does not run" };
        format!(". The replica of the metadata in {} {what}: {}", one.dir, one.why)
    };
    let remedy = stopped.iter().any(|one| one.is_damaged).then(|| format!(". {REMEDY_FOR_DAMAGE}"));
    stopped.iter().map(describe).chain(remedy).collect()
}

struct StartedReplicas {
    running: Vec<SupervisedReplica>,
    unstarted: Vec<UnstartedReplica>,
}

impl StartedReplicas {
    fn voters(&self) -> Vec<Replica> {
        let replicas = self.running.iter().map(|one| one.server().replica().clone());
        replicas.filter(|replica| replica.voters().contains(&replica.raft_id())).collect()
    }

    /// For a process that knows no other node: fails if it has no metadata to go to.
    fn check_has_metadata(&self, is_cluster_node: bool) -> Result<(), NodeError> {
        if !self.voters().is_empty() {
            return Ok(());
        }
        if let Some(unstarted) = self.unstarted.last() {
            return Err(NodeError::new(&unstarted.failure.text));
        }
        let damaged = self.running.iter().find_map(|one| Some((one.dir(), one.server().replica().awaited_refill()?)));
        match damaged {
            _ if is_cluster_node => Ok(()),
            Some((dir, why)) => Err(NodeError::new(format!(
                "the replica of the metadata in {} is damaged: {why}. Give the server all its directories. {REMEDY_FOR_DAMAGE}",
                dir.display()
            ))),
            None => Err(NodeError::new(
                "none of these directories holds a metaserver replica; add the cluster's other directories",
            )),
        }
    }
}

/// The addresses of `--contact`. An operator may give all nodes the same list, but a node's own address leads only to its stores.
fn named_others(config: &NodeConfig, naming: &Naming) -> Vec<String> {
    config.contacts.iter().filter(|address| **address != naming.stores).cloned().collect()
}

/// Starts the replica of every directory that has one. `known` are the group's members as last seen, `machines` the
/// nodes to ask if all of those have moved.
async fn start_replicas(
    platform: &Platform,
    config: &NodeConfig,
    node: &LocalNode,
    known: &BTreeMap<u64, String>,
    machines: &BTreeSet<String>,
) -> StartedReplicas {
    let LocalNode { peers, data_dirs, names, founders, naming, keys, .. } = node;
    // In a standalone server all replicas are local, both founders and their replacements.
    let present =
        data_dirs.iter().filter_map(|data_dir| data_dir.identity.as_ref().map(|own| own.raft_id)).filter(|id| *id != 0);
    let mut contacts: BTreeMap<u64, String> = present.map(|id| (id, naming.replica(id))).collect();
    // Founders whose directories are not here any more: those that join take their places.
    let is_gone = |id: &u64| !contacts.contains_key(id) && !naming.is_cluster_node();
    let mut gone: Vec<u64> = founders.keys().copied().filter(is_gone).collect();
    // If this node's address has changed, its replicas look for each other at the old one, and no other node may be left to ask.
    let own = (contacts.len() > 1 && naming.is_cluster_node()).then_some(&naming.stores);
    contacts.extend(known.iter().map(|(id, address)| (*id, address.clone())));
    let starting = data_dirs.iter().zip(names).filter_map(|(data_dir, name)| {
        let raft_id = data_dir.identity.as_ref().map(|own| own.raft_id).filter(|id| *id != 0)?;
        let founder = founders.contains_key(&raft_id);
        let group = Group {
            founders: if founder { founders.clone() } else { BTreeMap::new() },
            contacts: contacts.clone(),
            machines: own.into_iter().chain(machines).cloned().collect(),
            replaces: if founder { 0 } else { gone.pop().unwrap_or(0) },
        };
        let spec = ReplicaSpec {
            platform: platform.clone(),
            peers: peers.clone(),
            data_dir: data_dir.clone(),
            name: naming.replica_name(&format!("meta-{name}")),
            address: naming.replica(raft_id),
            group,
            keyring: keys.keyring().clone(),
            settings: config.replicas.clone(),
        };
        Some(async move {
            SupervisedReplica::try_start(spec.clone()).await.map_err(|failure| UnstartedReplica { spec, failure })
        })
    });
    let starting: Vec<_> = starting.collect();
    let mut started = StartedReplicas { running: Vec::new(), unstarted: Vec::new() };
    for outcome in join_all(starting).await {
        match outcome {
            Ok(replica) => {
                Replicas::register_local(peers, &replica);
                started.running.push(replica);
            }
            Err(unstarted) => {
                let error = &unstarted.failure.text;
                tracing::error!(%error, "this replica does not run; the others go on if they are more than half");
                started.unstarted.push(unstarted);
            }
        }
    }
    let voters = started.voters();
    if !voters.is_empty() {
        platform.tasks().spawn(elect_early(platform.clone(), voters, !naming.is_cluster_node()));
    }
    started
}

/// Starts an election without waiting for its timeout, as soon as the replicas have compared their logs.
async fn elect_early(platform: Platform, voters: Vec<Replica>, is_standalone: bool) {
    for _ in 0..COMPARE_POLLS {
        if !voters.iter().any(Replica::awaits_log_ends) {
            break;
        }
        platform.clock().sleep(COMPARE_POLL).await;
    }
    if is_standalone {
        // All replicas that could answer run in this process, and have done so.
        voters.iter().for_each(Replica::stop_waiting);
    }
    // A replica whose log is behind another's is still recovering.
    if let Some(candidate) = voters.iter().find(|replica| !replica.is_recovering() && replica.leader() == 0) {
        candidate.campaign();
    }
}

/// Suggests `--contact` when a cluster node finds no leader.
fn with_contact_hint(error: NodeError, node: Option<&NodeFile>) -> NodeError {
    if node.is_none() || error.exit != 1 {
        return error;
    }
    let text = format!("{}; if all nodes were given new addresses, name another one with --contact", error.text);
    NodeError { text, ..error }
}
