//! The addresses in the answer to a heartbeat, with which a host follows the cluster from machine to machine.
//!
//! Only cluster nodes are named. The parts of a standalone server and the processes of `bixi dev` never move.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use proto::query::health::ServerReport;
use rpc::peers::split_address;

use crate::server::placement::disk_table::DiskTable;

/// A group on fewer machines can move to another one entirely between two heartbeats of a host.
const MACHINES_MIN: usize = 3;
/// Enough that one of them outlasts a host's absence, and few enough for every heartbeat.
const ADMIN_ADDRESSES_MAX: usize = 8;

/// The addresses of the group's members. If these are on few machines, those of other nodes follow: a node passes a call
/// to its replica as soon as it has one.
pub(super) fn replicas(group: impl Iterator<Item = String>, table: &DiskTable) -> Vec<String> {
    let mut addresses = Vec::from_iter(group.filter(|address| split_address(address).1 != 0));
    let machines = BTreeSet::from_iter(addresses.iter().map(|address| split_address(address).0.to_owned()));
    if (1..MACHINES_MIN).contains(&machines.len()) {
        let nodes = table.nodes.keys().filter_map(|node| internal_address(table, node));
        addresses.extend(nodes.filter(|address| !machines.contains(*address)).take(MACHINES_MIN).map(str::to_owned));
    }
    addresses
}

/// The admin ports of running nodes. A node that was removed is left out although it may still report.
pub(super) fn admin_addresses<'a>(servers: impl Iterator<Item = &'a ServerReport>, table: &DiskTable) -> Vec<String> {
    let reached = servers.filter_map(|server| as_reached(&server.admin, internal_address(table, &server.node)?));
    reached.take(ADMIN_ADDRESSES_MAX).collect()
}

/// `None` unless the node has a disk in use and is reached over the network.
fn internal_address<'a>(table: &'a DiskTable, node: &str) -> Option<&'a str> {
    let address = &table.rows.get(table.nodes.get(node)?.first()?)?.address;
    address.rsplit_once(':')?.1.parse::<u16>().is_ok().then_some(address)
}

/// Where a port of the node at `internal` is reached by those who reach that address.
fn as_reached(listening: &str, internal: &str) -> Option<String> {
    let port: SocketAddr = listening.parse().ok()?;
    let (host, _) = internal.rsplit_once(':')?;
    if port.ip().is_unspecified() {
        return Some(format!("{host}:{}", port.port()));
    }
    let is_on_loopback = host == "localhost" || internal.parse().is_ok_and(|own: SocketAddr| own.ip().is_loopback());
    (!port.ip().is_loopback() || is_on_loopback).then(|| listening.to_owned())
}

#[cfg(test)]
mod tests {
    use proto::query::health::ServerReport;
    use proto::rows::{DiskRow, DiskState};

    use super::{DiskTable, admin_addresses, as_reached, replicas};

    /// A disk on each of the nodes a to d. That of c was removed.
    fn table() -> DiskTable {
        let row = |node: &str| DiskRow {
            node: node.to_owned(),
            address: format!("{node}:7100"),
            domain: format!("{node}/disk"),
            state: DiskState::In.into(),
            removed: node == "c",
            ..DiskRow::default()
        };
        DiskTable::new((1..).zip(["a", "b", "c", "d"].map(row)).collect())
    }

    #[test]
    fn a_group_on_few_machines_is_named_with_the_nodes_that_may_take_it_over() {
        let named = |group: &str| replicas(group.split(' ').map(str::to_owned), &table()).join(" ");
        assert_eq!(named("a:7100#1 a:7100#2"), "a:7100#1 a:7100#2 b:7100 d:7100");
        assert_eq!(named("a:7100#1 b:7100#2 c:7100#3"), "a:7100#1 b:7100#2 c:7100#3");
        assert_eq!(named("127.0.0.1:7001"), "");
    }

    #[test]
    fn the_admin_port_of_a_removed_node_is_not_named() {
        let report = |node: &str| ServerReport { node: node.into(), admin: "[::]:9001".into(), ..Default::default() };
        assert_eq!(admin_addresses(["a", "c", "d"].map(report).iter(), &table()), ["a:9001", "d:9001"]);
    }

    #[test]
    fn a_port_on_the_loopback_of_another_machine_is_not_named() {
        assert_eq!(as_reached("127.0.0.1:9001", "10.0.0.1:7100"), None);
        assert_eq!(as_reached("127.0.0.1:9001", "127.0.0.1:7100").unwrap(), "127.0.0.1:9001");
        assert_eq!(as_reached("10.1.0.1:9001", "10.0.0.1:7100").unwrap(), "10.1.0.1:9001");
    }
}
