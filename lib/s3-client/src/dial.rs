//! Opens the connections to all servers that Bixi calls, directly or through a proxy.
//!
//! Invariant: where addresses are checked, a name is resolved once, and an address that was checked is the one connected to.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use platform::Platform;
use platform::net::{NEXT_ADDRESS_AFTER, Stream};
use platform::stagger::first_success;

use crate::error::ClientError;
use crate::proxy::Proxy;

/// For connecting, and again for a proxy's tunnel.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The places at which a server may be reached.
pub(crate) enum Destination {
    /// HOST:PORT, at any of its addresses.
    Name(String),
    /// At least one.
    Addresses(Vec<SocketAddr>),
}

impl Destination {
    /// The addresses of HOST:PORT that pass a check. `None` if there is none.
    pub async fn checked(
        platform: &Platform,
        addr: &str,
        is_permitted: &dyn Fn(IpAddr) -> bool,
    ) -> Result<Option<Destination>, ClientError> {
        let mut addresses = match platform.net().resolve(addr).await {
            // A simulated network has only names.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                return Ok(Some(Destination::Name(addr.into())));
            }
            resolved => resolved.map_err(ClientError::Resolve)?,
        };
        addresses.retain(|address| is_permitted(address.ip()));
        Ok((!addresses.is_empty()).then_some(Destination::Addresses(addresses)))
    }

    /// For a server that the operator has named. Only link-local addresses are refused, where clouds keep a machine's secrets. A proxy
    /// resolves names itself, so behind one only an address can be refused.
    pub async fn of_operator(platform: &Platform, addr: &str, has_proxy: bool) -> Result<Destination, ClientError> {
        let destination = match has_proxy {
            true => (!host_of(addr).trim_matches(['[', ']']).parse().is_ok_and(is_link_local))
                .then(|| Destination::Name(addr.into())),
            false => Destination::checked(platform, addr, &|address| !is_link_local(address)).await?,
        };
        destination.ok_or(ClientError::LinkLocal)
    }

    /// Each as HOST:PORT.
    pub fn places(&self) -> Vec<String> {
        match self {
            Destination::Name(addr) => vec![addr.clone()],
            Destination::Addresses(addresses) => addresses.iter().map(ToString::to_string).collect(),
        }
    }

    /// With a proxy, the stream is a tunnel.
    pub async fn open(&self, platform: &Platform, proxy: Option<&Proxy>) -> Result<Stream, ClientError> {
        let Some(proxy) = proxy else { return self.open_directly(platform).await };
        let clock = platform.clock();
        let tunnel = async |place: String| {
            let mut stream = open_proxy(platform, proxy).await?;
            let opened = clock.timeout(TIMEOUT, proxy.open_tunnel(&mut stream, &place)).await;
            let failed = |why| ClientError::Connect { addr: format!("{place} through {}", proxy.addr), why };
            opened.map_err(|_| ClientError::TimedOut)?.map(|()| stream).map_err(failed)
        };
        let opened = first_success(self.places().into_iter().map(tunnel), || clock.sleep(NEXT_ADDRESS_AFTER)).await;
        opened.expect("a destination has a place")
    }

    async fn open_directly(&self, platform: &Platform) -> Result<Stream, ClientError> {
        let connecting = async {
            match self {
                Destination::Name(addr) => platform.net().connect(addr).await.map_err(|error| root_cause(&error)),
                Destination::Addresses(addresses) => {
                    platform.net().connect_resolved(addresses.clone()).await.map_err(|error| error.to_string())
                }
            }
        };
        let connected = platform.clock().timeout(TIMEOUT, connecting).await;
        let failed = |why| ClientError::Connect { addr: self.places().join(" or "), why };
        connected.unwrap_or_else(|elapsed| Err(elapsed.to_string())).map_err(failed)
    }
}

/// A connection to the proxy itself, which takes requests in plain HTTP with their whole URL.
pub(crate) async fn open_proxy(platform: &Platform, proxy: &Proxy) -> Result<Stream, ClientError> {
    Destination::of_operator(platform, &proxy.addr, false).await?.open_directly(platform).await
}

/// The host of HOST:PORT. An IPv6 address keeps its brackets.
pub(crate) fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(host, _)| host)
}

pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn private_addresses_are_permitted_and_link_local_ones_are_not() {
        let verdicts = ["10.0.0.1", "169.254.0.9", "::ffff:169.254.0.9", "fe80::1"]
            .map(|text| !super::is_link_local(text.parse().unwrap()));
        assert_eq!(verdicts, [true, false, false, false]);
    }
}
