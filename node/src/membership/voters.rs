//! The placement rule for metadata replicas in a cluster: one each on three nodes, or on five from seven nodes on.
//! They spread over zones, then racks, and then prefer SSDs. A replica moves by adding its successor first.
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

use proto::rows::ReplicaFitness;
use rpc::peers::split_address;

/// The usual number of replicas, which is also the number of nodes that it takes to put each on a node of its own.
const WANTED: usize = 3;
/// A cluster of at least this many nodes gets more replicas, so that it survives the loss of any two nodes.
const MANY_NODES: usize = 7;
const WANTED_OF_MANY: usize = 5;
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
    /// The zone and rack that it is in, as paths, as far as it has them.
    pub places: Vec<String>,
    /// How well the node's best free directory suits a new replica.
    pub best_free: Option<ReplicaFitness>,
}

impl Node {
    /// Creates a node that has no disks yet and is in no zone or rack.
    pub fn at(address: &str) -> Node {
        Node { address: address.to_owned(), alive: false, disks: 0, lost: 0, places: Vec::new(), best_free: None }
    }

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
    /// How well each member's directory suits a replica, where that is known.
    pub fitness: BTreeMap<u64, ReplicaFitness>,
    /// See [`voters_wanted`].
    pub voters_wanted: usize,
    /// No node runs an older rule, which does not drop silent replicas first.
    pub is_spread: bool,
}

/// How many replicas a cluster is to have. `node_count` includes dead nodes: only an operator reduces the replicas.
pub fn voters_wanted(setting: Option<u32>, node_count: usize) -> usize {
    match setting {
        Some(voters) if voters as usize <= node_count => voters as usize,
        None if node_count >= MANY_NODES => WANTED_OF_MANY,
        _ => WANTED,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MembershipAction {
    /// No change is needed, or another node has to make it.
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
        let actor = facts.nodes.iter().find(|node| node.alive).filter(|node| node.address == own);
        return actor.and_then(|_| dead_learner(facts)).map_or(MembershipAction::Nothing, MembershipAction::Leave);
    }
    let is_few = facts.nodes.len() < WANTED;
    if let Some(id) = gone_here(facts, &by_node, own, is_few) {
        return MembershipAction::Leave(id);
    }
    if is_few { with_few(facts, &by_node, own) } else { with_many(facts, &by_node, own) }
}

/// A new replica whose disk is lost. It would never vote, and all other changes wait for that.
fn dead_learner(facts: &ClusterFacts) -> Option<u64> {
    facts.gone.iter().copied().find(|id| !facts.voters.contains(id))
}

/// A replica of this node whose disk is lost, if it can be replaced. With fewer than three nodes the replacement must
/// be on this node, unless an operator has removed the disk.
fn gone_here(facts: &ClusterFacts, by_node: &BTreeMap<&str, Vec<u64>>, own: &str, is_few: bool) -> Option<u64> {
    let node = facts.nodes.iter().find(|node| node.address == own)?;
    let held = by_node.get(own)?;
    let gone = held.iter().copied().find(|id| facts.gone.contains(id))?;
    let alive = held.iter().filter(|id| !facts.gone.contains(id)).count();
    (!is_few || node.lost == 0 || node.disks > alive).then_some(gone)
}

/// The placement rule for a cluster of one or two nodes.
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
    let is_alive = |address: &str| find(address).is_some_and(|node| node.alive);
    let stays = |address: &str| find(address).is_some_and(Node::stays);
    let Some((address, ids)) = surplus.min_by_key(|(address, _)| (is_alive(address), stays(address))) else {
        return MembershipAction::Nothing;
    };
    // The primary acts for an unresponsive node.
    let actor = if is_alive(address) { *address } else { &*primary.address };
    ids.last().filter(|_| actor == own).map_or(MembershipAction::Nothing, |id| MembershipAction::Leave(*id))
}

