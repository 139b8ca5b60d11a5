//! Keeps a node whose directories were emptied from founding a second cluster, which would take its clients' writes.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use platform::Platform;
use platform::net::NetError;

use crate::NodeError;
use crate::directories::known_nodes::{self, KnownNodes};
use crate::directories::state_dir::StateDir;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const ASKED_AT_ONCE: usize = 64;
const WAY_BACK: &str = "If their disks are not mounted, mount them. If their data is gone, run `bixi cluster remove NAME --lost \
                        --yes` on another node, then `bixi cluster join` here";

/// Checks that empty directories may become a new cluster.
pub(super) async fn check_may_found(
    platform: &Platform,
    contacts: &[String],
    state_dir: Option<&StateDir>,
) -> Result<(), NodeError> {
    if !contacts.is_empty() {
        let text = format!("--contact is for nodes of a cluster, and these directories are empty. {WAY_BACK}");
        return Err(NodeError::conflict(text));
    }
    let Some(state_dir) = state_dir else { return Ok(()) };
    let known: KnownNodes = state_dir.read(platform, known_nodes::FILE).await;
    let asked = stream::iter(&known.nodes).map(async |(name, address)| (name, has_ended(platform, address).await));
    let mut answers = asked.buffer_unordered(ASKED_AT_ONCE);
    while let Some((name, has_ended)) = answers.next().await {
        if !has_ended || state_dir.is_of_service {
            return Err(NodeError::conflict(format!(
                "these directories are empty, but were in a cluster with the node {name}, which may still exist. {WAY_BACK}. To \
                 found a new cluster instead, run `bixi cluster init`, or delete {}",
                state_dir.path().join(known_nodes::FILE).display()
            )));
        }
    }
    state_dir.keep(platform, known_nodes::FILE, &KnownNodes::default()).await;
    Ok(())
}

/// Only a machine that refuses the connection shows that no node runs there. One that is silent may be cut off.
async fn has_ended(platform: &Platform, address: &str) -> bool {
    let connected = platform.clock().timeout(CONNECT_TIMEOUT, platform.net().connect(address)).await;
    matches!(connected, Ok(Err(NetError::Connect { source, .. })) if source.kind() == ErrorKind::ConnectionRefused)
}
