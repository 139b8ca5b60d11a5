//! The certificate for clients, and the one that a node shows to other nodes.

use std::path::Path;

use cli::output::shell_word;
use i18n::sentence;
use node::certificates::{self, NodeCertificates};
use platform::tls::{ServerTls, TlsError, validity};
use serde::{Deserialize, Serialize};

use super::directories::read_document;
use super::files::{self, Permissions};
use super::finding::{Finding, Findings, Severity};
use super::setup::Setup;

/// The code of the server's finding about expiring certificates, whose texts are used here too.
const EXPIRING: &str = "certificate_expiring";
const WARN_BEFORE_MS: u64 = 14 * 86_400_000;

#[derive(Serialize, Deserialize)]
pub struct Certificates {
    for_clients: Option<KeyPair>,
    node_ends_ms: Option<u64>,
}

impl Certificates {
    pub fn gather(setup: &Setup) -> Certificates {
        let server = &setup.server;
        let pair = server.tls_cert.as_ref().zip(server.tls_key.as_ref());
        let held = server.dirs.iter().filter_map(|dir| read_document(&dir.join(certificates::FILE)));
        Certificates {
            for_clients: pair.map(|(certificate, key)| KeyPair::gather(certificate, key, setup.uid)),
            node_ends_ms: held.map(|held: NodeCertificates| held.ends.saturating_mul(1000)).max(),
        }
    }

    pub fn check(&self, host: &str, now_ms: u64, found: &mut Findings) {
        if let Some(pair) = &self.for_clients {
            pair.check(now_ms, found);
        }
        // A running server has reported expiry itself.
        if found.has(EXPIRING) {
            return;
        }
        let gateway_ends_ms = self.for_clients.as_ref().and_then(|pair| pair.valid_ms).map(|(_, ends)| ends);
        for (kind, remedy, ends) in [
            ("certificate.gateway", "remedy", gateway_ends_ms),
            ("certificate.node", "remedy_internal", self.node_ends_ms),
        ] {
            let Some(ends) = ends.filter(|ends| ends.saturating_sub(now_ms) < WARN_BEFORE_MS) else { continue };
            let (severity, cause) =
                if ends < now_ms { (Severity::Error, "cause_past") } else { (Severity::Warning, "cause") };
            let [title, cause, remedy] = ["title", cause, remedy].map(|part| {
                sentence!(
                    &format!("finding.{EXPIRING}.{part}"),
                    certificate = sentence!(kind),
                    machine = host,
                    at = ends
                )
            });
            found.push(Finding { code: EXPIRING.to_owned(), severity, title: Some(title), cause, remedy });
        }
    }
}

#[derive(Serialize, Deserialize)]
struct KeyPair {
    certificate_path: String,
    key_path: String,
    defect: Option<Defect>,
    valid_ms: Option<(u64, u64)>,
    is_key_public: bool,
}

/// What is wrong with a certificate or key. It carries no message from the PEM parser, because that may quote a line of
/// the key.
#[derive(Serialize, Deserialize)]
enum Defect {
    Unreadable(String),
    Malformed,
    OtherKey,
}

impl KeyPair {
    fn gather(certificate: &Path, key: &Path, uid: u32) -> KeyPair {
        let read = |path: &Path| {
            let is_denied = Permissions::of(path).is_some_and(|found| found.denies(uid, Permissions::READ));
            files::read(path)
                .ok()
                .map(platform::text_file::pem)
                .filter(|_| !is_denied)
                .ok_or_else(|| Defect::Unreadable(path.display().to_string()))
        };
        let load = || {
            ServerTls::from_pem(&read(certificate)?, &read(key)?).map_err(|error| match error {
                TlsError::Config(_) => Defect::OtherKey,
                _ => Defect::Malformed,
            })
        };
        let valid = read(certificate).ok().and_then(|pem| validity::of_pem(&pem));
        KeyPair {
            certificate_path: certificate.display().to_string(),
            key_path: key.display().to_string(),
            defect: load().err(),
            valid_ms: valid.map(|valid| (valid.not_before_s * 1000, valid.not_after_s * 1000)),
            is_key_public: files::is_public(key),
        }
    }

    fn check(&self, now_ms: u64, found: &mut Findings) {
        let path = shell_word(&self.certificate_path);
        let key = shell_word(&self.key_path);
        match &self.defect {
            Some(Defect::Unreadable(file)) => found.error(sentence!("certificate_unreadable", path = shell_word(file))),
            Some(Defect::Malformed) => found.error(sentence!("certificate_malformed", path = path, key = key)),
            Some(Defect::OtherKey) => found.error(sentence!("certificate_other_key", path = path, key = key)),
            None => {}
        }
        if self.is_key_public {
            found.warning(sentence!("secret_exposed", path = key));
        }
        if let Some((begins, _)) = self.valid_ms.filter(|(begins, _)| now_ms < *begins) {
            found.error(sentence!("certificate_not_yet_valid", path = path, begins = begins));
        }
    }
}
