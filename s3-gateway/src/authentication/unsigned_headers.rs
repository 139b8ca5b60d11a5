//! What `compatibility = "minio"` does with the headers that a signature of Version 4 leaves out. MinIO obeys most of
//! them, and AWS refuses the request.
//!
//! Invariant: an unsigned header never changes what a request does. It is dropped, or it only adds a check, or the
//! request is refused.

use http::header::{AUTHORIZATION, EXPECT};
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use s3_client::uri::Query;

use super::signature::{self, ALGORITHM, Endpoint, PAYLOAD_HASH, SignatureLocation};
use crate::body::chunk_signature::EMPTY_SHA256;
use crate::protocol::acl_request;
use crate::protocol::checksum::{self, ChecksumKind};

/// Drops the unsigned headers that may go, and adds those that the signature implies.
pub(super) fn prepare(parts: &mut Parts, query: &Query) {
    match parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes) {
        Some(value) if value.starts_with(ALGORITHM.as_bytes()) => {
            parts.headers.entry(PAYLOAD_HASH).or_insert(HeaderValue::from_static(EMPTY_SHA256));
        }
        // A web page's own credentials come along when it follows a link.
        Some(value) if !value.starts_with(b"AWS") => drop(parts.headers.remove(AUTHORIZATION)),
        _ => {}
    }
    let Ok(authorization) = signature::read(parts, Endpoint::S3Anywhere) else { return };
    let is_signed = |name: &str| authorization.signed_headers.iter().any(|signed| signed == name);
    if is_signed(EXPECT.as_str()) {
        // Proxies answer this header themselves and remove it.
        parts.headers.entry(EXPECT).or_insert(HeaderValue::from_static("100-continue"));
    }
    let may_go = |name: &str, value: &HeaderValue| match name {
        "x-amz-user-agent" | "x-amz-request-payer" | "x-amz-sdk-checksum-algorithm" => true,
        "x-amz-date" => authorization.location == SignatureLocation::Query,
        _ if !name.starts_with("x-amz-") || is_harmless(name) => false,
        _ if acl_request::is_acl_header(name) => true,
        _ => query.pairs().iter().any(|(signed, same)| signed.eq_ignore_ascii_case(name) && value == same),
    };
    let dropped =
        parts.headers.iter().filter(|(name, value)| !is_signed(name.as_str()) && may_go(name.as_str(), value));
    for name in dropped.map(|(name, _)| name.clone()).collect::<Vec<HeaderName>>() {
        parts.headers.remove(name);
    }
    // An unsigned checksum must not take the place of one that the query has signed.
    for (name, _) in query.pairs().iter().filter(|(name, value)| checksum::is_of_some_bytes(name, value)) {
        if !is_signed(&name.to_ascii_lowercase()) {
            parts.headers.remove(name);
        }
    }
}

/// Whether the signature depends on this header in another way, or the header only adds a check.
pub(super) fn is_harmless(name: &str) -> bool {
    matches!(name, "x-amz-date" | PAYLOAD_HASH | "x-amz-security-token" | "x-amz-checksum-mode")
        || ChecksumKind::by_header(name).is_some()
}
