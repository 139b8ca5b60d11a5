//! Credentials for hosts: processes outside the cluster that attach volumes or mount trees.
//!
//! A standalone server has no internal port and no certificate authority. It makes both when the root user first asks to
//! mount: the port on the loopback interface, the authority in memory. After a restart its mounts ask again.

use std::rc::Rc;

use admin_api::trees::MountCredentials;
use client::meta::MetaClient;
use platform::disk::Disk;
use proto::roles::Roles;
use rpc::call::Handler;
use rpc::peers::Peers;
use rpc::server::ServerConfig;
use tokio::sync::OnceCell;

use super::host_credentials::{Applicant, credentials};
use super::replicas::Replicas;
use super::service::{NodeService, serve_storage};
use crate::NodeError;
use crate::certificates::{self, AUTHORITY_DAYS, AUTHORITY_FILE, Authority, NodeCertificates};
use crate::directories::document;
use crate::resources::memory;

/// Where a process gets the credentials for mounts, and for backups of the metadata.
pub enum MountIssuer {
    /// A cluster node has the authority in its directories.
    Node(Box<NodeService>),
    /// The gateway of `bixi dev` reads the authority in the cluster's directory, and the trusted ones in its own.
    Dev { cluster: Disk, own: Disk },
    /// A standalone server; `port` is the address and authority of its port for mounts.
    Standalone { replicas: Replicas, stores: Handler, port: OnceCell<(String, Authority)> },
}

impl MountIssuer {
    pub async fn issue(&self, meta: &MetaClient, applicant: &Applicant) -> Result<MountCredentials, NodeError> {
        let (credentials, standalone) = match self {
            MountIssuer::Node(node) => (node.host_credentials(applicant).await?, None),
            MountIssuer::Dev { cluster, own } => {
                let missing = || NodeError::new("the cluster's certificates are missing; restart `bixi dev`");
                let authority: Authority = document::read(cluster, AUTHORITY_FILE).await?.ok_or_else(missing)?;
                let held: NodeCertificates = document::read(own, certificates::FILE).await?.ok_or_else(missing)?;
                (credentials(meta, &authority, &held.authorities, applicant)?, None)
            }
            MountIssuer::Standalone { replicas, stores, port } => {
                let open = || open_port(meta.peers(), replicas.clone(), Rc::clone(stores));
                let (address, authority) = port.get_or_try_init(open).await?;
                (credentials(meta, authority, &authority.certificate, applicant)?, Some(address.clone()))
            }
        };
        Ok(MountCredentials { credentials, standalone })
    }
}

async fn open_port(peers: &Peers, replicas: Replicas, stores: Handler) -> Result<(String, Authority), NodeError> {
    let platform = peers.platform();
    let cluster = peers.cluster();
    let authority = Authority::new(platform, cluster)?;
    let own = authority.issue(platform, "server", Roles::ALL, AUTHORITY_DAYS, &authority.certificate)?;
    let tls = Some(certificates::secured(cluster, &own)?);
    let config = ServerConfig { tls, ..crate::port::internal(peers, memory::shares().calls) };
    let listener = platform.net().listen("127.0.0.1:0").await.map_err(|error| NodeError::new(error.to_string()))?;
    let address = listener.local_addr();
    let handler: Handler = Rc::new(move |call| {
        let replicas = replicas.clone();
        let stores = Rc::clone(&stores);
        Box::pin(async move { serve_storage(&replicas, &stores, call).await })
    });
    platform.tasks().spawn(rpc::server::serve(platform.clone(), listener, config, handler));
    tracing::info!(address, "serving mounts of this machine");
    Ok((address, authority))
}
