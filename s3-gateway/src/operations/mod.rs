//! From a request to an operation, and the operations themselves.
//!
//! Invariant: [`handle`] is the only way in; it authenticates before it looks for an operation, and whatever happens
//! the client gets S3's kind of response.

pub mod operation;
mod other_apis;
pub mod permissions;
pub mod route;

pub mod acl;
pub mod acl_request;
mod ignored_acls;

pub mod bucket;
pub mod list;
pub mod settings;

pub mod lock;
pub mod object_lock;
pub mod rewrap;
pub mod tagging;
pub mod tags;
pub mod versioning;

pub mod attributes;
pub mod copy;
pub mod delete;
pub mod get;
pub mod post;
pub mod put;
pub mod write;

pub mod complete;
pub mod multipart;
pub mod parts;

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use http::{Method, Request, StatusCode};
use telemetry::audit::note::AuditNote;
use telemetry::audit::trail::PendingRecord;
use types::ids::RequestId;

use self::operation::Operation;
use self::settings::cors;
use crate::access_log::record::AccessRecord;
use crate::authentication::Authenticated;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::{Call, Gateway};
use crate::http::delayed;
use crate::http::reply::Reply;
use crate::http::request_body::RequestBody;
use crate::migration::follow;
use crate::target::RequestTarget;
use crate::{headers, iam};

/// What became of a request.
pub struct Outcome {
    /// The response.
    pub reply: Reply,
    /// The operation's name, for counts and logs.
    pub operation: &'static str,
    /// The key it was signed with, once that was verified.
    pub access_key: Option<String>,
    /// An unread body that the client is sending.
    pub unread: Option<RequestBody>,
    /// The client expects `100 Continue` and got none. Its body may still arrive, so the connection cannot be reused.
    pub is_unasked: bool,
    /// For the bucket's access log.
    pub record: Option<Box<AccessRecord>>,
}

/// What is known of a request as it goes on, also when it is refused in the middle.
struct Progress {
    operation: &'static str,
    resource: String,
    access_key: Option<String>,
    incoming: Option<RequestBody>,
    cors: Option<http::HeaderMap>,
    audit: AuditNote,
    record: Option<Box<AccessRecord>>,
}

impl Progress {
    /// Notes the operation: its label in metrics, and its name in the audit log.
    fn name(&mut self, label: &'static str, api_name: &str) {
        self.operation = label;
        self.audit.action("s3", api_name);
    }

    /// Notes the sender, unless it is anonymous.
    fn identify(&mut self, caller: &Authenticated) {
        crate::audit::note_sender(&self.audit, &caller.identity);
        self.access_key = caller.mechanism.map(|_| caller.identity.access_key.clone());
        if let Some(record) = &mut self.record {
            record.requester = caller.mechanism.map(|_| caller.identity.caller.arn());
        }
    }

    /// The source's bucket may have an access log where the destination's has none.
    fn note_copy_source(&mut self, call: &Call) {
        let Some(source) = copy::source_target(call) else { return };
        let requester = call.caller.mechanism.map(|_| call.caller.identity.caller.arn());
        let record = self.record.get_or_insert_with(|| AccessRecord::new(&call.gateway, &call.parts, &call.target));
        (record.requester, record.copy_source) = (requester, Some(source));
    }

    async fn finish_audit(&self, pending: PendingRecord, result: &mut S3Result<Reply>) {
        if self.operation == "Health" {
            return pending.discard();
        }
        match result {
            Ok(reply) => reply.finish_audit(pending).await,
            Err(error) => {
                self.audit.error(error.code.name());
                pending.finish(error.code.status()).await;
            }
        }
    }
}

