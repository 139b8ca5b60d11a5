//! Which nodes an NVMe host connects to, and which hosts depend on a node.

use std::collections::BTreeMap;

use admin_api::error::ApiResult;
use admin_api::exports::{NvmeAccess, NvmePort};
use block_gateway::nvme::{chap, names};
use client::volume;
use proto::ask;
use proto::export::ListedExport;
use types::ids::VolumeId;
use types::volume::without_snapshot;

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
            let row = volume::named(self.meta(), without_snapshot(&export.name)).await.map_err(volume_error)?;
            let disks = self.meta().query(ask::Disks).await.map_err(unavailable)?;
            let domains =
                BTreeMap::from_iter(disks.iter().map(|disk| (disk.row.node.as_str(), disk.row.domain.as_str())));
            let nodes = ports
                .iter()
                .map(|port| (port.node.as_str(), domains.get(port.node.as_str()).copied().unwrap_or_default()));
            let chosen = choose(nodes.collect(), target.volume(), row.is_in_use().then_some(&row.owner));
            ports.retain(|port| chosen.contains(&port.node));
        }
        let ports = Vec::from_iter(ports.into_iter().map(|port| NvmePort { node: port.node, address: port.address }));
        Ok((!ports.is_empty()).then(|| NvmeAccess { ports, ..NvmeAccess::default() }))
    }

    pub(super) async fn nvme_access(&self, export: &ListedExport, wire_name: &str) -> ApiResult<Option<NvmeAccess>> {
        let Some(ports) = self.nvme_ports(export).await? else { return Ok(None) };
        let key =
            self.exports().chap_key(export.row.id).await.map_err(object_error)?.filter(|_| export.row.requires_chap);
        let chap_secret = key.map(|key| chap::secret_text(key.expose()));
        Ok(Some(NvmeAccess { nqn: names::nqn(wire_name), chap_secret, ..ports }))
    }

    /// The hosts all of whose paths to a volume end at these nodes.
    pub(super) async fn hosts_cut_off(&self, nodes: &[String]) -> ApiResult<Vec<String>> {
        if nodes.is_empty() {
            return Ok(Vec::new());
        }
        let exports =
            self.exports().list(None, |export| !cut_off(export, nodes).is_empty()).await.map_err(object_error)?;
        Ok(exports.iter().flat_map(|export| cut_off(export, nodes)).collect())
    }
}

fn cut_off(export: &ListedExport, nodes: &[String]) -> Vec<String> {
    let mut hosts = BTreeMap::new();
    for connection in &export.connections {
        if let Some(path) = &connection.path {
            hosts.entry(&path.host).or_insert((&connection.client, false)).1 |= !nodes.contains(&connection.node);
        }
    }
    let without_path = hosts.into_values().filter(|(_, keeps_a_path)| !keeps_a_path);
    without_path.map(|(address, _)| format!("{address} (volume {})", export.name)).collect()
}

/// Chooses the nodes that a volume's hosts connect to, from pairs of node and failure domain. The owner comes first,
/// then the nodes whose failure domain overlaps least with those already chosen. A hash breaks ties, so that all hosts
/// of a volume get the same nodes, and different volumes get different ones.
fn choose(mut nodes: Vec<(&str, &str)>, volume: VolumeId, owner: Option<&String>) -> Vec<String> {
    let mut chosen: Vec<(&str, &str)> = Vec::new();
    while chosen.len() < PATHS {
        let rank = |(node, domain): &(&str, &str)| {
            let shared =
                |other: &str| domain.split('/').zip(other.split('/')).take_while(|(own, other)| own == other).count();
            let hash = crypto::hash::sha256(&[&volume.0.to_be_bytes()[..], node.as_bytes()].concat());
            (owner.is_none_or(|owner| owner != node), chosen.iter().map(|(_, other)| shared(other)).max(), hash)
        };
        let Some(best) = (0..nodes.len()).min_by_key(|index| rank(&nodes[*index])) else { break };
        chosen.push(nodes.swap_remove(best));
    }
    chosen.into_iter().map(|(node, _)| node.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::ids::VolumeId;

    use super::choose;

    #[test]
    fn paths_include_the_owner_and_lead_to_different_racks() {
        let nodes = ["1/a", "1/b", "1/c", "2/d", "2/e", "3/f"].map(|domain| (domain, domain));
        let choices = BTreeSet::from_iter(
            (0..50).map(|volume| choose(nodes.to_vec(), VolumeId(volume), Some(&"1/b".to_owned()))),
        );
        for chosen in &choices {
            assert_eq!(chosen[0], "1/b");
            assert_eq!(BTreeSet::from_iter(chosen.iter().map(|node| &node[..1])).len(), 3);
        }
        assert_eq!(BTreeSet::from_iter(choices.iter().flatten()).len(), 4);
    }
}
