//! Locks the directories and learns from them which cluster and node this process is.

use std::collections::BTreeMap;
use std::path::PathBuf;

use platform::Platform;
use platform::net::Listener;
use platform::tls::MutualTls;
use rpc::incarnation::Incarnation;
use rpc::peers::Peers;
use types::ids::ClusterId;
use types::redundancy::Redundancy;

use super::emptied;
use crate::NodeError;
use crate::certificates::{self, NodeCertificates, identity_files};
use crate::directories::added::DirectoryList;
use crate::directories::bootstrap::{check_encryption, check_first_redundancy, found_or_join, open_data_dirs};
use crate::directories::encryption::DiskPolicy;
use crate::directories::identity::DataDir;
use crate::directories::key_source::KeySource;
use crate::directories::key_store::KeyStore;
use crate::directories::mounts::KnownMounts;
use crate::directories::naming::{Naming, NodeFile};
use crate::directories::state_dir::StateDir;
use crate::directories::{incarnation, node_secrets, replica_files, root_key};
use crate::membership::founding;
use crate::membership::supervisor::ReplicaSettings;
use crate::port::listen;
use crate::stores::StoreSettings;

/// The name of a standalone server, and the in-process address of its stores.
const STANDALONE: (&str, &str) = ("server", "local-chunks");

/// What a process with stores and replicas is started with.
pub struct NodeConfig {
    pub dirs: Vec<PathBuf>,
    /// HOST:PORT for other nodes, if it is to be set or changed.
    pub internal_addr: Option<String>,
    /// HOST:PORT to bind, if the address for other nodes is not this machine's.
    pub internal_listen: Option<String>,
    /// The node's zone and rack, if they are to be changed.
    pub zone: Option<String>,
    pub rack: Option<String>,
    pub state_dir: Option<StateDir>,
    /// Other nodes, in case all have new addresses.
    pub contacts: Vec<String>,
    pub key_source: KeySource,
    pub disk_policy: DiskPolicy,
    /// The redundancy of a new cluster; an existing one must have it.
    pub redundancy: Option<Redundancy>,
    pub stores: StoreSettings,
    pub replicas: ReplicaSettings,
    /// Bytes of payloads that calls of other processes may hold.
    pub call_bytes: usize,
}

/// The directories and identity of this process.
pub struct LocalNode {
    /// The directories from the command line, followed by those that were added at run time.
    pub data_dirs: Vec<DataDir>,
    /// How many came from the command line.
    pub given_count: usize,
    /// A name for each directory, used in failure domains and replica names.
    pub names: Vec<String>,
    pub added: DirectoryList,
    /// The founding replicas, Raft id to address; empty on a node that joined later.
    pub founders: BTreeMap<u64, String>,
    /// This start has founded the cluster.
    pub is_new: bool,
    /// `node.json`; `None` for a standalone server.
    pub file: Option<NodeFile>,
    /// Names and addresses of the local parts.
    pub naming: Naming,
    pub cluster: (ClusterId, [u8; 32]),
    pub keys: KeyStore,
    /// RPC to local and remote parts.
    pub peers: Peers,
}

/// The port for other nodes, bound but not served yet.
pub struct InternalPort {
    /// `--internal-addr`.
    pub listener: Listener,
    pub tls: MutualTls,
    pub certificates: NodeCertificates,
}

