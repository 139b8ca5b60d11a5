//! Mutual TLS between the processes of a cluster: both ends show a certificate of the cluster's own authority, and a
//! certificate lists its holder's roles as URI names.
//!
//! TLS 1.3 only. A certificate must carry the cluster's DNS name, so that one of another cluster
//! is refused even if both were made by the same authority. What the URI names mean is the
//! business of the layer above. Certificates are exchanged without a restart: connections that
//! are open go on, new ones use the new certificate.
//!
//! On a simulated stream the two ends exchange their certificates and check them at the virtual time, and nothing is
//! encrypted: TLS's nonces would not follow from the seed.

use std::sync::Arc;
use std::time::Duration;

use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use types::checksum::crc64;

use super::{TlsError, certificates, provider, validity};
use crate::clock::Clock;
use crate::net::{MEMBER_TLS_BYTES, Stream, StreamKind};
use crate::shared::Shared;

/// A process's certificate and trusted authorities. Cheap to clone; clones change together, on all reactors.
#[derive(Clone)]
pub struct MutualTls(Arc<TlsState>);

struct TlsState {
    /// The DNS name every member's certificate carries.
    name: String,
    configs: Shared<Configs>,
    generation: Shared<u64>,
    /// A checksum of the trusted authorities.
    trust: Shared<u64>,
    expiry_s: Shared<[u64; 2]>,
}

/// The certificate that the other end of a connection showed.
pub struct Shown(CertificateDer<'static>);

impl Shown {
    /// The peer certificate of a stream; `None` if the stream does not use TLS.
    pub fn on(stream: &Stream) -> Option<Shown> {
        match &stream.kind {
            StreamKind::Tls(inside) => {
                inside.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned().map(Shown)
            }
            StreamKind::Simulated(stream) => stream.peer_certificate.clone().map(|der| Shown(der.into())),
            _ => None,
        }
    }
}

#[derive(Clone)]
struct Configs {
    own: CertificateDer<'static>,
    oldest_authority_expiry_s: u64,
    verifier: Arc<dyn ClientCertVerifier>,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl MutualTls {
    /// Creates the configuration from the trusted authorities, this process's certificate chain (leaf first) and its
    /// key, all PEM. `name` is the DNS name that the certificates of all members carry.
    ///
    /// Fails if any of them is unusable, which is a configuration mistake.
    pub fn new(name: &str, ca_pem: &[u8], cert_pem: &[u8], key_pem: &[u8]) -> Result<MutualTls, TlsError> {
        if ServerName::try_from(name.to_owned()).is_err() {
            return Err(TlsError::ServerName(name.to_owned()));
        }
        let configs = Shared::new(Configs::new(name, ca_pem, cert_pem, key_pem)?);
        Ok(MutualTls(Arc::new(TlsState {
            name: name.to_owned(),
            configs,
            generation: Shared::new(0),
            trust: Shared::new(crc64(ca_pem)),
            expiry_s: Shared::new([cert_pem, ca_pem].map(latest_expiry_s)),
        })))
    }

    /// Uses other certificates from now on. On an error the present ones stay.
    ///
    /// # Errors
    /// As of [`MutualTls::new`].
    pub fn replace(&self, ca_pem: &[u8], cert_pem: &[u8], key_pem: &[u8]) -> Result<(), TlsError> {
        let configs = Configs::new(&self.0.name, ca_pem, cert_pem, key_pem)?;
        self.0.configs.set(configs);
        *self.0.generation.lock() += 1;
        self.0.trust.set(crc64(ca_pem));
        self.0.expiry_s.set([cert_pem, ca_pem].map(latest_expiry_s));
        Ok(())
    }

    /// A checksum of the trusted authorities. It is equal in all processes that trust the same authorities in the same
    /// order.
    pub fn trust(&self) -> u64 {
        self.0.trust.get()
    }

    /// When the own certificate and the newest authority expire, in Unix seconds.
    pub fn expiry_s(&self) -> [u64; 2] {
        self.0.expiry_s.get()
    }

    /// When the oldest of the trusted authorities expires, in Unix seconds.
    pub fn oldest_authority_expiry_s(&self) -> u64 {
        self.0.configs.lock().oldest_authority_expiry_s
    }

    /// Rises with each [`MutualTls::replace`].
    pub fn generation(&self) -> u64 {
        self.0.generation.get()
    }

    /// Whether a caller's certificate is good at `unix_ms`, by the authorities trusted now.
    pub fn trusts(&self, shown: &Shown, unix_ms: u64) -> bool {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(unix_ms));
        let verifier = self.0.configs.lock().verifier.clone();
        verifier.verify_client_cert(&shown.0, &[], now).is_ok()
    }

    /// Shakes hands as the server. Returns the stream inside TLS and the URI names of the other
    /// end's certificate.
    ///
    /// # Errors
    /// The other end has no certificate of the cluster, or went away.
    pub async fn accept(&self, stream: Stream) -> Result<(Stream, Vec<String>), TlsError> {
        if let StreamKind::Simulated(simulated) = &stream.kind {
            return self.simulate(Clock::simulated(simulated.process.clone()), stream).await;
        }
        let server = self.0.configs.lock().server.clone();
        let peer = stream.peer.clone();
        let local = stream.local.clone();
        let inside = TlsAcceptor::from(server)
            .accept_with(stream.buffered_for_member(), |session| session.set_buffer_limit(Some(MEMBER_TLS_BYTES)))
            .await
            .map_err(|source| TlsError::Handshake { peer: peer.clone(), source })?;
        let leaf = inside.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let names = self.member_names(leaf, &peer)?;
        Ok((Stream { kind: StreamKind::Tls(Box::new(TlsStream::Server(inside))), peer, local }, names))
    }

    /// Shakes hands as a client. Returns the stream inside TLS and the URI names of the other
    /// end's certificate.
    ///
    /// # Errors
    /// The other end has no certificate of the cluster, refuses ours, or went away. With TLS 1.3
    /// a refusal of ours may show only at the first read.
    pub async fn connect(&self, stream: Stream) -> Result<(Stream, Vec<String>), TlsError> {
        if let StreamKind::Simulated(simulated) = &stream.kind {
            return self.simulate(Clock::simulated(simulated.process.clone()), stream).await;
        }
        let client = self.0.configs.lock().client.clone();
        let peer = stream.peer.clone();
        let local = stream.local.clone();
        let name = ServerName::try_from(self.0.name.clone()).map_err(|_| TlsError::ServerName(self.0.name.clone()))?;
        let inside = TlsConnector::from(client)
            .connect_with(name, stream.buffered_for_member(), |session| {
                session.set_buffer_limit(Some(MEMBER_TLS_BYTES))
            })
            .await
            .map_err(|source| TlsError::Handshake { peer: peer.clone(), source })?;
        let leaf = inside.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let names = self.member_names(leaf, &peer)?;
        Ok((Stream { kind: StreamKind::Tls(Box::new(TlsStream::Client(inside))), peer, local }, names))
    }

    /// The handshake of either end of a simulated stream.
    async fn simulate(&self, clock: Clock, mut stream: Stream) -> Result<(Stream, Vec<String>), TlsError> {
        let own = self.0.configs.lock().own.clone();
        let peer = stream.peer.clone();
        let exchange = async {
            stream.write_all(&[&(own.len() as u16).to_be_bytes(), own.as_ref()].concat()).await?;
            let mut der = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut der).await?;
            let shown = Shown(der.into());
            if !self.trusts(&shown, clock.unix_ms()) {
                return Err(std::io::Error::new(
                    std::io::ErrorKind::PermissionDenied,
                    "its certificate is not trusted",
                ));
            }
            Ok(shown)
        };
        let Shown(leaf) = exchange.await.map_err(|source| TlsError::Handshake { peer: peer.clone(), source })?;
        let names = self.member_names(Some(&leaf), &peer)?;
        if let StreamKind::Simulated(simulated) = &mut stream.kind {
            simulated.peer_certificate = Some(leaf.to_vec());
        }
        Ok((stream, names))
    }

    /// The URI names of a verified certificate, if it is a member's.
    fn member_names(&self, leaf: Option<&CertificateDer<'_>>, peer: &str) -> Result<Vec<String>, TlsError> {
        let refused = |why: &str| TlsError::Handshake {
            peer: peer.to_owned(),
            source: std::io::Error::new(std::io::ErrorKind::PermissionDenied, why.to_owned()),
        };
        let leaf = leaf.ok_or_else(|| refused("it shows no certificate"))?;
        let parsed =
            webpki::EndEntityCert::try_from(leaf).map_err(|error| refused(&format!("its certificate: {error}")))?;
        let name = ServerName::try_from(self.0.name.as_str()).map_err(|_| TlsError::ServerName(self.0.name.clone()))?;
        parsed
            .verify_is_valid_for_subject_name(&name)
            .map_err(|_| refused("its certificate is not of this cluster"))?;
        Ok(parsed.valid_uri_names().map(str::to_owned).collect())
    }
}

