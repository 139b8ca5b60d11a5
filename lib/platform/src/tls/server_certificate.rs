//! The certificate that a server shows, which can be exchanged while it serves.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use super::{TlsError, certificates, provider};

/// Certificate chain and key of the moment.
#[derive(Debug)]
pub(super) struct Exchangeable {
    now: RwLock<Arc<CertifiedKey>>,
}

impl Exchangeable {
    pub(super) fn new(key: CertifiedKey) -> Exchangeable {
        Exchangeable { now: RwLock::new(Arc::new(key)) }
    }

    /// Replaces the certificate and key for new connections.
    pub(super) fn exchange(&self, key: CertifiedKey) {
        *self.now.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
    }

    pub(super) fn now(&self) -> Arc<CertifiedKey> {
        self.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ResolvesServerCert for Exchangeable {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.now())
    }
}

/// A certificate chain (leaf first) and its private key, both PEM, that belong together.
pub(super) fn certified_key(cert_pem: &[u8], key_pem: &[u8]) -> Result<CertifiedKey, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|failure| TlsError::Pem(failure.to_string()))?;
    let chain = certificates(cert_pem)?;
    if let Some(Err(webpki::Error::UnsupportedCertVersion)) = chain.first().map(webpki::EndEntityCert::try_from) {
        return Err(TlsError::OldCertificate);
    }
    CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Config)
}
