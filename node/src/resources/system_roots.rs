//! The certificate authorities that this machine trusts.

use std::path::PathBuf;

/// Where Linux distributions keep the authorities that a machine trusts.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns the certificates of the authorities that this machine trusts, in PEM; empty if there are none.
#[allow(clippy::disallowed_methods, reason = "a file of the machine, read once at the start")]
pub fn system_roots() -> Vec<u8> {
    let Some(chosen) = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from) else {
        return SYSTEM_ROOTS.iter().find_map(|file| std::fs::read(file).ok()).unwrap_or_default();
    };
    // The machine's own list would trust more than was asked for.
    platform::text_file::read_pem(&chosen).unwrap_or_else(|error| {
        tracing::warn!(file = %chosen.display(), %error, "no authority is trusted; correct SSL_CERT_FILE, or unset it");
        Vec::new()
    })
}
