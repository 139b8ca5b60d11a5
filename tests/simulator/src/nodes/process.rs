//! What every process has: reactors, and the means to call others.

use client::meta::MetaClient;
use platform::Platform;
use rpc::peers::Peers;

use crate::cluster::{CLUSTER, Cluster, SECRET, meta_addresses};

/// Bytes of payloads that calls to a process may hold.
pub(super) const CALL_BYTES: usize = 256 << 20;

/// The calling side of a process.
pub fn peers(platform: &Platform) -> Peers {
    Peers::new(platform.clone(), CLUSTER, SECRET.to_vec())
}

/// The reactors of a process, beginning with that of `first`.
pub(super) fn reactors(cluster: &Cluster, first: &Platform) -> Vec<Platform> {
    std::iter::once(first.clone()).chain((1..cluster.shape.reactors).map(|_| first.start_simulated_reactor())).collect()
}

pub(super) fn meta_client(peers: &Peers, name: &str) -> MetaClient {
    MetaClient::new(peers.clone(), name, meta_addresses())
}
