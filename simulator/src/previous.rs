//! Nodes that run the program of another revision, on the same simulated machine (`tests/mixed`): what an
//! upgrade, and going back, do to a cluster is then shown by the code that people really have.
//!
//! Who looks at nodes from outside sees nothing of these: to the checkers they are nodes that do not answer. So all have
//! the present program when the faults have stopped.

use std::sync::OnceLock;

use platform::sim::Simulation;

use crate::shape::{Node, Shape};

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

    /// The replica may stop: its disk fails.
    fn excuse(&self, index: usize);

    /// What a metaserver leaves to the program that comes in its place; none if it was never started.
    fn state(&self, index: usize) -> Option<Rows>;

    /// Takes over what another program has left.
    fn take_state(&self, index: usize, rows: Rows);

    /// Promises that were broken, as its nodes say.
    fn violations(&self) -> Vec<String>;

    /// Lets go of all processes.
    fn close(&self);
}

/// Another revision.
#[derive(Clone, Copy)]
pub struct Revision {
    /// The highest feature level that it knows.
    pub level: u64,
    /// Its program, for a cluster.
    pub program: fn(&Shape, &Simulation) -> Box<dyn Previous>,
}

/// The other revision, if this simulator has one.
pub static REVISION: OnceLock<Revision> = OnceLock::new();
