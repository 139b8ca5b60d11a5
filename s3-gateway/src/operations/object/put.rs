//! PutObject: stream, check, commit.

use client::error::ObjectError;
use client::object::api::{BucketInfo, WriteConditions};
use types::names::ObjectKey;

use super::write;
use crate::body::default_checksum::DefaultChecksum;
use crate::body::receive;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

/// `PUT /BUCKET/KEY`.
pub async fn object(call: &mut Call) -> S3Result<Reply> {
    let conditions = call.write_conditions()?;
    store(call, conditions).await
}

pub(super) async fn store(call: &mut Call, conditions: WriteConditions) -> S3Result<Reply> {
    let expected = receive::expected(&call.parts.headers)?;
    let key = call.key()?;
    let bucket = call.bucket().await?;
    let mut meta = write::requested_meta(call, &bucket).await?;
    let mut writer = call.gateway.objects.class_writer(&bucket, &meta.storage_class).await?;
    encryption::begin_object(call, &bucket, &mut meta, &mut writer).await?;
    let mut payload = call.payload()?;
    let default = DefaultChecksum::of_object(expected.announced.kind);
    let Gateway { platform, md5_queue, .. } = &*call.gateway;
    let received =
        receive::into_writer(platform, md5_queue, &mut payload, &mut writer, &expected, None, default).await?;
    received.store_in(&mut meta);
    let info = call.gateway.objects.put(&bucket, &key, writer, meta, &conditions).await;
    let info = match info {
        Ok(info) => info,
        Err(error) => return Err(refusal(call, error, &bucket, &key, &conditions).await),
    };
    let mut reply = Reply::ok().with("etag", &format!("\"{}\"", info.meta.etag));
    headers::checksum_headers(&mut reply.headers, &info.meta.checksums, &info.meta.checksum_type);
    Ok(write::created(reply, call, &bucket, &info))
}

/// Returns the S3 error for a refused write, which names the condition that failed. As in AWS, `If-Match` on an absent
/// key gives NoSuchKey.
pub async fn refusal(
    call: &Call,
    error: ObjectError,
    bucket: &BucketInfo,
    key: &ObjectKey,
    conditions: &WriteConditions,
) -> S3Error {
    if !matches!(error, ObjectError::PreconditionFailed) {
        return error.into();
    }
    let condition = if conditions.absent || conditions.etag.is_none() { "If-None-Match" } else { "If-Match" };
    if conditions.etag.is_some() && matches!(call.gateway.objects.head(bucket, key).await, Err(ObjectError::NoSuchKey))
    {
        return Code::NoSuchKey.into();
    }
    S3Error::from(Code::PreconditionFailed).field("Condition", condition)
}
