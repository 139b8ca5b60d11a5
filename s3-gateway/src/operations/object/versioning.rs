//! The version that a request names.

use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo};
use client::object::version_id::{self, NULL_ID};
use http::HeaderMap;
use proto::rows::Versioning;
use proto::version::ObjectUpdate;

use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

/// How often a request reads an object again that keeps being replaced under it.
pub const ATTEMPTS_MAX: usize = 8;

/// The version that an id names. An id that the bucket never gave out is not found if it is well-formed, else invalid.
pub fn version(bucket: &BucketInfo, id: Option<&str>) -> S3Result<Option<u64>> {
    let Some(id) = id else { return Ok(None) };
    let is_well_formed =
        id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    match version_id::parse(bucket, id) {
        Some(version) => Ok(Some(version)),
        None if is_well_formed => Err(S3Error::from(Code::NoSuchVersion).field("VersionId", id)),
        None if id.is_empty() => Err(invalid_argument("versionId", id, "Version id cannot be the empty string")),
        None => Err(invalid_argument("versionId", id, "Invalid version id specified")),
    }
}

/// The object or version that the request points at.
pub async fn target(call: &Call, bucket: &BucketInfo) -> S3Result<ObjectInfo> {
    let id = call.target.query.get("versionId");
    let found = call.gateway.objects.head_version(bucket, &call.key()?, version(bucket, id)?).await;
    found.map_err(|error| lookup_error(call, id, error))
}

/// [`target`] for a request that reads the object's bytes. It may come with its data key.
pub async fn target_to_read(call: &Call, bucket: &BucketInfo) -> S3Result<ObjectInfo> {
    let id = call.target.query.get("versionId");
    let found = call.gateway.objects.head_with_data_key(bucket, &call.key()?, version(bucket, id)?).await;
    found.map_err(|error| lookup_error(call, id, error))
}

fn lookup_error(call: &Call, id: Option<&str>, error: ObjectError) -> S3Error {
    match S3Error::from(error) {
        error if error.code == Code::NoSuchVersion => error.field("VersionId", id.unwrap_or("")),
        error if error.code == Code::MethodNotAllowed => error.field("Method", call.parts.method.as_str()),
        error => error,
    }
}

/// Changes the object or version that the request points at.
pub async fn update(call: &Call, bucket: &BucketInfo, update: ObjectUpdate) -> S3Result<Reply> {
    update_with(call, bucket, async |_| Ok(update.clone())).await
}

/// As [`update`], for an update that depends on the version as it is.
pub async fn update_with(
    call: &Call,
    bucket: &BucketInfo,
    update: impl AsyncFn(&ObjectInfo) -> S3Result<ObjectUpdate>,
) -> S3Result<Reply> {
    for _ in 0..ATTEMPTS_MAX {
        let object = target(call, bucket).await?;
        match call.gateway.objects.update(bucket, &object, update(&object).await?).await {
            Err(ObjectError::Replaced) => {}
            result => return Ok(result.map(|()| with_id(Reply::ok(), bucket, &object))?),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Adds the header with the id of the version that was read.
pub fn with_id(mut reply: Reply, bucket: &BucketInfo, object: &ObjectInfo) -> Reply {
    id_header(&mut reply.headers, "x-amz-version-id", bucket, object);
    reply
}

/// Buckets that never had versions show no ids.
pub fn id_header(out: &mut HeaderMap, name: &str, bucket: &BucketInfo, object: &ObjectInfo) {
    if bucket.versioning != Versioning::Unversioned || object.version != NULL_ID {
        headers::set(out, name, &object.version);
    }
}
