//! Requests for APIs that other stores serve on their S3 port and Bixi does not.
//!
//! Their clients sign for another service or for no region. A signature error would send their users looking for a
//! wrong key, so most are refused before they are authenticated.

use client::error::ObjectError;
use http::Method;
use http::request::Parts;
use telemetry::audit::note::AuditNote;
use types::ids::RequestId;
use types::names::BucketName;

use crate::authentication::signature::other_service;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::iam;
use crate::protocol::reply::Reply;
use crate::protocol::target::RequestTarget;

/// What follows `/minio/` in the paths of MinIO's own APIs.
const MINIO_PATHS: [&str; 4] = ["admin/v", "kms/v", "v2/metrics/", "metrics/v3"];

/// Refuses MinIO's own APIs, and AWS's services that speak JSON (SQS, KMS and others).
pub(super) async fn refuse(gateway: &Gateway, parts: &Parts, target: &RequestTarget) -> S3Result<()> {
    let is_json_call =
        target.bucket.is_none() && parts.method == Method::POST && parts.headers.contains_key("x-amz-target");
    if is_json_call {
        return Err(other_service());
    }
    let rest = parts.uri.path().strip_prefix("/minio/").filter(|_| target.bucket.as_deref() == Some("minio"));
    let has_minio_path = rest.is_some_and(|rest| MINIO_PATHS.iter().any(|path| rest.starts_with(path)));
    if has_minio_path && Box::pin(means_minio(gateway, parts)).await {
        let why =
            "MinIO's admin API is not implemented. Use the bixi command, or AWS's IAM API for users and policies.";
        return Err(S3Error::new(Code::NotImplemented, why));
    }
    Ok(())
}

/// Whether a request under `/minio/` is meant for MinIO's own API. It addresses a key instead if a bucket called
/// `minio` exists and the client is not MinIO's admin library.
async fn means_minio(gateway: &Gateway, parts: &Parts) -> bool {
    let agent = parts.headers.get(http::header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let name = BucketName::new("minio").expect("a valid name");
    agent.is_some_and(|agent| agent.contains("madmin"))
        || matches!(gateway.objects.bucket(&name).await, Err(ObjectError::NoSuchBucket))
}

/// Refuses requests to the S3 Control API, whose paths look like keys in a bucket `v20180820`. Terraform's provider
/// asks that API for a bucket's tags, and falls back to S3's own calls after an error with this code and in this form.
pub(super) fn refuse_s3_control(parts: &Parts, audit: &AuditNote, request_id: RequestId) -> Option<Reply> {
    if !parts.uri.path().starts_with("/v20180820/") || !parts.headers.contains_key("x-amz-account-id") {
        return None;
    }
    let error = S3Error::new(Code::MethodNotAllowed, "S3 Control is not implemented");
    audit.error(error.code.name());
    Some(iam::error_reply(&error, "http://awss3control.amazonaws.com/doc/2018-08-20/", request_id))
}
