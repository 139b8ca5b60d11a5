//! From an operation to its handler.

use futures_util::future::LocalBoxFuture;
use platform::tasks::pin_in_place;
use telemetry::audit::note::AuditNote;
use types::ids::RequestId;

use crate::errors::{Code, S3Error, S3Result};
use crate::migration::listing;
use crate::operations::bucket::{self, create, list};
use crate::operations::call::Call;
use crate::operations::multipart::{self, complete, parts};
use crate::operations::object::{
    acl, append, attributes, copy, delete, get, object_lock, put, rename, restore, rewrap, snowball, tagging,
};
use crate::operations::settings;
use crate::protocol::headers::WRITE_OFFSET;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::target::RequestTarget;

/// Boxes the operation's future, so that an idle connection does not reserve memory for the largest one.
pub(super) fn run(operation: Operation, call: &mut Call) -> LocalBoxFuture<'_, S3Result<Reply>> {
    match operation {
        Operation::ListBuckets => pin_in_place(|| bucket::list(call)),
        Operation::CreateBucket => pin_in_place(|| create::bucket(call)),
        Operation::HeadBucket => pin_in_place(|| bucket::head(call)),
        Operation::DeleteBucket => pin_in_place(|| bucket::delete(call)),
        Operation::GetBucketLocation => pin_in_place(|| bucket::location(call)),
        Operation::ReadSetting(setting) | Operation::PutSetting(setting) | Operation::RemoveSetting(setting) => {
            pin_in_place(|| settings::run(call, setting))
        }
        Operation::GetObjectTagging => pin_in_place(|| tagging::get(call)),
        Operation::PutObjectTagging => pin_in_place(|| tagging::put(call)),
        Operation::DeleteObjectTagging => pin_in_place(|| tagging::delete(call)),
        Operation::GetObjectRetention => pin_in_place(|| object_lock::get_retention(call)),
        Operation::PutObjectRetention => pin_in_place(|| object_lock::put_retention(call)),
        Operation::GetObjectLegalHold => pin_in_place(|| object_lock::get_legal_hold(call)),
        Operation::PutObjectLegalHold => pin_in_place(|| object_lock::put_legal_hold(call)),
        Operation::RestoreObject => pin_in_place(|| restore::object(call)),
        Operation::UpdateObjectEncryption => pin_in_place(|| rewrap::object(call)),
        Operation::GetAcl => pin_in_place(|| acl::get(call)),
        Operation::PutAcl => pin_in_place(|| acl::put(call)),
        Operation::ListObjects => pin_in_place(|| list::v1(call, listing::merged)),
        Operation::ListObjectsV2 => pin_in_place(|| list::v2(call, listing::merged)),
        Operation::ListObjectVersions => pin_in_place(|| list::versions(call)),
        Operation::ListMultipartUploads => pin_in_place(|| multipart::list_uploads(call)),
        Operation::DeleteObjects => pin_in_place(|| delete::many(call)),
        Operation::GetObject | Operation::HeadObject => pin_in_place(|| get::object(call)),
        Operation::RenameObject => pin_in_place(|| rename::object(call)),
        Operation::PutObject if call.parts.headers.contains_key(WRITE_OFFSET) => pin_in_place(|| append::object(call)),
        Operation::PutObject if snowball::is_asked(&call.parts.headers) => pin_in_place(|| snowball::unpack(call)),
        Operation::PutObject => pin_in_place(|| put::object(call)),
        Operation::CopyObject => pin_in_place(|| copy::object(call)),
        Operation::DeleteObject => pin_in_place(|| delete::one(call)),
        Operation::GetObjectAttributes => pin_in_place(|| attributes::get(call)),
        Operation::CreateMultipartUpload => pin_in_place(|| multipart::create(call)),
        Operation::UploadPart => pin_in_place(|| parts::upload(call)),
        Operation::UploadPartCopy => pin_in_place(|| copy::part(call)),
        Operation::ListParts => pin_in_place(|| parts::list(call)),
        Operation::CompleteMultipartUpload => pin_in_place(|| complete::complete(call)),
        Operation::AbortMultipartUpload => pin_in_place(|| multipart::abort(call)),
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

/// Adds to a "not found" error the name of the missing resource, as AWS does.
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
