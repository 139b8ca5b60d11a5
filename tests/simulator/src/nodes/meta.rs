//! A metaserver replica, started and restarted by the same code as in `bixi dev`.

use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

use crypto::envelope::RootKey;
use futures_util::future::LocalBoxFuture;
use metaserver::consensus::log::LogError;
use metaserver::consensus::replica::StartError;
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::store::StateStore;
use node::NodeError;
use node::directories::identity::{self, DataDir};
use node::membership::supervisor::{OpenedState, ReplicaSettings, StateEngine, SupervisedReplica};
use node::startup::role::RoleProcess;
use platform::Platform;
use proto::disk::identity::Identity;
use proto::level;
use rpc::peers::Peers;
use types::ids::StoreId;

use super::process::{self, CALL_BYTES};
use crate::checkers::Checker;
use crate::cluster::{CLUSTER, Cluster, SECRET};
use crate::layout::{METAS, Node};

pub const DIR: &str = "/meta";
/// The file that holds the replica's identity and vote.
pub const VOTE_STATE: &str = "ballot";

const POLL: Duration = Duration::from_millis(500);

fn raft_id(index: usize) -> u64 {
    index as u64 + 1
}

/// A replica's process, until it dies.
pub async fn run(cluster: Rc<Cluster>, platform: Platform, index: usize) {
    let node = Node::Meta(index);
    let peers = process::peers(&platform);
    let replica = loop {
        match start(&cluster, &peers, index).await {
            Ok(replica) => break replica,
            Err(error) => tracing::warn!(node = node.name(), %error, "replica cannot start yet"),
        }
        platform.clock().sleep(POLL).await;
    };
    if cluster.shape.works_beside_replicas || index == 0 && cluster.shape.reactors > 1 {
        let other = platform.start_simulated_reactor();
        if cluster.shape.works_beside_replicas && peers.use_helpers(&[other.reactor().clone()]).await.is_err() {
            return;
        }
        other.tasks().spawn(super::client::work_in_server(cluster.clone(), peers.share().on(&other), node)).detach();
    }
    loop {
        platform.clock().sleep(POLL).await;
        let server = replica.server();
        if server.level() > cluster.level_of(node) {
            return super::exchange_program(&cluster, node);
        }
        // A damaged disk excuses a replica that stops, but never a panic in `apply`.
        if let Some(why) =
            server.replica().stopped().filter(|why| why.contains("panicked") || !cluster.is_excused(index))
        {
            return cluster.violated(Checker::Replicas, format!("replica {} stopped: {why}", node.name()));
        }
    }
}

/// The identity is not on the disk, so that it survives the faults that empty the directory.
async fn start(cluster: &Rc<Cluster>, peers: &Peers, index: usize) -> Result<SupervisedReplica, NodeError> {
    let node = Node::Meta(index);
    let platform = peers.platform();
    let shape = &cluster.shape;
    let disk = platform.open_disk(Path::new(DIR)).map_err(|error| NodeError::new(error.to_string()))?;
    let own = identity::fresh(platform, CLUSTER, SECRET, level::CURRENT, true);
    let own = Identity { raft_id: raft_id(index), store: StoreId(0x3e7a_0000 + raft_id(index)), ..own };
    let data_dir = DataDir::new(disk, Some(own));
    match cluster.has_started(index) {
        true => identity::founding_is_over(&data_dir).await?,
        false => identity::begin_founding(&data_dir).await?,
    }
    let settings = ReplicaSettings {
        engine: Rc::new(CheckedState { cluster: Rc::downgrade(cluster), index }),
        times: shape.times,
        level: cluster.level_of(node),
        segment_size: shape.segment_size,
        flush_entries: shape.flush_entries,
        keep_entries: shape.keep_entries,
        catch_up: shape.catch_up,
        hash_every: Duration::from_secs(30),
        shared_changes: if shape.shares_changes { cluster.shared_changes.clone() } else { Default::default() },
    };
    let founders = (0..METAS).map(|index| (raft_id(index), Node::Meta(index).address())).collect();
    // All replicas have the same root key, as an operator would arrange.
    let keyring = Keyring::new(Some(RootKey::draw(|bytes| bytes.fill(0x5a))));
    let meta = process::meta_client(peers, &node.name());
    let process = RoleProcess { meta, data_dir, address: node.address(), call_bytes: CALL_BYTES };
    process.start_replica(founders, keyring, settings).await
}

/// The state engine of one replica, which uses the cluster's in-memory map. It reports each start of the replica to the
/// checkers.
struct CheckedState {
    cluster: Weak<Cluster>,
    index: usize,
}

impl StateEngine for CheckedState {
    fn open<'a>(&'a self, _: &'a Platform, _: &'a DataDir) -> LocalBoxFuture<'a, Result<OpenedState, String>> {
        let state = self.cluster.upgrade().map(|cluster| cluster.state(self.index)).ok_or("the seed is over");
        Box::pin(async move { Ok(OpenedState { store: StateStore::in_memory(state?), damage: None }) })
    }

    fn started(&self, result: &Result<MetaServer, StartError>) {
        let (Some(cluster), node) = (self.cluster.upgrade(), Node::Meta(self.index)) else { return };
        match result {
            Ok(server) => {
                check_applied_entries(self.cluster.clone(), server);
                cluster.has_started_now(self.index);
                cluster.serves_meta(self.index, server.clone());
            }
            Err(StartError::Log(LogError::Disk(_))) => {}
            // A failed start is a violation even with a damaged directory, because the peers can rebuild the replica.
            Err(error) => cluster.violated(Checker::Replicas, format!("{} cannot start: {error}", node.name())),
        }
    }
}

fn check_applied_entries(cluster: Weak<Cluster>, server: &MetaServer) {
    server.replica().observe_applied(Box::new(move |index, command, outcome| {
        if let Some(cluster) = cluster.upgrade()
            && let Some(what) = cluster.files.judge_entry(index, command, outcome)
        {
            cluster.violated(Checker::Files, what);
        }
    }));
}
