//! A process with a single part, a metadata replica or a store, as `bixi dev` and the simulator run them.

use std::collections::BTreeMap;
use std::slice;

use chunkserver::service::ChunkService;
use client::meta::MetaClient;
use metaserver::server::keyring::Keyring;
use platform::net::Listener;
use rpc::call::Handler;

use crate::directories::added::DirectoryList;
use crate::directories::identity::DataDir;
use crate::directories::naming::Naming;
use crate::gateways::ChunkLayer;
use crate::membership::disks::{Directories, DirectoryContext, chunk_handler};
use crate::membership::heartbeat::Heartbeat;
use crate::membership::supervisor::{FeatureLevelSync, Group, ReplicaSettings, ReplicaSpec, SupervisedReplica};
use crate::resources::memory;
use crate::stores::registration::{DiskLocation, RegisteredDisks};
use crate::stores::{StoreSettings, Stores};
use crate::{NodeError, port};

/// What a process has before its part starts.
pub struct RoleProcess {
    /// Its metadata client, which also has its name and its means to call others.
    pub meta: MetaClient,
    pub data_dir: DataDir,
    /// HOST:PORT where the others reach it.
    pub address: String,
    /// Bytes of payloads that their calls may hold.
    pub call_bytes: usize,
}

impl RoleProcess {
    /// Starts and serves the replica of one of the `founders`. Fails if the port is in use, or if the replica does not
    /// start.
    pub async fn start_replica(
        &self,
        founders: BTreeMap<u64, String>,
        keyring: Keyring,
        settings: ReplicaSettings,
    ) -> Result<SupervisedReplica, NodeError> {
        let platform = self.meta.platform();
        let listener = self.listen().await?;
        let spec = ReplicaSpec {
            platform: platform.clone(),
            peers: self.meta.peers().clone(),
            data_dir: self.data_dir.clone(),
            name: self.meta.name().to_owned(),
            address: self.address.clone(),
            group: Group { founders, ..Group::default() },
            keyring,
            settings,
        };
        let replica = SupervisedReplica::start(spec).await?;
        self.serve(listener, replica.handler());
        platform.spawn_worker(FeatureLevelSync { data_dir: self.data_dir.clone(), replica: replica.clone() });
        Ok(replica)
    }

    /// Starts and serves a store in the failure domain `domain`, with the executor of background jobs. Fails if the
    /// port is in use, or if the store cannot be opened.
    pub async fn start_store(&self, domain: String, settings: StoreSettings) -> Result<ChunkService, NodeError> {
        let RoleProcess { meta, data_dir, address, .. } = self;
        let platform = meta.platform();
        let node = meta.name();
        let listener = self.listen().await?;
        let stores = Stores::new(platform, &[], settings);
        let service = stores.service().clone();
        let store = stores.start(data_dir).await?;
        let registered_disks = RegisteredDisks::default();
        registered_disks.add(store, &data_dir.disk, &DiskLocation { node, domain: &domain, address, replica: "" });
        let added = DirectoryList::read(slice::from_ref(data_dir)).await?;
        let known = added.open(platform, slice::from_ref(data_dir)).await;
        let context = DirectoryContext {
            platform: platform.clone(),
            stores,
            registered_disks: registered_disks.clone(),
            meta: meta.clone(),
            naming: Naming::new(None, (node, address)),
            domain: Some(domain),
            replicas: None,
            is_root_key_given: false,
            state_dir: None,
            disk_policy: Default::default(),
        };
        let directories = Directories::new(slice::from_ref(data_dir), added, context)?;
        directories.serve_all(&known).await;
        self.serve(listener, chunk_handler(&directories));
        platform.spawn_worker(Heartbeat::with_disks(meta.clone(), registered_disks, directories));
        client::background::start_within(meta, ChunkLayer::new(meta, 0).shards, memory::shares().jobs, Vec::new());
        Ok(service)
    }

    async fn listen(&self) -> Result<Listener, NodeError> {
        let bound = self.meta.platform().net().listen(&self.address).await;
        bound.map_err(|error| NodeError::new(format!("cannot listen on {}: {error}", self.address)))
    }

    fn serve(&self, listener: Listener, handler: Handler) {
        let platform = self.meta.platform();
        let peers = self.meta.peers();
        peers.register_local(&self.address, handler.clone());
        let config = port::internal(peers, self.call_bytes);
        platform.tasks().spawn(rpc::server::serve(platform.clone(), listener, config, handler));
    }
}
