//! Buckets: list, head, delete, location.

pub mod create;
pub mod list;
mod listed_metadata;
pub mod rename;
use client::object::api::BucketInfo;
use s3_client::xml::write::Writer;

use self::list::number_parameter;
use super::call::Call;
use crate::authorization::visible_buckets;
use crate::errors::{Code, S3Result, invalid_argument};
use crate::protocol::reply::Reply;

const PAGE_MAX: usize = 10_000;

/// `GET /`: the caller's buckets; all of them for the root user.
pub async fn list(call: &Call) -> S3Result<Reply> {
    let mut buckets = callers_buckets(call).await?;
    let query = &call.target.query;
    let identity = &call.caller.identity;
    let prefix = query.get("prefix").unwrap_or("");
    let after = query.get("continuation-token").unwrap_or("");
    let max = number_parameter(query, "max-buckets")?.map_or(PAGE_MAX, |max| max.min(PAGE_MAX));
    if query.has("max-buckets") && max == 0 {
        return Err(invalid_argument("max-buckets", "0", "max-buckets must be between 1 and 10000"));
    }
    buckets.retain(|bucket| bucket.name.starts_with(prefix) && bucket.name.as_str() > after);
    if query.get("bucket-region").is_some_and(|region| region != call.gateway.config.region) {
        buckets.clear();
    }
    let truncated = buckets.len() > max;
    buckets.truncate(max);
    let mut document = Writer::with_root("ListAllMyBucketsResult", 256 + buckets.len() * 160);
    document.owner("Owner", &identity.user).open("Buckets");
    for bucket in &buckets {
        document.open("Bucket").text("Name", &bucket.name).time("CreationDate", bucket.created_ms);
        if query.has("max-buckets") || query.has("bucket-region") {
            document.text("BucketRegion", &call.gateway.config.region);
        }
        document.close("Bucket");
    }
    document.close("Buckets");
    if query.has("prefix") {
        document.text("Prefix", prefix);
    }
    if truncated {
        document.optional("ContinuationToken", buckets.last().map(|bucket| bucket.name.as_str()));
    }
    Ok(Reply::xml(document.finish("ListAllMyBucketsResult")))
}

pub(crate) async fn callers_buckets(call: &Call) -> S3Result<Vec<BucketInfo>> {
    let identity = &call.caller.identity;
    match call.authorize_in_account("*").await {
        Ok(()) => Ok(call.gateway.objects.list_buckets((!identity.is_root).then_some(identity.user.as_str())).await?),
        Err(error) if error.code == Code::AccessDenied && call.gateway.config.is_like_minio() => {
            visible_buckets::of(&call.gateway, &call.parts, &call.caller).await
        }
        Err(error) => Err(error),
    }
}

/// `HEAD /BUCKET`.
pub async fn head(call: &Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    Ok(Reply::ok().with("x-amz-bucket-region", &call.gateway.config.region).with("x-amz-access-point-alias", "false"))
}

/// `DELETE /BUCKET`.
pub async fn delete(call: &Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    call.gateway.objects.delete_bucket(&call.bucket_name()?).await?;
    Ok(Reply::no_content())
}

/// `GET /BUCKET?location`: empty means us-east-1.
pub async fn location(call: &Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    let region = call.gateway.config.region.as_str();
    let mut document = Writer::new(256);
    document.open(&format!("LocationConstraint xmlns=\"{}\"", s3_client::xml::write::NAMESPACE));
    if region != "us-east-1" {
        document.raw_text(region);
    }
    Ok(Reply::xml(document.finish("LocationConstraint")))
}
