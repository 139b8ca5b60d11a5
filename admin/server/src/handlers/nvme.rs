//! Which nodes an NVMe host connects to, and which hosts depend on a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use admin_api::error::ApiResult;
use admin_api::exports::{NvmeAccess, NvmePort};
use block_gateway::nvme::{chap, names};
use client::volume;
use proto::ask;
use proto::export::ListedExport;
use types::ids::VolumeId;
use types::volume::{split_snapshot, without_snapshot};

use super::AdminCall;
use super::errors::{object_error, unavailable, volume_error};

/// With this many paths, a host still has one after two node failures.
const PATHS: usize = 3;

impl AdminCall {
    /// Returns the NVMe/TCP ports for an export, without its secrets. `None` if no node serves NVMe/TCP, or if the
    /// export is of a directory.
    pub(super) async fn nvme_ports(&self, export: &ListedExport) -> ApiResult<Option<NvmeAccess>> {
        let Some(target) = export.row.volume() else { return Ok(None) };
        let mut ports = self.exports().nvme_ports().await.map_err(object_error)?;
        if ports.len() > PATHS {
            let row =
                volume::named_with_paths(self.meta(), without_snapshot(&export.name)).await.map_err(volume_error)?;
            let disks = self.meta().query(ask::Disks).await.map_err(unavailable)?;
            let domains =
                BTreeMap::from_iter(disks.iter().map(|disk| (disk.row.node.as_str(), disk.row.domain.as_str())));
            let nodes = ports
                .iter()
                .map(|port| (port.node.as_str(), domains.get(port.node.as_str()).copied().unwrap_or_default()));
            let mut host_counts = BTreeMap::new();
            if target.snapshot == 0 {
                host_counts.extend(row.paths.iter().map(|paths| (paths.node.as_str(), paths.hosts.len())));
            } else {
                host_counts.extend(export.connections.iter().map(|connection| (connection.node.as_str(), 1)));
            }
            // Every node serves a snapshot.
            let owner = (row.is_in_use() && target.snapshot == 0).then_some(&row.owner);
            let chosen = choose(nodes.collect(), target.volume(), owner, &host_counts);
            ports.retain(|port| chosen.contains(&port.node));
        }
        let ports = Vec::from_iter(ports.into_iter().map(|port| NvmePort { node: port.node, address: port.address }));
        Ok((!ports.is_empty()).then(|| NvmeAccess { ports, ..NvmeAccess::default() }))
    }

    pub(super) async fn nvme_access(&self, export: &ListedExport, wire_name: &str) -> ApiResult<Option<NvmeAccess>> {
        let Some(ports) = self.nvme_ports(export).await? else { return Ok(None) };
        let key =
            self.exports().chap_key(&export.row).await.map_err(object_error)?.filter(|_| export.row.requires_chap);
        let chap_secret = key.map(|key| chap::secret_text(key.expose()));
        Ok(Some(NvmeAccess { nqn: names::nqn(wire_name), chap_secret, ..ports }))
    }

    /// The hosts that may have no path to the node that serves their volume, once these nodes are gone.
    pub(super) async fn hosts_cut_off(&self, nodes: &[String]) -> ApiResult<Vec<String>> {
        if nodes.is_empty() {
            return Ok(Vec::new());
        }
        let has_hosts = |export: &ListedExport| export.connections.iter().any(|connection| connection.path.is_some());
        let mut exports = self.exports().list(None, has_hosts).await.map_err(object_error)?;
        exports.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(exports.chunk_by(|one, other| one.name == other.name).flat_map(|exports| cut_off(exports, nodes)).collect())
    }
}

