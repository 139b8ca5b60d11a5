//! Serves a bucket while it is being copied. GET and HEAD of a key that is not here yet are passed to the source. Other
//! requests that depend on such a key copy it first. Plain writes and deletes need neither.

use std::cell::Cell;
use std::rc::Rc;

use client::error::ObjectError;
use client::object::api::BucketInfo;
use client::object::metadata::ObjectMeta;
use futures_util::stream;
use proto::bucket::SettingKind;
use types::names::{BucketName, ObjectKey};

use super::pull::{self, Pull};
use super::source::{Source, failed};
use super::walk;
use crate::errors::{Code, S3Result};
use crate::operations::call::Call;
use crate::operations::object::{copy, get};
use crate::protocol::operation::Operation;
use crate::protocol::reply::{Reply, ReplyBody};

/// Beginnings of the names of the response headers that are passed on, besides the descriptive ones.
const PASSED_ON: [&str; 5] = ["content-", "etag", "last-modified", "accept-ranges", "x-amz-mp-parts-count"];

/// Runs before an operation; returns the response if the source gives it.
pub async fn prepare(operation: Operation, call: &Call) -> S3Result<Option<Reply>> {
    let is_copy = matches!(operation, Operation::CopyObject | Operation::UploadPartCopy);
    if is_copy
        && let Ok(Some(text)) = call.header("x-amz-copy-source")
        && let Ok((name, key, None)) = copy::read_source(text)
        && let Some(missing) = MissingKey::find(call, name.as_str(), key.as_str()).await?
    {
        Box::pin(missing.copy_latest()).await?;
    }
    let (Some(name), Some(key)) = (&call.target.bucket, &call.target.key) else { return Ok(None) };
    let writes = is_copy
        || call.target.query.has("uploadId")
        || matches!(operation, Operation::PutObject | Operation::DeleteObject | Operation::CreateMultipartUpload);
    if writes && !call.parts.headers.keys().any(|name| name.as_str().trim_start_matches("x-amz-").starts_with("if-")) {
        return Ok(None);
    }
    let Some(missing) = MissingKey::find(call, name, key).await? else { return Ok(None) };
    if matches!(operation, Operation::GetObject | Operation::HeadObject) && !call.target.query.has("versionId") {
        return Box::pin(missing.read_through()).await;
    }
    Box::pin(missing.copy_latest()).await.map(|()| None)
}

/// A key of which a following bucket knows nothing.
struct MissingKey<'a> {
    call: &'a Call,
    bucket: BucketInfo,
    source: Rc<Source>,
    key: &'a str,
}

impl<'a> MissingKey<'a> {
    async fn find(call: &'a Call, name: &str, key: &'a str) -> S3Result<Option<MissingKey<'a>>> {
        let objects = &call.gateway.objects;
        if objects.is_cached_without(name, SettingKind::Source) {
            return Ok(None);
        }
        let (Ok(name), Ok(object_key)) = (BucketName::new(name), ObjectKey::new(key)) else { return Ok(None) };
        let bucket = match objects.bucket(&name).await {
            Err(ObjectError::NoSuchBucket) => return Ok(None),
            bucket => bucket?,
        };
        let Some(source) = Source::of(&call.gateway, &bucket).await? else { return Ok(None) };
        match objects.head_version(&bucket, &object_key, None).await {
            Err(ObjectError::NoSuchKey) => Ok(Some(MissingKey { call, bucket, source, key })),
            Ok(_) | Err(ObjectError::DeleteMarker { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn copy_latest(self) -> S3Result<()> {
        self.call.bucket().await?;
        let versions = walk::versions_of(&self.source, self.key).await?.unwrap_or_default();
        if let Some(version) = versions.first() {
            let gateway = &self.call.gateway;
            let transferred = &Cell::new(0);
            let meter = self.call.meter.clone();
            Pull { gateway, source: &self.source, bucket: &self.bucket, version, transferred, meter }.run().await?;
        }
        Ok(())
    }

    /// `None` if the source does not have the key either.
    async fn read_through(self) -> S3Result<Option<Reply>> {
        let MissingKey { call, source, key, .. } = self;
        // Confirming refreshes stale settings, so the rights below are the current ones.
        call.gateway.objects.confirm(&call.bucket().await?).await?;
        let bucket = call.bucket().await?;
        let query = Vec::from_iter(call.target.query.get("partNumber").map(|number| ("partNumber", number)));
        let wanted = call.parts.headers.iter().filter(|(name, _)| *name == "range" || name.as_str().starts_with("if-"));
        let headers: Vec<_> =
            wanted.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned()))).collect();
        let (response, connection) = source.send(call.parts.method.as_str(), key, &query, &headers).await?;
        match response.status.as_u16() {
            200 | 206 | 304 | 412 | 416 => {}
            404 => return Ok(None),
            _ => return Err(failed(response.status)),
        }
        let tags = pull::tags(&source, key, &[], &response.headers).await?;
        if !call.also_allows(
            &bucket,
            &call.need,
            &ObjectMeta { tags, owner: bucket.owner.clone(), ..ObjectMeta::default() },
        ) {
            return Err(Code::AccessDenied.into());
        }
        let is_passed = |name: &str| pull::is_descriptive(name) || PASSED_ON.iter().any(|head| name.starts_with(head));
        let mut reply = Reply::empty(response.status);
        reply.headers.extend(
            response
                .headers
                .iter()
                .filter(|(name, _)| is_passed(name.as_str()))
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        if response.status.is_success() {
            reply.headers.extend(get::overrides(call)?);
        }
        // A body that breaks off is shorter than its Content-Length, which the client notices.
        let pieces = stream::unfold((source, response, connection), |(source, mut response, connection)| async move {
            let piece = source.next(&mut response).await.ok()??;
            Some((piece, (source, response, connection)))
        });
        reply.body = ReplyBody::Delayed(Box::pin(pieces));
        Ok(Some(reply))
    }
}
