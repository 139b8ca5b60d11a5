//! Authentication: from a raw request to [`Authenticated`], which every handler requires.
//!
//! ```text
//! request --parse--> Authorization --lookup--> secret --canonical + keys--> signature equal? --> Authenticated
//! ```
//!
//! Leaves to others: what the identity may access (`gateway.rs`), and the bytes of the body, which are checked as they
//! stream (`body/`), before anything is committed.
//!
//! Invariants: identity and signature come from the same place (header or query, never both); an `x-amz-*` header that
//! arrived unsigned is refused; comparison takes constant time; nothing here prints a secret.

pub mod authorization;
pub mod canonical;
pub mod chunk_signature;
mod form;
pub mod keys;
pub mod policy_document;
pub mod signer;

use std::fmt::Write as _;

use client::object::api::{AccessKey, ObjectError};
use crypto::hash::{constant_time_eq, hex_decode, hex_encode, hmac_sha256, sha256};
use crypto::secret::Secret;
use http::request::Parts;

use self::authorization::{Authorization, SignatureLocation};
use self::canonical::Spelling;
use self::chunk_signature::{ChunkSigning, SignedHead};
use self::keys::SigningKeys;
use self::signer::UNSIGNED_PAYLOAD;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user the key belongs to.
    pub user: String,
    /// The key that signed.
    pub access_key: String,
    /// The root user may do everything.
    pub is_root: bool,
}

/// How the signature covers the body.
pub enum Payload {
    /// The signature says nothing about it.
    Unsigned,
    /// Its SHA-256 must be this, in hex as the client wrote it. A presigned request may carry a value that is not a
    /// valid hash.
    Exact(String),
    /// aws-chunked.
    Chunked {
        /// Each chunk is signed; `None` for unsigned chunks with a trailer.
        signing: Option<ChunkSigning>,
        /// Trailing headers follow the last chunk.
        trailer: bool,
    },
}

/// A request whose signature was verified. Only this module makes one.
pub struct Authenticated {
    /// The sender.
    pub identity: Identity,
    /// `20260131/us-east-1/s3/aws4_request`.
    pub scope: String,
    /// What the signature says about the body.
    pub payload: Payload,
    /// Private, so that other modules cannot construct this type.
    #[allow(dead_code)]
    proof: Proof,
}

/// A witness that [`verify`] has succeeded.
struct Proof;

/// Checks signatures for one region.
pub struct Verifier {
    region: String,
    keys: SigningKeys,
}

impl Verifier {
    /// For the region clients must sign for.
    pub fn new(region: &str) -> Verifier {
        Verifier { region: region.to_owned(), keys: SigningKeys::new(region) }
    }

    /// Turns a raw request into `Authenticated`; `lookup` finds the secret of an access key.
    pub async fn authenticate(
        &self,
        parts: &Parts,
        now_ms: u64,
        lookup: impl AsyncFnOnce(&str) -> Result<Option<AccessKey>, ObjectError>,
    ) -> S3Result<Authenticated> {
        let region = asked_by(parts).unwrap_or(&self.region);
        let authorization = authorization::read(parts, region)?;
        authorization.check_time(now_ms)?;
        authorization.check_signed_headers(&parts.headers)?;
        let key = lookup(&authorization.access_key).await?.ok_or_else(|| {
            S3Error::from(Code::InvalidAccessKeyId).field("AWSAccessKeyId", authorization.access_key.clone())
        })?;
        authorization.check_scope_date()?;
        let signing_key = if region == self.region {
            self.keys.derive(&key, &authorization.date)
        } else {
            Secret::new(keys::signing_key(key.secret_key.expose(), &authorization.date, region))
        };
        let head = verify(parts, &authorization, signing_key.expose())?;
        let payload = payload(&authorization, signing_key, head)?;
        let identity = Identity { user: key.user, access_key: key.access_key, is_root: key.is_root };
        Ok(Authenticated { identity, scope: authorization.scope, payload, proof: Proof })
    }
}

/// The signed region of a GetBucketLocation or ListBuckets, whose sender cannot know the right one yet. All other
/// requests must use the configured region.
fn asked_by(parts: &Parts) -> Option<&str> {
    let asks =
        parts.uri.query().is_some_and(|query| query.split('&').any(|part| matches!(part, "location" | "location=")));
    if parts.method != http::Method::GET || !asks && parts.uri.path() != "/" {
        return None;
    }
    let claimed = parts.headers.get("authorization")?.to_str().ok()?;
    let credential = claimed.split_once("Credential=")?.1.split(',').next()?;
    let region = credential.rsplit('/').nth(2)?;
    (!region.is_empty()).then_some(region)
}

