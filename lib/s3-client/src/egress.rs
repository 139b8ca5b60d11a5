//! Requests that the gateway sends to URLs which its users or its operator chose.
//!
//! Invariants: for users, only public addresses and those that the operator allows are reached; a name is resolved once, and the
//! address that was checked is the one connected to, also through a proxy; redirects are not followed; time and size are bounded.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::uri::Authority;
use http::{StatusCode, Uri};
use platform::Platform;
use platform::net::Stream;
use platform::tls::ClientTls;
use policy::network::Network;

use crate::connection::{Connection, RequestBody};
use crate::dial::{self, Destination, root_cause};
use crate::error::ClientError;
use crate::proxy::{Proxy, ProxyRule};

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_LEN_MAX: usize = 1 << 20;

/// All of IPv4, and IPv6's global unicast range.
const UNICAST: &str = "0.0.0.0/0 2000::/3";
/// The special-purpose ranges within `UNICAST`, which do not count as public. They include IPv6 tunnels that embed an
/// IPv4 address.
const SPECIAL: &str = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 168.63.129.16 169.254.0.0/16 172.16.0.0/12 \
    192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 224.0.0.0/3 \
    2001::/23 2001:db8::/32 2002::/16 3fff::/20";

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum EgressError {
    /// The URL is not valid, so retrying cannot help.
    #[error("not an http or https URL with a host and without a user name")]
    InvalidUrl,
    /// The destination is not permitted. The operator must allow it first.
    #[error("{0} is not a public https address; the operator can list it in the setting s3.outbound_allow")]
    Forbidden(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    is_https: bool,
    /// An IPv6 address keeps its brackets.
    host: String,
    port: u16,
    authority: String,
    path_and_query: String,
}

impl Url {
    /// Parses an absolute http or https URL.
    pub fn parse(text: &str) -> Result<Url, EgressError> {
        let uri: Uri = text.parse().map_err(|_| EgressError::InvalidUrl)?;
        let authority = uri.authority().filter(|found| !found.host().is_empty() && !found.as_str().contains('@'));
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), authority) else {
            return Err(EgressError::InvalidUrl);
        };
        let is_https = scheme == "https";
        let default_port = (authority.as_str() == authority.host()).then_some(if is_https { 443 } else { 80 });
        Ok(Url {
            is_https,
            host: authority.host().to_owned(),
            port: authority.port_u16().or(default_port).ok_or(EgressError::InvalidUrl)?,
            authority: authority.to_string(),
            path_and_query: uri.query().map_or(uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
        })
    }

    /// Its host name or address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether connections to this server are private, because they use TLS or stay on this machine.
    pub fn is_confidential(&self) -> bool {
        let address = self.host.trim_matches(['[', ']']).parse::<IpAddr>();
        self.is_https || self.host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    }

    /// Whether it may be fetched from `address`, to which its host resolves. `allowed` has host names, addresses and
    /// ranges; all others must be public and speak TLS.
    pub fn is_permitted(&self, address: IpAddr, allowed: &[String]) -> bool {
        let contains = |range: &str| Network::parse(range).is_some_and(|range| range.contains(address));
        let is_public = UNICAST.split(' ').any(contains) && !SPECIAL.split(' ').any(contains);
        is_public && self.is_https || allowed.iter().any(|entry| contains(entry)) || self.is_named_in(allowed)
    }

    fn is_named_in(&self, allowed: &[String]) -> bool {
        allowed.iter().any(|entry| entry.eq_ignore_ascii_case(&self.host))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// An IPv6 address keeps its brackets.
    host: String,
    port: u16,
}

impl HostPort {
    /// Reads `HOST` or `HOST:PORT`.
    pub fn parse(text: &str, default_port: u16) -> Option<HostPort> {
        let authority =
            text.parse::<Authority>().ok().filter(|found| !found.host().is_empty() && !text.contains('@'))?;
        let port = if text == authority.host() { default_port } else { authority.port_u16()? };
        (port != 0).then(|| HostPort { host: authority.host().to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.host, self.port)
    }
}

/// Sends outbound requests, each on a connection of its own.
#[derive(Clone)]
pub struct Egress {
    platform: Platform,
    /// `None` if the operator has chosen the destinations.
    allowed: Option<Vec<String>>,
    tls: Option<ClientTls>,
    proxy: Option<ProxyRule>,
}

impl Egress {
    /// `allowed` lists the private hosts that may be reached; `tls` has the certificate authorities.
    pub fn new(platform: &Platform, allowed: Vec<String>, tls: Option<ClientTls>) -> Egress {
        Egress { platform: platform.clone(), allowed: Some(allowed), tls, proxy: None }
    }

    /// For destinations that the operator has named. Only link-local addresses are refused, where clouds keep a machine's secrets.
    pub fn of_operator(platform: &Platform, tls: Option<ClientTls>) -> Egress {
        Egress { platform: platform.clone(), allowed: None, tls, proxy: None }
    }

    #[must_use]
    pub fn with_proxy(self, proxy: Option<ProxyRule>) -> Egress {
        Egress { proxy, ..self }
    }

    pub fn platform(&self) -> &Platform {
        &self.platform
    }

    /// Connects to a server of another protocol than HTTP, which only the operator may name. The caller bounds the time.
    #[boxed(?Send)]
    pub async fn open(&self, server: &HostPort) -> Result<Stream, EgressError> {
        assert!(self.allowed.is_none(), "users choose only URLs");
        let proxy = self.proxy_for(&server.host);
        let destination = Destination::of_operator(&self.platform, &server.to_string(), proxy.is_some()).await;
        Ok(destination.map_err(about_host(&server.host))?.open(&self.platform, proxy).await?)
    }

    /// Begins TLS on a stream from [`Egress::open`].
    #[boxed(?Send)]
    pub async fn secure(&self, stream: Stream, server: &HostPort) -> Result<Stream, EgressError> {
        let secured = stream.connect_tls(self.authorities()?, server.host.trim_matches(['[', ']'])).await;
        secured.map_err(|error| EgressError::Failed(format!("no TLS with {server}: {}", root_cause(&error))))
    }

    /// Sends a request and reads the whole response.
    pub async fn fetch(
        &self,
        method: &str,
        url: &Url,
        headers: &[(String, String)],
        body: Bytes,
    ) -> Result<(StatusCode, Vec<u8>), EgressError> {
        let exchange = async {
            let mut headers = [&[("host".to_owned(), url.authority.clone())], headers].concat();
            let mut target = url.path_and_query.clone();
            let tls = url.is_https.then(|| self.authorities()).transpose()?;
            let proxy = self.proxy_for(&url.host);
            let destination = self.destination(url, proxy.is_some()).await?;
            let stream = match proxy.filter(|_| tls.is_none()) {
                Some(proxy) => {
                    let place = match &destination {
                        Destination::Name(_) => url.authority.clone(),
                        Destination::Addresses(addresses) => addresses[0].to_string(),
                    };
                    target = format!("http://{place}{target}");
                    headers.extend(proxy.authorization());
                    dial::open_proxy(&self.platform, proxy).await?
                }
                None => destination.open(&self.platform, proxy).await?,
            };
            let mut connection = Connection::over(&self.platform, stream, &url.authority, &url.host, tls).await?;
            let mut response = connection.send(method, &target, &headers, RequestBody::Whole(body)).await?;
            let mut whole = Vec::new();
            while let Some(piece) = response.next().await? {
                if whole.len() + piece.len() > RESPONSE_LEN_MAX {
                    return Err(EgressError::Failed("the response is too long".to_owned()));
                }
                whole.extend_from_slice(&piece);
            }
            Ok((response.status, whole))
        };
        self.platform.clock().timeout(TIMEOUT, exchange).await.map_err(|_| ClientError::TimedOut)?
    }

    fn authorities(&self) -> Result<&ClientTls, EgressError> {
        self.tls.as_ref().ok_or_else(|| EgressError::Failed("this machine has no certificate authorities".to_owned()))
    }

    fn proxy_for(&self, host: &str) -> Option<&Proxy> {
        self.proxy.as_ref()?.proxy_for(host)
    }

    /// A proxy gets a user's host only if the operator has allowed that name. Otherwise it gets the addresses that were checked here.
    async fn destination(&self, url: &Url, has_proxy: bool) -> Result<Destination, EgressError> {
        let addr = format!("{}:{}", url.host, url.port);
        let destination = match &self.allowed {
            None => Destination::of_operator(&self.platform, &addr, has_proxy).await.map(Some),
            Some(allowed) if url.is_named_in(allowed) => Ok(Some(Destination::Name(addr))),
            Some(allowed) => {
                Destination::checked(&self.platform, &addr, &|address| url.is_permitted(address, allowed)).await
            }
        };
        destination.map_err(about_host(&url.host))?.ok_or_else(|| EgressError::Forbidden(url.authority.clone()))
    }
}

fn about_host(host: &str) -> impl FnOnce(ClientError) -> EgressError {
    move |error| match error {
        ClientError::Resolve(error) => EgressError::Failed(format!("cannot resolve {host}: {error}")),
        error => error.into(),
    }
}

impl From<ClientError> for EgressError {
    fn from(error: ClientError) -> EgressError {
        EgressError::Failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::Url;

    fn is_permitted(url: &str, address: &str, allowed: &str) -> bool {
        Url::parse(url).unwrap().is_permitted(address.parse().unwrap(), &[allowed.to_owned()])
    }

    #[test]
    fn only_public_addresses_are_permitted_by_default() {
        let internal = "127.0.0.1 0.0.0.0 169.254.169.254 10.1.1.1 172.31.0.1 192.168.0.1 100.100.1.1 255.255.255.255 \
            :: ::1 ::ffff:127.0.0.1 fe80::1 fd00::1 64:ff9b::7f00:1 2002:7f00:1::";
        assert!(internal.split(' ').all(|address| !is_permitted("https://a.example", address, "")));
        assert!(["172.32.0.1", "2600::1"].iter().all(|address| is_permitted("https://a.example", address, "")));
        assert!(!is_permitted("http://a.example", "172.32.0.1", ""));
    }

    #[test]
    fn the_operator_allows_ranges_and_names() {
        assert!(is_permitted("http://a.example:81/x", "10.0.0.1", "10.0.0.0/24"));
        assert!(is_permitted("http://A.example", "10.0.1.1", "a.example"));
        assert!(!is_permitted("http://a.example", "10.0.1.1", "10.0.0.0/24"));
    }

    #[test]
    fn odd_urls_are_refused() {
        for url in ["ftp://a.example", "/x", "http://u@a.example", "http://a.example:99999", "http://:80"] {
            assert!(Url::parse(url).is_err(), "{url}");
        }
    }
}