/// Handles any request.
pub async fn handle(gateway: &Rc<Gateway>, mut request: Request<RequestBody>, request_id: RequestId) -> Outcome {
    let pending = crate::audit::begin(&gateway.config, &mut request, request_id, gateway.platform.clock());
    let (parts, incoming) = request.into_parts();
    // A client that waits for 100 Continue sends nothing once it has its response.
    let sends_anyway = !parts.headers.contains_key(http::header::EXPECT);
    let is_head = parts.method == Method::HEAD;
    let mut progress = Progress {
        operation: "Unknown",
        resource: parts.uri.path().to_owned(),
        access_key: None,
        incoming: Some(incoming),
        cors: None,
        audit: AuditNote::of(&parts),
        record: None,
    };
    let (pending, mut result) = match pending {
        Ok(pending) => (pending, try_handle(gateway, parts, &mut progress, request_id).await),
        Err(error) => (None, Err(error)),
    };
    if let Some(pending) = pending {
        Box::pin(progress.finish_audit(pending, &mut result)).await;
    }
    let Progress { operation, resource, access_key, incoming, cors, mut record, .. } = progress;
    if let Some(record) = &mut record {
        match &result {
            Ok(reply) => record.response = reply.headers.clone(),
            Err(error) => record.error = Some(error.code.name()),
        }
    }
    let mut reply = match result {
        Ok(reply) => reply,
        Err(error) => {
            tracing::debug!(request = %request_id, operation, code = error.code.name(), "refused");
            let reply = Reply::error(&error, &resource, request_id, &gateway.host_id);
            // Some clients discover a bucket's region with an unsigned HEAD.
            if is_head && reply.status == StatusCode::FORBIDDEN {
                reply.with("x-amz-bucket-region", &gateway.config.region)
            } else {
                reply
            }
        }
    };
    if let Some(headers) = cors {
        reply.headers.extend(headers);
    }
    let is_unasked = !sends_anyway && incoming.is_some();
    let unread = incoming.filter(|body| sends_anyway && !hyper::body::Body::is_end_stream(body));
    Outcome { reply, operation, access_key, unread, is_unasked, record }
}

/// Unsigned health checks for load balancers and container engines. MinIO's paths are included because many
/// configurations use them. A signed request to such a path addresses the bucket of that name.
const HEALTH: [(&str, bool); 6] = [
    ("/health/live", false),
    ("/health/ready", true),
    ("/minio/health/live", false),
    ("/minio/health/ready", true),
    ("/minio/health/cluster", true),
    ("/minio/health/cluster/read", true),
];

/// Responds to a health check: 200, or 503 if the process is not ready.
fn health(gateway: &Gateway, parts: &http::request::Parts) -> Option<Reply> {
    let is_unsigned = !parts.headers.contains_key(http::header::AUTHORIZATION) && parts.uri.query().is_none();
    let asked = HEALTH.iter().find(|(path, _)| *path == parts.uri.path());
    let (_, wants_ready) = asked.filter(|_| is_unsigned && matches!(parts.method, Method::GET | Method::HEAD))?;
    let is_well = !wants_ready || gateway.is_ready.get();
    Some(Reply::empty(if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }))
}

