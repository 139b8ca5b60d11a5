//! Which clients are served, and with which rights.

use std::net::IpAddr;
use std::sync::Arc;

use platform::tls::rpc::RpcTls;
use telemetry::audit::trail::Trail;
use types::network::Network;

#[derive(Clone)]
pub struct Config {
    /// The networks whose clients may use plain names; empty = loopback only.
    pub allowed: Vec<Network>,
    /// For plain names: user and group 0 are treated as 65534.
    pub squashes_root: bool,
    pub connections_max: usize,
    pub plain_names: PlainNames,
    /// The name of this node, for the list of an export's connections.
    pub node: String,
    pub trail: Arc<Trail>,
    /// Without it, a client that asks for TLS is refused.
    pub tls: Option<TlsConfig>,
}

#[derive(Clone)]
pub struct TlsConfig {
    pub certificate: RpcTls,
    /// A plain connection gets nothing but the NULL procedure.
    pub is_required: bool,
    /// A connection is closed when it has carried so many records of TLS in one direction.
    pub records_max: u64,
}

/// Which trees clients mount as `/BUCKET`. Such a client has shown no key.
#[derive(Clone, Debug)]
pub enum PlainNames {
    /// The trees of the root account, and those of the accounts that have these keys. The latter are included because
    /// system administrators create trees in their own accounts.
    OfOperator {
        access_keys: Vec<String>,
    },
    Off,
}

impl Config {
    pub(super) fn allows(&self, client: IpAddr) -> bool {
        match &self.allowed[..] {
            [] => client.is_loopback(),
            networks => networks.iter().any(|network| network.contains(client)),
        }
    }
}
