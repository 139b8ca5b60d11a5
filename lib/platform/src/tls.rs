//! TLS 1.2 and 1.3 around a stream, by rustls with the ring provider.
//!
//! What it leaves to others: where certificates come from, which peers may do what. Nonces come from
//! the operating system, so a run that must replay uses plain streams, or [`MutualTls`], which has a simulated form.

use std::io;
use std::sync::Arc;

use rustls::client::VerifierBuilderError;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::net::read_buffer::ReadBuffer;
use crate::net::{Stream, StreamKind};

mod mutual;
pub mod rpc;
mod server_certificate;
mod trust;
pub mod validity;

pub use mutual::{MutualTls, Shown};
use server_certificate::{Exchangeable, certified_key};
use trust::Trust;

/// Why TLS could not be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The PEM text holds no usable certificate or key: a mistake of configuration.
    #[error("unusable pem: {0}")]
    Pem(String),
    /// A certificate without extensions, so without the names of its server.
    #[error(
        "the certificate is of X.509 version 1, which TLS clients refuse: make it again with a subjectAltName \
         (openssl x509 -req ... -extfile FILE, with the line subjectAltName=DNS:NAME in FILE)"
    )]
    OldCertificate,
    /// The certificate and key do not serve: a mistake of configuration.
    #[error("unusable certificate or key")]
    Config(#[source] rustls::Error),
    /// The name is no valid server name.
    #[error("not a server name: {0}")]
    ServerName(String),
    /// The other end refused, failed verification, or went away.
    #[error("TLS handshake with {peer} failed: {source}")]
    Handshake {
        /// The other end.
        peer: String,
        #[source]
        source: io::Error,
    },
}

/// A server's certificate and key. Clones share them, so that [`ServerTls::renew`] is seen by all.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    shown: Arc<Exchangeable>,
}

/// The servers that a client trusts.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
}

impl ServerTls {
    /// From a certificate chain (leaf first) and its private key, both PEM.
    pub fn from_pem(cert_pem: &[u8], key_pem: &[u8]) -> Result<ServerTls, TlsError> {
        let shown = Arc::new(Exchangeable::new(certified_key(cert_pem, key_pem)?));
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Config)?
            .with_no_client_auth()
            .with_cert_resolver(shown.clone());
        Ok(ServerTls { config: Arc::new(config), shown })
    }

    /// Lets only clients in whose certificate descends from one of `roots_pem`.
    pub fn with_client_roots(cert_pem: &[u8], key_pem: &[u8], roots_pem: &[u8]) -> Result<ServerTls, TlsError> {
        let verifier = client_verifier(roots_pem)?;
        let shown = Arc::new(Exchangeable::new(certified_key(cert_pem, key_pem)?));
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Config)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(shown.clone());
        Ok(ServerTls { config: Arc::new(config), shown })
    }

    /// Presents another certificate from now on. Open connections are not affected.
    ///
    /// Fails if the new certificate or key is unusable, in which case the previous one stays in use.
    pub fn renew(&self, cert_pem: &[u8], key_pem: &[u8]) -> Result<(), TlsError> {
        self.shown.exchange(certified_key(cert_pem, key_pem)?);
        Ok(())
    }

    /// When the certificate that is shown expires, in Unix seconds.
    pub fn expiry_s(&self) -> Option<u64> {
        Some(validity::of_der(self.shown.now().cert.first()?)?.not_after_s)
    }

    /// SHA-256 of the certificate that is shown, by which a client of the same machine can know it.
    pub fn fingerprint(&self) -> Option<[u8; 32]> {
        let shown = self.shown.now();
        let digest = ring::digest::digest(&ring::digest::SHA256, shown.cert.first()?);
        digest.as_ref().try_into().ok()
    }

    async fn accept(&self, below: ReadBuffer) -> Result<Stream, TlsError> {
        let peer = below.stream.peer.clone();
        let local = below.stream.local.clone();
        match TlsAcceptor::from(self.config.clone()).accept(below).await {
            Ok(stream) => Ok(Stream { kind: StreamKind::Tls(Box::new(TlsStream::Server(stream))), peer, local }),
            Err(source) => Err(TlsError::Handshake { peer, source }),
        }
    }
}

impl ClientTls {
    /// Trusts servers whose certificate is one of `roots_pem` or descends from one.
    pub fn with_roots_pem(roots_pem: &[u8]) -> Result<ClientTls, TlsError> {
        let given = certificates(roots_pem)?;
        let mut roots = RootCertStore::empty();
        for certificate in &given {
            roots.add(certificate.clone()).map_err(TlsError::Config)?;
        }
        ClientTls::believing(Trust::new(provider(), roots, given, None))
    }

    /// Trusts the certificate authorities of this machine, some of which may be of a kind that cannot be parsed here.
    /// It also trusts the one certificate whose SHA-256 is `fingerprint`.
    pub fn with_system_roots(roots_pem: &[u8], fingerprint: Option<[u8; 32]>) -> Result<ClientTls, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(roots_pem).flatten());
        ClientTls::believing(Trust::new(provider(), roots, Vec::new(), fingerprint))
    }

    fn believing(trust: Result<Trust, VerifierBuilderError>) -> Result<ClientTls, TlsError> {
        let trust = trust.map_err(|failure| TlsError::Pem(failure.to_string()))?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Config)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust))
            .with_no_client_auth();
        Ok(ClientTls { config: Arc::new(config) })
    }

    /// Trusts any certificate: encrypted, but open to a man in the middle.
    pub fn insecure_for_tests() -> ClientTls {
        let provider = provider();
        let verifier = Arc::new(AcceptAnyCertificate { provider: provider.clone() });
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the ring provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        ClientTls { config: Arc::new(config) }
    }
}

impl Stream {
    /// Shakes hands as the server and gives the stream inside TLS.
    pub async fn accept_tls(self, tls: &ServerTls) -> Result<Stream, TlsError> {
        tls.accept(self.buffered()).await
    }

    /// `1.2` or `1.3`; none for a stream without TLS.
    pub fn tls_version(&self) -> Option<&'static str> {
        let StreamKind::Tls(stream) = &self.kind else { return None };
        Some(if stream.get_ref().1.protocol_version()? == rustls::ProtocolVersion::TLSv1_3 { "1.3" } else { "1.2" })
    }

    /// Shakes hands as a client of `server_name` (a host name or an IP address) and gives the stream inside TLS.
    pub async fn connect_tls(self, tls: &ClientTls, server_name: &str) -> Result<Stream, TlsError> {
        let name =
            ServerName::try_from(server_name.to_owned()).map_err(|_| TlsError::ServerName(server_name.to_owned()))?;
        let peer = self.peer.clone();
        let local = self.local.clone();
        match TlsConnector::from(tls.config.clone()).connect(name, self.buffered()).await {
            Ok(stream) => Ok(Stream { kind: StreamKind::Tls(Box::new(TlsStream::Client(stream))), peer, local }),
            Err(source) => Err(TlsError::Handshake { peer, source }),
        }
    }
}

#[expect(deprecated, reason = "post-quantum key exchange needs aws-lc, a second library of cryptography beside ring")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn client_verifier(roots_pem: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(roots_pem)? {
        roots.add(certificate).map_err(TlsError::Config)?;
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|failure| TlsError::Pem(failure.to_string()))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err(TlsError::Pem("no certificate in it".to_owned())),
        Ok(found) => Ok(found),
        Err(failure) => Err(TlsError::Pem(failure.to_string())),
    }
}

/// Accepts any certificate, but still checks that the server holds its key.
#[derive(Debug)]
struct AcceptAnyCertificate {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
