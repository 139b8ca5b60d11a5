//! Responses of the admin listener, with the headers that keep a browser from running or sharing them.

use admin_api::body::{Encoded, ResponseBody};
use admin_api::error::{ApiError, ErrorDetail, ErrorResponse};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::{Either, Full};
use s3_gateway::server::outgoing::OutgoingBody;
use types::ids::RequestId;

/// A whole document, or the streamed response of the S3 gateway.
pub type AdminResponse = Response<Either<Full<Bytes>, OutgoingBody>>;

const PROTECTIONS: [(&str, &str); 5] = [
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The response with a whole document.
pub fn encoded(Encoded { status, content_type, body }: Encoded) -> AdminResponse {
    let mut response = Response::new(Either::Left(Full::new(body)));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    response.headers_mut().insert("content-type", HeaderValue::from_static(content_type));
    protect(response.headers_mut());
    response
}

/// The response to a request that was refused or failed.
pub fn error(ApiError { status, code, message }: ApiError, id: RequestId) -> AdminResponse {
    let error = ErrorDetail { code: code.to_owned(), message, request_id: id.to_string() };
    encoded(ErrorResponse { error }.encode(status))
}

/// Marks a response as passive, private data.
pub fn protect(headers: &mut HeaderMap) {
    for (name, value) in PROTECTIONS {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
