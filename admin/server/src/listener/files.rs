//! Serves the console's built files under its content security policy.

use admin_api::body::Encoded;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method};

use super::response::{self, AdminResponse};

/// The path, media type and content of each file.
pub type Files = &'static [(&'static str, &'static str, &'static [u8])];

/// No inline code or styles, nothing from another origin, and no frames.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The response, if the request is for one of the files.
pub(super) fn respond(files: Files, parts: &Parts) -> Option<AdminResponse> {
    // A signed request comes from an S3 client that has the wrong port, and is better served by an error.
    if !matches!(parts.method, Method::GET | Method::HEAD) || parts.headers.contains_key("authorization") {
        return None;
    }
    let &(_, content_type, content) = files.iter().find(|(path, ..)| *path == parts.uri.path())?;
    let etag = format!("\"{:016x}\"", types::checksum::crc64(content));
    let is_cached = parts.headers.get("if-none-match").is_some_and(|known| *known == etag);
    let (status, body) = if is_cached { (304, Bytes::new()) } else { (200, Bytes::from_static(content)) };
    let mut response = response::encoded(Encoded { status, content_type, body });
    let headers = response.headers_mut();
    headers.insert("content-security-policy", HeaderValue::from_static(POLICY));
    headers.insert("cache-control", HeaderValue::from_static("no-cache"));
    s3_gateway::protocol::headers::set(headers, "etag", &etag);
    Some(response)
}
