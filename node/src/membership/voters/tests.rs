//! Tests where the replicas end up when all nodes follow the placement rule.

use super::{ClusterFacts, MembershipAction, Node, ReplicaFitness, SETTLED, step, voters_wanted};
use std::collections::BTreeMap;

fn facts(group: &[(u64, &str)], usable: &[&str], others: &[&str]) -> ClusterFacts {
    let best_free = Some(ReplicaFitness::Other);
    let node = |disks| move |address: &&str| Node { alive: true, disks, best_free, ..Node::at(address) };
    ClusterFacts {
        group: group.iter().map(|(id, node)| (*id, format!("{node}#{id:016x}"))).collect(),
        voters: group.iter().map(|(id, _)| *id).collect(),
        gone: Default::default(),
        fitness: BTreeMap::new(),
        voters_wanted: voters_wanted(None, usable.len()),
        is_spread: true,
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
                    let own = facts.nodes.iter_mut().find(|own| own.address == *node).expect("a node");
                    facts.fitness.extend(own.best_free.replace(ReplicaFitness::Other).map(|fitness| (next, fitness)));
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
    // A race has left four replicas.
    assert!(one_each(settled(facts(&[(1, "a"), (2, "b"), (3, "c"), (4, "d")], &["a", "b", "c", "d"], &[]))));
    // Six nodes are no reason to move anything.
    let six = facts(&[(1, "a"), (2, "b"), (3, "c")], &["a", "b", "c", "d", "e", "f"], &[]);
    assert!(six.nodes.iter().all(|node| step(&six, &node.address) == MembershipAction::Nothing));
}

/// Nodes are named by their zone, their rack and a number.
fn placed(group: &[(u64, &str)], nodes: &[&str]) -> ClusterFacts {
    let mut facts = facts(group, nodes, &[]);
    for node in &mut facts.nodes {
        node.places = vec![node.address[..1].to_owned(), node.address[..2].to_owned()];
    }
    facts
}

#[test]
fn voters_spread_over_zones_and_then_racks() {
    let first_zone = [(1, "ax1"), (2, "ax2"), (3, "ay1")];
    let holders = |facts| settled(facts).into_keys().collect::<Vec<String>>();
    assert_eq!(holders(placed(&first_zone, &["ax1", "ax2", "ay1", "bx1", "bx2", "cx1"])), ["ax1", "bx1", "cx1"]);
    assert_eq!(holders(placed(&first_zone, &["ax1", "ax2", "ay1", "az1"])), ["ax1", "ay1", "az1"]);
    let nine = ["ax1", "ax2", "ay1", "bx1", "bx2", "by1", "cx1", "cx2", "cy1"];
    let five = holders(placed(&first_zone, &nine));
    let mut by_zone = ["a", "b", "c"].map(|zone| five.iter().filter(|node| node.starts_with(zone)).count());
    by_zone.sort_unstable();
    assert_eq!(by_zone, [1, 2, 2], "{five:?}");
    assert!(five.iter().all(|node| five.iter().filter(|other| other[..2] == node[..2]).count() == 1), "{five:?}");
}

#[test]
fn five_voters_come_with_seven_nodes_or_a_setting() {
    assert_eq!([6, 7].map(|nodes| voters_wanted(None, nodes)), [3, 5]);
    assert_eq!([4, 5].map(|nodes| voters_wanted(Some(5), nodes)), [3, 5]);
    let five = [(1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "e")];
    let seven = facts(&five, &["a", "b", "c", "d", "e", "f", "g"], &[]);
    assert_eq!(settled(seven.clone()).len(), 5);
    assert_eq!(settled(ClusterFacts { voters_wanted: voters_wanted(Some(3), 7), ..seven }).len(), 3);
}

#[test]
fn voter_moves_to_an_ssd_but_not_while_another_is_silent() {
    let mut facts = facts(&[(1, "a"), (2, "b"), (3, "c")], &["a", "b", "c", "d"], &[]);
    facts.nodes[1].best_free = Some(ReplicaFitness::Ssd);
    assert_eq!(step(&facts, "b"), MembershipAction::Begin(SETTLED));
    let mut added = facts.clone();
    added.group.insert(9, "b#9".to_owned());
    added.voters.insert(9);
    added.fitness.insert(9, ReplicaFitness::Ssd);
    assert_eq!(step(&added, "b"), MembershipAction::Leave(2));
    facts.nodes[0].alive = false;
    assert_eq!(step(&facts, "b"), MembershipAction::Nothing);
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
    // With two nodes: the first node has lost its second disk, and has no spare one.
    let mut two = facts(&[(1, "a"), (2, "a"), (3, "b")], &["a", "b"], &[]);
    (two.gone, two.nodes[0].lost) = ([2].into(), 1);
    assert!(
        ["a", "b"].iter().all(|node| step(&two, node) == MembershipAction::Nothing),
        "the operator has not asked for fewer"
    );
    // The first node gets a spare disk.
    two.nodes[0].disks = 2;
    assert_eq!((step(&two, "a"), step(&two, "b")), (MembershipAction::Leave(2), MembershipAction::Nothing));
    two.group.remove(&2);
    two.voters.remove(&2);
    assert_eq!((step(&two, "a"), held(&two)), (MembershipAction::Begin(SETTLED), vec![1, 3]));
    // With three nodes: the dead replica leaves. With four replicas too it is the dead one that leaves, not the last
    // one.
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
    learning.gone = [4].into();
    assert_eq!((step(&learning, "a"), step(&learning, "c")), (MembershipAction::Leave(4), MembershipAction::Nothing));
}

#[test]
fn group_that_shrinks_drops_its_silent_voters_first() {
    let mut five = facts(&[(1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "e")], &["a", "b", "c", "d", "e"], &[]);
    five.nodes[..2].iter_mut().for_each(|node| node.alive = false);
    assert_eq!(settled(five).into_keys().collect::<Vec<_>>(), ["c", "d", "e"]);
}