async fn try_handle(
    gateway: &Rc<Gateway>,
    mut parts: http::request::Parts,
    progress: &mut Progress,
    request_id: RequestId,
) -> S3Result<Reply> {
    if let Some(reply) = health(gateway, &parts) {
        progress.operation = "Health";
        return Ok(reply);
    }
    let target = RequestTarget::read(&parts, &gateway.config.domains)?;
    crate::audit::note_target(&progress.audit, &parts, &target);
    progress.record = AccessRecord::begin(gateway, &parts, &target);
    if parts.method == Method::OPTIONS {
        progress.name("Preflight", "Preflight");
        return Box::pin(cors::preflight(gateway, &parts, &target)).await;
    }
    if parts.headers.contains_key(http::header::ORIGIN) {
        progress.cors = Box::pin(cors::response_headers(gateway, &parts, &target)).await;
    }
    other_apis::refuse(gateway, &parts, &target).await?;
    let now_ms = gateway.platform.clock().unix_ms();
    if let Some(boundary) = post::boundary(&parts, &target) {
        progress.name("PostObject", "PostObject");
        progress.resource = target.resource();
        // A form carries its credentials in the body, so it authenticates itself.
        return Box::pin(post::object(gateway, parts, target, progress, &boundary)).await;
    }
    if iam::is_request(&parts, &target) {
        let body = progress.incoming.take().ok_or(Code::InternalError)?;
        let (reply, access_key) = Box::pin(iam::handle(gateway, &parts, body, request_id)).await;
        (progress.operation, progress.access_key) = ("IamOrSts", access_key);
        return Ok(reply);
    }
    let caller = gateway.verifier.authenticate_s3(&parts, &target, now_ms, &gateway.directory).await;
    let caller = caller.inspect_err(|_| progress.resource = target.resource())?;
    progress.identify(&caller);
    if let Some(reply) = other_apis::refuse_s3_control(&parts, &progress.audit, request_id) {
        return Ok(reply);
    }
    let taken = headers::take_from_query(&mut parts.headers, &target.query);
    let operation = taken.and_then(|()| route::route(&parts.method, &target, &parts.headers));
    // What is no operation cannot have been granted to the public.
    let operation =
        operation.map_err(|error| if caller.mechanism.is_some() { error } else { Code::AccessDenied.into() });
    let operation = operation.inspect_err(|_| progress.resource = target.resource())?;
    progress.name(operation.name(), &operation.api_name(&target));
    headers::refuse_unimplemented(&parts.headers).inspect_err(|_| progress.resource = target.resource())?;
    ignored_acls::drop_headers(gateway, operation, &target, &mut parts.headers).await;
    let need = permissions::of_request(operation, &target, &parts.headers, now_ms);
    let mut call = Call::new(gateway, parts, target, caller, need);
    if matches!(operation, Operation::CopyObject | Operation::UploadPartCopy) {
        progress.note_copy_source(&call);
        Box::pin(copy::state_source(&mut call)).await;
    }
    if let Some(reply) = follow::prepare(operation, &call).await? {
        return Ok(reply);
    }
    if matches!(operation, Operation::CopyObject | Operation::UploadPartCopy) {
        let patience = copy::patience(&call).await;
        return Ok(
            delayed::reply(gateway.platform.clock(), patience, Box::pin(copy(operation, call, request_id))).await
        );
    }
    call.incoming = progress.incoming.take();
    let result = run(operation, &mut call).await;
    progress.incoming = call.incoming.take();
    if let Some(record) = &mut progress.record {
        record.deletions = std::mem::take(&mut call.deletions);
    }
    result.map_err(|error| {
        progress.resource = call.target.resource();
        with_names(error, &call.target)
    })
}

/// Runs a copy and turns an error into a reply.
async fn copy(operation: Operation, mut call: Call, request_id: RequestId) -> Reply {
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
fn with_names(mut error: S3Error, target: &RequestTarget) -> S3Error {
    let (field, value) = match error.code {
        Code::NoSuchKey | Code::NoSuchVersion => ("Key", target.key.clone()),
        Code::NoSuchUpload | Code::InvalidPart => ("UploadId", target.query.get("uploadId").map(str::to_owned)),
        Code::NoSuchBucket
        | Code::BucketNotEmpty
        | Code::BucketAlreadyExists
        | Code::BucketAlreadyOwnedByYou
        | Code::NoSuchBucketPolicy
        | Code::NoSuchCORSConfiguration
        | Code::NoSuchLifecycleConfiguration
        | Code::NoSuchTagSet
        | Code::NoSuchWebsiteConfiguration
        | Code::ServerSideEncryptionConfigurationNotFoundError
        | Code::ObjectLockConfigurationNotFoundError
        | Code::OwnershipControlsNotFoundError
        | Code::ReplicationConfigurationNotFoundError
        | Code::NoSuchPublicAccessBlockConfiguration => ("BucketName", target.bucket.clone()),
        _ => return error,
    };
    if let Some(value) = value
        && error.fields.iter().all(|(known, _)| *known != field)
    {
        error.fields.push((field, value));
    }
    error
}

/// Boxes the operation's future, so that an idle connection does not reserve memory for the largest one.
fn run(operation: Operation, call: &mut Call) -> LocalBoxFuture<'_, S3Result<Reply>> {
    match operation {
        Operation::ListBuckets => Box::pin(bucket::list(call)),
        Operation::CreateBucket => Box::pin(bucket::create(call)),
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
        Operation::UpdateObjectEncryption => Box::pin(rewrap::object(call)),
        Operation::GetAcl => Box::pin(acl::get(call)),
        Operation::PutAcl => Box::pin(acl::put(call)),
        Operation::ListObjects => Box::pin(list::v1(call)),
        Operation::ListObjectsV2 => Box::pin(list::v2(call)),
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