/// `exports` are those of one volume or snapshot. A volume stays with its owner, or else goes to any node that most of its
/// hosts reach.
fn cut_off(exports: &[ListedExport], gone: &[String]) -> Vec<String> {
    let name = &exports[0].name;
    let mut addresses = BTreeMap::new();
    let mut remaining = BTreeMap::<_, BTreeSet<_>>::new();
    let mut has_to_move = false;
    for connection in exports.iter().flat_map(|export| &export.connections) {
        let Some(path) = &connection.path else { continue };
        let host = (connection.export, &path.host);
        addresses.insert(host, &connection.client);
        if gone.contains(&connection.node) {
            has_to_move |= path.is_optimized && split_snapshot(name).is_none();
        } else {
            remaining.entry(&connection.node).or_default().insert(host);
        }
    }
    let most = remaining.values().map(BTreeSet::len).max();
    addresses.retain(|host, _| {
        let misses_a_successor = remaining.values().any(|hosts| Some(hosts.len()) == most && !hosts.contains(host));
        has_to_move && misses_a_successor || remaining.values().all(|hosts| !hosts.contains(host))
    });
    addresses.values().map(|address| format!("{address} (volume {name})")).collect()
}

/// Chooses the nodes that a volume's hosts connect to, from pairs of node and failure domain. The owner comes first, then
/// the nodes that most of its hosts have paths to already, since one node must serve them all. Then come the nodes whose
/// failure domain overlaps least with those already chosen. A hash breaks ties, so that different volumes get different nodes.
fn choose(
    mut nodes: Vec<(&str, &str)>,
    volume: VolumeId,
    owner: Option<&String>,
    host_counts: &BTreeMap<&str, usize>,
) -> Vec<String> {
    let mut chosen: Vec<(&str, &str)> = Vec::new();
    while chosen.len() < PATHS {
        let rank = |(node, domain): &(&str, &str)| {
            let shared =
                |other: &str| domain.split('/').zip(other.split('/')).take_while(|(own, other)| own == other).count();
            let hash = crypto::hash::sha256(&[&volume.0.to_be_bytes()[..], node.as_bytes()].concat());
            let overlap = chosen.iter().map(|(_, other)| shared(other)).max();
            (owner.is_none_or(|owner| owner != node), Reverse(host_counts.get(*node).copied()), overlap, hash)
        };
        let Some(best) = (0..nodes.len()).min_by_key(|index| rank(&nodes[*index])) else { break };
        chosen.push(nodes.swap_remove(best));
    }
    chosen.into_iter().map(|(node, _)| node.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proto::export::{ExportConnection, ListedExport, NvmePath};
    use types::ids::VolumeId;

    use super::{choose, cut_off};

    #[test]
    fn paths_include_the_owner_and_lead_to_different_racks() {
        let nodes = ["1/a", "1/b", "1/c", "2/d", "2/e", "3/f"].map(|domain| (domain, domain));
        let choices = BTreeSet::from_iter(
            (0..50).map(|volume| choose(nodes.to_vec(), VolumeId(volume), Some(&"1/b".to_owned()), &BTreeMap::new())),
        );
        for chosen in &choices {
            assert_eq!(chosen[0], "1/b");
            assert_eq!(BTreeSet::from_iter(chosen.iter().map(|node| &node[..1])).len(), 3);
        }
        assert_eq!(BTreeSet::from_iter(choices.iter().flatten()).len(), 4);
    }

    #[test]
    fn a_further_host_gets_the_nodes_that_the_others_have() {
        let nodes = ["a", "b", "c", "d", "e"].map(|node| (node, node));
        let host_counts = BTreeMap::from([("b", 2), ("e", 1), ("down", 2)]);
        for volume in 0..20 {
            assert_eq!(choose(nodes.to_vec(), VolumeId(volume), Some(&"d".to_owned()), &host_counts), ["d", "b", "e"]);
        }
    }

    #[test]
    fn hosts_of_a_shared_volume_are_cut_off_with_the_last_node_that_they_have_in_common() {
        let exports = [(1, ["a", "b", "c"]), (2, ["a", "b", "d"])].map(|(export, nodes)| {
            let connections = nodes.map(|node| {
                let path = Some(NvmePath { host: "nqn".into(), is_optimized: node == "a" });
                ExportConnection { export, node: node.into(), path, ..ExportConnection::default() }
            });
            ListedExport { name: "db".into(), connections: connections.to_vec(), ..ListedExport::default() }
        });
        let count = |gone: &str| cut_off(&exports, &Vec::from_iter(gone.chars().map(String::from))).len();
        assert_eq!(["a", "bcd", "ab", "abc"].map(count), [0, 0, 2, 1]);
    }
}