impl LocalNode {
    /// Opens the directories, and creates a cluster in them if all are new. A cluster node also gets its internal port.
    pub async fn open(
        platform: &Platform,
        config: &NodeConfig,
    ) -> Result<(LocalNode, Option<InternalPort>), NodeError> {
        let key_source = &config.key_source;
        let state_dir = config.state_dir.as_ref();
        check_encryption(platform, &config.dirs, state_dir, &config.disk_policy).await?;
        let (mut data_dirs, mut names) = open_data_dirs(platform, &config.dirs, state_dir).await?;
        let given_count = data_dirs.len();
        let added = DirectoryList::read(&data_dirs).await?;
        for data_dir in added.open(platform, &data_dirs).await {
            config.disk_policy.check(platform, data_dir.disk.path()).await?;
            names.extend(data_dir.identity.as_ref().map(|own| own.store.to_string()));
            data_dirs.push(data_dir);
        }
        check_redundancy(config, &data_dirs)?;
        let is_new = data_dirs.iter().all(|data_dir| data_dir.members.is_none());
        if is_new {
            emptied::check_may_found(platform, &config.contacts, state_dir).await?;
        }
        if config.internal_addr.is_none() && NodeFile::find(&data_dirs[..given_count]).await?.is_none() {
            check_standalone(config)?;
        }
        let founders = found_or_join(platform, &mut data_dirs, key_source).await?;
        KnownMounts::record(platform, &data_dirs, state_dir).await;
        let incarnation = enter_incarnation(&mut data_dirs).await?;
        let (file, moved_from) =
            founding::node_file(platform, &data_dirs, given_count, config.internal_addr.as_deref()).await?;
        let listener = match (&file, &config.internal_listen) {
            (Some(_), Some(address)) => Some(listen(platform, address, "--internal-listen").await?),
            (Some(own), None) => Some(listen(platform, &own.internal, "--internal-addr").await?),
            (None, _) => None,
        };
        let is_source = founding::is_source(&data_dirs[..given_count]);
        let keys = match KeyStore::load(platform, &data_dirs, key_source, is_source).await {
            // The worker that renews certificates fetches the key.
            Err(error) if file.is_some() && !key_source.is_file() && !root_key::is_in(&data_dirs).await => {
                tracing::error!(%error, "encrypted data is not served here until another node has given the root key");
                KeyStore::without_key_in_use(platform, &data_dirs, key_source).await
            }
            loaded => loaded?,
        };
        for data_dir in &data_dirs {
            replica_files::clear(data_dir).await?;
        }
        let identity = data_dirs[0].identity.as_ref().ok_or_else(|| NodeError::new("directory without identity"))?;
        let id = identity.cluster;
        let secret = identity.cluster_secret;
        identity_files::spread(platform, &data_dirs, key_source.is_file()).await;

        let port = match file.as_ref().zip(listener) {
            Some((own, listener)) => {
                let certificates = founding::certificates(platform, &data_dirs, &own.name).await?;
                Some(InternalPort { listener, tls: certificates::secured(id, &certificates)?, certificates })
            }
            None => None,
        };
        let tls = port.as_ref().map(|port| port.tls.clone());
        let peers = Peers::in_incarnation(platform.clone(), id, secret.to_vec(), tls, incarnation);
        peers.node_secrets().add(node_secrets::read(&data_dirs).await);
        peers.revocations().enforce();
        if let (Some(file), Some(before)) = (&file, &moved_from) {
            founding::move_to(&peers, &data_dirs, file, before).await?;
        }
        let file = match file {
            Some(own) => Some(founding::relocate(&data_dirs, own, config.zone.as_ref(), config.rack.as_ref()).await?),
            None => None,
        };
        let naming = Naming::new(file.clone(), STANDALONE);
        let founders = founders.into_keys().map(|raft_id| (raft_id, naming.replica(raft_id))).collect();
        let cluster = (id, secret);
        Ok((
            LocalNode { data_dirs, given_count, names, added, founders, is_new, file, naming, cluster, keys, peers },
            port,
        ))
    }
}

/// Brings all directories to the highest incarnation that one of them knows.
async fn enter_incarnation(data_dirs: &mut [DataDir]) -> Result<Incarnation, NodeError> {
    let (number, None) = incarnation::of_node(data_dirs).await? else {
        return Err(NodeError::conflict(
            "`bixi meta recover` was begun on these directories and has not ended; run it again",
        ));
    };
    for data_dir in data_dirs {
        incarnation::adopt(data_dir, number).await?;
    }
    Ok(Incarnation::new(number))
}

/// Refuses flags that mean nothing without other nodes.
fn check_standalone(config: &NodeConfig) -> Result<(), NodeError> {
    let flags = [
        ("--contact", !config.contacts.is_empty()),
        ("--internal-listen", config.internal_listen.is_some()),
        ("--zone", config.zone.is_some()),
        ("--rack", config.rack.is_some()),
    ];
    match flags.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => {
            Err(NodeError { text: format!("{flag} is for nodes of a cluster, and this is none"), exit: 2 })
        }
        None => Ok(()),
    }
}

/// Refuses to create a standalone server with too few directories for its redundancy.
fn check_redundancy(config: &NodeConfig, data_dirs: &[DataDir]) -> Result<(), NodeError> {
    let Some(wanted) = config.redundancy else { return Ok(()) };
    let is_new_standalone =
        config.internal_addr.is_none() && data_dirs.iter().all(|data_dir| data_dir.members.is_none());
    if !is_new_standalone {
        return Ok(());
    }
    check_first_redundancy(wanted, data_dirs.len())
        .map_err(|why| NodeError { text: format!("--redundancy {why}"), exit: 2 })
}
