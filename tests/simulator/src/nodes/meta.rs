//! A metaserver replica.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use crypto::envelope::RootKey;
use metaserver::consensus::log::LogError;
use metaserver::consensus::replica::{ReplicaConfig, StartError};
use metaserver::server::MetaServer;
use metaserver::server::keyring::Keyring;
use metaserver::store::StateStore;
use platform::Platform;
use platform::injected::InjectedBugs;
use proto::service::{class, code};
use rpc::call::{Handler, Reply};
use rpc::peers::Peers;
use types::ids::StoreId;

use super::process;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::shape::{METAS, Node};

/// The directory of a replica.
pub const DIR: &str = "/meta";
/// The file that holds the replica's identity and vote.
pub const VOTE_STATE: &str = "ballot";

fn raft_id(index: usize) -> u64 {
    index as u64 + 1
}

/// A replica's process, until it dies.
pub async fn run(cluster: Rc<Cluster>, platform: Platform, index: usize) {
    let node = Node::Meta(index);
    let founders: BTreeMap<u64, String> =
        (0..METAS).map(|index| (raft_id(index), Node::Meta(index).address())).collect();
    let config = ReplicaConfig {
        raft_id: raft_id(index),
        address: node.address(),
        founders,
        machines: Vec::new(),
        contacts: BTreeMap::new(),
        replaces: 0,
        founding: !cluster.has_started(index),
        injected: InjectedBugs::default(),
        state_damaged: None,
        store: StoreId(0x3e7a_0000 + raft_id(index)),
        level: cluster.level_of(node),
        tick: Duration::from_millis(50),
        election_ticks: 10,
        segment_size: cluster.shape.segment_size,
        flush_entries: cluster.shape.flush_entries,
        keep_entries: cluster.shape.keep_entries,
        hash_every: Duration::from_secs(30),
    };
    let peers = process::peers(&platform);
    let serving: Rc<RefCell<Option<MetaServer>>> = Rc::default();
    loop {
        let Some(server) = start(&cluster, &platform, index, &peers, &config).await else { return };
        check_applied_entries(&cluster, &server);
        cluster.has_started_now(index);
        cluster.serves_meta(index, server.clone());
        if serving.replace(Some(server.clone())).is_none() {
            let handler = handler(&serving);
            if index == 0 && cluster.shape.reactors > 1 {
                peers.register_local(&node.address(), handler.clone());
                let other = platform.start_simulated_reactor();
                other
                    .tasks()
                    .spawn(super::client::work_in_server(cluster.clone(), peers.share().on(&other), node))
                    .detach();
            }
            platform.tasks().spawn(super::listen(platform.clone(), node.address(), handler)).detach();
        }
        let why = loop {
            platform.clock().sleep(Duration::from_millis(500)).await;
            if server.level() > cluster.level_of(node) {
                return super::exchange_program(&cluster, node);
            }
            if let Some(why) = server.replica().stopped() {
                break why;
            }
        };
        if !cluster.is_excused(index) {
            return cluster.violated(Checker::Replicas, format!("replica {} stopped: {why}", node.name()));
        }
        // Restart the replica, as the real program does.
        platform.clock().sleep(Duration::from_secs(2)).await;
        while !server.replica().let_go() {
            platform.clock().sleep(Duration::from_secs(1)).await;
        }
        platform.cover("replica that stopped is started again");
    }
}

fn check_applied_entries(cluster: &Rc<Cluster>, server: &MetaServer) {
    let cluster = Rc::downgrade(cluster);
    server.replica().observe_applied(Box::new(move |index, command, outcome| {
        if let Some(cluster) = cluster.upgrade()
            && let Some(what) = cluster.files.judge_entry(index, command, outcome)
        {
            cluster.violated(Checker::Files, what);
        }
    }));
}

fn handler(serving: &Rc<RefCell<Option<MetaServer>>>) -> Handler {
    let serving = Rc::clone(serving);
    Rc::new(move |call| {
        let server = serving.borrow().clone();
        Box::pin(async move {
            let reply = match server {
                Some(server) => server.handle(call).await,
                None => None,
            };
            reply.unwrap_or_else(|| Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a metaserver's request"))
        })
    })
}

/// Starts the replica, retrying on disk errors. Any other error is a violation and gives `None`.
async fn start(
    cluster: &Rc<Cluster>,
    platform: &Platform,
    index: usize,
    peers: &Peers,
    config: &ReplicaConfig,
) -> Option<MetaServer> {
    let node = Node::Meta(index);
    let violated = |text: String| {
        cluster.violated(Checker::Replicas, text);
        None
    };
    loop {
        let disk = match platform.open_disk(Path::new(DIR)) {
            Ok(disk) => disk,
            Err(error) => return violated(format!("{}: {error}", node.name())),
        };
        let state = StateStore::Memory(cluster.state(index));
        let times = cluster.shape.times;
        let (peers, config) = (peers.clone(), config.clone());
        // All replicas have the same root key, as an operator would arrange.
        let keyring = Keyring::new(Some(RootKey::draw(|bytes| bytes.fill(0x5a))));
        match MetaServer::start(platform.clone(), disk, state, peers, node.name(), config, times, keyring).await {
            Ok(server) => return Some(server),
            Err(StartError::Log(LogError::Disk(error))) => {
                tracing::warn!(node = node.name(), %error, "replica cannot start yet");
                platform.clock().sleep(Duration::from_millis(500)).await;
            }
            // Damage is no excuse, because the peers can rebuild the replica.
            Err(error) => return violated(format!("{} cannot start: {error}", node.name())),
        }
    }
}
