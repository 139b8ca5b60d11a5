//! The metaserver's service: commands, queries and maintenance of one replica.
//!
//! ```text
//! MetaServer                 the facade: starts everything, passes calls on
//! requests/  maintenance/    one file per kind of request; one file per background worker
//! parts                      state that both use: allocator, scan/, scheduler/, seal/, inventory, backups
//! context                    the replica, the clock, the network, disk liveness
//! verdicts/                  which disks, machines and links are sick (pure)
//! placement/  tree_leases/   which disks get which shards (pure); what mounts cache, and its recall
//! ```
//!
//! Each line uses only the lines below it. Every replica can name the leader and answer lookups; all other work is the leader's.
//! Heartbeats and queues are soft state that a new leader rebuilds; decisions are in Raft.

mod allocator;
mod backups;
mod cluster_clock;
mod context;
mod error;
mod inventory;
pub mod keyring;
mod lock_queues;
mod maintenance;
mod metadata_shares;
mod parts;
mod periodic_checks;
pub mod placement;
mod requests;
pub mod scale;
mod scan;
mod scheduler;
pub mod seal;
mod space;
mod stored_secrets;
pub mod times;
mod transition_queue;
mod tree_leases;
mod verdicts;

use std::collections::BTreeMap;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::disk::Disk;
use proto::rows::DiskRow;
use rpc::call::{Call, Reply};
use rpc::peers::Peers;

use self::context::Context;
use self::keyring::Keyring;
use self::parts::Parts;
use self::requests::Requests;
use self::times::ServerTimes;
use crate::consensus::replica::{Replica, ReplicaConfig, StartError};
use crate::store::StateStore;

/// One replica's service. Cheap to clone.
#[derive(Clone)]
pub struct MetaServer {
    parts: Rc<Parts>,
    requests: Rc<Requests>,
}

impl MetaServer {
    /// Starts a replica and its service.
    #[expect(clippy::too_many_arguments, reason = "its parts, put together in one place of each program")]
    #[boxed(?Send)]
    pub async fn start(
        platform: Platform,
        disk: Disk,
        state: StateStore,
        peers: Peers,
        name: String,
        config: ReplicaConfig,
        times: ServerTimes,
        keyring: Keyring,
    ) -> Result<MetaServer, StartError> {
        let known_level = config.level;
        let replica = Replica::start(platform.clone(), disk.clone(), state, peers.clone(), config).await?;
        let parts = Rc::new(Parts::new(Context::new(platform, peers, replica, times, known_level, name)));
        maintenance::start(&parts, disk, keyring.clone());
        Ok(MetaServer { requests: Rc::new(Requests::new(&parts, keyring)), parts })
    }

    pub fn replica(&self) -> &Replica {
        &self.parts.context.replica
    }

    /// Carries out one request; `None` if it is not meant for a metaserver.
    pub fn handle(&self, call: Call) -> LocalBoxFuture<'_, Option<Reply>> {
        self.requests.handle(call)
    }

    /// The cluster's feature level in the applied state; 0 before its first command.
    pub fn level(&self) -> u64 {
        self.parts.context.level()
    }

    /// This replica's cached disk rows, for checks against its state. `None` if the state cannot be read.
    pub fn known_disks(&self) -> Option<BTreeMap<u64, DiskRow>> {
        self.parts.context.disks().ok().map(|disks| (*disks).clone())
    }
}

#[cfg(test)]
mod tests;
