//! The processes of a cluster whose parts run apart, as in `bixi dev`. `membership` has whole nodes.

pub mod chunk;
pub mod client;
pub mod meta;
pub mod process;

use std::rc::Rc;

use platform::Platform;

use crate::cluster::Cluster;
use crate::layout::Node;

/// Spawns the main task of a node's process.
pub fn start(cluster: Rc<Cluster>, platform: Platform, node: Node) {
    let tasks = platform.tasks().clone();
    match node {
        Node::Meta(index) => tasks.spawn(meta::run(cluster, platform, index)).detach(),
        Node::Chunk(index) => tasks.spawn(chunk::run(cluster, platform, index)).detach(),
        Node::Client(index) => tasks.spawn(client::run(cluster, platform, index)).detach(),
    }
}

/// Upgrades and restarts a node whose version is too old for the cluster, as an operator would.
fn exchange_program(cluster: &Rc<Cluster>, node: Node) {
    let driver = cluster.simulation.platform();
    let cluster = cluster.clone();
    cluster.situation("older node is shut out");
    let exchange = async move {
        cluster.kill(node);
        cluster.has_present_program(node);
        cluster.boot(node);
    };
    driver.tasks().spawn(exchange).detach();
}
