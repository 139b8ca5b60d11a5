//! Handlers that any stored setting can use.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};

use crate::errors::{Code, S3Result};
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

/// Returns a setting that is stored as its document, or else the error `absent`.
pub async fn get(_: &Call, bucket: &BucketInfo, kind: SettingKind, absent: Code) -> S3Result<Reply> {
    let document = bucket.settings.get(kind).ok_or(absent)?;
    Ok(Reply::xml(String::from_utf8_lossy(document).into_owned()))
}

/// Returns 204 whether the setting was there or not.
pub async fn delete(call: &Call, bucket: &BucketInfo, kind: SettingKind) -> S3Result<Reply> {
    if bucket.settings.get(kind).is_some() {
        call.gateway.objects.configure(bucket, vec![SettingEntry::removed(kind)]).await?;
    }
    Ok(Reply::no_content())
}
