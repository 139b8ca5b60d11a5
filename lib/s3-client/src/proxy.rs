//! HTTP proxies. A request to an https endpoint goes through a tunnel, and any other is given to the proxy with its whole URL.

use crypto::hash::base64_encode;
use crypto::secret::Secret;
use platform::net::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The longest answer to a request for a tunnel.
const HEAD_LEN_MAX: usize = 16 << 10;

#[derive(Clone)]
pub struct Proxy {
    /// HOST:PORT.
    pub addr: String,
    /// `USER:PASSWORD`.
    pub login: Option<Secret<String>>,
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
        let login = self.authorization().map(|(name, value)| format!("{name}: {value}\r\n")).unwrap_or_default();
        let request = format!("CONNECT {addr} HTTP/1.1\r\nhost: {addr}\r\n{login}\r\n");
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
    use super::Proxy;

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
