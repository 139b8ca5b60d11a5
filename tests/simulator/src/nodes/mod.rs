//! The processes of a cluster, assembled from the same parts as the real ones (`bixi`'s src/node).

pub mod chunk;
pub mod client;
pub mod meta;
pub mod process;

use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use rpc::budget::Budget;
use rpc::call::Handler;
use rpc::server::{LOOK_AGAIN, ServerConfig, serve};

use crate::cluster::{CLUSTER, Cluster, SECRET};
use crate::shape::Node;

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
    let (cluster, driver) = (cluster.clone(), cluster.simulation.platform());
    cluster.situation("older node is shut out");
    let exchange = async move {
        cluster.kill(node);
        cluster.has_present_program(node);
        cluster.boot(node);
    };
    driver.tasks().spawn(exchange).detach();
}

/// Serves calls at `address` for ever.
async fn listen(platform: Platform, address: String, handler: Handler) {
    let listener = loop {
        match platform.net().listen(&address).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%error, "cannot listen yet");
                platform.clock().sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let config = ServerConfig {
        cluster: CLUSTER,
        secret: SECRET.to_vec(),
        tls: None,
        budget: Budget::new(256 << 20),
        slow: Duration::from_secs(60),
        look_again: LOOK_AGAIN,
    };
    serve(platform, listener, config, handler).await;
}