/// Compares the signature with the one this request should have; returns what was signed.
fn verify(parts: &Parts, authorization: &Authorization, signing_key: &[u8]) -> S3Result<SignedHead> {
    let mut first = None;
    for spelling in [Spelling::Normal, Spelling::AsSent] {
        let canonical = canonical::request(parts, authorization, spelling);
        let to_sign = string_to_sign(authorization, &canonical);
        let expected = hmac_sha256(signing_key, &[to_sign.as_bytes()]);
        if hex_decode(&authorization.signature).is_some_and(|given| constant_time_eq(&given, &expected)) {
            return Ok(SignedHead {
                access_key: authorization.access_key.clone(),
                amz_date: authorization.amz_date.clone(),
                scope: authorization.scope.clone(),
                canonical,
                signature: hex_encode(&expected),
            });
        }
        first.get_or_insert((canonical, to_sign));
        // Clients that spell a path or query in their own way sign what they send.
        if !canonical::has_other_spelling(parts) {
            break;
        }
    }
    let (canonical, to_sign) = first.unwrap_or_default();
    Err(mismatch(&authorization.access_key, to_sign, &authorization.signature, &canonical))
}

/// The error for a wrong signature. It includes the expected string to sign, which helps client authors.
fn mismatch(access_key: &str, to_sign: String, given: &str, canonical: &[u8]) -> S3Error {
    let spelled = |bytes: &[u8]| {
        let mut text = String::with_capacity(bytes.len() * 3);
        for byte in bytes {
            let _ = write!(text, "{byte:02x} ");
        }
        text.truncate(text.trim_end().len());
        text
    };
    S3Error::from(Code::SignatureDoesNotMatch)
        .field("AWSAccessKeyId", access_key)
        .field("StringToSignBytes", spelled(to_sign.as_bytes()))
        .field("StringToSign", to_sign)
        .field("SignatureProvided", given)
        .field("CanonicalRequest", String::from_utf8_lossy(canonical).into_owned())
        .field("CanonicalRequestBytes", spelled(canonical))
}

fn string_to_sign(authorization: &Authorization, canonical: &[u8]) -> String {
    let digest = hex_encode(&sha256(canonical));
    format!("AWS4-HMAC-SHA256\n{}\n{}\n{digest}", authorization.amz_date, authorization.scope)
}

/// What the signed `x-amz-content-sha256` promises about the body, and one that was added to a presigned request.
fn payload(authorization: &Authorization, key: Secret<[u8; 32]>, head: SignedHead) -> S3Result<Payload> {
    let is_new = |added: &&str| *added != authorization.payload_hash && *added != UNSIGNED_PAYLOAD;
    if let Some(added) = authorization.added_hash.as_deref().filter(is_new) {
        if authorization.payload_hash != UNSIGNED_PAYLOAD {
            return Err(no_such_body(added));
        }
        return Ok(Payload::Exact(added.to_owned()));
    }
    let signed = |trailer| Payload::Chunked { signing: Some(ChunkSigning::new(key, head)), trailer };
    match authorization.payload_hash.as_str() {
        UNSIGNED_PAYLOAD => Ok(Payload::Unsigned),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Ok(signed(false)),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Ok(signed(true)),
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Ok(Payload::Chunked { signing: None, trailer: true }),
        // A mismatch is detected only when the body is read.
        text if authorization.carrier == SignatureLocation::Query || is_sha256(text) => {
            Ok(Payload::Exact(text.to_owned()))
        }
        text => Err(bad_payload_hash(text)),
    }
}

fn is_sha256(text: &str) -> bool {
    hex_decode(text).is_some_and(|bytes| bytes.len() == 32)
}

/// The error, as AWS sends it, for a presigned request whose payload hash no body can match.
fn no_such_body(hash: &str) -> S3Error {
    S3Error::from(Code::XAmzContentSHA256Mismatch).field("ClientComputedContentSHA256", hash)
}

fn bad_payload_hash(value: &str) -> S3Error {
    if value.starts_with("STREAMING-") {
        return S3Error::new(Code::NotImplemented, "This streaming signature algorithm is not implemented")
            .field("Header", "x-amz-content-sha256");
    }
    invalid_argument(
        "x-amz-content-sha256",
        value,
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
         STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid sha256 value.",
    )
}

#[cfg(test)]
mod tests;
