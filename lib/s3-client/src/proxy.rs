//! HTTP proxies. A request to an https endpoint goes through a tunnel, and any other is given to the proxy with its whole URL.

use crypto::hash::base64_encode;
use crypto::secret::Secret;
use platform::net::Stream;
use policy::network::Network;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Proxies and firewalls refuse requests that name no program.
pub(crate) const USER_AGENT: &str = concat!("Bixi/", env!("CARGO_PKG_VERSION"));

/// The longest answer to a request for a tunnel.
const HEAD_LEN_MAX: usize = 16 << 10;

#[derive(Clone)]
pub struct Proxy {
    /// HOST:PORT.
    pub addr: String,
    /// `USER:PASSWORD`.
    pub login: Option<Secret<String>>,
}

/// A proxy for all hosts but some.
#[derive(Clone)]
pub struct ProxyRule {
    pub proxy: Proxy,
    /// Domains, addresses and ranges that are reached directly.
    pub exempt: Vec<String>,
}

impl ProxyRule {
    /// A domain includes the names below it. A range matches only a host that is written as an address.
    pub(crate) fn proxy_for(&self, host: &str) -> Option<&Proxy> {
        let address = host.trim_matches(['[', ']']).parse().ok();
        let dotted = |name: &str| format!(".{}", name.trim_matches('.').to_ascii_lowercase());
        let matches = |entry: &String| match address {
            Some(address) => {
                Network::parse(entry.trim_matches(['[', ']'])).is_some_and(|range| range.contains(address))
            }
            None => dotted(host).ends_with(&dotted(entry)),
        };
        (!self.exempt.iter().any(matches)).then_some(&self.proxy)
    }
}

impl Proxy {
    /// Reads `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`. User and password may be percent-encoded.
    pub fn parse(url: &str) -> Option<Proxy> {
        let rest = url.trim().strip_prefix("http://")?.trim_end_matches('/');
        let (login, addr) = rest.rsplit_once('@').map_or((None, rest), |(login, addr)| (Some(login), addr));
        let authority: http::uri::Authority = addr.parse().ok()?;
        let port = authority.port_u16().or((authority.host() == addr).then_some(80)).filter(|port| *port != 0)?;
        let login = match login {
            Some(login) => Some(Secret::new(crate::uri::decode_text_path(login)?)),
            None => None,
        };
        (!authority.host().is_empty()).then(|| Proxy { addr: format!("{}:{port}", authority.host()), login })
    }

    pub(crate) fn authorization(&self) -> Option<(String, String)> {
        let login = self.login.as_ref()?;
        Some(("proxy-authorization".to_owned(), format!("Basic {}", base64_encode(login.expose().as_bytes()))))
    }

    /// Asks for a tunnel to `addr` on a new connection to the proxy. The error says why there is none.
    pub(crate) async fn open_tunnel(&self, stream: &mut Stream, addr: &str) -> Result<(), String> {
        let login = self.authorization().map(|(_, value)| format!("Proxy-Authorization: {value}\r\n"));
        let login = login.unwrap_or_default();
        let request = format!("CONNECT {addr} HTTP/1.1\r\nHost: {addr}\r\nUser-Agent: {USER_AGENT}\r\n{login}\r\n");
        let lost = |error: std::io::Error| format!("the proxy has closed the connection: {error}");
        stream.write_all(request.as_bytes()).await.map_err(lost)?;
        // Read byte by byte, because all that follows the head belongs to the tunnel.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_LEN_MAX {
            head.push(stream.read_u8().await.map_err(lost)?);
        }
        let head = String::from_utf8_lossy(&head);
        let first_line = head.lines().next().unwrap_or_default();
        match first_line.split(' ').nth(1) {
            Some(status) if status.starts_with('2') => Ok(()),
            _ => Err(format!("the proxy answers {first_line:.100}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Proxy, ProxyRule};

    #[test]
    fn a_domain_with_its_names_and_a_range_are_exempt() {
        let exempt = [".Corp.example", "ldap", "10.0.0.0/8", "::1", ""].map(str::to_owned).into();
        let rule = ProxyRule { proxy: Proxy::parse("http://proxy").unwrap(), exempt };
        for host in ["corp.example", "a.CORP.example.", "ldap", "10.1.2.3", "[::1]"] {
            assert!(rule.proxy_for(host).is_none(), "{host}");
        }
        for host in ["acorp.example", "corp.example.net", "11.0.0.1", "10.example"] {
            assert!(rule.proxy_for(host).is_some(), "{host}");
        }
    }

    #[test]
    fn a_proxy_has_a_host_a_port_and_perhaps_a_login() {
        let read = |url| Proxy::parse(url).map(|proxy| (proxy.addr, proxy.login.map(|login| login.expose().clone())));
        assert_eq!(read("http://proxy/"), Some(("proxy:80".into(), None)));
        assert_eq!(read("http://ann:p%40ss@[::1]:3128"), Some(("[::1]:3128".into(), Some("ann:p@ss".into()))));
        for url in ["proxy:3128", "socks5://proxy:1", "http://", "http://:1", "http://a:0", "http://a:x", "http://a/b"]
        {
            assert_eq!(read(url), None, "{url}");
        }
    }
}
