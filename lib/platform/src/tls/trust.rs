//! How a client verifies servers.
//!
//! A server passes whose certificate descends from a given authority, or is itself one of the given certificates: what
//! `openssl req -x509` makes is its own authority, which rustls refuses from a server, and often names no host. To hold
//! the key of the very certificate that was given is proof enough: its dates do not count then, and its names only if
//! it has some.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// Accepts certificates by chain, by exact match or by fingerprint.
#[derive(Debug)]
pub(super) struct Trust {
    provider: Arc<CryptoProvider>,
    /// Absent if no authority is given.
    by_descent: Option<Arc<WebPkiServerVerifier>>,
    exactly: Vec<CertificateDer<'static>>,
    fingerprint: Option<[u8; 32]>,
}

impl Trust {
    /// Trusts the certificates that descend from `roots`, those in `exactly` as they are, and the one whose SHA-256 is
    /// `fingerprint`.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        roots: RootCertStore,
        exactly: Vec<CertificateDer<'static>>,
        fingerprint: Option<[u8; 32]>,
    ) -> Result<Trust, rustls::client::VerifierBuilderError> {
        let by_descent = if roots.is_empty() {
            None
        } else {
            Some(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()?)
        };
        Ok(Trust { provider, by_descent, exactly, fingerprint })
    }

    fn knows(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
        let digest = || ring::digest::digest(&ring::digest::SHA256, certificate);
        self.exactly.iter().any(|known| known == certificate) && has_name(certificate, name)
            || self.fingerprint.is_some_and(|known| known == digest().as_ref())
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.knows(certificate, name) {
            return Ok(ServerCertVerified::assertion());
        }
        match &self.by_descent {
            Some(verifier) => verifier.verify_server_cert(certificate, chain, name, ocsp, now),
            None => Err(rustls::CertificateError::UnknownIssuer.into()),
        }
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

/// Whether the certificate is issued for `name`, or has no names.
fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    match webpki::EndEntityCert::try_from(certificate).map(|parsed| parsed.verify_is_valid_for_subject_name(name)) {
        Ok(Ok(())) => true,
        Ok(Err(webpki::Error::CertNotValidForName(context))) => context.presented.is_empty(),
        _ => false,
    }
}
