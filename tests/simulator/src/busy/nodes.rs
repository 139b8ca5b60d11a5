//! The whole nodes of a busy seed, put together as `bixi server` does, without its listeners.

use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::store::config::StoreConfig;
use client::blob::BlobConfig;
use client::object::Objects;
use metaserver::server::MetaServer;
use node::NodeError;
use node::gateways::ChunkLayer;
use node::gateways::reactors::{self, ClientStack};
use node::membership::founding::{self, NodeOptions};
use node::membership::supervisor::ReplicaSettings;
use node::startup::local_node::{LocalNode, NodeConfig};
use node::startup::storage::Storage;
use node::stores::StoreSettings;
use platform::Platform;
use platform::reactor::remote::Remote;
use types::redundancy::Redundancy;

use crate::membership::machine;
use crate::membership::site::{Machine, Site};

/// One stripe of `ec:4+2`. All large requests are multiples of it, so that none leaves a rest that is stored as copies.
pub(super) const APPEND_BYTES: usize = 256 << 10;

const POLL: Duration = Duration::from_millis(100);

pub(crate) struct WholeNode {
    pub stack: ClientStack,
    /// Those of reactors 1 and up.
    pub others: Vec<Remote<ClientStack>>,
    storage: Storage,
    _node: LocalNode,
}

impl WholeNode {
    pub fn platform(&self) -> &Platform {
        self.stack.meta.platform()
    }
}

/// Founds the cluster and starts a node on each machine. Returns when three of them vote, or the only one.
pub(crate) async fn found(site: &Site, blobs: BlobConfig) -> Result<Vec<Rc<WholeNode>>, Box<dyn Error>> {
    let mut nodes: Vec<Rc<WholeNode>> = Vec::new();
    for machine in &site.machines {
        let name = &machine.name;
        let options =
            NodeOptions { name: Some(name.clone()), internal: format!("{name}:7000"), ..NodeOptions::default() };
        let command = site.simulation.node(name);
        match nodes.first().and_then(|founder| founder.storage.node_service.as_ref()) {
            Some(founder) => _ = founding::join(&command, &founder.token(1).await?, &machine.dirs, options).await?,
            None => _ = founding::init(&command, &machine.dirs, options).await?,
        }
        let platform = site.simulation.node(name);
        let starting = start(platform.clone(), config(machine, blobs.policy), machine.reactors, blobs);
        let node = platform.tasks().spawn(starting).await??;
        machine.serving.replace(Some(node.storage.replicas.clone()));
        nodes.push(Rc::new(node));
    }
    while leader(site).is_none_or(|leader| leader.replica().voters().len() < nodes.len().min(3)) {
        site.simulation.platform().clock().sleep(POLL).await;
    }
    Ok(nodes)
}

pub(super) fn replicas(site: &Site) -> impl Iterator<Item = MetaServer> {
    site.machines.iter().filter_map(|machine| machine.serving.borrow().as_ref()?.servers().pop())
}

pub(crate) fn leader(site: &Site) -> Option<MetaServer> {
    let all = site.machines.iter().filter_map(|machine| Some(machine.serving.borrow().as_ref()?.servers())).flatten();
    all.filter(|server| server.replica().is_leader()).max_by_key(|server| server.replica().term())
}

fn config(machine: &Rc<Machine>, policy: Redundancy) -> NodeConfig {
    let small = machine::config(machine);
    // The log is kept as long as a server keeps it, or a follower behind a full link would need a snapshot.
    let replicas =
        ReplicaSettings { segment_size: 1 << 20, ..ReplicaSettings::new(machine.clone(), machine.times.get()) };
    let stores = StoreSettings { config: StoreConfig { slot_size: 1 << 20, ..small.stores.config }, scrub: None };
    NodeConfig { redundancy: Some(policy), replicas, stores, ..small }
}

async fn start(
    platform: Platform,
    config: NodeConfig,
    reactor_count: usize,
    blobs: BlobConfig,
) -> Result<WholeNode, NodeError> {
    let (node, port) = LocalNode::open(&platform, &config).await?;
    let others = reactors::start_others(&platform, reactor_count.try_into().map_err(NodeError::new)?)?;
    let storage = Storage::start(&platform, &config, &node, port, &others).await?;
    let registered = storage.register(&config, &node).await?;
    let meta = storage.meta.clone();
    // Without a cache, every download reaches the disks.
    let chunks = ChunkLayer::new(&meta, 0);
    chunks.spawn_executor(&meta);
    let objects = Objects::new(meta.clone(), chunks.writer.clone(), chunks.reader.clone(), &registered.cluster, blobs);
    let stack = ClientStack { meta, chunks, objects };
    let handlers = reactors::spread_handler(&node.peers, &others, &storage.service, &storage.chunk_handler()).await?;
    let others = stack.spread(&node.naming.stores, &handlers).await?;
    Ok(WholeNode { stack, others, storage, _node: node })
}
