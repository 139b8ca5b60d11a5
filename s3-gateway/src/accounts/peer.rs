//! Where a request comes from, and whether it travelled encrypted.
//!
//! Invariant: headers change neither, unless the connection comes from a proxy that the operator trusts.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use http::request::Parts;
use platform::net::Stream;
use policy::network::Network;

/// The client's end of a request. The listeners put it into each request's extensions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// None on a local socket, and where a proxy gave no valid address.
    pub address: Option<IpAddr>,
    pub is_secure: bool,
    /// `1.2` or `1.3`; none without TLS, and behind a proxy.
    pub tls_version: Option<&'static str>,
}

impl Peer {
    pub fn of_stream(stream: &Stream) -> Peer {
        let tls_version = stream.tls_version();
        Peer { address: parse_address(&stream.peer_addr()), is_secure: tls_version.is_some(), tls_version }
    }

    pub fn of(parts: &Parts) -> Peer {
        parts.extensions.get().copied().unwrap_or_default()
    }

    /// The client behind this peer, if this is a trusted proxy.
    ///
    /// Proxies append to these headers, so a client controls their beginning. They are read from the end, and only as
    /// far as trusted proxies have written them.
    #[must_use]
    pub fn behind(self, trusted: &[Network], headers: &HeaderMap) -> Peer {
        let is_trusted = |address: Option<IpAddr>| {
            address.is_some_and(|address| trusted.iter().any(|network| network.contains(address)))
        };
        if !is_trusted(self.address) {
            return self;
        }
        let mut client = self;
        for hop in from_the_end(headers, "x-forwarded-for") {
            client.address = parse_address(hop);
            if !is_trusted(client.address) {
                break;
            }
        }
        if let Some(scheme) = from_the_end(headers, "x-forwarded-proto").next() {
            (client.is_secure, client.tls_version) = (scheme.eq_ignore_ascii_case("https"), None);
        }
        client
    }

    /// The scheme of the URLs that the client uses.
    pub fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// The members of a list that may span several lines, last first. One that is not text is empty.
fn from_the_end<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    let members = headers.get_all(name).iter().rev().flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    members.map(|member| str::from_utf8(member).unwrap_or("").trim())
}

/// An address with or without a port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = text.parse().map(|address: SocketAddr| address.ip());
    with_port.or_else(|_| text.trim_matches(['[', ']']).parse()).ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};
    use policy::network::Network;

    use super::Peer;

    fn client(connection: &str, lines: &[&[u8]]) -> Option<String> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
        }
        let peer = Peer { address: connection.parse().ok(), ..Peer::default() };
        peer.behind(&[Network::parse("10.0.0.0/8").unwrap()], &headers).address.map(|address| address.to_string())
    }

    #[test]
    fn the_client_is_the_last_hop_that_is_no_trusted_proxy() {
        assert_eq!(client("192.0.2.9", &[b"192.0.2.1"]).unwrap(), "192.0.2.9");
        assert_eq!(client("10.0.0.1", &[]).unwrap(), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &[b"192.0.2.7, 192.0.2.1:80", b"10.0.0.2"]).unwrap(), "192.0.2.1");
        assert_eq!(client("10.0.0.1", &[b"\xff, [2001:db8::1]"]).unwrap(), "2001:db8::1");
        assert_eq!(client("10.0.0.1", &[b"192.0.2.7, unknown"]), None);
    }
}
