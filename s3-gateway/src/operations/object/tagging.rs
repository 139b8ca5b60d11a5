//! Tags of objects and versions.

use client::object::api::BucketInfo;
use http::StatusCode;
use proto::rows::Pair;
use proto::version::{ObjectUpdate, TagSet};

use super::versioning;
use crate::errors::S3Result;
use crate::operations::call::Call;
use crate::protocol::reply::Reply;
use crate::protocol::tags::{self, DOCUMENT, OBJECT_TAGS_MAX, Tags};

/// `GET /BUCKET/KEY?tagging`.
pub async fn get(call: &Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let object = versioning::target(call, &bucket).await?;
    Ok(versioning::with_id(Reply::xml(tags::document(&object.meta.tags)), &bucket, &object))
}

/// `PUT /BUCKET/KEY?tagging`.
pub async fn put(call: &mut Call) -> S3Result<Reply> {
    let tags = call
        .document("Tagging", &DOCUMENT)
        .await
        .and_then(|root| tags::of_set(root.required("TagSet")?, OBJECT_TAGS_MAX));
    if let Ok(tags) = &tags {
        call.need_mut().state_tags(tags);
    }
    let bucket = call.bucket().await?;
    let tags = tags?;
    tags::refuse_reserved(&tags, call.gateway.config.compatibility)?;
    replace(call, &bucket, tags).await
}

/// `DELETE /BUCKET/KEY?tagging`.
pub async fn delete(call: &Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    let object = versioning::target(call, &bucket).await?;
    let reply = if object.meta.tags.is_empty() {
        versioning::with_id(Reply::ok(), &bucket, &object)
    } else {
        replace(call, &bucket, Tags::new()).await?
    };
    Ok(Reply { status: StatusCode::NO_CONTENT, ..reply })
}

async fn replace(call: &Call, bucket: &BucketInfo, tags: Tags) -> S3Result<Reply> {
    let tags = tags.into_iter().map(|(name, value)| Pair { name, value }).collect();
    versioning::update(call, bucket, ObjectUpdate { tags: Some(TagSet { tags }), ..ObjectUpdate::default() }).await
}
