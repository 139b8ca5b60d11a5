//! From an operation to its handler.

use futures_util::future::LocalBoxFuture;
use telemetry::audit::note::AuditNote;
use types::ids::RequestId;

use crate::errors::{Code, S3Error, S3Result};
use crate::migration::listing;
use crate::operations::bucket::{self, create, list};
use crate::operations::call::Call;
use crate::operations::multipart::{self, complete, parts};
use crate::operations::object::{acl, attributes, copy, delete, get, object_lock, put, restore, rewrap, tagging};
use crate::operations::settings;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::target::RequestTarget;

/// Boxes the operation's future, so that an idle connection does not reserve memory for the largest one.
pub(super) fn run(operation: Operation, call: &mut Call) -> LocalBoxFuture<'_, S3Result<Reply>> {
    match operation {
        Operation::ListBuckets => Box::pin(bucket::list(call)),
        Operation::CreateBucket => Box::pin(create::bucket(call)),
        Operation::HeadBucket => Box::pin(bucket::head(call)),
        Operation::DeleteBucket => Box::pin(bucket::delete(call)),
        Operation::GetBucketLocation => Box::pin(bucket::location(call)),
        Operation::ReadSetting(setting) | Operation::PutSetting(setting) | Operation::RemoveSetting(setting) => {
            Box::pin(settings::run(call, setting))
        }
        Operation::GetObjectTagging => Box::pin(tagging::get(call)),
        Operation::PutObjectTagging => Box::pin(tagging::put(call)),
        Operation::DeleteObjectTagging => Box::pin(tagging::delete(call)),
        Operation::GetObjectRetention => Box::pin(object_lock::get_retention(call)),
        Operation::PutObjectRetention => Box::pin(object_lock::put_retention(call)),
        Operation::GetObjectLegalHold => Box::pin(object_lock::get_legal_hold(call)),
        Operation::PutObjectLegalHold => Box::pin(object_lock::put_legal_hold(call)),
        Operation::RestoreObject => Box::pin(restore::object(call)),
        Operation::UpdateObjectEncryption => Box::pin(rewrap::object(call)),
        Operation::GetAcl => Box::pin(acl::get(call)),
        Operation::PutAcl => Box::pin(acl::put(call)),
        Operation::ListObjects => Box::pin(list::v1(call, listing::merged)),
        Operation::ListObjectsV2 => Box::pin(list::v2(call, listing::merged)),
        Operation::ListObjectVersions => Box::pin(list::versions(call)),
        Operation::ListMultipartUploads => Box::pin(multipart::list_uploads(call)),
        Operation::DeleteObjects => Box::pin(delete::many(call)),
        Operation::GetObject | Operation::HeadObject => Box::pin(get::object(call)),
        Operation::PutObject => Box::pin(put::object(call)),
        Operation::CopyObject => Box::pin(copy::object(call)),
        Operation::DeleteObject => Box::pin(delete::one(call)),
        Operation::GetObjectAttributes => Box::pin(attributes::get(call)),
        Operation::CreateMultipartUpload => Box::pin(multipart::create(call)),
        Operation::UploadPart => Box::pin(parts::upload(call)),
        Operation::UploadPartCopy => Box::pin(copy::part(call)),
        Operation::ListParts => Box::pin(parts::list(call)),
        Operation::CompleteMultipartUpload => Box::pin(complete::complete(call)),
        Operation::AbortMultipartUpload => Box::pin(multipart::abort(call)),
    }
}

/// Runs an operation whose response may have begun before it ends, so that an error becomes a reply here.
pub(super) async fn run_to_reply(operation: Operation, mut call: Call, request_id: RequestId) -> Reply {
    match run(operation, &mut call).await {
        Ok(reply) => reply,
        Err(error) => {
            tracing::debug!(request = %request_id, operation = operation.name(), code = error.code.name(), "refused");
            AuditNote::of(&call.parts).error(error.code.name());
            let error = with_names(error, &call.target);
            Reply::error(&error, &call.target.resource(), request_id, &call.gateway.host_id)
        }
    }
}

/// Adds what AWS names in the errors about absent things.
pub(super) fn with_names(mut error: S3Error, target: &RequestTarget) -> S3Error {
    let (field, value) = match error.code {
        Code::NoSuchKey | Code::NoSuchVersion => ("Key", target.key.clone()),
        Code::NoSuchUpload | Code::InvalidPart => ("UploadId", target.query.get("uploadId").map(str::to_owned)),
        Code::NoSuchBucket | Code::BucketNotEmpty | Code::BucketAlreadyExists | Code::BucketAlreadyOwnedByYou => {
            ("BucketName", target.bucket.clone())
        }
        // A setting that the bucket does not have.
        code if code.status() == 404 && target.key.is_none() => ("BucketName", target.bucket.clone()),
        _ => return error,
    };
    if let Some(value) = value
        && error.fields.iter().all(|(known, _)| *known != field)
    {
        error.fields.push((field, value));
    }
    error
}
