//! The process of a machine, put together as `bixi server` does, without its listeners.

use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use client::damage::DamageWatch;
use client::meta::MetaClient;
use client::object::Objects;
use client::volume::VolumeContext;
use node::NodeError;
use node::gateways::{self, ChunkLayer};
use node::membership::founding::{self, NodeOptions};
use node::startup::local_node::{LocalNode, NodeConfig};
use node::startup::storage::Storage;
use node::stores::StoreSettings;
use platform::Platform;
use proto::ask;
use proto::query::StatusView;
use types::redundancy::Redundancy;

use crate::membership::machine;
use crate::membership::site::Machine;

pub(super) const SCRUB_ROUND: Duration = Duration::from_secs(10);

pub(super) struct Server {
    pub storage: Storage,
    pub objects: Objects,
    pub volumes: VolumeContext,
    _node: LocalNode,
}

impl Server {
    pub(super) async fn start(
        platform: Platform,
        own: Rc<Machine>,
        policy: Redundancy,
    ) -> Result<Rc<Server>, NodeError> {
        let usual = machine::config(&own);
        let stores = StoreSettings { scrub: Some(SCRUB_ROUND), ..usual.stores };
        let config = NodeConfig { redundancy: Some(policy), stores, ..usual };
        let (node, port) = LocalNode::open(&platform, &config).await?;
        let storage = Storage::start(&platform, &config, &node, port, &[]).await?;
        let registered = storage.register(&config, &node).await?;
        let meta = storage.meta.clone();
        // Without a cache, every read reaches a disk.
        let layer = ChunkLayer::new(&meta, 0);
        layer.spawn_executor(&meta);
        let objects = gateways::objects(&meta, &layer, &registered.cluster, policy, registered.voters);
        let volumes = VolumeContext { meta, shards: layer.shards, reader: layer.reader, owner: own.name.clone() };
        Ok(Rc::new(Server { storage, objects, volumes, _node: node }))
    }

    pub(super) fn meta(&self) -> &MetaClient {
        &self.storage.meta
    }

    pub(super) fn watch_damage(&self) {
        let meta = self.meta().clone();
        let is_due = async move || status(&meta).await.is_ok_and(|status| status.has_damaged_data());
        self.meta().platform().spawn_worker(DamageWatch::new(self.volumes.clone(), is_due));
    }
}

pub(super) async fn status(meta: &MetaClient) -> Result<StatusView, Box<dyn Error>> {
    Ok(meta.query(ask::Status).await?.ok_or("the leader has no status")?)
}

/// `bixi cluster init`, or with a `founder` `bixi cluster join`.
pub(super) async fn set_up(platform: Platform, own: Rc<Machine>, founder: Option<Rc<Server>>) -> Result<(), NodeError> {
    let internal = format!("{}:7000", own.name);
    let options = NodeOptions { name: Some(own.name.clone()), internal, ..NodeOptions::default() };
    match founder.as_ref().and_then(|server| server.storage.node_service.as_ref()) {
        Some(service) => founding::join(&platform, &service.token(1).await?, &own.dirs, options).await.map(drop),
        None => founding::init(&platform, &own.dirs, options).await.map(drop),
    }
}
