//! What the rule in `voters` needs to know, derived from the cluster's disk rows. Pure.

use std::collections::{BTreeMap, BTreeSet};

use proto::level;
use proto::query::DiskEntry;
use proto::rows::{ClusterRow, DiskRow, DiskState, ReplicaFitness};
use rpc::peers::split_address;

use super::voters::{Node, voters_wanted};

pub(super) struct DiskFacts {
    pub nodes: Vec<Node>,
    /// Stores that are to stay in use, and how well they suit a replica.
    pub staying: BTreeMap<u64, ReplicaFitness>,
    /// Replicas whose disks are no longer in use, by the number in their address.
    pub gone: BTreeSet<u64>,
    /// The disks of the other replicas, by the same number. The group may not have committed a new address yet.
    pub placed: BTreeMap<u64, DiskRow>,
    pub voters_wanted: usize,
    /// All nodes know the rules of [`level::SPREAD_VOTERS`].
    pub is_spread: bool,
}

impl DiskFacts {
    pub(super) fn of(cluster: &ClusterRow, disks: Vec<DiskEntry>) -> DiskFacts {
        // The newer placement rules wait for their feature level, because an older node would undo a placement that it
        // does not understand.
        let is_spread = cluster.feature_level >= level::SPREAD_VOTERS;
        let given = disks.iter().filter(|disk| !disk.row.removed && !disk.row.draining);
        let node_count = given.map(|disk| &disk.row.node).collect::<BTreeSet<_>>().len();
        // A dead disk that is kept for its shards is no place for a replica either.
        let is_dead = |disk: &DiskEntry| disk.is_overdue && cluster.feature_level >= level::RETURNING_DISKS;
        let (used, unused): (Vec<_>, Vec<_>) =
            disks.into_iter().partition(|disk| disk.row.state() == DiskState::In && !is_dead(disk));
        let number = |disk: &DiskEntry| Some(split_address(&disk.row.replica).1).filter(|number| *number != 0);
        let mut gone: BTreeSet<u64> = unused.iter().filter_map(number).collect();
        // A lost disk no longer counts once another one has its path.
        let place = |disk: &DiskEntry| (disk.row.address.clone(), disk.row.path.clone());
        let mut missed: BTreeSet<_> = unused.iter().filter(|disk| !disk.row.removed).map(place).collect();
        let mut nodes = BTreeMap::<String, Node>::new();
        let mut staying = BTreeMap::new();
        let mut placed = BTreeMap::new();
        for disk in used {
            missed.remove(&place(&disk));
            let node = nodes.entry(disk.row.address.clone()).or_insert_with(|| Node::at(&disk.row.address));
            node.alive |= disk.alive;
            if is_spread {
                node.places = places_of(&disk.row.domain);
            }
            if !disk.row.draining {
                node.disks += 1;
                staying.insert(disk.row.store, fitness_for_new_replica(&disk));
            }
            match number(&disk) {
                Some(number) => {
                    gone.remove(&number);
                    placed.insert(number, disk.row);
                }
                None if disk.is_working() && !disk.row.draining => {
                    node.best_free = node.best_free.into_iter().chain([fitness_for_new_replica(&disk)]).min();
                }
                None => {}
            }
        }
        for (address, _) in missed {
            if let Some(node) = nodes.get_mut(&address) {
                node.lost += 1;
            }
        }
        let voters_wanted = voters_wanted(cluster.voters, if is_spread { node_count } else { 0 });
        DiskFacts { nodes: nodes.into_values().collect(), staying, gone, placed, voters_wanted, is_spread }
    }
}

/// A disk with less than a fifth free is no reason to move a replica: the snapshot may not fit.
fn fitness_for_new_replica(disk: &DiskEntry) -> ReplicaFitness {
    if disk.available_bytes < disk.total_bytes / 5 { ReplicaFitness::Other } else { disk.row.replica_fitness() }
}

/// The groups above the node in `zone/rack/node/disk`, the widest first.
fn places_of(domain: &str) -> Vec<String> {
    let mut places: Vec<String> = domain.match_indices('/').map(|(at, _)| domain[..at].to_owned()).collect();
    places.pop();
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(feature_level: u64, lost_nodes: u64) -> DiskFacts {
        let disk = |disk: u64| {
            let node = format!("n{disk}");
            let state = if disk < lost_nodes { DiskState::Lost } else { DiskState::In };
            let domain = format!("z/r/{node}/disk-1");
            let row = DiskRow { address: node.clone(), node, domain, state: state.into(), ..DiskRow::default() };
            DiskEntry { disk, row, alive: true, ..DiskEntry::default() }
        };
        DiskFacts::of(&ClusterRow { feature_level, ..ClusterRow::default() }, (0..7).map(disk).collect())
    }

    #[test]
    fn zones_and_five_voters_wait_for_their_level_and_dead_nodes_still_count() {
        let before = facts(level::SPREAD_VOTERS - 1, 0);
        let after = facts(level::SPREAD_VOTERS, 2);
        assert_eq!((before.voters_wanted, before.nodes[0].places.len()), (3, 0));
        assert_eq!((after.voters_wanted, after.nodes.len()), (5, 5));
        assert_eq!(after.nodes[0].places, ["z", "z/r"]);
    }
}
