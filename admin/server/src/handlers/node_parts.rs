//! The parts of a process that stay on reactor 0, beside its directories, replicas and heartbeats, wherever the admin API runs.

use std::rc::Rc;

use block_gateway::registries::Registries;
use chunkserver::service::ChunkService;
use client::meta::MetaClient;
use client::usage_reports::UsageReports;
use node::gateways::cold_data::ColdService;
use node::gateways::credentials::CredentialsFiles;
use node::membership::hosts::MountIssuer;
use node::membership::protection::{Protection, ServerSurface};
use node::membership::root_keys::RootKeys;
use node::membership::service::NodeService;
use platform::net::Listener;
use platform::reactor::remote::Remote;
use s3_gateway::gateway::Gateway;

use crate::listener::api::AdminApi;
use crate::listener::host_renewals;
use crate::monitor::local_state::LocalState;
use crate::monitor::readiness::ReadinessWatch;
use crate::monitor::reporter::{Reporter, ServerParts};

/// Handlers reach them by a [`Remote`].
pub struct NodeParts {
    /// The gateway of reactor 0.
    pub gateway: Rc<Gateway>,
    /// The volumes attached here, as reactor 0 sees them.
    pub registries: Registries,
    pub stores: ChunkService,
    /// The service for other nodes; `None` unless this process is a cluster node.
    pub node_service: Option<NodeService>,
    /// `None` in `bixi dev`, whose metaservers are other processes.
    pub root_keys: Option<RootKeys>,
    pub credentials: CredentialsFiles,
    pub mounts: MountIssuer,
    pub cold: ColdService,
    pub usage_reports: UsageReports,
    pub local: Rc<LocalState>,
    pub surface: ServerSurface,
}

impl NodeParts {
    /// Starts the workers that report on this process, and a task that accepts the clients of `api`.
    pub fn serve(&self, api: Remote<Rc<AdminApi>>, listener: Listener, connections_max: usize) {
        let platform = &self.gateway.platform;
        self.gateway.objects.blobs().follow_policy();
        self.spawn_reporter(listener.local_addr());
        platform.spawn_worker(self.credentials.clone());
        platform.spawn_worker(ReadinessWatch { meta: self.meta().clone(), gateway: self.gateway.clone() });
        if let Some(node) = &self.node_service {
            node.host_renewals.get_or_init(|| host_renewals::handler(platform, api.clone()));
        }
        let serving = crate::listener::serve(platform.clone(), api, listener, connections_max);
        platform.tasks().spawn(async move {
            let Err(error) = serving.await;
            panic!("the admin API is not served any more: {error}: {:?}", std::error::Error::source(&error));
        });
    }

    pub(super) fn meta(&self) -> &MetaClient {
        self.registries.meta()
    }

    fn spawn_reporter(&self, admin: String) {
        let parts = ServerParts {
            admin,
            stores: self.stores.clone(),
            gateway: Some(self.gateway.clone()),
            volumes: Some(self.registries.clone()),
            local: Some(Rc::clone(&self.local)),
            cold: Some(self.cold.clone()),
            protection: self.root_keys.as_ref().map(|keys| Protection::new(keys, self.surface.clone())),
            ..ServerParts::default()
        };
        self.gateway.platform.spawn_worker(Reporter::of_server(self.meta(), parts));
    }
}
