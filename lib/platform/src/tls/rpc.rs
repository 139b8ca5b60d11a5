//! The server's side of TLS for ONC RPC (RFC 9289): only version 1.3, and nothing but data after the handshake.
//!
//! Linux hands the connection to its kernel after the handshake, and the kernel mishandles later messages of TLS itself. So
//! there are no session tickets, and the caller ends a connection before rustls would update its key.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;

use super::{ServerTls, TlsError, client_verifier, provider};
use crate::net::Stream;
use crate::net::tls_records::RecordCount;

/// A connection is to end when it has carried so many records in one direction. rustls updates a key of AES-GCM at twice this.
pub const RECORDS_MAX: u64 = 1 << 23;
/// A client need not name a protocol by ALPN, and Linux names none. One that names only others is refused.
const PROTOCOL: &[u8] = b"sunrpc";

/// A server's settings for RPC.
#[derive(Clone)]
pub struct RpcTls(ServerTls);

impl RpcTls {
    /// Shows the certificate of `server`, also after its renewal. With `client_roots_pem`, it admits only clients whose
    /// certificate descends from one of these.
    pub fn new(server: &ServerTls, client_roots_pem: Option<&[u8]>) -> Result<RpcTls, TlsError> {
        let verifier = client_roots_pem.map_or_else(|| Ok(WebPkiClientVerifier::no_client_auth()), client_verifier)?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(TlsError::Config)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(server.shown.clone());
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.send_tls13_tickets = 0;
        Ok(RpcTls(ServerTls { config: Arc::new(config), shown: Arc::clone(&server.shown) }))
    }

    /// Shakes hands, and gives the stream inside TLS with the count of its records.
    pub async fn accept(&self, stream: Stream) -> Result<(Stream, RecordCount), TlsError> {
        let count = RecordCount::default();
        Ok((self.0.accept(stream.buffered().counting(&count)).await?, count))
    }
}

#[cfg(test)]
mod tests {
    use super::{RECORDS_MAX, provider};

    #[test]
    fn a_connection_ends_long_before_any_cipher_needs_a_new_key() {
        let provider = provider();
        let suites = provider.cipher_suites.iter().filter_map(|suite| suite.tls13());
        let lowest = suites.map(|suite| suite.common.confidentiality_limit).min();
        assert!(lowest >= Some(2 * RECORDS_MAX));
    }
}