fn latest_expiry_s(pem: &[u8]) -> u64 {
    expiries_s(pem).max().unwrap_or(0)
}

fn expiries_s(pem: &[u8]) -> impl Iterator<Item = u64> {
    let all = certificates(pem).unwrap_or_default();
    all.into_iter().filter_map(|one| validity::of_der(&one)).map(|validity| validity.not_after_s)
}

impl Configs {
    fn new(name: &str, ca_pem: &[u8], cert_pem: &[u8], key_pem: &[u8]) -> Result<Configs, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(ca_pem)? {
            roots.add(certificate).map_err(TlsError::Config)?;
        }
        let roots = Arc::new(roots);
        let chain = certificates(cert_pem)?;
        // A certificate of another cluster is reported now, not at each connection.
        let leaf = webpki::EndEntityCert::try_from(&chain[0]).map_err(|error| TlsError::Pem(error.to_string()))?;
        let server_name = ServerName::try_from(name).map_err(|_| TlsError::ServerName(name.to_owned()))?;
        leaf.verify_is_valid_for_subject_name(&server_name)
            .map_err(|_| TlsError::Pem(format!("the certificate is not made for {name}")))?;
        let key = || PrivateKeyDer::from_pem_slice(key_pem).map_err(|failure| TlsError::Pem(failure.to_string()));
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|failure| TlsError::Pem(failure.to_string()))?;
        let versions = [&rustls::version::TLS13];
        let server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions)
            .map_err(TlsError::Config)?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain.clone(), key()?)
            .map_err(TlsError::Config)?;
        let own = chain[0].clone();
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions)
            .map_err(TlsError::Config)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key()?)
            .map_err(TlsError::Config)?;
        // A resumed session would bypass certificates that were exchanged since.
        client.resumption = rustls::client::Resumption::disabled();
        Ok(Configs {
            oldest_authority_expiry_s: expiries_s(ca_pem).min().unwrap_or(0),
            own,
            verifier,
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }
}
