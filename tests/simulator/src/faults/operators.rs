//! What operators do to a whole cluster while it works: nodes get a newer program, the upgrade is finalized, redundancy
//! is changed.

use std::rc::Rc;

use client::meta::MetaError;
use proto::level;
use proto::members::{RaiseLevel, SetRedundancy};
use proto::operations::Body;
use proto::rows::{DiskState, RedundancyRow};
use proto::service::code;
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::Faults;
use crate::checkers::Checker;
use crate::inspect;
use crate::layout::{METAS, Node};

impl Faults {
    /// Upgrades one node that runs the previous version.
    pub(super) fn upgrade(self: &Rc<Faults>) {
        let older = self.cluster.older();
        if self.cluster.can_go_back() && self.apart.chance(0.3) {
            return self.go_back(&older);
        }
        if older.is_empty() {
            return;
        }
        let node = *self.apart.pick(&older);
        self.cluster.fault("node is upgraded", &format!("{} gets the present program", node.name()));
        self.cluster.kill(node);
        self.cluster.has_present_program(node);
        self.back_later(node, self.apart.millis(50, 2000));
    }

    /// Rolls one upgraded node back.
    fn go_back(self: &Rc<Faults>, older: &[Node]) {
        let nodes = (0..METAS).map(Node::Meta).chain((0..self.chunkservers()).map(Node::Chunk));
        let present: Vec<Node> = nodes.filter(|node| !older.contains(node)).collect();
        if present.is_empty() {
            return;
        }
        let node = *self.apart.pick(&present);
        self.cluster.fault("node goes back", &format!("{} gets the program before", node.name()));
        self.cluster.kill(node);
        self.cluster.has_previous_program(node);
        self.back_later(node, self.apart.millis(50, 2000));
    }

    /// Raises the feature level of a cluster that began at the previous one. It must be refused while a node that takes
    /// part does not know it.
    pub(super) fn finalize(self: &Rc<Faults>) {
        let Some(leader) = self.cluster.leader() else { return };
        if leader.level() == 0 || leader.level() >= level::CURRENT {
            return;
        }
        if self.cluster.can_go_back() {
            // Nodes that run the previous version's real code cannot be inspected from here.
            if !self.cluster.older().is_empty() {
                return;
            }
            self.cluster.finalizing.set(true);
        }
        self.cluster.fault("upgrade is finalized", "the feature level is raised");
        let this = self.clone();
        // If a node is silent, the command is refused and tried again later.
        self.spawn(async move {
            let before = this.older_in_use();
            let body = Body::RaiseLevel(RaiseLevel { level: level::CURRENT });
            let outcome = this.meta.command(Partition(0), body).await;
            let is_refused = matches!(&outcome, Err(MetaError::Failed(failure)) if failure.code == code::CONFLICT);
            if is_refused && !before.is_empty() {
                this.cluster.situation("upgrade waits for an older node");
            }
            let after = this.older_in_use();
            if let Some(node) = before.iter().find(|node| outcome.is_ok() && after.contains(node)) {
                let what = format!("the feature level was raised although {} does not know it", node.name());
                this.cluster.violated(Checker::Answers, what);
            }
        });
    }

    /// Nodes of the previous version that vote or have a disk in use.
    fn older_in_use(&self) -> Vec<Node> {
        let Some(leader) = self.cluster.leader() else { return Vec::new() };
        let voters = leader.replica().voters();
        let disks = inspect::disks(&leader);
        let metas = self.cluster.metas();
        let stores = self.cluster.stores();
        let is_in_use = |node: &Node| match *node {
            Node::Meta(index) => metas[index].as_ref().is_some_and(|meta| voters.contains(&meta.replica().raft_id())),
            Node::Chunk(index) => stores[index].as_ref().is_some_and(|store| {
                disks.values().any(|row| row.store == store.id().0 && row.state() == DiskState::In)
            }),
            Node::Client(_) => false,
        };
        self.cluster.older().into_iter().filter(is_in_use).collect()
    }

    /// Changes the cluster's redundancy, which transcodes chunks. It never drops below what this seed's faults assume.
    pub(super) fn change_redundancy(self: &Rc<Faults>) {
        let least = self.cluster.shape.policy.parity();
        let all = [
            Redundancy::Copies(2),
            Redundancy::Copies(3),
            Redundancy::Erasure { data: 2, parity: 1 },
            Redundancy::Erasure { data: 4, parity: 2 },
            Redundancy::Erasure { data: 2, parity: 2 },
        ];
        let enough: Vec<Redundancy> = all.into_iter().filter(|policy| policy.parity() >= least).collect();
        let policy = *self.cluster.draw.pick(&enough);
        self.cluster.fault("redundancy is changed", &format!("redundancy becomes {policy}"));
        let meta = self.meta.clone();
        self.spawn(async move {
            let body = Body::SetRedundancy(SetRedundancy { redundancy: RedundancyRow::from(policy) });
            drop(meta.command(Partition(0), body).await);
        });
    }
}
