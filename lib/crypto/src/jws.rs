//! Verifies JSON Web Signatures (RFC 7518, section 3). Only public-key algorithms exist here: no `none`, no HMAC.

use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};

/// The algorithms that [`PublicKey::verifies`] knows.
pub const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519"];

/// A signer's key. Numbers are big-endian.
#[derive(Clone, Debug)]
pub enum PublicKey {
    /// Of 2,048 to 8,192 bits.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point on P-256 or P-384.
    Elliptic {
        x: Vec<u8>,
        y: Vec<u8>,
    },
    Ed25519(Vec<u8>),
}

impl PublicKey {
    /// Whether `signed` is this key's signature of `message` under `algorithm`, such as `RS256`.
    pub fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        match self {
            PublicKey::Rsa { modulus, exponent } => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                // Some providers publish the modulus with a sign byte.
                let n = modulus.strip_prefix(&[0]).unwrap_or(modulus);
                RsaPublicKeyComponents { n, e: exponent.as_slice() }.verify(parameters, message, signed).is_ok()
            }
            PublicKey::Elliptic { x, y } => {
                let parameters = match algorithm {
                    "ES256" => &signature::ECDSA_P256_SHA256_FIXED,
                    "ES384" => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => return false,
                };
                UnparsedPublicKey::new(parameters, [&[4][..], x, y].concat()).verify(message, signed).is_ok()
            }
            PublicKey::Ed25519(point) => {
                matches!(algorithm, "EdDSA" | "Ed25519")
                    && UnparsedPublicKey::new(&signature::ED25519, point).verify(message, signed).is_ok()
            }
        }
    }
}
