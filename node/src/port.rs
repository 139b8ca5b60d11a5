//! Listening: the ports of a process, and the settings of the one on which other processes call it.

use std::error::Error as _;
use std::time::Duration;

use platform::Platform;
use platform::net::Listener;
use rpc::budget::Budget;
use rpc::peers::Peers;
use rpc::server::{LOOK_AGAIN, ServerConfig};

use crate::NodeError;

/// Binds `address`; an error names the `flag` that sets it.
pub async fn listen(platform: &Platform, address: &str, flag: &str) -> Result<Listener, NodeError> {
    platform.net().listen(address).await.map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        match address.parse::<std::net::SocketAddr>() {
            Ok(_) => NodeError::new(format!("{error}{cause}; is another server running? choose another with {flag}")),
            Err(_) => NodeError { text: format!("{error}{cause}; {flag} takes IP:PORT"), exit: 2 },
        }
    })
}

/// Serves with the credentials that `peers` calls with. Calls in flight may hold `budget_bytes` of payloads.
pub fn internal(peers: &Peers, budget_bytes: usize) -> ServerConfig {
    ServerConfig {
        cluster: peers.cluster(),
        secret: peers.secret(),
        tls: peers.tls().cloned(),
        incarnation: peers.incarnation().clone(),
        revocations: peers.revocations().clone(),
        refusal_log: Default::default(),
        budget: Budget::new(budget_bytes),
        slow: Duration::from_secs(1),
        look_again: LOOK_AGAIN,
    }
}
