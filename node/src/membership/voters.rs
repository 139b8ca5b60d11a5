//! The placement rule for metadata replicas in a cluster: one each on three nodes, once there are three.
//!
//! With fewer nodes one of them, the primary, holds the majority: with one replica on each of two nodes, losing either
//! would stop the metadata. There are three replicas if the primary has disks for more than one; otherwise it has the
//! only one. A node that disappears keeps its replica until an operator removes it, because a second copy then matters
//! more than availability. A replica on a lost disk is replaced on another disk of its node.
//!
//! Every node evaluates the same facts (members and nodes) and acts for itself: it starts a missing replica or removes
//! a surplus one. Candidates wait according to their rank; if two act at once, the next evaluation corrects it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rpc::peers::split_address;

/// As many replicas as a cluster needs, and as many nodes as it takes to have them apart.
const WANTED: usize = 3;
/// How long a need must last before the first candidate acts, and the extra delay for each further one.
const SETTLED: Duration = Duration::from_secs(3);
const RANK_DELAY: Duration = Duration::from_secs(15);

/// A node, as derived from its disk rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// HOST:PORT.
    pub address: String,
    pub alive: bool,
    /// Its disks that are in use and not draining. After a long silence they count as lost.
    pub disks: usize,
    /// Its lost disks that have not been removed yet.
    pub lost: usize,
}

impl Node {
    fn stays(&self) -> bool {
        self.disks > 0
    }

