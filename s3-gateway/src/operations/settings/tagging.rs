//! A bucket's tags.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use s3_client::xml::read::Element;

use crate::config::Dialect;
use crate::errors::S3Result;
use crate::operations::call::Call;
use crate::protocol::reply::Reply;
use crate::protocol::tags;

pub const ELEMENTS: &[(&str, &str)] = &[("Tagging", "TagSet"), ("TagSet", "Tag"), ("Tag", "Key Value")];
const BUCKET_TAGS_MAX: usize = 50;

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let setting =
        entry(call.document("Tagging", &tags::DOCUMENT).await?.required("TagSet")?, call.gateway.config.compatibility)?;
    call.gateway.objects.configure(bucket, vec![setting]).await?;
    Ok(Reply::no_content())
}

/// A bucket's tags as they are stored: the document that GetBucketTagging returns.
pub fn entry(set: &Element, dialect: Dialect) -> S3Result<SettingEntry> {
    let tags = tags::of_set(set, BUCKET_TAGS_MAX)?;
    tags::refuse_reserved(&tags, dialect)?;
    Ok(if tags.is_empty() {
        SettingEntry::removed(SettingKind::Tagging)
    } else {
        SettingEntry::new(SettingKind::Tagging, tags::document(&tags))
    })
}
