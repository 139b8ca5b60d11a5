//! Ownership controls, which switch a bucket's ACLs on and off.

use client::object::api::BucketInfo;
use policy::acl::ObjectOwnership;
use proto::bucket::{SettingEntry, SettingKind};
use proto::level;
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use crate::authorization::controls::{self, NO_OWNERSHIP_CONTROLS};
use crate::errors::{Code, S3Result};
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

const ROOT: &str = "OwnershipControls";
const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 16 };

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let ownership = controls::ownership(bucket).ok_or(Code::OwnershipControlsNotFoundError)?;
    let mut document = Writer::with_root(ROOT, 0);
    document.open("Rule").text("ObjectOwnership", ownership.name()).close("Rule");
    Ok(Reply::xml(document.finish(ROOT)))
}

pub async fn put(call: &mut Call, _: &BucketInfo) -> S3Result<Reply> {
    let root = call.document(ROOT, &DOCUMENT).await?;
    let wanted =
        root.allow(&["Rule"], &[])?.required("Rule")?.read("ObjectOwnership", parse)?.ok_or(Code::MalformedXML)?;
    let bucket = call.fresh_bucket().await?;
    if wanted == ObjectOwnership::BucketOwnerEnforced
        && controls::acl(&bucket).is_some_and(|acl| !acl.names_only(&bucket.owner))
    {
        return Err(Code::InvalidBucketAclWithObjectOwnership.into());
    }
    if controls::ownership(&bucket) != Some(wanted) {
        call.gateway.objects.configure(&bucket, vec![entry(wanted.name())]).await?;
    }
    Ok(Reply::ok())
}

/// `DELETE /BUCKET?ownershipControls`, which enables ACLs as it does in AWS.
pub async fn delete(call: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    if call.gateway.objects.has_level(level::S3_SETTINGS).await? {
        call.gateway.objects.configure(bucket, vec![entry(NO_OWNERSHIP_CONTROLS)]).await?;
    }
    Ok(Reply::no_content())
}

pub fn parse(name: &str) -> Option<ObjectOwnership> {
    ObjectOwnership::parse(name.as_bytes())
}

/// The stored form of an ownership's name, or of [`NO_OWNERSHIP_CONTROLS`].
pub fn entry(value: &'static str) -> SettingEntry {
    SettingEntry::new(SettingKind::Ownership, value)
}
