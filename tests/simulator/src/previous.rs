//! Nodes that run another revision's code in the same simulation (`tests/mixed`), so that upgrades and rollbacks are
//! tested with the code that was really released.
//!
//! The checkers cannot inspect these nodes and see them as down. So all nodes are upgraded when the faults stop.

use std::sync::OnceLock;

use platform::sim::Simulation;

use crate::layout::Node;
use crate::shape::Shape;

/// Rows of a metaserver's state.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The program of another revision, for the nodes of one cluster.
pub trait Previous {
    /// Starts a process of the node.
    fn boot(&self, node: Node);

    /// Cuts the node's power.
    fn crash(&self, node: Node);

    /// kill -9.
    fn kill(&self, node: Node);

    /// Allows the replica to stop, because its disk is failing.
    fn excuse(&self, index: usize);

    /// A metaserver's state, for the version that replaces it; `None` if it was never started.
    fn state(&self, index: usize) -> Option<Rows>;

    /// Imports the state that the other version has left.
    fn take_state(&self, index: usize, rows: Rows);

    /// The violations that its nodes have reported.
    fn violations(&self) -> Vec<String>;

    /// Drops the handles on all processes.
    fn close(&self);
}

#[derive(Clone, Copy)]
pub struct Revision {
    /// The highest feature level that it knows.
    pub level: u64,
    pub program: fn(&Shape, &Simulation) -> Box<dyn Previous>,
}

/// The other revision, if this simulator has one.
pub static REVISION: OnceLock<Revision> = OnceLock::new();
