//! Rewrites a request that was written for MinIO, between its authentication and its authorization.

use http::Method;
use http::request::Parts;

use crate::authentication::Authenticated;
use crate::errors::S3Result;
use crate::gateway::Gateway;
use crate::operations::leading_slashes;
use crate::protocol::headers;
use crate::protocol::minio::{self, CopySource};
use crate::protocol::target::RequestTarget;

const COPY_SOURCE: &str = "x-amz-copy-source";

pub(super) async fn rewrite(
    gateway: &Gateway,
    caller: &Authenticated,
    parts: &mut Parts,
    target: &mut RequestTarget,
) -> S3Result<()> {
    minio::rewrite_headers(&parts.method, &mut parts.headers);
    minio::rewrite_query(&mut target.query);
    if matches!(parts.method, Method::PUT | Method::POST) && caller.has_signed_query() {
        minio::take_stored_from_query(&mut parts.headers, &target.query);
    }
    let text = parts.headers.get(COPY_SOURCE).and_then(|value| str::from_utf8(value.as_bytes()).ok());
    if let Some(mut source) = text.and_then(CopySource::read) {
        leading_slashes::resolve(gateway, &source.bucket, &mut source.key).await?;
        headers::set(&mut parts.headers, COPY_SOURCE, &source.header());
    }
    Ok(())
}
