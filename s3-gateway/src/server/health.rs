//! Unsigned health checks for load balancers and container engines. MinIO's paths are included because many
//! configurations use them. A signed request to such a path addresses the bucket of that name.

use http::{Method, StatusCode};

use crate::gateway::Gateway;
use crate::protocol::reply::Reply;

pub const LIVE_PATHS: [&str; 2] = ["/health/live", "/minio/health/live"];
pub const READY_PATHS: [&str; 4] =
    ["/health/ready", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read"];

/// Responds to a health check: 200, or 503 if the process is not ready.
pub(super) fn respond(gateway: &Gateway, parts: &http::request::Parts) -> Option<Reply> {
    let is_unsigned = !parts.headers.contains_key(http::header::AUTHORIZATION) && parts.uri.query().is_none();
    let wants_ready = READY_PATHS.contains(&parts.uri.path());
    let is_check = wants_ready || LIVE_PATHS.contains(&parts.uri.path());
    if !(is_check && is_unsigned && matches!(parts.method, Method::GET | Method::HEAD)) {
        return None;
    }
    let is_well = !wants_ready || gateway.can_serve();
    Some(Reply::empty(if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }))
}