/// The placement rule for a cluster of three or more nodes.
fn with_many(facts: &ClusterFacts, by_node: &BTreeMap<&str, Vec<u64>>, own: &str) -> MembershipAction {
    let which = |is: fn(&Node) -> bool| -> BTreeSet<&str> {
        facts.nodes.iter().filter(|node| is(node)).map(|node| &*node.address).collect()
    };
    let alive = which(|node| node.alive);
    let stays = which(Node::stays);
    let usable: Vec<&str> = alive.intersection(&stays).copied().collect();
    if usable.len() < WANTED {
        return MembershipAction::Nothing;
    }
    let voters: Vec<VoterPlace<'_>> = by_node
        .iter()
        .flat_map(|(node, ids)| ids.iter().map(|id| VoterPlace::new(facts, node, *id, facts.fitness.get(id).copied())))
        .collect();
    if voters.len() > facts.voters_wanted {
        let Some((_, leaving)) = best_without_one(&voters) else { return MembershipAction::Nothing };
        // Another node acts for an unresponsive one.
        let actor = if alive.contains(leaving.node) { Some(leaving.node) } else { usable.first().copied() };
        return if actor == Some(own) { MembershipAction::Leave(leaving.id) } else { MembershipAction::Nothing };
    }
    let now = Flaws::of(&voters);
    let are_all_alive = by_node.keys().all(|node| alive.contains(node));
    let mut candidates: Vec<(Flaws, &str)> = Vec::new();
    for node in facts.nodes.iter().filter(|node| usable.contains(&&*node.address) && node.best_free.is_some()) {
        let holds_one = by_node.contains_key(&*node.address);
        let mut with = voters.clone();
        with.push(VoterPlace::new(facts, &node.address, u64::MAX, node.best_free));
        let flaws = match voters.len() < facts.voters_wanted {
            true => (!holds_one).then(|| Flaws::of(&with)),
            // An additional voter raises the quorum, so while a voter is silent a replica is moved only to fix a grave
            // flaw.
            false => best_without_one(&with).map(|(then, _)| then).filter(|then| {
                (then.grave() < now.grave() && !holds_one)
                    || (then.grave() == now.grave() && *then < now && are_all_alive)
            }),
        };
        candidates.extend(flaws.map(|flaws| (flaws, &*node.address)));
    }
    candidates.sort();
    match candidates.iter().position(|(_, node)| *node == own) {
        Some(place) => MembershipAction::Begin(SETTLED + RANK_DELAY * place as u32),
        None => MembershipAction::Nothing,
    }
}

/// Where a replica is, or would be.
#[derive(Clone, Copy)]
struct VoterPlace<'a> {
    id: u64,
    node: &'a str,
    stays: bool,
    is_silent: bool,
    places: &'a [String],
    fitness: ReplicaFitness,
}

impl<'a> VoterPlace<'a> {
    fn new(facts: &'a ClusterFacts, node: &'a str, id: u64, fitness: Option<ReplicaFitness>) -> VoterPlace<'a> {
        let known = facts.nodes.iter().find(|known| known.address == node);
        let (stays, places) = known.map_or((false, &[][..]), |known| (known.stays(), &known.places));
        let is_silent = facts.is_spread && known.is_none_or(|known| !known.alive);
        VoterPlace { id, node, stays, is_silent, places, fitness: fitness.unwrap_or(ReplicaFitness::Other) }
    }
}

/// The weaknesses of a set of voters, the gravest first. Fewer is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flaws {
    departing: usize,
    /// Pairs of replicas that fail together.
    on_one_node: usize,
    in_one_zone: usize,
    in_one_rack: usize,
    on_hard_disks: usize,
    beside_shards: usize,
}

impl Flaws {
    fn of(voters: &[VoterPlace<'_>]) -> Flaws {
        let count = |is_flawed: fn(&VoterPlace<'_>) -> bool| voters.iter().filter(|voter| is_flawed(voter)).count();
        let pairs = |share: &dyn Fn(&VoterPlace<'_>, &VoterPlace<'_>) -> bool| -> usize {
            let earlier = |(at, voter)| voters[..at].iter().filter(|other| share(voter, other)).count();
            voters.iter().enumerate().map(earlier).sum()
        };
        let at_level = |level: usize| {
            pairs(&|one, other| one.places.get(level).is_some_and(|place| other.places.get(level) == Some(place)))
        };
        Flaws {
            departing: count(|voter| !voter.stays),
            on_one_node: pairs(&|one, other| one.node == other.node),
            in_one_zone: at_level(0),
            in_one_rack: at_level(1),
            on_hard_disks: count(|voter| voter.fitness == ReplicaFitness::Other),
            beside_shards: count(|voter| voter.fitness != ReplicaFitness::MetadataOnly),
        }
    }

    fn grave(&self) -> (usize, usize) {
        (self.departing, self.on_one_node)
    }
}

/// Returns the voter whose removal leaves the best set, and the flaws of that remaining set. Older programs break ties
/// the same way.
fn best_without_one<'a>(voters: &[VoterPlace<'a>]) -> Option<(Flaws, VoterPlace<'a>)> {
    let without = |at: usize| Flaws::of(&[&voters[..at], &voters[at + 1..]].concat());
    let each = voters.iter().enumerate().map(|(at, voter)| (without(at), *voter));
    each.min_by_key(|(flaws, voter)| (flaws.grave(), !voter.is_silent, *flaws, Reverse((voter.node, voter.id))))
}

#[cfg(test)]
mod tests;