    /// The disks that the operator has provided. A failed disk is no reason for fewer replicas.
    fn given(&self) -> usize {
        self.disks + self.lost
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterFacts {
    /// Raft id to address of those that belong to the group.
    pub group: BTreeMap<u64, String>,
    pub voters: BTreeSet<u64>,
    /// Members whose disk is gone permanently.
    pub gone: BTreeSet<u64>,
    /// All nodes by address.
    pub nodes: Vec<Node>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MembershipAction {
    /// All is well, or it is for others to act.
    Nothing,
    /// Start a replica once the need has lasted this long.
    Begin(Duration),
    /// Remove this replica from the group.
    Leave(u64),
}

/// The step of the node at `own`.
pub fn step(facts: &ClusterFacts, own: &str) -> MembershipAction {
    let mut by_node: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (id, address) in &facts.group {
        by_node.entry(split_address(address).0).or_default().push(*id);
    }
    if !facts.group.keys().all(|id| facts.voters.contains(id)) {
        return MembershipAction::Nothing;
    }
    let is_few = facts.nodes.len() < WANTED;
    if let Some(id) = gone_here(facts, &by_node, own, is_few) {
        return MembershipAction::Leave(id);
    }
    if is_few { with_few(facts, &by_node, own) } else { with_many(facts, &by_node, own) }
}

/// A replica of this node whose disk is lost, if it can be replaced. With fewer than three nodes the replacement must
/// be on this node, unless an operator has removed the disk.
fn gone_here(facts: &ClusterFacts, by_node: &BTreeMap<&str, Vec<u64>>, own: &str, is_few: bool) -> Option<u64> {
    let (node, held) = (facts.nodes.iter().find(|node| node.address == own)?, by_node.get(own)?);
    let gone = held.iter().copied().find(|id| facts.gone.contains(id))?;
    let alive = held.iter().filter(|id| !facts.gone.contains(id)).count();
    (!is_few || node.lost == 0 || node.disks > alive).then_some(gone)
}

/// One node, or two.
fn with_few(facts: &ClusterFacts, by_node: &BTreeMap<&str, Vec<u64>>, own: &str) -> MembershipAction {
    let held = |node: &str| by_node.get(node).map_or(0, Vec::len);
    let staying: Vec<&Node> = facts.nodes.iter().filter(|node| node.stays()).collect();
    let rank = |node: &&&Node| (node.given().min(2), held(&node.address), node.given(), Reverse(node.address.clone()));
    let Some(primary) = staying.iter().max_by_key(rank) else { return MembershipAction::Nothing };
    let is_settled = held(&primary.address) == WANTED && facts.group.len() == WANTED;
    let find = |address: &str| facts.nodes.iter().find(|node| node.address == address);
    let are_known = by_node.keys().all(|address| find(address).is_some());
    if is_settled || !are_known || staying.iter().any(|node| !node.alive) {
        return MembershipAction::Nothing;
    }
    let (on_primary, beside) = match (primary.given(), staying.len()) {
        (2.., 2) => (WANTED - 1, 1),
        (WANTED.., _) => (WANTED, 0),
        _ => (1, 0),
    };
    let wanted = |address: &str| match find(address) {
        Some(node) if node.address == primary.address => on_primary,
        Some(node) if node.stays() => beside,
        _ => 0,
    };
    // The primary comes first.
    let lacking = std::iter::once(primary).chain(&staying).find(|node| held(&node.address) < wanted(&node.address));
    if let Some(node) = lacking.filter(|_| facts.group.len() < WANTED) {
        return if node.address == own { MembershipAction::Begin(SETTLED) } else { MembershipAction::Nothing };
    }
    // Remove from departing nodes first, so that the remaining replicas keep a majority.
    let surplus = by_node.iter().filter(|(address, ids)| ids.len() > wanted(address));
    let (is_alive, stays) = (
        |address: &str| find(address).is_some_and(|node| node.alive),
        |address: &str| find(address).is_some_and(Node::stays),
    );
    let Some((address, ids)) = surplus.min_by_key(|(address, _)| (is_alive(address), stays(address))) else {
        return MembershipAction::Nothing;
    };
    // The primary acts for an unresponsive node.
    let actor = if is_alive(address) { *address } else { &*primary.address };
    ids.last().filter(|_| actor == own).map_or(MembershipAction::Nothing, |id| MembershipAction::Leave(*id))
}

/// Three nodes or more.
fn with_many(facts: &ClusterFacts, by_node: &BTreeMap<&str, Vec<u64>>, own: &str) -> MembershipAction {
    let which = |is: fn(&Node) -> bool| -> BTreeSet<&str> {
        facts.nodes.iter().filter(|node| is(node)).map(|node| &*node.address).collect()
    };
    let (alive, stays) = (which(|node| node.alive), which(Node::stays));
    let usable: Vec<&str> = alive.intersection(&stays).copied().collect();
    if usable.len() < WANTED {
        return MembershipAction::Nothing;
    }
    if facts.group.len() > WANTED {
        // Remove from departing nodes first, then from nodes with several replicas.
        let most = by_node.iter().max_by_key(|(node, held)| (!stays.contains(**node), held.len(), **node));
        let Some((node, held)) = most else { return MembershipAction::Nothing };
        // Another node acts for an unresponsive one.
        let actor = if alive.contains(*node) { Some(*node) } else { usable.first().copied() };
        let leaving = held.last().filter(|_| actor == Some(own));
        return leaving.map_or(MembershipAction::Nothing, |id| MembershipAction::Leave(*id));
    }
    let badly_placed = by_node.iter().any(|(node, held)| held.len() > 1 || !stays.contains(node));
    let is_needed = facts.group.len() < WANTED || badly_placed;
    let mut waiting = usable.iter().filter(|node| !by_node.contains_key(**node));
    match waiting.position(|node| *node == own) {
        Some(place) if is_needed => MembershipAction::Begin(SETTLED + RANK_DELAY * place as u32),
        _ => MembershipAction::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterFacts, MembershipAction, Node, SETTLED, step};
    use std::collections::BTreeMap;

    fn facts(group: &[(u64, &str)], usable: &[&str], others: &[&str]) -> ClusterFacts {
        let node = |disks| move |address: &&str| Node { address: (*address).to_owned(), alive: true, disks, lost: 0 };
        ClusterFacts {
            group: group.iter().map(|(id, node)| (*id, format!("{node}#{id:016x}"))).collect(),
            voters: group.iter().map(|(id, _)| *id).collect(),
            gone: Default::default(),
            nodes: usable.iter().map(node(1)).chain(others.iter().map(node(0))).collect(),
        }
    }

    /// Lets the nodes act in turn until none has work. Returns the number of replicas on each.
    fn settled(mut facts: ClusterFacts) -> BTreeMap<String, usize> {
        let mut next = 100;
        for _ in 0..50 {
            let nodes: Vec<String> = facts.nodes.iter().map(|node| node.address.clone()).collect();
            let mut quiet = true;
            // Only the first candidate acts.
            for node in &nodes {
                match step(&facts, node) {
                    MembershipAction::Begin(wait) if wait == SETTLED => {
                        next += 1;
                        facts.group.insert(next, format!("{node}#{next:016x}"));
                        facts.voters.insert(next);
                        quiet = false;
                    }
                    MembershipAction::Leave(id) => {
                        let least = if nodes.len() < 3 || facts.gone.contains(&id) { 1 } else { 3 };
                        assert!(facts.group.len() > least, "too few are left");
                        facts.group.remove(&id);
                        facts.voters.remove(&id);
                        quiet = false;
                    }
                    _ => {}
                }
            }
            if quiet {
                let mut held = BTreeMap::new();
                for address in facts.group.values() {
                    *held.entry(address.split('#').next().unwrap_or_default().to_owned()).or_insert(0) += 1;
                }
                return held;
            }
        }
        panic!("they never come to rest: {facts:?}");
    }

    #[test]
    fn three_replicas_come_to_live_on_three_nodes() {
        let one_each = |held: BTreeMap<String, usize>| held.len() == 3 && held.values().all(|count| *count == 1);
        // One machine with one replica, or with three, and two that join.
        assert!(one_each(settled(facts(&[(1, "a")], &["a", "b", "c"], &[]))));
        assert!(one_each(settled(facts(&[(1, "a"), (2, "a"), (3, "a")], &["a", "b", "c"], &[]))));
        assert!(one_each(settled(facts(&[(1, "a"), (2, "a"), (3, "b")], &["a", "b", "c", "d"], &[]))));
        // Four by a race.
        assert!(one_each(settled(facts(&[(1, "a"), (2, "b"), (3, "c"), (4, "d")], &["a", "b", "c", "d"], &[]))));
        // Six nodes are no reason to move anything.
        let six = facts(&[(1, "a"), (2, "b"), (3, "c")], &["a", "b", "c", "d", "e", "f"], &[]);
        assert!(six.nodes.iter().all(|node| step(&six, &node.address) == MembershipAction::Nothing));
    }

    #[test]
    fn drained_node_gives_its_replica_up_when_another_has_taken_its_place() {
        let held = settled(facts(&[(1, "a"), (2, "b"), (3, "c")], &["b", "c", "d"], &["a"]));
        assert_eq!(held.keys().map(String::as_str).collect::<Vec<_>>(), ["b", "c", "d"]);
    }

    #[test]
    fn node_that_is_gone_is_replaced_and_one_that_is_silent_is_not() {
        let mut down = facts(&[(1, "a"), (2, "b"), (3, "c")], &["a", "b", "c", "d"], &[]);
        down.nodes[0].alive = false;
        assert!(["b", "c", "d"].iter().all(|node| step(&down, node) == MembershipAction::Nothing), "it may come back");
        down.nodes.remove(0);
        let held = settled(down);
        assert_eq!(held.keys().map(String::as_str).collect::<Vec<_>>(), ["b", "c", "d"]);
    }

    #[test]
    fn with_two_nodes_one_holds_the_majority() {
        let of = |held: &[(&str, usize)]| held.iter().map(|(node, count)| ((*node).to_owned(), *count)).collect();
        let disks = |mut facts: ClusterFacts, disks: &[usize]| {
            for (node, disks) in facts.nodes.iter_mut().zip(disks) {
                node.disks = *disks;
            }
            settled(facts)
        };
        // A second node joins.
        let three = [(1, "a"), (2, "a"), (3, "a")];
        assert_eq!(disks(facts(&three, &["a", "b"], &[]), &[3, 1]), of(&[("a", 3)]));
        assert_eq!(disks(facts(&[(1, "a")], &["a", "b"], &[]), &[1, 1]), of(&[("a", 1)]));
        // A third one has left.
        assert_eq!(disks(facts(&[(1, "a"), (2, "b")], &["a", "b"], &[]), &[1, 1]), of(&[("a", 1)]));
        assert_eq!(disks(facts(&[(1, "a"), (2, "b")], &["a", "b"], &[]), &[1, 2]), of(&[("a", 1), ("b", 2)]));
        assert_eq!(disks(facts(&[(1, "a"), (2, "b")], &["a", "b"], &[]), &[4, 4]), of(&[("a", 2), ("b", 1)]));
        // The primary is drained, and then alone.
        assert_eq!(settled(facts(&[(1, "b")], &["a"], &["b"])), of(&[("a", 1)]));
        assert_eq!(settled(facts(&[(1, "b"), (2, "b"), (3, "b")], &["a"], &["b"])), of(&[("a", 1)]));
        assert_eq!(disks(facts(&[(1, "a"), (2, "b"), (3, "b")], &["a"], &["b"]), &[4, 0]), of(&[("a", 3)]));
        assert_eq!(disks(facts(&[(1, "a")], &["a"], &[]), &[4]), of(&[("a", 3)]));
        assert_eq!(disks(facts(&[(1, "a"), (2, "a")], &["a"], &[]), &[2]), of(&[("a", 1)]));
    }

    #[test]
    fn replica_whose_disk_is_gone_makes_room_on_its_node() {
        let held = |facts: &ClusterFacts| -> Vec<u64> { facts.group.keys().copied().collect() };
        // Of two nodes: a second disk of the first one is gone, and it has no other.
        let mut two = facts(&[(1, "a"), (2, "a"), (3, "b")], &["a", "b"], &[]);
        (two.gone, two.nodes[0].lost) = ([2].into(), 1);
        assert!(
            ["a", "b"].iter().all(|node| step(&two, node) == MembershipAction::Nothing),
            "the operator has not asked for fewer"
        );
        // It has another one.
        two.nodes[0].disks = 2;
        assert_eq!((step(&two, "a"), step(&two, "b")), (MembershipAction::Leave(2), MembershipAction::Nothing));
        two.group.remove(&2);
        two.voters.remove(&2);
        assert_eq!((step(&two, "a"), held(&two)), (MembershipAction::Begin(SETTLED), vec![1, 3]));
        // Of three nodes, and when there are four replicas the dead one leaves, not the last.
        for group in [&[(1, "a"), (2, "b"), (3, "c")][..], &[(1, "a"), (2, "a"), (3, "b"), (4, "c")]] {
            let mut many = facts(group, &["a", "b", "c"], &[]);
            many.gone = [1].into();
            assert_eq!((step(&many, "a"), step(&many, "b")), (MembershipAction::Leave(1), MembershipAction::Nothing));
            assert_eq!(settled(many).len(), 3);
        }
    }

    #[test]
    fn of_two_nodes_none_acts_while_one_is_silent() {
        let mut two = facts(&[(1, "a"), (2, "a"), (3, "b")], &["a", "b"], &[]);
        two.nodes[1].alive = false;
        assert!(["a", "b"].iter().all(|node| step(&two, node) == MembershipAction::Nothing));
        // A third node is permanently down but has not been removed.
        let three = facts(&[(1, "a"), (2, "b"), (3, "c")], &["a", "b"], &[]);
        assert!(["a", "b"].iter().all(|node| step(&three, node) == MembershipAction::Nothing));
    }

    #[test]
    fn no_node_acts_while_a_new_replica_catches_up() {
        let mut learning = facts(&[(1, "a"), (2, "a"), (3, "a"), (4, "b")], &["a", "b", "c"], &[]);
        learning.voters.remove(&4);
        assert!(["a", "b", "c"].iter().all(|node| step(&learning, node) == MembershipAction::Nothing));
    }
}
